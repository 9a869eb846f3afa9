//! Pending webhooks.

use super::*;
use relais_protocol::jobs::webhook::{DeliveryResult, DeliveryState, Webhook};

fn with_webhook() -> JobOptions {
    let notify = Some(Webhook { url: "http://127.0.0.1:1/".into(), secret: None, fields: Default::default() });
    JobOptions { notify, ..JobOptions::default() }
}

fn settle(job: u128, rerun: u16) -> Record {
    Record::Delivered(Box::new(DeliveryResult {
        job: JobId(job),
        rerun,
        state: DeliveryState::Delivered { status: 204 },
    }))
}

fn pending(ledger: &Ledger) -> Vec<u128> {
    ledger.pending_webhooks().map(|job| job.0).collect()
}

impl Fixture {
    fn notice(&self, job: u128) -> Option<DeliveryState> {
        Some(self.ledger.job(JobId(job))?.notice?.state)
    }
}

#[test]
fn each_end_creates_one_webhook() {
    let mut fixture = Fixture::new(2);
    fixture.apply(submit(1, with_webhook()));
    fixture.apply(submit(2, with_webhook()));
    fixture.apply(submit(3, JobOptions::default()));
    assert!(pending(&fixture.ledger).is_empty());
    fixture.apply(Record::Cancel { job: JobId(3), reason: "".into() });
    fixture.apply(finish(2, fixture.fence(2), AttemptOutcome::Failed));
    fixture.apply(finish(1, fixture.fence(1), AttemptOutcome::Succeeded));
    assert_eq!(pending(&fixture.ledger), [1, 2]);
    assert_eq!((fixture.notice(1), fixture.notice(3)), (Some(DeliveryState::Pending), None));

    fixture.apply(settle(1, 0));
    fixture.apply(settle(1, 0));
    assert_eq!(
        (fixture.notice(1), pending(&fixture.ledger)),
        (Some(DeliveryState::Delivered { status: 204 }), vec![2])
    );

    fixture.apply(Record::retry(JobId(2)));
    assert_eq!((fixture.notice(2), pending(&fixture.ledger)), (None, vec![]));
    fixture.apply(settle(2, 0));
    assert_eq!(fixture.notice(2), None, "what came of the first life's is late");
    fixture.apply(finish(2, fixture.fence(2), AttemptOutcome::Succeeded));
    fixture.apply(settle(2, 0));
    assert_eq!((fixture.notice(2), pending(&fixture.ledger)), (Some(DeliveryState::Pending), vec![2]));
    fixture.apply(settle(2, 1));
    assert_eq!(pending(&fixture.ledger), [0; 0]);
}

#[test]
fn pending_webhooks_survive_a_restart() {
    let mut fixture = Fixture::new(3);
    for job in 1..=3 {
        fixture.apply(submit(job, with_webhook()));
        fixture.apply(finish(job, fixture.fence(job), AttemptOutcome::Succeeded));
    }
    fixture.apply(settle(2, 0));
    fixture.rows.keep(&fixture.ledger.drain_changes());
    let mut again = Ledger::load(fixture.rows.clone(), Index(fixture.index)).unwrap();
    assert_eq!(pending(&again), [1, 3]);
    let batch = fixture.batch(vec![Record::Delete { job: JobId(1) }]);
    again.apply_batch(Index(fixture.index + 1), batch);
    assert_eq!(pending(&again), [3]);
    fixture.now += 20_000;
    let forget = Record::Forget { from: JobId(0), before: UnixMs(u64::MAX), surplus: 0 };
    let batch = fixture.batch(vec![forget.clone()]);
    again.apply_batch(Index(fixture.index + 2), batch);
    assert_eq!((pending(&again), again.ended_count()), (vec![3], 1), "somebody is still to be told");
    let batch = fixture.batch(vec![settle(3, 0), forget]);
    again.apply_batch(Index(fixture.index + 3), batch);
    assert_eq!((pending(&again), again.ended_count()), (vec![], 0));
}
