//! Many jobs that become due at once. Each entry moves a limited number of them, the same ones on every replica.

use super::*;

const JOBS: u128 = 50;
const A_TIME: usize = 7;

/// A ledger with one running job and a low limit for each entry.
fn limited() -> Fixture {
    let mut fixture = Fixture::new(1);
    fixture.ledger.limit_transitions(A_TIME);
    fixture.apply(submit(1, JobOptions::default()));
    fixture
}

fn count(ledger: &Ledger, state: StateName) -> usize {
    ledger.counts()[state as usize] as usize
}

/// Applies ticks until nothing is due, also on a ledger that restarts before each tick. Returns the number of jobs in
/// `state` after each tick.
fn tick_until_done(fixture: &mut Fixture, state: StateName) -> Vec<usize> {
    let mut counts = vec![count(&fixture.ledger, state)];
    while fixture.ledger.is_behind() {
        assert_eq!(fixture.ledger.next_due().map(|at| at <= fixture.ledger.now()), Some(true));
        fixture.rows.keep(&fixture.ledger.drain_changes());
        fixture.ledger.kept();
        let mut restarted = Ledger::load(fixture.rows.clone(), Index(fixture.index)).unwrap();
        restarted.limit_transitions(A_TIME);
        let batch = fixture.batch(vec![Record::Tick]);
        restarted.apply_batch(Index(fixture.index + 1), batch);
        fixture.apply(Record::Tick);
        assert_eq!(fixture.ledger.digest(), restarted.digest(), "a replica that restarted goes on alike");
        counts.push(count(&fixture.ledger, state));
    }
    counts
}

fn steps(jobs: usize) -> Vec<usize> {
    (1..=jobs.div_ceil(A_TIME)).map(|step| (step * A_TIME).min(jobs)).collect()
}

#[test]
fn due_jobs_are_queued_in_steps() {
    let mut fixture = limited();
    for id in 0..JOBS {
        fixture.apply(submit(100 + id, JobOptions { start: StartTime::At(UnixMs(5_000)), ..JobOptions::default() }));
    }
    fixture.now = 5_000;
    fixture.apply(Record::Tick);
    assert_eq!(tick_until_done(&mut fixture, StateName::Queued), steps(JOBS as usize));
}

#[test]
fn expired_jobs_end_in_steps_and_never_start() {
    let mut fixture = limited();
    for id in 0..JOBS {
        fixture.apply(submit(100 + id, JobOptions { expires_at: Some(UnixMs(5_000)), ..JobOptions::default() }));
    }
    fixture.now = 5_000;
    // This frees the slot.
    fixture.apply(finish(1, fixture.fence(1), AttemptOutcome::Succeeded));
    assert_eq!(tick_until_done(&mut fixture, StateName::Expired), steps(JOBS as usize));
    assert!((0..JOBS).all(|id| fixture.ledger.job(JobId(100 + id)).unwrap().attempts.is_empty()));
}

#[test]
fn dependents_are_released_in_steps() {
    for (outcome, state) in
        [(AttemptOutcome::Succeeded, StateName::Queued), (AttemptOutcome::Failed, StateName::Cancelled)]
    {
        let mut fixture = limited();
        fixture.apply(Record::Drain { node: NodeId(1), on: true });
        let depends_on = vec![Dependency { job: JobId(1), on: Condition::Succeeded }];
        for id in 0..JOBS {
            fixture.apply(submit(100 + id, JobOptions { depends_on: depends_on.clone(), ..JobOptions::default() }));
        }
        fixture.apply(finish(1, fixture.fence(1), outcome));
        assert_eq!(tick_until_done(&mut fixture, state), steps(JOBS as usize));
    }
}

#[test]
fn expired_keys_are_removed_in_steps() {
    let mut fixture = Fixture::new(1);
    let keyed = |id: u128| JobOptions { idempotency_key: Some(format!("k{id}")), ..JobOptions::default() };
    for id in 0..1_500 {
        fixture.index += 1;
        let batch = fixture.batch(vec![submit(id, keyed(id))]);
        fixture.ledger.apply_batch(Index(fixture.index), batch);
    }
    fixture.now += 25 * 3_600_000;
    fixture.apply(Record::HashRows);
    assert!(fixture.ledger.has_expired_keys(UnixMs(fixture.now)), "some are left");
    fixture.apply(Record::Forget { from: JobId(0), before: UnixMs(0), surplus: 0 });
    assert!(!fixture.ledger.has_expired_keys(UnixMs(fixture.now)));
}

/// The entries of release 0.1.0 are applied like this.
#[test]
fn the_first_rules_have_no_limit() {
    let mut fixture = limited();
    for id in 0..JOBS {
        fixture.apply(submit(100 + id, JobOptions { start: StartTime::At(UnixMs(5_000)), ..JobOptions::default() }));
    }
    fixture.now = 5_000;
    fixture.index += 1;
    let batch = Batch { rules: 1, ..fixture.batch(vec![Record::Tick]) };
    fixture.ledger.apply_batch(Index(fixture.index), batch);
    assert_eq!((count(&fixture.ledger, StateName::Queued), fixture.ledger.is_behind()), (JOBS as usize, false));
}
