//! Leases of external workers.

use super::queues::{pause, set, submit_to};
use super::*;
use relais_protocol::ids::LeaseRequestId;
use relais_protocol::jobs::lease::{EXTERNAL, LeaseEnd, LeaseOutcome, LeaseRequest};
use relais_protocol::jobs::spec::{Concurrency, Labels, OnLost, Requires};
use relais_protocol::queues::queue::QueuePattern;

pub(super) fn external(queue: &str, priority: u8, id: u128, options: JobOptions) -> Record {
    let Record::Submit(mut submit) = submit_to(queue, priority, id, options.clone()) else { unreachable!() };
    submit.spec.kind = EXTERNAL.into();
    submit.spec = submit.spec.with_options(options);
    Record::Submit(submit)
}

fn job(id: u128) -> Record {
    external("default", 50, id, JobOptions::default())
}

pub(super) fn asks(max: u16, queues: &[&str]) -> LeaseRequest {
    LeaseRequest {
        id: LeaseRequestId(7),
        worker: "w".into(),
        queues: queues.iter().map(|queue| QueuePattern::parse(queue).unwrap()).collect(),
        kinds: vec![EXTERNAL.into()],
        labels: Labels::new(),
        max,
        lease_ms: 30_000,
    }
}

fn ended(job: u128, fence: Fence, how: LeaseOutcome) -> Record {
    Record::LeaseEnd(Box::new(LeaseEnd { job: JobId(job), fence, how }))
}

pub(super) fn completed(result: &str) -> LeaseOutcome {
    LeaseOutcome::Completed { result: Some(result.into()) }
}

fn failed(message: &str) -> LeaseOutcome {
    LeaseOutcome::Failed(JobError { kind: ErrorKind::Worker, message: message.into() })
}

impl Fixture {
    fn grant(&mut self, ask: LeaseRequest) -> Vec<u128> {
        // `count_leasable` only includes jobs that are already due.
        self.apply(Record::Tick);
        let foreseen = self.ledger.count_leasable(&ask, 100);
        match self.apply(Record::Lease(Box::new(ask))) {
            Outcome::Leased(leases) => {
                assert_eq!(foreseen == 0, leases.is_empty(), "foreseen {foreseen}, granted {leases:?}");
                leases.iter().map(|(job, _)| job.0).collect()
            }
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn end_lease(&mut self, job: u128, how: LeaseOutcome) -> Outcome {
        self.apply(ended(job, self.fence(job), how))
    }
}

#[test]
fn external_jobs_are_leased_in_scheduling_order() {
    let mut fixture = Fixture::new(8);
    fixture.apply(external("a", 10, 1, JobOptions::default()));
    fixture.now += 1;
    fixture.apply(external("a", 90, 2, JobOptions::default()));
    fixture.apply(external("a", 90, 3, JobOptions::default()));
    fixture.apply(submit_to("a", 100, 4, JobOptions::default()));
    assert_eq!(fixture.state(1), StateName::Queued);
    assert_eq!(fixture.state(4), StateName::Running, "what nodes run is not held up by them");
    assert_eq!(fixture.grant(asks(2, &[])), [2, 3]);
    assert!(fixture.grant(asks(2, &["b"])).is_empty());
    assert_eq!(fixture.grant(asks(9, &["b", "a"])), [1]);
    let row = fixture.ledger.job(JobId(1)).unwrap();
    let JobState::Running { node: NodeId::EXTERNAL_WORKER, fence, .. } = row.state else { panic!("{row:?}") };
    assert_eq!(row.attempts[0].external_worker.as_ref().unwrap().worker, "w");
    assert_eq!(
        fixture.ledger.external_worker(JobId(1), fence).map(|(own, cancel)| (own.lease_ms, cancel)),
        Some((30_000, false))
    );
    assert_eq!(fixture.ledger.granted_to(LeaseRequestId(7)).len(), 3);
}

#[test]
fn queue_limits_apply_to_external_jobs() {
    let mut fixture = Fixture::new(8);
    let key = || JobOptions { concurrency: Some(Concurrency { key: "k".into(), limit: 1 }), ..JobOptions::default() };
    fixture.apply(set("few", |config| config.concurrency = Some(3)));
    fixture.apply(submit_to("few", 50, 1, JobOptions::default()));
    (2..6).for_each(|id| drop(fixture.apply(external("few", 50, id, JobOptions::default()))));
    assert_eq!(fixture.grant(asks(9, &["few"])), [2, 3], "a job on a node counts, too");
    fixture.end_lease(2, completed("1"));
    fixture.apply(pause("few", true));
    assert!(fixture.grant(asks(9, &["few"])).is_empty());
    fixture.apply(pause("few", false));
    assert_eq!(fixture.grant(asks(9, &["few"])), [4]);
    fixture.apply(external("keyed", 50, 10, key()));
    fixture.apply(external("keyed", 50, 11, key()));
    assert_eq!(fixture.grant(asks(9, &["keyed"])), [10]);
    fixture.end_lease(10, LeaseOutcome::Released);
    assert_eq!(fixture.grant(asks(9, &["keyed"])), [10], "given back, it is where it was");
    let per = relais_protocol::queues::queue::Rate { count: 2, per_ms: 1_000 };
    fixture.apply(set("slow", |config| config.rate = Some(per)));
    (20..25).for_each(|id| drop(fixture.apply(external("slow", 50, id, JobOptions::default()))));
    assert_eq!(fixture.grant(asks(9, &["slow"])), [20, 21]);
    let opens = fixture.ledger.next_due().expect("a time");
    assert!(opens.since(UnixMs(fixture.now)) >= 1_000, "{opens}");
    fixture.now = opens.0;
    assert_eq!(fixture.grant(asks(1, &["slow"])), [22]);
}

#[test]
fn queues_are_selected_by_name_or_by_the_beginning_of_names() {
    let mut fixture = Fixture::new(0);
    for (id, queue) in [(1, "mail"), (2, "etl"), (3, "etl-b"), (4, "etl-a"), (5, "etl-b")] {
        fixture.apply(external(queue, 50, id, JobOptions::default()));
    }
    assert_eq!(fixture.grant(asks(9, &["none-*", "none"])), [0; 0]);
    let mut granted = fixture.grant(asks(9, &["etl-*", "mail"]));
    granted.sort_unstable();
    assert_eq!(granted, [1, 3, 4, 5]);
    assert_eq!(fixture.grant(asks(9, &["*"])), [2]);
}

#[test]
fn workers_need_the_required_labels() {
    let mut fixture = Fixture::new(1);
    let labels = |zone: &str| Labels::from([("zone".to_owned(), zone.to_owned())]);
    let requires = Requires { slots: 9, labels: labels("eu"), ..Requires::default() };
    fixture.apply(external("default", 90, 1, JobOptions { requires, ..JobOptions::default() }));
    fixture.apply(job(2));
    assert_eq!(fixture.grant(LeaseRequest { labels: labels("us"), ..asks(9, &[]) }), [2]);
    assert!(
        fixture.grant(LeaseRequest { kinds: vec!["resize".into()], labels: labels("eu"), ..asks(9, &[]) }).is_empty()
    );
    assert_eq!(
        fixture.grant(LeaseRequest { labels: labels("eu"), ..asks(9, &[]) }),
        [1],
        "slots are a matter of nodes"
    );
}

#[test]
fn results_count_once_and_failures_only_during_the_lease() {
    let mut fixture = Fixture::new(1);
    let retry = RetryPolicy { max_attempts: 2, initial_interval_ms: 0, max_lost: 1, ..RetryPolicy::default() };
    let options = || JobOptions { retry: retry.clone(), ..JobOptions::default() };
    fixture.apply(external("default", 50, 1, options()));
    fixture.grant(asks(1, &[]));
    let first = fixture.fence(1);
    assert_eq!(fixture.end_lease(1, LeaseOutcome::Expired), Outcome::LeaseEnded(StateName::Queued));
    assert_eq!(fixture.apply(ended(1, first, failed("x"))), Outcome::Refused(Refusal::LeaseOver), "it is over");
    fixture.grant(asks(1, &[]));
    assert!(fixture.fence(1) > first);
    assert_eq!(fixture.apply(ended(1, first, completed("1"))), Outcome::Refused(Refusal::LeaseOver));
    assert_eq!(fixture.end_lease(1, failed("x")), Outcome::LeaseEnded(StateName::Retrying));
    assert_eq!(fixture.end_lease(1, failed("x")), Outcome::LeaseEnded(StateName::Queued), "told again");
    assert_eq!(fixture.end_lease(1, failed("y")), Outcome::Refused(Refusal::LeaseOver));
    fixture.apply(Record::Tick);
    fixture.grant(asks(1, &[]));
    assert_eq!(fixture.end_lease(1, completed("5")), Outcome::LeaseEnded(StateName::Succeeded));
    assert_eq!(fixture.end_lease(1, completed("5")), Outcome::LeaseEnded(StateName::Succeeded), "told again");
    assert_eq!(fixture.end_lease(1, completed("6")), Outcome::Refused(Refusal::LeaseOver));
    assert_eq!(fixture.apply(ended(9, first, completed("5"))), Outcome::Refused(Refusal::NoSuchJob));
    let row = fixture.ledger.job(JobId(1)).unwrap();
    assert_eq!((row.failures, row.losses, row.result.as_deref()), (1, 1, Some("5")));
    fixture.apply(external("default", 50, 2, options()));
    for _ in 0..2 {
        fixture.grant(asks(1, &[]));
        fixture.end_lease(2, LeaseOutcome::Expired);
    }
    assert_eq!(fixture.ledger.job(JobId(2)).unwrap().error.unwrap().kind, ErrorKind::LostTooOften);
    let retry = RetryPolicy { on_lost: OnLost::Fail, ..retry };
    fixture.apply(external("default", 50, 3, JobOptions { retry, ..JobOptions::default() }));
    fixture.grant(asks(1, &[]));
    assert_eq!(fixture.end_lease(3, LeaseOutcome::Expired), Outcome::LeaseEnded(StateName::Failed));
}

#[test]
fn lease_results_do_not_end_attempts_on_nodes() {
    let mut fixture = Fixture::new(1);
    fixture.apply(submit(1, JobOptions::default()));
    for how in [completed("1"), failed("x"), LeaseOutcome::Released, LeaseOutcome::Expired] {
        assert_eq!(fixture.end_lease(1, how), Outcome::Refused(Refusal::LeaseOver));
    }
    assert_eq!(fixture.state(1), StateName::Running);
}

#[test]
fn final_failures_are_not_retried() {
    let mut fixture = Fixture::new(1);
    let rules = vec!["worker:BadInput".to_owned()];
    let retry = RetryPolicy { max_attempts: 9, non_retryable: rules, ..RetryPolicy::default() };
    let options = || JobOptions { retry: retry.clone(), ..JobOptions::default() };
    let last = JobError { kind: ErrorKind::WorkerFinal, message: "no".into() };
    for (id, how, state) in [
        (1, failed("BadInput: x"), StateName::Failed),
        (2, failed("BadInputs: x"), StateName::Retrying),
        (3, failed("x BadInput: y"), StateName::Retrying),
        (4, LeaseOutcome::Failed(last), StateName::Failed),
    ] {
        fixture.apply(external("default", 50, id, options()));
        fixture.grant(asks(1, &[]));
        assert_eq!(fixture.end_lease(id, how), Outcome::LeaseEnded(state), "{id}");
    }
}

/// Ends job 1 as the dispatcher does after a heartbeat past its deadline.
fn time_out(fixture: &mut Fixture) {
    let result = fixture.ledger.timeout_result(&fixture.ledger.job(JobId(1)).unwrap()).unwrap();
    fixture.apply(Record::Finish(Box::new(result)));
}

#[test]
fn entries_of_the_last_release_time_an_attempt_out_by_the_clock() {
    let mut fixture = Fixture::new(1);
    fixture.apply(external("default", 50, 1, JobOptions { timeout_ms: Some(500), ..JobOptions::default() }));
    fixture.index += 1;
    let grant = Batch { rules: 9, ..fixture.batch(vec![Record::Lease(Box::new(asks(1, &[])))]) };
    fixture.ledger.apply_batch(Index(fixture.index), grant);
    fixture.now += 1_500;
    fixture.apply(Record::Tick);
    assert_eq!(fixture.ledger.job(JobId(1)).unwrap().error.unwrap().kind, ErrorKind::Timeout);
}

#[test]
fn external_jobs_time_out_expire_and_can_be_cancelled() {
    let mut fixture = Fixture::new(1);
    let now = fixture.now;
    let timed = JobOptions { timeout_ms: Some(500), ..JobOptions::default() };
    fixture.apply(external("default", 50, 1, timed));
    fixture.grant(asks(1, &[]));
    assert_eq!(fixture.ledger.next_due(), None, "time alone ends nothing");
    let grace_left_ms = |ms| fixture.ledger.timeout_grace_left_ms(JobId(1), fixture.fence(1), UnixMs(now + ms));
    assert_eq!([400, 500, 1_500].map(grace_left_ms), [None, Some(1_000), Some(0)]);
    fixture.now += 1_500;
    time_out(&mut fixture);
    let error = fixture.ledger.job(JobId(1)).unwrap().error.unwrap();
    assert_eq!((fixture.state(1), error.kind), (StateName::Failed, ErrorKind::Timeout));
    let expires = JobOptions { expires_at: Some(UnixMs(fixture.now + 100)), ..JobOptions::default() };
    fixture.apply(external("default", 50, 2, expires));
    fixture.now += 100;
    fixture.index += 1;
    let batch = fixture.batch(vec![Record::Lease(Box::new(asks(1, &[])))]);
    let applied = fixture.ledger.apply_batch(Index(fixture.index), batch);
    assert_eq!(applied.outcomes.each, [Outcome::Leased(vec![])], "it expired before the grant of the same entry");
    assert_eq!(fixture.state(2), StateName::Expired);
    for (id, how, state) in [
        (3, LeaseOutcome::Released, StateName::Cancelled),
        (4, failed("x"), StateName::Cancelled),
        (5, LeaseOutcome::Expired, StateName::Cancelled),
        (6, completed("1"), StateName::Succeeded),
    ] {
        fixture.apply(job(id));
        fixture.grant(asks(1, &[]));
        fixture.apply(Record::Cancel { job: JobId(id), reason: "".into() });
        assert_eq!(fixture.ledger.external_worker(JobId(id), fixture.fence(id)).map(|(_, cancel)| cancel), Some(true));
        assert_eq!(fixture.end_lease(id, how), Outcome::LeaseEnded(state));
    }
}

#[test]
fn job_kinds_are_known_once_a_node_offers_them() {
    let mut fixture = Fixture::new(4);
    let own = |id: u128| {
        let Record::Submit(mut submit) = submit(id, JobOptions::default()) else { unreachable!() };
        submit.spec.kind = "resize".into();
        submit.spec = submit.spec.with_options(JobOptions::default());
        Record::Submit(submit)
    };
    assert_eq!(fixture.apply(own(1)), Outcome::Refused(Refusal::UnknownKind("resize".into())));
    fixture.ledger.admit_for_test(NodeId(2));
    let facts =
        |slots: u32| NodeFacts { name: "n2".into(), slots, kinds: vec!["resize".into()], ..NodeFacts::default() };
    let up = |slots| Record::NodeUp { node: NodeId(2), incarnation: Incarnation(1), facts: Box::new(facts(slots)) };
    fixture.apply(up(1));
    (1..=3).for_each(|id| drop(fixture.apply(own(id))));
    let JobState::Running { node, .. } = fixture.ledger.job(JobId(1)).unwrap().state else { panic!() };
    assert_eq!((node, fixture.state(2)), (NodeId(2), StateName::Queued), "the other node has slots, but not the kind");
    let ask = LeaseRequest { kinds: vec!["resize".into()], ..asks(1, &[]) };
    assert_eq!(fixture.grant(ask), [2], "an external worker may take it as well");
    let offline =
        Record::NodeStateChanged { node: NodeId(2), incarnation: Incarnation(1), node_state: NodeState::Offline };
    fixture.apply(offline);
    assert!(matches!(fixture.apply(own(4)), Outcome::Submitted { .. }), "known, though nobody runs it just now");
}

#[test]
fn if_the_clock_jumps_past_a_timeout_the_next_attempt_waits_for_the_end_of_the_lease() {
    let lease_ms = asks(1, &[]).lease_ms;
    for (step_ms, wait_ms) in [(1_500, 1), (3_600_000, lease_ms + 1_000)] {
        let mut fixture = Fixture::new(1);
        let retry = RetryPolicy { max_attempts: 2, initial_interval_ms: 0, ..RetryPolicy::default() };
        fixture.apply(external("default", 50, 1, JobOptions { timeout_ms: Some(500), retry, ..JobOptions::default() }));
        fixture.grant(asks(1, &[]));
        fixture.now += step_ms;
        time_out(&mut fixture);
        if wait_ms > 1 {
            fixture.now += wait_ms - 1;
            fixture.apply(Record::Tick);
            assert_eq!(fixture.state(1), StateName::Retrying);
        }
        fixture.now += 1;
        fixture.apply(Record::Tick);
        assert_eq!(fixture.state(1), StateName::Queued, "after {step_ms} ms");
    }
}

#[test]
fn a_failure_at_the_timeout_counts_as_the_timeout() {
    for (rules, after_ms, non_retryable, state, kind) in [
        (8, 500, "timeout", StateName::Failed, ErrorKind::Timeout),
        (8, 400, "timeout", StateName::Retrying, ErrorKind::Worker),
        (8, 500, "worker:Aborted", StateName::Failed, ErrorKind::Worker),
        (7, 500, "timeout", StateName::Retrying, ErrorKind::Worker),
    ] {
        let mut fixture = Fixture::new(1);
        let retry = RetryPolicy { max_attempts: 2, non_retryable: vec![non_retryable.into()], ..Default::default() };
        fixture.apply(external("default", 50, 1, JobOptions { timeout_ms: Some(500), retry, ..JobOptions::default() }));
        fixture.grant(asks(1, &[]));

        fixture.now += after_ms;
        fixture.index += 1;
        let report = ended(1, fixture.fence(1), failed("Aborted: too slow"));
        let sent_twice = Batch { rules, ..fixture.batch(vec![report.clone(), report]) };
        let applied = fixture.ledger.apply_batch(Index(fixture.index), sent_twice);
        assert_eq!(applied.outcomes.each, [Outcome::LeaseEnded(state), Outcome::LeaseEnded(state)]);

        let error = fixture.ledger.job(JobId(1)).unwrap().attempts.remove(0).end.unwrap().error.unwrap();
        assert_eq!(error.kind, kind);
        assert!(error.message.text().ends_with("Aborted: too slow"), "{error:?}");
    }
}

#[test]
fn leases_survive_a_restart() {
    let mut fixture = Fixture::new(1);
    let timed = JobOptions { timeout_ms: Some(5_000), ..JobOptions::default() };
    fixture.apply(external("default", 50, 1, timed));
    fixture.apply(job(2));
    fixture.grant(asks(2, &[]));
    fixture.rows.keep(&fixture.ledger.drain_changes());
    let loaded = Ledger::load(fixture.rows.clone(), Index(fixture.index)).unwrap();
    loaded.check_invariants().unwrap();
    assert_eq!(loaded.granted_to(LeaseRequestId(7)), fixture.ledger.granted_to(LeaseRequestId(7)));
    assert_eq!(loaded.next_due(), fixture.ledger.next_due());
    fixture.ledger = loaded;
    assert_eq!(fixture.end_lease(2, completed("2")), Outcome::LeaseEnded(StateName::Succeeded));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// For any order of requests and reports, the indexes are consistent, no limit is exceeded, and `count_leasable` is
    /// right.
    #[test]
    fn random_leases_keep_the_indexes_consistent(steps in proptest::collection::vec((0u8..9, 1u128..9, 0u16..300), 1..120)) {
        let mut fixture = Fixture::new(2);
        fixture.apply(set("a", |config| config.concurrency = Some(2)));
        for (what, id, number) in steps {
            fixture.now += u64::from(number);
            let queue = if number % 2 == 0 { "a" } else { "default" };
            let fence = fixture.ledger.job(JobId(id)).and_then(|job| job.attempts.last().map(|last| last.fence));
            let fence = fence.unwrap_or_default();
            let timeout_ms = (number % 3 == 0).then_some(400);
            let retry = RetryPolicy { max_attempts: 2, ..RetryPolicy::default() };
            let options = JobOptions { timeout_ms, retry, ..JobOptions::default() };
            match what {
                0 | 1 => drop(fixture.apply(external(queue, (number % 101) as u8, id, options))),
                2 => drop(fixture.apply(submit_to(queue, 50, id, options))),
                3 | 4 => drop(fixture.grant(asks(1 + number % 3, &[queue][..usize::from(number % 5 > 0)]))),
                5 => drop(fixture.apply(ended(id, fence, completed("1")))),
                6 => drop(fixture.apply(ended(id, fence, failed("x")))),
                7 => drop(fixture.apply(ended(id, fence, [LeaseOutcome::Expired, LeaseOutcome::Released][usize::from(number % 2)].clone()))),
                _ => drop(fixture.apply(Record::Cancel { job: JobId(id), reason: "".into() })),
            }
            let running = |job: &relais_protocol::jobs::job::Job| {
                job.spec.queue.as_str() == "a" && job.state.name() == StateName::Running
            };
            let jobs = fixture.ledger.jobs_between(JobId(0), JobId(u128::MAX), 100);
            prop_assert!(jobs.iter().filter(|job| running(job)).count() <= 2);
        }
    }
}

#[test]
fn queues_whose_jobs_nobody_takes_are_not_visited_and_change_no_order() {
    let leased = |blocked: u128| {
        let mut fixture = Fixture::new(1);
        let requires = Requires { labels: [("gpu".into(), "yes".into())].into(), ..Requires::default() };
        let options = JobOptions { requires, ..JobOptions::default() };
        fixture.apply_all((0..blocked).map(|id| external(&format!("a{id}"), 50, 100 + id, options.clone())).collect());
        fixture.apply_all(
            (0..9).map(|id| external(["x", "y", "z"][id as usize / 3], 50, id + 1, JobOptions::default())).collect(),
        );
        let (ask, mut visited) = (asks(8, &[]), 0);
        fixture.ledger.serve_queues(
            &[],
            |_, requires| ask.takes(requires),
            |_, _| {
                visited += 1;
                Some(false)
            },
        );
        assert!(visited < 20, "{visited}");
        assert_eq!(fixture.ledger.count_leasable(&ask, 100), 9);
        let Outcome::Leased(leases) = fixture.apply(Record::Lease(Box::new(ask))) else { panic!("no leases") };
        leases.into_iter().map(|(job, _)| job.0).collect::<Vec<_>>()
    };
    assert_eq!([leased(0), leased(1_000)], [[1, 4, 7, 2, 5, 8, 3, 6]; 2]);
}

#[test]
fn one_record_for_many_ends_writes_the_same_rows_as_one_for_each() {
    let digest_after = |records_of: fn(Vec<LeaseEnd>) -> Vec<Record>| {
        let mut fixture = Fixture::new(0);
        for id in 1..=3 {
            fixture.apply(job(id));
        }
        fixture.grant(asks(3, &[]));

        let reports = [(1, completed("1")), (2, failed("x")), (3, LeaseOutcome::Released), (1, completed("2"))];
        let ends = reports.map(|(id, how)| LeaseEnd { job: JobId(id), fence: fixture.fence(id), how });
        let batch = fixture.batch(records_of(ends.to_vec()));
        fixture.ledger.apply_batch(Index(fixture.index + 1), batch);
        assert_eq!(fixture.ledger.job(JobId(1)).unwrap().result.as_deref(), Some("1"));
        fixture.ledger.digest()
    };

    let apart = digest_after(|ends| ends.into_iter().map(Box::new).map(Record::LeaseEnd).collect());
    assert_eq!(digest_after(|ends| vec![Record::LeaseEnds(ends)]), apart);
}
