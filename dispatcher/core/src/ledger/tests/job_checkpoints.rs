//! Checkpoints of jobs.

use super::merge::split_pair;
use super::*;
use relais_protocol::jobs::job_checkpoint::JobCheckpoint;

const JOB: JobId = JobId(1);

fn checkpoint(fence: Fence, number: u64, text: &str) -> Record {
    Record::JobCheckpoint(Box::new(JobCheckpoint {
        job: JOB,
        fence,
        number,
        text: text.to_owned(),
        fields: Default::default(),
    }))
}

fn text(ledger: &Ledger) -> Option<String> {
    ledger.job_checkpoint(JOB)?.text
}

#[test]
fn a_late_checkpoint_changes_nothing() {
    let mut fixture = Fixture::new(1);
    fixture.apply(submit(1, JobOptions::default()));
    let first = fixture.fence(1);
    fixture.apply(checkpoint(first, 2, "two"));
    fixture.apply(checkpoint(first, 1, "one"));
    fixture.apply(finish(1, first, AttemptOutcome::Lost));
    let second = fixture.fence(1);
    fixture.apply(Record::JobResumed(JOB, second));
    fixture.apply(checkpoint(first, 3, "three"));
    fixture.apply(Record::JobResumed(JOB, second));
    let row = fixture.load_snapshot().job_checkpoint(JOB).unwrap();
    assert_eq!((row.text.as_deref(), row.resumed), (Some("two"), vec![(second, "two".to_owned())]));

    assert!(matches!(fixture.apply(Record::RetryFromStart { job: JOB }), Outcome::Refused(_)));
    assert!(text(&fixture.ledger).is_some());
    fixture.apply(finish(1, second, AttemptOutcome::Failed));
    fixture.apply(Record::Retry {
        job: JOB,
        fields: [relais_protocol::fields::field::FromStart(())].into_iter().collect(),
    });
    fixture.apply(checkpoint(second, 9, "late"));
    assert_eq!(text(&fixture.ledger), None);

    let third = fixture.fence(1);
    fixture.apply(finish(1, third, AttemptOutcome::Succeeded));
    fixture.apply(Record::Delete { job: JOB });
    fixture.apply(checkpoint(third, 1, "late"));
    assert_eq!(fixture.load_snapshot().job_checkpoint(JOB), None);
}

#[test]
fn a_merge_keeps_the_newer_checkpoint() {
    for (number, kept) in [(1, "winner"), (3, "loser")] {
        let [mut loser, mut winner] =
            split_pair(|fixture: &mut Fixture| drop(fixture.apply(submit(1, JobOptions::default()))));
        loser.apply(checkpoint(Fence(1), number, "loser"));
        winner.apply(checkpoint(Fence(1), 2, "winner"));
        winner.merge_with(&loser);
        assert_eq!(text(&winner.ledger).as_deref(), Some(kept));
    }
}
