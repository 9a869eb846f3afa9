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
    let answer = ReportAnswer::Taken { dispatcher_term: dispatcher_term(5), lease_ms, settled: vec![], stop };
    Input::Answered(number, answer)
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
fn a_lease_that_becomes_shorter_pauses_nothing() {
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
fn an_expired_lease_stops_new_attempts_and_kills_none_until_its_pause_is_over() {
    let mut worker = busy();
    assert!(worker.is_leased(Mono(2_699)) && !worker.is_leased(Mono(2_700)));
    let refused = worker.handle(Mono(2_700), orders(5, vec![start(4, 5, OnDisconnect::Stop)]));
    assert_eq!(answer_of(&refused), OrdersAnswer::NoLease);

    assert_eq!(kill_times(&mut worker, 2_700..200_000), [(TASK.0, 30_000), (PROCESS.0, 122_700)]);
    assert!(worker.unsettled().map(|end| end.outcome).eq([AttemptOutcome::Lost; 2]));
    assert_eq!((worker.running(), worker.counts().fenced), (1, 2));
}

#[test]
fn a_long_task_stays_paused_for_a_twentieth_of_its_age() {
    let mut worker = busy();
    worker.handle(Mono(100), Input::Alone(true));
    let number = report_number(&worker.handle(Mono(1_200_020), Input::Tick)).unwrap();
    worker.handle(Mono(1_200_020), answer(number, 3_000, vec![]));
    worker.handle(Mono(1_200_020), Input::Alone(false));

    assert_eq!(kill_times(&mut worker, 1_200_020..1_300_000), [(TASK.0, 1_260_020)]);
}

#[test]
fn without_patience_attempts_are_killed_when_the_lease_expires() {
    let mut worker = busy();
    worker.handle(Mono(30), Input::Patience(Patience { reassign_after_ms: 0, max_lease_ms: 0 }));
    assert_eq!(kill_times(&mut worker, 100..10_000), [(PROCESS.0, 2_700), (TASK.0, 2_700)]);
}

#[test]
fn a_heartbeat_resumes_the_attempts_that_were_not_reassigned() {
    let mut worker = busy();
    let number = report_number(&worker.handle(Mono(20_000), Input::Tick)).unwrap();
    let effects = worker.handle(Mono(20_010), answer(number, 3_000, vec![TASK]));
    assert_eq!(killed(&effects), [TASK]);
    assert!(worker.is_leased(Mono(20_010)) && worker.runs(PROCESS.0, 1));
}

#[test]
fn an_answer_that_says_nothing_about_an_attempt_does_not_resume_it() {
    // A report with only a result.
    let mut worker = busy();
    let number = report_number(&worker.handle(Mono(400), finish(3, 5))).unwrap();
    worker.handle(Mono(2_800), answer(number, 6_000, vec![]));
    assert!(!worker.is_leased(Mono(2_800)));

    // A heartbeat from before the attempt started.
    let mut worker = busy();
    let number = report_number(&worker.handle(Mono(2_600), Input::Tick)).unwrap();
    worker.handle(Mono(2_650), orders(5, vec![start(4, 5, OnDisconnect::Stop)]));
    let effects = worker.handle(Mono(4_200), answer(number, 3_000, vec![]));
    assert!(!worker.is_leased(Mono(4_200)));

    worker.handle(Mono(4_210), answer(report_number(&effects).unwrap(), 3_000, vec![]));
    assert!(worker.is_leased(Mono(4_210)));
}

#[test]
fn a_machine_that_slept_for_hours_asks_before_it_kills_a_process() {
    const MORNING: u64 = 8 * 3_600_000;
    let mut worker = busy();
    assert_eq!(kill_times(&mut worker, MORNING..MORNING + 10_000), [(TASK.0, MORNING)]);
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
