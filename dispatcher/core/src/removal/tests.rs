//! Tests of the steps of a removal, on a real ledger.

use super::*;
use crate::rows::MemoryRows;
use crate::voters::tests::cluster;
use relais_protocol::access::token::{Token, TokenRole};
use relais_protocol::feature::RULES;
use relais_protocol::ids::{ClusterId, Incarnation, Index, JobId};
use relais_protocol::jobs::spec::{JobSpec, QueueName};
use relais_protocol::nodes::node::NodeFacts;
use relais_protocol::record::{Batch, Join, Outcome, Record, Submit};
use relais_protocol::time::UnixMs;
use std::sync::Arc;

const N3: NodeId = NodeId(3);
const GENTLY: Request = Request { node: N3, force: false, dry_run: false };
const FORCE: Request = Request { force: true, ..GENTLY };

/// Three voters, of which `n1` is the dispatcher.
struct Fixture {
    ledger: Ledger,
    facts: Facts,
}

impl Fixture {
    fn new() -> Self {
        let ledger = Ledger::new(Arc::new(MemoryRows::default()));
        let mut fixture = Self { ledger, facts: cluster(3, &[1, 2, 3], &[]) };
        fixture.apply(Record::Bootstrap { cluster: ClusterId(9), name: "n1".into() });
        fixture.apply(Record::Promote { node: NodeId(1), incarnation: Incarnation(1) });
        let (role, hash) = (TokenRole::Join, [9; 32]);
        let token = Token {
            id: 1,
            name: "join".into(),
            role,
            hash,
            created_at: UnixMs(1),
            expires_at: None,
            fields: Default::default(),
        };
        fixture.apply(Record::TokenCreated(Box::new(token)));
        for node in 2..=3 {
            let join = Join { name: format!("n{node}"), secret_hash: hash, key_hash: [node; 32] };
            fixture.apply(Record::Join(Box::new(join)));
        }
        (1..=3).for_each(|node| fixture.start(NodeId(node), "0.5.0"));
        fixture
    }

    fn apply(&mut self, record: Record) {
        let (term, index) = (self.ledger.dispatcher_term(), Index(self.ledger.applied().0 + 1));
        let records = vec![record];
        let batch = Batch { rules: RULES, generation: term.generation, epoch: term.epoch, stamp: UnixMs(1), records };
        let outcomes = self.ledger.apply_batch(index, batch).outcomes.each;
        assert!(!matches!(outcomes[0], Outcome::Refused(_)), "{outcomes:?}");
    }

    fn start(&mut self, node: NodeId, version: &str) {
        let facts = Box::new(NodeFacts { version: version.into(), journal: 1, ..NodeFacts::default() });
        self.apply(Record::NodeUp { node, incarnation: Incarnation(1), facts });
    }

    fn set_state(&mut self, node_state: NodeState) {
        self.apply(Record::NodeStateChanged { node: N3, incarnation: Incarnation(1), node_state });
    }

    fn leave_journal(&mut self) {
        self.facts.members.voters.retain(|raft| raft.node() != N3);
    }

    fn try_begin(&self, request: Request) -> Result<Option<Removal>, Refusal> {
        Removal::begin(request, &mut Reconciler::default(), &self.facts, &self.ledger)
    }

    fn begin(&self, request: Request) -> Removal {
        self.try_begin(request).unwrap().unwrap()
    }

    fn after(&mut self, ms: u64, removal: &mut Removal) -> Result<Step, Refusal> {
        self.facts.now = self.facts.now.plus(ms);
        removal.next(&self.facts, &self.ledger)
    }

    fn first_step(&self, request: Request) -> Result<Step, Refusal> {
        self.begin(request).next(&self.facts, &self.ledger)
    }
}

#[test]
fn a_node_leaves_the_journal_and_then_its_work_and_then_the_cluster() {
    let mut fixture = Fixture::new();
    let mut removal = fixture.begin(FORCE);
    assert_eq!(fixture.after(0, &mut removal), Ok(Step::Release));
    assert_eq!(fixture.after(50, &mut removal), Ok(Step::Wait));
    fixture.leave_journal();
    assert_eq!(fixture.after(50, &mut removal), Ok(Step::Retire));
    assert_eq!(fixture.after(50, &mut removal), Ok(Step::Wait));
    fixture.set_state(NodeState::Left);
    assert_eq!(fixture.after(50, &mut removal), Ok(Step::Commit));
    fixture.apply(Record::NodeRemoved(N3));
    assert!(fixture.try_begin(FORCE).unwrap().is_none(), "a repeated request succeeds");
}

#[test]
fn without_force_a_node_must_be_drained_or_gone() {
    let mut fixture = Fixture::new();
    let refusal = fixture.first_step(GENTLY).unwrap_err().to_string();
    assert!(refusal.starts_with("node `n3` is online, and no jobs are running on it; drain it first"), "{refusal}");
    fixture.apply(Record::Drain { node: N3, on: true });
    assert_eq!(fixture.first_step(GENTLY), Ok(Step::Release));
    assert_eq!(fixture.first_step(Request { dry_run: true, ..GENTLY }), Ok(Step::Done));
    fixture.set_state(NodeState::Suspect);
    assert_eq!(fixture.first_step(GENTLY), Ok(Step::StopWaiting));
    assert_eq!(fixture.first_step(Request { dry_run: true, ..GENTLY }), Ok(Step::Done));
    fixture.set_state(NodeState::Offline);
    let mut removal = fixture.begin(GENTLY);
    assert_eq!(fixture.after(0, &mut removal), Ok(Step::Release));
    fixture.leave_journal();
    assert_eq!(fixture.after(0, &mut removal), Ok(Step::Commit), "a node at rest is not called");
}

#[test]
fn each_wait_has_a_limit_of_its_own() {
    let mut fixture = Fixture::new();
    let mut removal = fixture.begin(FORCE);
    let steps = [0, 2_000, RELEASE_LIMIT_MS - 1, 1].map(|ms| fixture.after(ms, &mut removal));
    assert_eq!(steps, [Ok(Step::Release), Ok(Step::Wait), Ok(Step::Wait), Err(Refusal::StillMember("n3".into()))]);
    fixture.leave_journal();
    let mut removal = fixture.begin(FORCE);
    let steps = [0, 0, 4_000, SILENCE_LIMIT_MS - 1, 1].map(|ms| fixture.after(ms, &mut removal));
    let silent = Err(Refusal::Silent { name: "n3".into(), lease_s: 120 });
    assert_eq!(steps, [Ok(Step::Release), Ok(Step::Retire), Ok(Step::Wait), Ok(Step::Wait), silent]);
}

#[test]
fn the_dispatcher_does_not_remove_itself() {
    assert_eq!(Fixture::new().first_step(Request { node: NodeId(1), ..FORCE }), Ok(Step::HandOver));
}

#[test]
fn a_refusal_names_the_node_that_is_in_the_way() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.try_begin(Request { node: NodeId(9), ..FORCE }).unwrap_err(), Refusal::NoSuchNode(NodeId(9)));
    fixture.facts.connected.remove(&NodeId(2));
    let refusal = fixture.try_begin(FORCE).unwrap_err().to_string();
    assert!(refusal.contains("no majority, because n2 can't be reached"), "{refusal}");
}

#[test]
fn an_offline_node_is_removed_only_after_its_attempts_are_lost() {
    let mut fixture = Fixture::new();
    let facts = Box::new(NodeFacts { slots: 1, journal: 1, ..NodeFacts::default() });
    fixture.apply(Record::NodeUp { node: N3, incarnation: Incarnation(1), facts });
    let spec = JobSpec {
        kind: "noop".into(),
        queue: QueueName::default(),
        priority: 50,
        name: String::new(),
        payload: "{}".into(),
        options: None,
        fields: Default::default(),
    };
    fixture.apply(Record::Submit(Box::new(Submit { id: JobId(1), spec, body_hash: 0, submitted_by: String::new() })));
    let (job, fence) = fixture.ledger.running_on(N3).next().unwrap();
    fixture.set_state(NodeState::Offline);
    fixture.leave_journal();

    let mut removal = fixture.begin(FORCE);
    let steps = [0, 0, 0, SILENCE_LIMIT_MS].map(|ms| fixture.after(ms, &mut removal));
    let silent = Err(Refusal::Silent { name: "n3".into(), lease_s: 120 });
    assert_eq!(steps, [Ok(Step::Release), Ok(Step::Retire), Ok(Step::StopWaiting), silent]);

    fixture.apply(Record::LeasesExpired(vec![(job, fence)]));
    assert_eq!(fixture.first_step(GENTLY), Ok(Step::Release));
}
