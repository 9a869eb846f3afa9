//! Tests of merges: the records that are in flight beside them, and the leases of the nodes that they bring back.

use super::*;
use relais_protocol::cluster::history::Stamp;
use relais_protocol::cluster::merge::{Merge, MergeRow};
use relais_protocol::fields::field;
use relais_protocol::ids::LeaseRequestId;
use relais_protocol::jobs::lease::{EXTERNAL, LeasePoll, LeaseRequest};
use relais_protocol::jobs::spec::{JobOptions, Labels};
use std::collections::VecDeque;

const LEASE_MS: u64 = 10_000;
/// The job of the external worker, and those of the node.
const EXTERNAL_WORKER: u128 = 9;
const OWN: std::ops::RangeInclusive<u128> = 1..=3;

/// Returns a merge with a higher epoch than the ledger's.
fn merge() -> Record {
    let from = DispatcherTerm { generation: Generation(0), epoch: Epoch(40) };
    Record::Merge(Box::new(Merge {
        from,
        since: (Generation(0), Index(0)),
        rows: Vec::new(),
        last: true,
        now: UnixMs(0),
    }))
}

impl Fixture {
    /// Returns a dispatcher with three jobs on this node, and one on an external worker whose lease has expired.
    fn busy() -> Self {
        let mut fixture = Self::new();
        fixture.slots = 3;
        fixture.report(2, vec![], vec![]);
        OWN.for_each(|job| fixture.submit(job));
        let spec = JobSpec {
            kind: EXTERNAL.into(),
            queue: QueueName::default(),
            priority: 50,
            name: String::new(),
            payload: "{}".into(),
            options: None,
            fields: Default::default(),
        };
        let spec = spec.with_options(JobOptions::default());
        let submit = Submit { id: JobId(EXTERNAL_WORKER), spec, body_hash: 0, submitted_by: String::new() };
        fixture.input(Input::Propose(Ticket(3), vec![Record::Submit(Box::new(submit))]));
        let ask = LeaseRequest {
            id: LeaseRequestId(1),
            worker: "w".into(),
            queues: Vec::new(),
            kinds: vec![EXTERNAL.into()],
            labels: Labels::new(),
            max: 1,
            lease_ms: LEASE_MS,
        };
        fixture.input(Input::Ask(Ticket(4), Box::new(LeasePoll { ask, wait_ms: 0, again: false })));
        fixture.ms += LEASE_MS + 1_000;
        assert!([1, 2, 3, EXTERNAL_WORKER].iter().all(|job| fixture.state_of(*job) == StateName::Running));
        fixture.effects.clear();
        fixture
    }

    fn state_of(&self, job: u128) -> StateName {
        self.ledger.job(JobId(job)).unwrap().state.name()
    }

    /// Returns a report that all three jobs have ended.
    fn ends(&self) -> Input {
        let fence = Fence::new(self.ledger.job(JobId(1)).unwrap().attempts[0].fence.epoch(), 1);
        self.reported(5, vec![], OWN.map(|job| finish(job, fence)).collect())
    }

    /// Handles an input. Proposed batches are added to `journal`.
    fn take(&mut self, input: Input, journal: &mut VecDeque<Batch>) {
        for effect in self.core.handle(self.now(), &self.ledger, input) {
            match effect {
                Effect::Propose(batch) => journal.push_back(batch),
                effects => self.effects.push(effects),
            }
        }
    }

    fn answers(&self) -> Vec<&ReportAnswer> {
        self.effects
            .iter()
            .filter_map(|effects| if let Effect::Answer(_, answer) = effects { Some(answer) } else { None })
            .collect()
    }
}

#[test]
fn records_wait_until_a_merge_has_ended() {
    let mut fixture = Fixture::busy();
    fixture.core.config.overlap_records = 4;
    let mut journal = VecDeque::new();
    fixture.take(Input::Propose(Ticket(7), vec![merge()]), &mut journal);
    let ends = fixture.ends();
    fixture.take(ends, &mut journal);
    fixture.take(Input::Tick, &mut journal);
    while let Some(batch) = journal.pop_front() {
        let committed = fixture.commit(batch);
        fixture.take(Input::Committed(committed), &mut journal);
    }
    assert_eq!(fixture.ledger.dispatcher_term().epoch, Epoch(41));
    assert!(OWN.into_iter().all(|job| fixture.state_of(job) == StateName::Succeeded));
    assert!(matches!(fixture.answers()[..], [ReportAnswer::Renewed { settled, .. }] if settled.len() == 3));
    assert_eq!(fixture.state_of(EXTERNAL_WORKER), StateName::Queued, "its lease has expired");
}

#[test]
fn records_rejected_for_their_term_are_proposed_again() {
    let mut fixture = Fixture::busy();
    fixture.core.config.overlap_records = 1;
    let mut journal = VecDeque::new();
    fixture.take(Input::Propose(Ticket(7), vec![merge()]), &mut journal);
    // The result is unknown, but the batch is applied later.
    fixture.take(Input::Failed(Rejection::Unknown), &mut journal);
    let ends = fixture.ends();
    fixture.take(ends, &mut journal);
    fixture.take(Input::Tick, &mut journal);
    assert!(journal.len() >= 3, "{journal:?}");
    let merging = journal.pop_front().unwrap();
    fixture.commit(merging);
    while let Some(batch) = journal.pop_front() {
        let committed = fixture.commit(batch);
        fixture.take(Input::Committed(committed), &mut journal);
    }
    assert_eq!(fixture.answers(), [&ReportAnswer::Busy], "the worker must report again");
    assert!(OWN.into_iter().all(|job| fixture.state_of(job) == StateName::Running));
    fixture.effects.clear();
    let ends = fixture.ends();
    fixture.input(ends);
    fixture.input(Input::Tick);
    assert!(OWN.into_iter().all(|job| fixture.state_of(job) == StateName::Succeeded));
    assert!(matches!(fixture.answers()[..], [ReportAnswer::Renewed { settled, .. }] if settled.len() == 3));
    assert_eq!(fixture.state_of(EXTERNAL_WORKER), StateName::Queued, "its lease has expired");
}

/// Returns a dispatcher that had given its node up long ago, just after a merge has brought the node back without a new epoch.
fn with_returned_node() -> Fixture {
    let mut fixture = Fixture::impatient();
    let online = fixture.ledger.node(NodeId(1)).unwrap().clone();
    assert_eq!(node_state_after(&mut fixture, 5_000), NodeState::Offline);
    fixture.ms += 60_000;

    let rows = vec![MergeRow::Node(Box::new(online))];
    let since = (Generation(0), Index(0));
    let merge = Merge { from: DispatcherTerm::default(), since, rows, last: true, now: UnixMs(0) };
    let mut journal = VecDeque::new();
    fixture.take(Input::Propose(Ticket(7), vec![Record::Merge(Box::new(merge))]), &mut journal);
    fixture.take(Input::Tick, &mut journal);

    fixture.index += 1;
    let index = Index(fixture.index);
    let applied = fixture.ledger.apply_batch(index, journal.pop_front().unwrap());
    // On a node, a tick can see the merged ledger before the events arrive.
    fixture.input(Input::Tick);
    fixture.input(Input::Applied(applied.events));
    fixture.input(Input::Committed(Committed { index, outcomes: applied.outcomes }));
    fixture.effects.clear();
    fixture
}

fn node_state_after(fixture: &mut Fixture, ms: u64) -> NodeState {
    fixture.ms += ms;
    fixture.input(Input::Tick);
    fixture.ledger.node(NodeId(1)).unwrap().node_state
}

#[test]
fn a_node_that_a_merge_brings_back_has_one_lease_to_report() {
    let mut silent = with_returned_node();
    assert_eq!(node_state_after(&mut silent, 1_000), NodeState::Online);
    assert_eq!(node_state_after(&mut silent, 2_900), NodeState::Suspect);
    assert_eq!(node_state_after(&mut silent, 200), NodeState::Offline);

    let mut reporting = with_returned_node();
    reporting.report(8, vec![], vec![]);
    assert!(matches!(reporting.answers()[..], [ReportAnswer::Renewed { .. }]), "{:?}", reporting.effects);
}

#[test]
fn a_cancelled_job_whose_unit_is_taken_ends_without_a_start() {
    let [mut own, other] = [1, 2].map(|job| {
        let mut side = Fixture::new();
        side.input(Input::Propose(
            Ticket(5),
            vec![Record::Setting { key: "resources".into(), value: "card=1".into() }],
        ));
        let mut options = JobOptions::default();
        options.requires.fields.set(field::Resources([("card".to_owned(), 1)].into()));
        side.submit_with(job, options);
        side
    });
    let rows = vec![MergeRow::Job(Box::new(other.ledger.job(JobId(2)).unwrap()))];
    let merge = Merge { from: DispatcherTerm::default(), since: Stamp::default(), rows, last: true, now: UnixMs(0) };
    let cancel = Record::Cancel { job: JobId(2), reason: "".into() };
    own.input(Input::Propose(Ticket(7), vec![Record::Merge(Box::new(merge)), cancel]));
    assert_eq!([1, 2].map(|job| own.state_of(job)), [StateName::Running; 2]);

    let holder = own.ledger.running_on(NodeId(1)).next().unwrap();
    own.report(8, vec![holder], vec![]);
    assert_eq!([1, 2].map(|job| own.state_of(job)), [StateName::Running, StateName::Cancelled]);
}
