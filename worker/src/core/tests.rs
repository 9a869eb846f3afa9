//! Tests of the worker's core: leases, fencing, settled results, and late orders.

mod leases;

use super::*;
use relais_protocol::ids::{Epoch, Generation};
use relais_protocol::jobs::job::AttemptOutcome;
use relais_protocol::message::StartOrder;

const ME: NodeId = NodeId(2);
const DISPATCHER: NodeId = NodeId(1);

fn dispatcher_term(epoch: u64) -> DispatcherTerm {
    DispatcherTerm { generation: Generation(0), epoch: Epoch(epoch) }
}

fn start(job: u128, epoch: u64, on_disconnect: OnDisconnect) -> Order {
    Order::Start(Box::new(StartOrder {
        job: JobId(job),
        fence: Fence::new(Epoch(epoch), 1),
        kind: "noop".into(),
        payload: "{}".into(),
        timeout_ms: None,
        on_disconnect,
        slots: 1,
        origin: None,
        traced: None,
        fields: Default::default(),
    }))
}

fn orders(epoch: u64, orders: Vec<Order>) -> Input {
    Input::Orders(Orders { dispatcher_term: dispatcher_term(epoch), incarnation: Incarnation(1), orders })
}

fn finish(job: u128, epoch: u64) -> Input {
    Input::Ended(Box::new(Finish {
        job: JobId(job),
        fence: Fence::new(Epoch(epoch), 1),
        node: ME,
        outcome: AttemptOutcome::Succeeded,
        exit_code: Some(0),
        signal: None,
        error: None,
        result: None,
        progress: None,
        output_tail: vec![],
        fields: Default::default(),
    }))
}

fn taken(number: u64, epoch: u64, settled: Vec<(JobId, Fence)>) -> Input {
    Input::Answered(
        number,
        ReportAnswer::Taken { dispatcher_term: dispatcher_term(epoch), lease_ms: 3_000, settled, stop: vec![] },
    )
}

/// Returns a worker with a lease from 0 to 3,000 ms under epoch 5.
fn leased() -> Worker {
    let mut worker = Worker::new(WorkerConfig::default(), ME, Incarnation(1), dispatcher_term(4), vec![]);
    worker.handle(Mono(0), Input::Facts(NodeFacts { name: "n2".into(), slots: 4, ..NodeFacts::default() }));
    let heard = worker.handle(Mono(0), Input::Heard(dispatcher_term(5), DISPATCHER));
    assert!(matches!(&heard[..], [Effect::Remember(_), Effect::Report(DISPATCHER, 1, _)]), "{heard:?}");
    worker.handle(Mono(10), taken(1, 5, vec![]));
    worker
}

fn lease_left_ms(worker: &Worker, now: Mono) -> u64 {
    worker.lease().unwrap().until().since(now)
}

fn answer_of(effects: &[Effect]) -> OrdersAnswer {
    effects.iter().find_map(|e| if let Effect::Answer(answer) = e { Some(*answer) } else { None }).unwrap()
}

#[test]
fn the_latest_lease_counts_even_if_it_is_shorter() {
    let mut worker = leased();
    for (now, lease_ms) in [(Mono(1_000), 6_000), (Mono(2_100), 3_000)] {
        let effects = worker.handle(now, Input::Tick);
        let [Effect::Report(_, number, _)] = effects[..] else { panic!("{effects:?}") };
        let (dispatcher_term, settled, stop) = (dispatcher_term(5), vec![], vec![]);
        worker.handle(now, Input::Answered(number, ReportAnswer::Taken { dispatcher_term, lease_ms, settled, stop }));
        assert_eq!(lease_left_ms(&worker, now), lease_ms);
    }
}

#[test]
fn orders_of_a_lower_term_are_refused_and_counted() {
    let mut worker = leased();
    let effects = worker.handle(Mono(20), orders(4, vec![start(1, 4, OnDisconnect::Stop)]));
    assert_eq!(effects, [Effect::Answer(OrdersAnswer::StaleTerm(dispatcher_term(5)))]);
    assert_eq!((worker.running(), worker.counts().stale_orders), (0, 1));
}

#[test]
fn results_are_reported_until_they_are_settled() {
    let mut worker = leased();
    worker.handle(Mono(20), orders(5, vec![start(1, 5, OnDisconnect::Stop)]));
    let reported =
        |effects: &[Effect]| effects.iter().any(|e| matches!(e, Effect::Report(_, _, r) if r.finished.len() == 1));
    assert!(reported(&worker.handle(Mono(30), finish(1, 5))));
    worker.handle(Mono(40), Input::Unanswered(2));
    assert!(reported(&worker.handle(Mono(100), Input::Tick)), "sent again after a missing answer");
    assert_eq!(worker.unsettled().len(), 1);
    worker.handle(Mono(110), taken(3, 5, vec![(JobId(1), Fence::new(Epoch(5), 1))]));
    assert_eq!(worker.unsettled().len(), 0);
    worker.handle(Mono(120), orders(5, vec![start(1, 5, OnDisconnect::Stop)]));
    assert_eq!((worker.running(), worker.unsettled().len()), (0, 0), "a late copy of the order is ignored");
}

#[test]
fn an_attempt_that_a_merge_brings_after_its_end_was_settled_is_reported_as_lost() {
    let mut worker = leased();
    let attempt = (JobId(1), Fence::new(Epoch(5), 1));
    worker.handle(Mono(20), orders(5, vec![start(1, 5, OnDisconnect::Stop)]));
    worker.handle(Mono(30), finish(1, 5));
    worker.handle(Mono(40), taken(2, 5, vec![attempt]));

    let mut effects = worker.handle(Mono(50), orders(6, vec![start(1, 5, OnDisconnect::Stop)]));
    effects.extend(worker.handle(Mono(600), Input::Tick));
    let is_lost = |finish: &Finish| (finish.job, finish.fence) == attempt && finish.outcome == AttemptOutcome::Lost;
    let reports_it =
        |effect: &Effect| matches!(effect, Effect::Report(_, _, report) if report.finished.iter().any(is_lost));
    assert!(effects.iter().any(reports_it), "{effects:?}");
    assert_eq!(worker.running(), 0);
}

#[test]
fn a_single_node_cluster_needs_no_lease() {
    let mut worker = leased();
    worker.handle(Mono(20), orders(5, vec![start(1, 5, OnDisconnect::Stop)]));
    worker.handle(Mono(30), Input::Alone(true));
    assert_eq!(worker.lease(), None);
    let slept = worker.handle(Mono(60_000), Input::Tick);
    assert!(!slept.iter().any(|e| matches!(e, Effect::Stop { .. })), "{slept:?}");
    let Input::Ended(end) = finish(1, 5) else { unreachable!("it is an end") };
    worker.handle(Mono(60_010), Input::Ended(Box::new(Finish { outcome: AttemptOutcome::Failed, ..*end })));
    assert_eq!(worker.unsettled().map(|end| end.outcome).collect::<Vec<_>>(), [AttemptOutcome::Failed]);
    worker.handle(Mono(60_020), Input::Alone(false));
    assert!(!worker.is_leased(Mono(60_020)), "another node has joined");
}

#[test]
fn answers_only_apply_to_their_own_report() {
    let mut worker = leased();
    worker.handle(Mono(20), orders(5, vec![start(1, 5, OnDisconnect::Stop)]));
    let number = |effects: &[Effect]| {
        effects.iter().find_map(|e| if let Effect::Report(_, number, _) = e { Some(*number) } else { None }).unwrap()
    };
    let old = number(&worker.handle(Mono(30), finish(1, 5)));
    let new = number(&worker.handle(Mono(2_000), Input::Heard(dispatcher_term(6), NodeId(3))));
    assert_eq!(worker.handle(Mono(2_010), taken(old, 5, vec![])), []);
    assert_eq!(worker.handle(Mono(2_020), Input::Unanswered(old)), []);
    assert_eq!(lease_left_ms(&worker, Mono(2_020)), 980, "the lease of the first report");
    worker.handle(Mono(2_030), taken(new, 6, vec![(JobId(1), Fence::new(Epoch(5), 1))]));
    assert_eq!((lease_left_ms(&worker, Mono(2_030)), worker.unsettled().len()), (2_970, 0));
}

#[test]
fn a_start_order_that_arrives_after_its_stop_order_is_ignored() {
    let mut worker = leased();
    let fence = Fence::new(Epoch(5), 1);
    worker.handle(Mono(20), orders(5, vec![Order::Stop { job: JobId(1), fence, report: false }]));
    worker.handle(Mono(30), orders(5, vec![start(1, 5, OnDisconnect::Stop)]));
    assert_eq!(worker.running(), 0);
}

#[test]
fn running_attempts_are_reported_to_a_new_dispatcher_at_once() {
    let mut worker = leased();
    worker.handle(Mono(20), orders(5, vec![start(1, 5, OnDisconnect::Stop)]));
    let effects = worker.handle(Mono(30), Input::Heard(dispatcher_term(6), NodeId(3)));
    let Some(Effect::Report(NodeId(3), _, report)) = effects.last() else { panic!("{effects:?}") };
    assert_eq!(report.running, Some(vec![(JobId(1), Fence::new(Epoch(5), 1))]));
    assert_eq!(worker.running(), 1, "the attempt continues");
}

#[test]
fn a_cancel_stops_an_attempt_once_and_leaving_kills_all_attempts() {
    let mut worker = leased();
    worker.handle(Mono(20), orders(5, vec![start(1, 5, OnDisconnect::Stop)]));
    let fence = Fence::new(Epoch(5), 1);
    let stop = || orders(5, vec![Order::Stop { job: JobId(1), fence, report: true }]);
    let asked = Effect::Stop { job: JobId(1), fence, kill: false };
    assert!(worker.handle(Mono(30), stop()).contains(&asked));
    assert!(!worker.handle(Mono(40), stop()).contains(&asked));
    let effects = worker.handle(Mono(50), Input::Leave);
    assert!(effects.contains(&Effect::Stop { job: JobId(1), fence, kill: true }));
    assert!(effects.iter().any(|e| matches!(e, Effect::Report(_, _, report) if report.goodbye)));
    assert_eq!(worker.handle(Mono(60), taken(2, 5, vec![])), [Effect::Left]);
}

#[test]
fn unsettled_results_are_sent_again_after_a_pause() {
    let mut worker = leased();
    worker.handle(Mono(20), orders(5, vec![start(1, 5, OnDisconnect::Stop)]));
    let reports = |effects: Vec<Effect>| {
        let finished =
            effects.into_iter().find_map(|e| if let Effect::Report(_, n, r) = e { Some((n, r)) } else { None });
        finished.map(|(number, report)| (number, report.finished.len()))
    };
    let (number, count) = reports(worker.handle(Mono(30), finish(1, 5))).unwrap();
    assert_eq!(count, 1);
    assert_eq!(reports(worker.handle(Mono(40), taken(number, 5, vec![]))), None, "not at once");
    let again = (50..2_000).step_by(10).find_map(|ms| reports(worker.handle(Mono(ms), Input::Tick)).map(|r| (ms, r)));
    let (ms, (number, count)) = again.unwrap();
    assert!(ms >= 540 && count == 1, "after {ms} ms, with {count} ends");
    worker.handle(Mono(ms), taken(number, 5, vec![(JobId(1), Fence::new(Epoch(5), 1))]));
    assert_eq!(worker.unsettled().count(), 0);
}

#[test]
fn long_results_are_split_into_several_reports() {
    let mut worker = leased();
    let starts = (1..=30).map(|job| start(job, 5, OnDisconnect::Stop)).collect();
    worker.handle(Mono(20), orders(5, starts));
    let ends = (1..=30).map(|job| {
        let Input::Ended(end) = finish(job, 5) else { unreachable!() };
        Finish { result: Some("r".repeat(60_000)), ..*end }
    });
    let mut effects = worker.handle(Mono(30), Input::AllEnded(ends.collect()));
    let (mut reported, mut reports) = (Vec::new(), 0);
    while let Some(Effect::Report(_, number, report)) = effects.pop() {
        let keys: Vec<_> = report.finished.iter().map(|end| (end.job, end.fence)).collect();
        assert!(report.finished.len() * 60_000 <= WorkerConfig::default().finished_bytes_max);
        reported.extend(keys.iter().map(|(job, _)| job.0));
        reports += 1;
        effects = worker.handle(Mono(30), taken(number, 5, keys));
    }
    assert_eq!((reported, reports > 1), ((1..=30).collect(), true));
}

#[test]
fn a_restarted_worker_reports_old_results_before_its_facts() {
    let left = (1..=30).map(|job| {
        let Input::Ended(end) = finish(job, 4) else { unreachable!() };
        Finish { result: Some("r".repeat(60_000)), ..*end }
    });
    let mut worker = Worker::new(WorkerConfig::default(), ME, Incarnation(2), dispatcher_term(4), left.collect());
    worker.handle(Mono(0), Input::Facts(NodeFacts { name: "n2".into(), slots: 4, ..NodeFacts::default() }));
    let mut effects = worker.handle(Mono(0), Input::Heard(dispatcher_term(5), DISPATCHER));
    let mut reported = 0;
    while let Some(Effect::Report(_, number, report)) = effects.pop() {
        reported += report.finished.len();
        assert_eq!(
            (report.facts.is_some(), report.running.is_some()),
            (reported == 30, reported == 30),
            "after {reported} ends"
        );
        let keys = report.finished.iter().map(|end| (end.job, end.fence)).collect();
        effects = worker.handle(Mono(10), taken(number, 5, keys));
    }
    assert_eq!(reported, 30);
}

#[test]
fn results_share_a_report_only_while_the_machine_is_busy_and_full() {
    let reported = |effects: Vec<Effect>| match &effects[..] {
        [Effect::Report(_, _, report)] => report.finished.len(),
        _ => 0,
    };
    let with_jobs = |count| {
        let mut worker = leased();
        worker.handle(Mono(10), orders(5, (1..=count).map(|job| start(job, 5, OnDisconnect::Stop)).collect()));
        worker
    };
    assert_eq!(reported(with_jobs(3).handle(Mono(11), finish(1, 5))), 1, "a slot is free");
    assert_eq!(reported(with_jobs(4).handle(Mono(20), finish(1, 5))), 1, "the last report is long ago");
    let mut worker = with_jobs(4);
    assert_eq!([1, 2, 3].map(|job| reported(worker.handle(Mono(11), finish(job, 5)))), [0, 0, 3]);
    let mut worker = with_jobs(4);
    assert_eq!(reported(worker.handle(Mono(11), finish(1, 5))), 0);
    assert_eq!(worker.gathers_until(Mono(11)), Some(Mono(20)));
    assert_eq!(reported(worker.handle(Mono(20), Input::Tick)), 1);
}

/// Returns a worker with far voters that has reported the ends of two jobs at 100 and 200 ms, and has no answer yet.
fn with_overlapping_reports() -> Worker {
    let mut worker = leased();
    worker.handle(Mono(20), Input::Far(true));
    worker.handle(Mono(20), orders(5, vec![start(1, 5, OnDisconnect::Stop), start(2, 5, OnDisconnect::Stop)]));
    for (job, now) in [(1, Mono(100)), (2, Mono(200))] {
        let effects = worker.handle(now, finish(job, 5));
        assert!(matches!(&effects[..], [Effect::Report(_, _, report)] if report.finished.len() == 1), "{effects:?}");
    }
    worker
}

fn settles(number: u64, job: u128) -> Input {
    taken(number, 5, vec![(JobId(job), Fence::new(Epoch(5), 1))])
}

#[test]
fn answers_to_overlapping_reports_may_come_in_any_order() {
    let mut worker = with_overlapping_reports();
    assert_eq!(worker.handle(Mono(210), settles(3, 2)), []);
    assert_eq!(worker.handle(Mono(220), settles(2, 1)), []);
    assert_eq!(worker.unsettled().len(), 0);
    assert_eq!(lease_left_ms(&worker, Mono(200)), 3_000);
}

#[test]
fn a_lost_report_is_repeated_although_a_later_one_was_taken() {
    let mut worker = with_overlapping_reports();
    worker.handle(Mono(210), settles(3, 2));
    worker.handle(Mono(220), Input::Unanswered(2));

    let effects = worker.handle(Mono(300), Input::Tick);
    let [Effect::Report(_, _, report)] = &effects[..] else { panic!("{effects:?}") };
    assert!(report.finished.iter().map(|finish| finish.job).eq([JobId(1)]));
}

#[test]
fn a_goodbye_overtakes_no_result() {
    let mut worker = with_overlapping_reports();
    assert_eq!(worker.handle(Mono(210), Input::Leave), []);
    assert_eq!(worker.handle(Mono(220), settles(3, 2)), []);

    let effects = worker.handle(Mono(230), settles(2, 1));
    assert!(matches!(&effects[..], [Effect::Report(_, _, report)] if report.goodbye), "{effects:?}");
}
