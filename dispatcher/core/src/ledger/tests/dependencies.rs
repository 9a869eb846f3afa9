//! Dependencies between jobs.

use super::*;
use relais_protocol::jobs::job::ErrorKind;
use relais_protocol::jobs::spec::{Condition, Dependency};

fn after(parents: &[(u128, Condition)]) -> JobOptions {
    let depends_on = parents.iter().map(|(job, on)| Dependency { job: JobId(*job), on: *on }).collect();
    JobOptions { depends_on, ..JobOptions::default() }
}

fn end(fixture: &mut Fixture, id: u128, outcome: AttemptOutcome) {
    let fence = fixture.fence(id);
    assert_eq!(fixture.apply(finish(id, fence, outcome)), Outcome::Done);
}

#[test]
fn jobs_start_when_all_dependencies_are_met() {
    let mut fixture = Fixture::new(9);
    fixture.apply(submit(1, JobOptions::default()));
    fixture.apply(submit(2, JobOptions::default()));
    let both = [(1, Condition::Succeeded), (2, Condition::Finished)];
    let outcome = fixture.apply(submit(3, after(&both)));
    assert!(matches!(outcome, Outcome::Submitted { state: StateName::Blocked, .. }));
    let needed = fixture.apply(Record::Delete { job: JobId(1) });
    assert_eq!(needed, Outcome::Refused(Refusal::JobNotEnded(StateName::Running)));
    end(&mut fixture, 1, AttemptOutcome::Succeeded);
    assert_eq!(fixture.state(3), StateName::Blocked);
    assert_eq!(fixture.apply(Record::Delete { job: JobId(1) }), Outcome::Refused(Refusal::JobNeeded(JobId(3))));
    end(&mut fixture, 2, AttemptOutcome::Failed);
    assert_eq!(fixture.state(3), StateName::Running);
    assert_eq!(fixture.apply(Record::Delete { job: JobId(1) }), Outcome::Done);
}

#[test]
fn unmet_dependencies_cancel_all_dependents() {
    let mut fixture = Fixture::new(1);
    fixture.apply(submit(1, JobOptions::default()));
    for id in 2..200 {
        fixture.apply(submit(id, after(&[(id - 1, Condition::Succeeded)])));
    }
    fixture.apply(submit(300, after(&[(1, Condition::Failed)])));
    fixture.apply(submit(301, after(&[(50, Condition::Failed)])));
    end(&mut fixture, 1, AttemptOutcome::Failed);
    let last = fixture.ledger.job(JobId(199)).unwrap();
    let error = last.error.unwrap();
    assert_eq!((last.state, error.kind), (JobState::Cancelled, ErrorKind::Dependency));
    assert!(error.message.text().contains("(required: succeeded; actual: cancelled)"), "{}", error.message);
    assert_eq!(fixture.state(300), StateName::Running, "it was to run if the first failed");
    assert_eq!(fixture.state(301), StateName::Cancelled, "a cancel is no failure");
}

#[test]
fn dependencies_on_ended_jobs_are_decided_at_submit() {
    let mut fixture = Fixture::new(9);
    let unknown = fixture.apply(submit(2, after(&[(1, Condition::Succeeded)])));
    assert_eq!(unknown, Outcome::Refused(Refusal::NoSuchParent(JobId(1))));
    fixture.apply(submit(1, JobOptions::default()));
    end(&mut fixture, 1, AttemptOutcome::Failed);
    fixture.apply(submit(3, after(&[(1, Condition::Failed)])));
    fixture.apply(submit(4, after(&[(1, Condition::Succeeded)])));
    assert_eq!((fixture.state(3), fixture.state(4)), (StateName::Running, StateName::Cancelled));
    let mut later = after(&[(1, Condition::Finished)]);
    later.start = StartTime::After(500);
    fixture.apply(submit(5, later));
    assert_eq!(fixture.state(5), StateName::Scheduled);
}

#[test]
fn dependents_wait_for_retried_jobs() {
    let mut fixture = Fixture::new(9);
    fixture.apply(submit(1, JobOptions::default()));
    fixture.apply(submit(2, after(&[(1, Condition::Succeeded)])));
    end(&mut fixture, 1, AttemptOutcome::Failed);
    let refused = fixture.apply(Record::retry(JobId(2)));
    assert_eq!(refused, Outcome::Refused(Refusal::ParentEnded(JobId(1), StateName::Failed)));
    fixture.apply(Record::retry(JobId(1)));
    assert_eq!(fixture.apply(Record::retry(JobId(2))), Outcome::Done);
    assert_eq!(fixture.state(2), StateName::Blocked);
    end(&mut fixture, 1, AttemptOutcome::Succeeded);
    assert_eq!(fixture.state(2), StateName::Running);
}

#[test]
fn blocked_jobs_can_be_cancelled_and_expire() {
    let mut fixture = Fixture::new(9);
    fixture.apply(submit(1, JobOptions::default()));
    fixture.apply(submit(2, after(&[(1, Condition::Succeeded)])));
    let end = Some(UnixMs(fixture.now + 100));
    fixture.apply(submit(3, JobOptions { expires_at: end, ..after(&[(1, Condition::Succeeded)]) }));
    assert_eq!(fixture.apply(Record::Cancel { job: JobId(2), reason: "no".into() }), Outcome::Cancelled { now: true });
    fixture.now += 101;
    fixture.apply(Record::Tick);
    assert_eq!((fixture.state(2), fixture.state(3)), (StateName::Cancelled, StateName::Expired));
}

#[test]
fn jobs_with_the_same_parents_keep_their_own_conditions_and_fates() {
    let mut fixture = Fixture::new(9);
    fixture.apply(submit(1, JobOptions::default()));
    fixture.apply(submit(2, JobOptions::default()));
    let (first, second) = ((1, Condition::Finished), (2, Condition::Succeeded));
    fixture.apply(submit(3, after(&[first, second])));
    fixture.apply(submit(4, after(&[second, first, second])));
    fixture.apply(submit(5, after(&[first, second, (1, Condition::Succeeded)])));
    fixture.apply(Record::Cancel { job: JobId(3), reason: "".into() });
    end(&mut fixture, 1, AttemptOutcome::Failed);
    assert_eq!((fixture.state(4), fixture.state(5)), (StateName::Blocked, StateName::Cancelled));
    assert_eq!(fixture.apply(Record::Delete { job: JobId(1) }), Outcome::Refused(Refusal::JobNeeded(JobId(4))));
    fixture.apply(submit(6, after(&[first, second])));
    fixture.apply(Record::retry(JobId(1)));
    end(&mut fixture, 2, AttemptOutcome::Succeeded);
    assert_eq!((fixture.state(4), fixture.state(6)), (StateName::Blocked, StateName::Blocked));
    end(&mut fixture, 1, AttemptOutcome::Succeeded);
    assert_eq!([3, 4, 6].map(|id| fixture.state(id)), [StateName::Cancelled, StateName::Running, StateName::Running]);
}
