//! Simulates replacements of the certificate authority (CA) alone, in a random order of events.
//!
//! The decisions are those of [`relais_core::rotation`]. Certificates, the ledger and the loop of each node are models.
//! Ledgers lag, and fall back at a restart. Answers to a survey are late or missing, proposals are lost, the dispatcher
//! changes, and a voter is lost for good together with its keys. Not modelled: nodes that join, and a dispatcher that
//! does not know that it was deposed.
//!
//! The properties: any two nodes always trust each other's certificate, a voter always has the key that issues
//! certificates, and once the faults are over the replacement ends.

use super::plan::Profile;
use super::report::Report;
use super::trace::Trace;
use crate::rng::Rng;
use relais_checkers::Violation;
use relais_core::rotation::{self, Action, Survey};
use relais_protocol::cluster::authority::{CaRotation, RotationStep};
use relais_protocol::ids::NodeId;
use relais_protocol::message::NodeCertificates;
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};

/// The number of steps with faults, and the limit of steps after them.
const STEPS: u64 = 1_500;
/// The first nodes are the voters.
const VOTERS: usize = 3;

/// A CA. Its certificate is a text of this one character, so a list of certificates is a string.
type Ca = char;

/// What a node has on its disk.
#[derive(Clone, Debug)]
struct Identity {
    /// The first one issues certificates.
    trusted: String,
    keys: BTreeSet<Ca>,
    /// The CA that has issued the node's certificate.
    issuer: Ca,
    has_replaced_ca: bool,
}

impl Identity {
    fn trust(&mut self, cas: String) {
        self.keys.retain(|ca| cas.contains(*ca));
        self.trusted = cas;
    }

    fn issuing(&self) -> Ca {
        first(&self.trusted)
    }

    fn state(&self) -> NodeCertificates {
        NodeCertificates {
            node: (UnixMs(0), hash(self.issuer)),
            http: None,
            trusted: self.trusted.chars().map(hash).collect(),
            keys: self.keys.iter().copied().map(hash).collect(),
        }
    }
}

fn first(cas: &str) -> Ca {
    cas.chars().next().unwrap_or_default()
}

fn hash(ca: Ca) -> [u8; 32] {
    let mut hash = [0; 32];
    ca.encode_utf8(&mut hash);
    hash
}

/// What the loop of a node does next. A restart can come between any two of these.
#[derive(Clone, Debug)]
enum Task {
    CompareWithLedger,
    Follow(CaRotation),
    GetKeys,
    Renew,
    Lead,
    Survey(CaRotation, Survey),
    Store(CaRotation),
}

struct Node {
    identity: Identity,
    /// The number of committed steps that its ledger has.
    applied: usize,
    /// `None` while it is down.
    task: Option<Task>,
}

struct RandomRun {
    now: u64,
    rng: Rng,
    /// The probability of a fault in each step, in percent.
    fault_percent: u64,
    nodes: BTreeMap<usize, Node>,
    dispatcher: usize,
    committed: Vec<CaRotation>,
    last_ca: Ca,
    faults: BTreeMap<String, u32>,
    trace: Trace,
}

/// Runs a seed. The report counts the replacements that ended as jobs.
pub(crate) fn run(seed: u64, with_text: bool) -> (Report, Option<String>) {
    let mut run = RandomRun::new(Profile::Rotations.rng(seed), with_text);
    let violations = run.run().err().into_iter().collect();
    let report = Report {
        seed,
        profile: Profile::Rotations,
        trace_hash: run.trace.hash(),
        events: run.trace.events(),
        jobs: run.committed.iter().filter(|rotation| rotation.step == RotationStep::Done).count(),
        faults: run.faults,
        violations,
        ..Report::default()
    };
    (report, run.trace.into_text())
}

impl RandomRun {
    fn new(mut rng: Rng, with_text: bool) -> Self {
        let node = |number| {
            let keys = (number < VOTERS).then_some('A').into_iter().collect();
            let identity = Identity { trusted: "A".to_owned(), keys, issuer: 'A', has_replaced_ca: false };
            (number, Node { identity, applied: 0, task: Some(Task::CompareWithLedger) })
        };
        Self {
            now: 0,
            nodes: (0..rng.range(3, 6) as usize).map(node).collect(),
            fault_percent: rng.range(1, 8),
            rng,
            dispatcher: 0,
            committed: Vec::new(),
            last_ca: 'A',
            faults: BTreeMap::new(),
            trace: Trace::new(with_text),
        }
    }

    fn run(&mut self) -> Result<(), Violation> {
        while self.now < STEPS {
            self.step()?;
        }
        self.fault_percent = 0;
        while !self.has_ended() {
            if self.now == 2 * STEPS {
                return Err(self.violation("rotation-ends"));
            }
            self.step()?;
        }
        Ok(())
    }

    fn step(&mut self) -> Result<(), Violation> {
        self.now += 1;
        let all: Vec<usize> = self.nodes.keys().copied().collect();
        let at = self.rng.pick(&all).unwrap_or_default();
        self.trace.event(self.now, self.committed.len() as u64, at as u64);
        let (committed, node) = (self.committed.len(), self.node(at));
        let (applied, task) = (node.applied, node.task.clone());
        match task {
            _ if self.rng.chance(self.fault_percent) => self.inject_fault(at),
            None if self.rng.chance(20) => self.node(at).task = Some(Task::CompareWithLedger),
            None => {}
            Some(_) if applied < committed && self.rng.chance(30) => self.node(at).applied += 1,
            Some(task) => {
                let identity = &self.nodes[&at].identity;
                self.trace.line(self.now, at as u64 + 1, || format!("{task:?} with {identity:?}"));
                self.node(at).task = Some(self.work(at, task));
            }
        }
        self.check()
    }

    fn inject_fault(&mut self, at: usize) {
        let may_dispatch = at < VOTERS && self.nodes[&at].task.is_some();
        let voters = self.nodes.range(..VOTERS).count();
        let name = match self.rng.range(0, 9) {
            0..=3 if may_dispatch => {
                self.elect(at);
                "new-dispatcher"
            }
            4 if at < VOTERS && at != self.dispatcher && voters == VOTERS => {
                self.nodes.remove(&at);
                "voter-lost-for-good"
            }
            _ => {
                let checkpoint = self.rng.range(0, self.nodes[&at].applied as u64) as usize;
                let node = self.node(at);
                (node.task, node.applied) = (None, checkpoint);
                "crash"
            }
        };
        self.trace.line(self.now, at as u64 + 1, || format!("FAULT {name}"));
        *self.faults.entry(name.to_owned()).or_default() += 1;
    }

    /// Begins a new term. What the former dispatcher was about to store is lost.
    fn elect(&mut self, at: usize) {
        let former = self.node(self.dispatcher);
        if matches!(former.task, Some(Task::Survey(..) | Task::Store(_))) {
            former.task = Some(Task::CompareWithLedger);
        }
        self.dispatcher = at;
    }

    /// Does a task, and returns the next one.
    fn work(&mut self, at: usize, task: Task) -> Task {
        match task {
            Task::CompareWithLedger => {
                let Node { identity, applied, .. } = &self.nodes[&at];
                let stored = self.committed[..*applied].last();
                if rotation::is_followed(stored, &identity.trusted, identity.has_replaced_ca) {
                    return Task::GetKeys;
                }
                self.read_fresh(at).map_or(Task::GetKeys, Task::Follow)
            }
            Task::Follow(rotation) => {
                let identity = &mut self.node(at).identity;
                identity.trust(rotation.trusted());
                identity.has_replaced_ca = rotation.replaced().is_some();
                Task::GetKeys
            }
            Task::GetKeys => {
                let offered: Vec<Ca> = self.voters_up().flat_map(|voter| voter.keys.clone()).collect();
                let Identity { keys, trusted, .. } = &mut self.node(at).identity;
                keys.extend(offered.into_iter().filter(|ca| at < VOTERS && trusted.contains(*ca)));
                Task::Renew
            }
            Task::Renew => {
                self.renew(at);
                Task::Lead
            }
            Task::Lead if at == self.dispatcher => self.lead(at),
            Task::Lead => Task::CompareWithLedger,
            Task::Survey(rotation, survey) => self.continue_survey(at, rotation, survey),
            Task::Store(rotation) => {
                if !self.rng.chance(3 * self.fault_percent) {
                    self.committed.push(rotation);
                    self.node(at).applied = self.committed.len();
                }
                Task::CompareWithLedger
            }
        }
    }

    /// Gets a certificate of the CA that issues them: with the node's own key, or from a voter. That one can be a step
    /// ahead or behind, and uses the CA of its own step.
    fn renew(&mut self, at: usize) {
        let own = self.nodes[&at].identity.clone();
        let signs = |identity: &Identity| Some(identity.issuing()).filter(|ca| identity.keys.contains(ca));
        let offers: Vec<Ca> = self.voters_up().filter_map(signs).collect();
        let has_expired = self.rng.chance(self.fault_percent);
        let issuer = signs(&own).or_else(|| self.rng.pick(&offers)).filter(|ca| own.trusted.contains(*ca));
        if let Some(issuer) = issuer.filter(|_| own.issuer != own.issuing() || has_expired) {
            self.node(at).identity.issuer = issuer;
        }
    }

    /// Handles a request of the operator, or continues the replacement.
    fn lead(&mut self, at: usize) -> Task {
        let stored = self.read_fresh(at);
        let action = if self.fault_percent > 0 && self.rng.chance(20) {
            rotation::begin(stored.clone(), self.nodes[&at].identity.issuing().to_string())
        } else {
            rotation::under_way(stored.clone()).map_or(Action::Wait, |current| self.decide(at, &current, None))
        };
        self.perform(at, stored, action)
    }

    fn continue_survey(&mut self, at: usize, rotation: CaRotation, mut survey: Survey) -> Task {
        let is_asked = |number: usize| survey.answers.iter().any(|(node, _)| node.0 as usize == number);
        let Some((number, node)) = self.nodes.iter().find(|(number, _)| !is_asked(**number)) else {
            let action = self.decide(at, &rotation, Some(&survey));
            return self.perform(at, Some(rotation), action);
        };
        let is_answered = node.task.is_some() && !self.rng.chance(self.fault_percent);
        survey.answers.push((NodeId(*number as u32), is_answered.then(|| node.identity.state())));
        Task::Survey(rotation, survey)
    }

    fn decide(&self, at: usize, current: &CaRotation, survey: Option<&Survey>) -> Action {
        rotation::next(current, self.nodes[&at].identity.keys.contains(&first(&current.new)), survey)
    }

    fn perform(&mut self, at: usize, stored: Option<CaRotation>, action: Action) -> Task {
        match (action, stored) {
            (Action::CreateCa(old), _) => {
                let ca = char::from_u32(u32::from(self.last_ca) + 1).unwrap_or_default();
                self.last_ca = ca;
                let rotation = CaRotation { step: RotationStep::Distribute, new: ca.to_string(), old };
                let identity = &mut self.node(at).identity;
                identity.keys.insert(ca);
                identity.trust(rotation.trusted());
                Task::Store(rotation)
            }
            (Action::Survey, Some(rotation)) => {
                let voters = (0..VOTERS as u32).map(NodeId).collect();
                let survey = Survey { new: hash(first(&rotation.new)), answers: Vec::new(), voters };
                Task::Survey(rotation, survey)
            }
            (Action::Store(rotation), _) => Task::Store(rotation),
            _ => Task::CompareWithLedger,
        }
    }

    /// Lets the ledger of a node catch up, and returns its step.
    fn read_fresh(&mut self, at: usize) -> Option<CaRotation> {
        self.node(at).applied = self.committed.len();
        self.committed.last().cloned()
    }

    fn check(&self) -> Result<(), Violation> {
        let identities = || self.nodes.values().map(|node| &node.identity);
        if !identities().all(|one| identities().all(|other| one.trusted.contains(other.issuer))) {
            return Err(self.violation("nodes-trust-each-other"));
        }
        let issuing = self.committed.last().map_or('A', |rotation| first(&rotation.trusted()));
        if !identities().any(|one| one.keys.contains(&issuing)) {
            return Err(self.violation("the-key-is-kept"));
        }
        Ok(())
    }

    /// Returns whether all nodes trust only the last CA, and all voters have its key.
    fn has_ended(&self) -> bool {
        self.committed.last().is_none_or(|last| {
            let has_ended = |(number, node): (&usize, &Node)| {
                node.identity.trusted == last.new && node.identity.keys.is_empty() == (*number >= VOTERS)
            };
            last.step == RotationStep::Done && self.nodes.iter().all(has_ended)
        })
    }

    fn violation(&self, property: &'static str) -> Violation {
        let identities: Vec<&Identity> = self.nodes.values().map(|node| &node.identity).collect();
        Violation { property, seen: format!("at {:?} the nodes have {identities:?}", self.committed.last()) }
    }

    fn voters_up(&self) -> impl Iterator<Item = &Identity> {
        self.nodes.range(..VOTERS).filter(|(_, node)| node.task.is_some()).map(|(_, node)| &node.identity)
    }

    fn node(&mut self, at: usize) -> &mut Node {
        self.nodes.get_mut(&at).expect("only nodes of the cluster take steps")
    }
}
