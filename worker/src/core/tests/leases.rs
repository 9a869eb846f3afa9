//! Tests of what happens to attempts when the lease changes or expires.

use super::*;

const PROCESS: (JobId, Fence) = (JobId(1), Fence::new(Epoch(5), 1));
const TASK: (JobId, Fence) = (JobId(2), Fence::new(Epoch(5), 1));

/// Returns a worker whose lease ends at 3 s. It runs a process, a task inside the node, and a job that needs no lease.
fn busy() -> Worker {
    let mut worker = leased();
    let Order::Start(mut process) = start(1, 5, OnDisconnect::Stop) else { unreachable!("it is a start") };
    process.kind = "exec".into();
    let all = vec![Order::Start(process), start(2, 5, OnDisconnect::Stop), start(3, 5, OnDisconnect::Continue)];
    worker.handle(Mono(20), orders(5, all));
    worker
}

fn killed(effects: &[Effect]) -> Vec<(JobId, Fence)> {
    let attempt = |effect: &Effect| match *effect {
        Effect::Stop { job, fence, kill: true } => Some((job, fence)),
        _ => None,
    };
    effects.iter().filter_map(attempt).collect()
}

fn report_number(effects: &[Effect]) -> Option<u64> {
    effects.iter().find_map(|effect| if let Effect::Report(_, number, _) = effect { Some(*number) } else { None })
}

fn answer(number: u64, lease_ms: u64, stop: Vec<(JobId, Fence)>) -> Input {
    let (dispatcher_term, patience) = (dispatcher_term(5), Patience::default());
    let answer = ReportAnswer::Renewed { dispatcher_term, lease_ms, settled: vec![], stop, patience, backdated_ms: 0 };
    Input::Answered(number, answer)
}

/// Sends a heartbeat at `ms`, which is answered at once.
fn renew(worker: &mut Worker, ms: u64) {
    let number = report_number(&worker.handle(Mono(ms), Input::Tick)).unwrap();
    worker.handle(Mono(ms), answer(number, 3_000, vec![]));
}

/// Lets time pass without any answer. Returns when each attempt was killed.
fn kill_times(worker: &mut Worker, times: std::ops::Range<u64>) -> Vec<(JobId, u64)> {
    let mut kills = Vec::new();
    for ms in times.step_by(100) {
        kills.extend(killed(&worker.handle(Mono(ms), Input::Tick)).into_iter().map(|(job, _)| (job, ms)));
    }
    kills
}

#[test]
fn a_lease_that_becomes_shorter_never_lapses() {
    let mut worker = busy();
    for ms in (100..60_000).step_by(100) {
        let lease_ms = if ms < 15_000 { 60_000 } else { 2_000 };
        if let Some(number) = report_number(&worker.handle(Mono(ms), Input::Tick)) {
            worker.handle(Mono(ms), answer(number, lease_ms, vec![]));
        }
        assert!(worker.is_leased(Mono(ms)), "at {ms} ms");
    }
}

#[test]
fn an_outage_stops_new_attempts_at_once_and_running_ones_when_their_leases_end() {
    let mut worker = busy();
    renew(&mut worker, 1_000);
    assert!(worker.is_leased(Mono(3_699)) && !worker.is_leased(Mono(3_700)));
    let refused = worker.handle(Mono(3_700), orders(5, vec![start(4, 5, OnDisconnect::Stop)]));
    assert_eq!(answer_of(&refused), OrdersAnswer::NoLease);

    assert_eq!(kill_times(&mut worker, 3_700..200_000), [(PROCESS.0, 30_700), (TASK.0, 30_700)]);
    assert_eq!(worker.counts().fenced, 2);
    assert_eq!(worker.unsettled().len(), 0, "an attempt is only reported once it is gone");
}

#[test]
fn a_lease_is_as_long_as_the_attempt_has_run_up_to_max_lease() {
    for (age_ms, lease_ms) in [(70_000, 70_000), (600_000, 120_000)] {
        let mut worker = busy();
        let last_contact = 20 + age_ms;
        (1_020..=last_contact).step_by(1_000).for_each(|ms| renew(&mut worker, ms));

        let kills = kill_times(&mut worker, last_contact..last_contact + 200_000);
        assert_eq!(kills, [PROCESS.0, TASK.0].map(|job| (job, last_contact + lease_ms - 300)));
    }
}

#[test]
fn a_dispatcher_of_the_last_release_grants_only_the_lease_of_the_node() {
    assert_eq!(kill_times(&mut busy(), 100..10_000), [(PROCESS.0, 2_700), (TASK.0, 2_700)]);
}

#[test]
fn a_late_answer_does_not_renew_a_lease_that_has_ended() {
    let mut worker = busy();
    renew(&mut worker, 1_000);
    let number = report_number(&worker.handle(Mono(30_000), Input::Tick)).unwrap();
    assert_eq!(killed(&worker.handle(Mono(31_000), answer(number, 3_000, vec![]))), [PROCESS, TASK]);
}

#[test]
fn a_job_that_succeeded_while_the_node_was_frozen_keeps_its_result() {
    let mut worker = busy();
    worker.handle(Mono(60_000), Input::Tick);
    worker.handle(Mono(60_001), finish(1, 5));
    assert!(worker.unsettled().map(|end| end.outcome).eq([AttemptOutcome::Succeeded]));
}

#[test]
fn a_stopping_node_offers_exclusive_work_until_its_last_earlier_job_ends() {
    let offers = |effects: Vec<Effect>| {
        let Some(Effect::Report(_, number, report)) = effects.last() else { panic!("{effects:?}") };
        (*number, report.leaving && report.facts.as_ref().unwrap().fields.starts_exclusive_work().is_some())
    };
    let mut worker = leased();
    worker.handle(Mono(20), orders(5, vec![start(1, 5, OnDisconnect::Stop)]));
    let (number, is_offered) = offers(worker.handle(Mono(30), Input::AwaitJobs(None)));
    assert!(is_offered);

    worker.handle(Mono(40), answer(number, 3_000, vec![]));
    worker.handle(Mono(50), orders(5, vec![start(2, 5, OnDisconnect::Stop)]));
    assert!(!offers(worker.handle(Mono(60), finish(1, 5))).1);
    assert!(worker.runs(JobId(2), 1));
}

#[test]
fn a_job_that_fails_during_an_outage_is_reported_as_failed() {
    let mut worker = busy();
    let Input::Ended(end) = finish(1, 5) else { unreachable!("it is an end") };
    worker.handle(Mono(2_900), Input::Ended(Box::new(Finish { outcome: AttemptOutcome::Failed, ..*end })));
    assert!(worker.unsettled().map(|end| end.outcome).eq([AttemptOutcome::Failed]));
}

#[test]
fn a_result_is_kept_through_a_long_outage_and_a_stop_that_crosses_it() {
    const NEXT_DAY: u64 = 24 * 3_600_000;
    let mut worker = busy();
    let heartbeat = report_number(&worker.handle(Mono(2_600), Input::Tick)).unwrap();
    worker.handle(Mono(2_650), finish(1, 5));

    let effects = worker.handle(Mono(NEXT_DAY), answer(heartbeat, 3_000, vec![PROCESS]));
    let reported = effects.iter().flat_map(|effect| match effect {
        Effect::Report(_, _, report) => report.finished.as_slice(),
        _ => &[],
    });
    let outcomes: Vec<_> = reported.filter(|end| end.job == PROCESS.0).map(|end| end.outcome).collect();
    assert_eq!(outcomes, [AttemptOutcome::Succeeded]);
}
