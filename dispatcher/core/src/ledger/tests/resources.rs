//! Placement by slots, cores and memory.

use super::*;
use relais_protocol::jobs::spec::{OnDisconnect, Placement, Requires};
use relais_protocol::nodes::node::NodeChange;
use std::collections::BTreeMap;

const GIB: u64 = 1 << 30;

fn sized(node: u32, incarnation: u64, slots: u32, cpu_millis: u32, memory_bytes: u64) -> Record {
    let labels = BTreeMap::from([("zone".to_owned(), format!("z{node}"))]);
    let facts = NodeFacts { name: format!("n{node}"), slots, cpu_millis, memory_bytes, labels, ..NodeFacts::default() };
    Record::NodeUp { node: NodeId(node), incarnation: Incarnation(incarnation), facts: Box::new(facts) }
}

fn asks(slots: u32, cpu_millis: u32, memory_bytes: u64) -> JobOptions {
    JobOptions {
        requires: Requires { slots, cpu_millis, memory_bytes, ..Requires::default() },
        ..JobOptions::default()
    }
}

fn packed(slots: u32) -> JobOptions {
    JobOptions { placement: Placement::Pack, ..asks(slots, 0, 0) }
}

fn labelled(key: &str, value: &str) -> JobOptions {
    let labels = BTreeMap::from([(key.to_owned(), value.to_owned())]);
    JobOptions { requires: Requires { labels, ..Requires::default() }, ..JobOptions::default() }
}

fn set_slots(node: u32, slots: Option<u32>) -> Record {
    Record::NodeSet(Box::new(NodeChange { node: NodeId(node), slots: Some(slots), ..NodeChange::default() }))
}

fn set_label(node: u32, key: &str, value: Option<&str>) -> Record {
    let labels = BTreeMap::from([(key.to_owned(), value.map(str::to_owned))]);
    Record::NodeSet(Box::new(NodeChange { node: NodeId(node), labels, ..NodeChange::default() }))
}

/// Returns a random record about resources: a job with requirements, overrides of a node, or a node that returns with
/// other resources.
pub(super) fn record_of(job: u128, node: u8, number: u16) -> Record {
    let part = u64::from(number % 5);
    match number % 9 {
        0 => set_slots(node.into(), (number % 2 == 0).then_some(u32::from(number % 4))),
        1 => set_label(node.into(), "zone", (number % 2 == 0).then_some("z2")),
        2 => sized(node.into(), 1, 1 + u32::from(number % 3), 1_000 * u32::from(number % 4), part * GIB),
        _ => {
            let requires = Requires {
                slots: 1 + u32::from(number % 3 == 0),
                cpu_millis: 250 * u32::from(number % 7),
                memory_bytes: part * GIB / 2,
                labels: if number % 8 == 0 { BTreeMap::from([("zone".into(), "z2".into())]) } else { BTreeMap::new() },
                ..Requires::default()
            };
            let on_disconnect = if number % 2 == 0 { OnDisconnect::Stop } else { OnDisconnect::Continue };
            let placement = if number % 4 == 0 { Placement::Pack } else { Placement::Spread };
            let options = JobOptions { requires, on_disconnect, placement, ..JobOptions::default() };
            submit(job + u128::from(number) * 1_000, options)
        }
    }
}

/// Returns a record that changes overrides of a node on one side of a split.
pub(super) fn set_on(node: u32, side: u128, what: u8) -> Record {
    match what {
        0 => set_slots(node, None),
        1 | 2 => set_slots(node, Some(what.into())),
        _ => set_label(
            node,
            ["a", "b"][usize::from(what % 2)],
            (what > 3).then_some(["w", "x", "y", "z"][side as usize]),
        ),
    }
}

impl Fixture {
    /// Three nodes: one with 4 slots, 4 cores and 8 GiB, one with half of this, and one with a quarter.
    fn with_three_nodes() -> Self {
        let mut fixture = Self::new(0);
        for node in 2..4 {
            fixture.ledger.admit_for_test(NodeId(node));
        }
        for (node, part) in [(1, 1), (2, 2), (3, 4)] {
            fixture.apply(sized(node, 1, 4 / part, 4_000 / part, 8 * GIB / u64::from(part)));
        }
        fixture
    }

    fn node_of(&self, id: u128) -> Option<u32> {
        match self.job(id).state {
            JobState::Running { node, .. } => Some(node.0),
            _ => None,
        }
    }

    /// Returns the slots, cores and memory in use on a node, according to the specs of its jobs.
    fn resources_in_use(&self, node: NodeId) -> (u64, u64, u64) {
        let jobs = self.ledger.running_on(node).map(|(job, _)| self.ledger.job(job).unwrap());
        jobs.fold((0, 0, 0), |(slots, cpu, memory), job| {
            let asks = &job.spec.options().requires;
            (slots + u64::from(asks.slots), cpu + u64::from(asks.cpu_millis), memory + asks.memory_bytes)
        })
    }

    fn why(&self, id: u128) -> String {
        self.ledger.explain_waiting(&self.job(id))
    }
}

#[test]
fn orders_of_exec_jobs_have_their_limits() {
    for (kind, is_limited) in [("exec", true), ("noop", false)] {
        let mut fixture = Fixture::new(0);
        let facts = NodeFacts { name: "n1".into(), slots: 1, cpu_millis: 4_000, ..NodeFacts::default() };
        fixture.apply(Record::NodeUp { node: NodeId(1), incarnation: Incarnation(1), facts: Box::new(facts) });
        let payload = r#"{"command":["a"]}"#.to_owned();
        let spec = JobSpec { kind: kind.into(), payload: payload.clone(), ..spec(asks(1, 500, 0)) };
        fixture.apply(Record::Submit(Box::new(Submit {
            id: JobId(1),
            spec,
            body_hash: 0,
            submitted_by: String::new(),
        })));
        let order = fixture.ledger.start_order(JobId(1), fixture.fence(1)).unwrap();
        let limits = order.fields.limits().map(|limits| (limits.cpu_millis, limits.memory_bytes));
        assert_eq!((limits, order.payload), (is_limited.then_some((500, 0)), payload), "{kind}");
    }
}

#[test]
fn resources_are_reserved_and_released() {
    let mut fixture = Fixture::new(0);
    fixture.apply(sized(1, 1, 8, 2_000, 4 * GIB));
    fixture.apply(submit(1, asks(1, 1_500, GIB)));
    fixture.apply(submit(3, asks(1, 500, 3 * GIB)));
    fixture.apply(submit(2, asks(1, 501, GIB)));
    fixture.apply(submit(4, asks(1, 0, 1)));
    fixture.apply(submit(5, asks(1, 0, 0)));
    assert_eq!(fixture.running(), [1, 3, 5], "what asks for nothing takes a slot alone");
    let why = fixture.why(2);
    assert!(
        why.starts_with(
            "it is next; no suitable node has 0.501 cores free; the most available on any node is 0 cores; node "
        ),
        "{why}"
    );
    let why = fixture.why(4);
    let lacks_memory = "1 job is ahead of it in queue `default`; no suitable node has 1 B of memory free; \
                        the most available on any node is 0 B";
    assert!(why.starts_with(lacks_memory), "{why}");
    fixture.finish_job(3);
    assert_eq!(fixture.running(), [1, 4, 5], "job 2 lacks a thousandth of a core");
    fixture.finish_job(1);
    assert_eq!(fixture.running(), [2, 4, 5]);
    [2, 4, 5].into_iter().for_each(|id| fixture.finish_job(id));
    assert_eq!(fixture.resources_in_use(NodeId(1)), (0, 0, 0));
    fixture.apply(submit(6, asks(8, 2_000, 4 * GIB)));
    assert_eq!(fixture.node_of(6), Some(1), "all of it is free again");
}

#[test]
fn a_queue_shows_that_no_node_fits_one_of_its_jobs() {
    let mut fixture = Fixture::with_three_nodes();
    let why = |fixture: &Fixture| {
        let queue = fixture.ledger.queue(&QueueName::default()).unwrap();
        queue.unschedulable.map(|unschedulable| unschedulable.reason)
    };
    fixture.apply(submit(1, asks(4, 0, 0)));
    fixture.apply(submit(2, asks(4, 0, 0)));
    assert_eq!(why(&fixture), None, "job 2 only waits for job 1");
    fixture.apply(submit(3, asks(1, 0, 9 * GIB)));
    assert_eq!(why(&fixture).unwrap(), "no online node has 9 GiB of memory; the largest has 8 GiB");
    fixture.apply(Record::Cancel { job: JobId(3), reason: "".into() });
    assert_eq!(why(&fixture), None);
}

#[test]
fn missing_resources_are_explained() {
    let mut fixture = Fixture::with_three_nodes();
    let table = [
        (asks(1, 0, 64 * GIB), "no online node has 64 GiB of memory; the largest has 8 GiB; it is next"),
        (asks(1, 4_500, 0), "no online node has 4.5 cores; the largest has 4 cores; 1 job is ahead"),
        (asks(5, 0, 0), "no online node has 5 slots; the largest has 4 slots; 2 jobs are ahead"),
        (labelled("gpu", "yes"), "no online node has label gpu=yes; 3 jobs are ahead"),
        (
            JobOptions { requires: Requires { cpu_millis: 3_000, ..labelled("zone", "z2").requires }, ..asks(1, 0, 0) },
            "no online node with zone=z2 has 3 cores; the largest has 2 cores; 4 jobs are ahead",
        ),
    ];
    for (id, (options, why)) in (1u128..).zip(table) {
        fixture.apply(submit(id, options));
        assert_eq!(fixture.state(id), StateName::Queued);
        assert!(fixture.why(id).starts_with(why), "{} is not {why}", fixture.why(id));
    }
    fixture.apply(submit(6, labelled("gpu", "yes")));
    let unschedulable = fixture.ledger.queue(&QueueName::default()).unwrap().unschedulable.unwrap();
    assert_eq!((unschedulable.jobs, unschedulable.reason.as_str()), (6, "no online node has label gpu=yes"));
    fixture.apply(Record::Drain { node: NodeId(1), on: true });
    fixture.apply(submit(9, asks(4, 0, 0)));
    let why = "no online node has 4 slots; the largest has 2 slots; n1 could run it, but is draining";
    assert!(fixture.why(9).starts_with(why), "{}", fixture.why(9));
    fixture.apply(sized(2, 1, 9, 1_000, GIB));
    fixture.apply(submit(10, asks(6, 1_500, 0)));
    assert!(fixture.why(10).starts_with("no online node has 1.5 cores; the largest has 1 core"), "{}", fixture.why(10));
    fixture.apply(sized(3, 1, 1, 8_000, GIB));
    let why = "no single online node has 6 slots and 1.5 cores";
    assert!(fixture.why(10).starts_with(why), "{}", fixture.why(10));
}

#[test]
fn spread_and_pack_choose_nodes_by_load() {
    let mut fixture = Fixture::with_three_nodes();
    (1..=3).for_each(|id| drop(fixture.apply(submit(id, JobOptions::default()))));
    assert_eq!([1, 2, 3].map(|id| fixture.node_of(id)), [Some(1), Some(2), Some(3)], "one each");
    let mut fixture = Fixture::with_three_nodes();
    (1..=5).for_each(|id| drop(fixture.apply(submit(id, packed(1)))));
    assert_eq!([1, 2, 3, 4, 5].map(|id| fixture.node_of(id)), [Some(1), Some(1), Some(1), Some(1), Some(2)]);
    fixture.apply(submit(6, packed(2)));
    assert_eq!(fixture.node_of(6), None, "no node has 2 slots left");
    // A node without free memory counts as full, no matter how many slots are free.
    let mut fixture = Fixture::with_three_nodes();
    fixture.apply(submit(1, asks(1, 0, 7 * GIB)));
    fixture.apply(submit(2, asks(1, 0, GIB)));
    assert_eq!((fixture.node_of(1), fixture.node_of(2)), (Some(1), Some(2)));
    fixture.apply(submit(3, JobOptions { placement: Placement::Pack, ..asks(1, 0, GIB) }));
    assert_eq!(fixture.node_of(3), Some(1));
}

#[test]
fn retries_prefer_another_node() {
    let mut fixture = Fixture::with_three_nodes();
    let retry = RetryPolicy { max_attempts: 5, initial_interval_ms: 0, ..RetryPolicy::default() };
    for (id, placement) in [(1, Placement::Spread), (2, Placement::Pack)] {
        fixture.apply(submit(id, JobOptions { retry: retry.clone(), placement, ..asks(1, 0, 0) }));
        let first = fixture.node_of(id);
        let fence = fixture.fence(id);
        fixture.apply(finish(id, fence, AttemptOutcome::Failed));
        assert!(first.is_some() && fixture.node_of(id) != first, "{id} went to {first:?} twice");
    }
    fixture.apply(submit(3, JobOptions { retry, ..asks(1, 3_500, 0) }));
    let fence = fixture.fence(3);
    fixture.apply(finish(3, fence, AttemptOutcome::Failed));
    assert_eq!(fixture.node_of(3), Some(1), "there is no other");
}

#[test]
fn node_overrides_apply_at_once_and_after_a_restart() {
    let mut fixture = Fixture::new(1);
    (1..=3).for_each(|id| drop(fixture.apply(submit(id, JobOptions::default()))));
    assert_eq!(fixture.running(), [1]);
    fixture.apply(set_slots(1, Some(2)));
    assert_eq!(fixture.running(), [1, 2], "in the same entry");
    fixture.apply(set_slots(1, Some(0)));
    assert_eq!(fixture.running(), [1, 2], "what runs goes on");
    fixture.finish_job(1);
    assert_eq!(fixture.running(), [2]);
    let mut fixture = fixture.reloaded();
    fixture.apply(up(1, 2, 5));
    assert_eq!((fixture.ledger.node(NodeId(1)).unwrap().slots(), fixture.running()), (0, vec![]));
    fixture.apply(set_slots(1, None));
    assert_eq!(fixture.running(), [2, 3], "as it was started: 5");
    fixture.apply(submit(4, labelled("gpu", "yes")));
    assert_eq!(fixture.state(4), StateName::Queued);
    fixture.apply(set_label(1, "gpu", Some("yes")));
    assert_eq!(fixture.state(4), StateName::Running);
    let unknown = fixture.apply(set_slots(9, Some(1)));
    assert_eq!(unknown, Outcome::Refused(Refusal::NoSuchNode));
}

proptest! {
    #![proptest_config(cases(200))]

    /// No start exceeds the resources of a node, even if nodes grow and shrink. When all jobs have ended, no resources
    /// are in use.
    #[test]
    fn nodes_are_never_overcommitted(
        steps in proptest::collection::vec((0u8..8, 0u8..12, 1u8..4, 0u16..900), 1..100),
    ) {
        let mut fixture = Fixture::with_three_nodes();
        for (what, id, node, number) in steps {
            let running = fixture.running();
            let job = running.get(usize::from(id)).copied();
            let record = match (what, job) {
                (0..=3, _) => record_of(id.into(), node, number),
                (4, _) => Record::NodeStateChanged {
                    node: NodeId(node.into()),
                    incarnation: fixture.ledger.node(NodeId(node.into())).unwrap().incarnation,
                    node_state: if number % 2 == 0 { NodeState::Offline } else { NodeState::Suspect },
                },
                (_, Some(job)) => finish(job, fixture.fence(job), AttemptOutcome::Succeeded),
                (_, None) => Record::Tick,
            };
            fixture.index += 1;
            fixture.now += 10;
            let batch = fixture.batch(vec![record]);
            let effects = fixture.ledger.apply_batch(Index(fixture.index), batch);
            fixture.ledger.check_invariants().unwrap();
            for event in effects.events {
                let Event::Started { job, node, .. } = event else { continue };
                let row = fixture.ledger.node(node).unwrap();
                let (slots, cpu, memory) = fixture.resources_in_use(node);
                let asks = fixture.ledger.job(job).unwrap().spec.options().requires.clone();
                prop_assert!(slots <= u64::from(row.slots()), "{job} on {node}: {slots} of {} slots", row.slots());
                prop_assert!(asks.cpu_millis == 0 || cpu <= u64::from(row.facts.cpu_millis), "{job} on {node}: {cpu}");
                prop_assert!(asks.memory_bytes == 0 || memory <= row.facts.memory_bytes, "{job} on {node}: {memory}");
            }
            if number % 10 == 0 {
                fixture = fixture.reloaded();
            }
        }
        for node in 1..4 {
            fixture.apply(Record::Drain { node: NodeId(node), on: true });
        }
        for id in fixture.running() {
            fixture.finish_job(id);
        }
        for node in (1..4).map(NodeId) {
            prop_assert_eq!(fixture.ledger.nodes.used(node), Resources::default());
        }
    }
}
