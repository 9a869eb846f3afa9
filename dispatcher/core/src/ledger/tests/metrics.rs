//! Metrics of jobs and attempts.

use super::*;

#[test]
fn ends_are_counted_once() {
    let mut fixture = Fixture::new(1);
    let retry = RetryPolicy { max_attempts: 2, ..RetryPolicy::default() };
    fixture.apply(submit(1, JobOptions { retry, ..JobOptions::default() }));
    fixture.apply(submit(2, JobOptions::default()));
    fixture.apply(submit(3, JobOptions { expires_at: Some(UnixMs(fixture.now + 50)), ..JobOptions::default() }));
    let first = fixture.fence(1);
    fixture.now += 40;
    fixture.apply(finish(1, first, AttemptOutcome::Failed));
    assert_eq!(fixture.state(2), StateName::Running, "it waited 40 ms");
    fixture.now += 200;
    fixture.apply(finish(2, fixture.fence(2), AttemptOutcome::Succeeded));
    fixture.apply(finish(2, fixture.fence(2), AttemptOutcome::Succeeded));
    fixture.apply(Record::Cancel { job: JobId(1), reason: "".into() });
    let metrics = *fixture.ledger.metrics();
    assert_eq!(metrics.submitted, 3);
    assert_eq!(metrics.jobs, [1, 0, 1, 1], "succeeded, failed, cancelled, expired");
    assert_eq!(metrics.attempts, [1, 1, 0, 0, 0]);
    assert_eq!((metrics.waited.count, metrics.waited.sum_ms), (2, 40));
    assert_eq!((metrics.ran.count, metrics.ran.sum_ms), (2, 240));
    let place = |ms| BUCKET_BOUNDS_MS.iter().position(|bound| *bound == ms).unwrap();
    assert_eq!((metrics.ran.within[place(50)], metrics.ran.within[place(250)]), (1, 1));
    assert_eq!(metrics.rejected_results, 1, "an end that was told twice");
}

#[test]
fn expired_leases_and_losses_are_counted_once() {
    let mut fixture = Fixture::new(1);
    fixture.apply(submit(1, JobOptions::default()));
    let fence = fixture.fence(1);
    fixture.give_up(1);
    fixture.give_up(1);
    fixture.apply(finish(1, fence, AttemptOutcome::Succeeded));
    let metrics = fixture.ledger.metrics();
    assert_eq!((metrics.expired_node_leases, metrics.attempts), (1, [0, 0, 0, 0, 1]));
    assert_eq!(metrics.jobs, [1, 0, 0, 0]);
}

#[test]
fn replayed_entries_are_not_counted_again() {
    let mut fixture = Fixture::new(1);
    fixture.ledger.start_metrics_at(UnixMs(fixture.now + 10));
    fixture.apply(submit(1, JobOptions::default()));
    fixture.apply(finish(1, fixture.fence(1), AttemptOutcome::Succeeded));
    assert_eq!(fixture.ledger.metrics().jobs, [0; 4], "stamped before");
    fixture.now += 10;
    fixture.apply(submit(2, JobOptions::default()));
    fixture.apply(finish(2, fixture.fence(2), AttemptOutcome::Failed));
    assert_eq!(fixture.ledger.metrics().jobs, [0, 1, 0, 0]);
    let mut loaded = Ledger::new(Arc::new(MemoryRows::default()));
    loaded.take_metrics_of(&fixture.ledger);
    assert_eq!(loaded.metrics(), fixture.ledger.metrics());
}
