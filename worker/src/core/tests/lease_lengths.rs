//! Tests of leases that become shorter, and of those that grow with their attempts.

use super::*;
use relais_protocol::record::GrownLease;

/// Passes the time to the worker, and answers its heartbeat if it sends one.
fn tick_and_answer(worker: &mut Worker, now: Mono, lease_ms: u64, grown: &[GrownLease]) {
    for effect in worker.handle(now, Input::Tick) {
        let Effect::Report(_, number, _) = effect else { panic!("{effect:?} at {now:?}") };
        let answer =
            ReportAnswer::Taken { dispatcher_term: dispatcher_term(5), lease_ms, settled: vec![], stop: vec![] };
        worker.handle(now, Input::Answered(number, answer.with_leases(grown.to_vec())));
    }
}

/// Returns a worker whose lease ends at 4 s. Job 1 has its own lease until 31 s, and job 2 has none.
fn with_old_and_young_attempt() -> Worker {
    let mut worker = leased();
    worker.handle(Mono(20), orders(5, vec![start(1, 5, OnDisconnect::Stop), start(2, 5, OnDisconnect::Stop)]));
    let grown = GrownLease { job: JobId(1), fence: Fence::new(Epoch(5), 1), ms: 30_000 };
    tick_and_answer(&mut worker, Mono(1_000), 3_000, &[grown]);
    worker
}

#[test]
fn a_lease_that_becomes_shorter_kills_nothing() {
    let mut worker = leased();
    worker.handle(Mono(20), orders(5, vec![start(1, 5, OnDisconnect::Stop)]));
    for ms in (100..60_000).step_by(100) {
        let lease_ms = if ms < 15_000 { 60_000 } else { 2_000 };
        tick_and_answer(&mut worker, Mono(ms), lease_ms, &[]);
    }
    assert_eq!(worker.running(), 1);
}

#[test]
fn each_attempt_is_killed_before_the_end_of_its_own_lease() {
    let mut worker = with_old_and_young_attempt();
    assert!(worker.grown_leases(Mono(2_000)).map(|lease| lease.ms).eq([29_000]));

    for (ms, running) in [(3_699, 2), (3_700, 1), (30_699, 1), (30_700, 0)] {
        worker.handle(Mono(ms), Input::Tick);
        assert_eq!(worker.running(), running, "at {ms} ms");
    }
}

#[test]
fn a_failure_within_a_grown_lease_is_no_loss() {
    let mut worker = with_old_and_young_attempt();
    let Input::Ended(end) = finish(1, 5) else { unreachable!("it is an end") };
    worker.handle(Mono(9_000), Input::Ended(Box::new(Finish { outcome: AttemptOutcome::Failed, ..*end })));
    assert!(worker.unsettled().map(|end| end.outcome).eq([AttemptOutcome::Failed, AttemptOutcome::Lost]));
}
