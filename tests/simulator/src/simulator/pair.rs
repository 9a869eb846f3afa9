//! A pair: two voters without a witness.
//!
//! The takeover rule, the export and the merge are the product's own code. The fork and the reset of a journal, the
//! tie-break and the operator are models.
//!
//! ```text
//!   heartbeats ─► takeover rule ─► tie-break ─► fork: the whole log, one voter, a new history ─► Takeover, Promote
//!   a newer history ─► export ─► Merge, in chunks ─► an empty journal ─► learner ─► voter
//! ```

pub(crate) mod checks;
pub(crate) mod fork;
pub(crate) mod heal;
pub(crate) mod histories;
pub(crate) mod planned_stop;

use super::Simulation;
use super::events::{ForkRequest, Message, PairEvent, PairMessage, ProcessEvent};
use super::plan::Plan;
use super::raft::RaftMessage;
use heal::Heal;
use histories::ObservedHistory;
use planned_stop::PlannedStop;
use relais_core::dispatcher::Input as DispatcherInput;
use relais_core::election::{Cause, Input};
use relais_core::takeover::{Effect, JournalProgress, TakeoverConfig, TakeoverRule, TakeoverSettings, WaitReason};
use relais_protocol::cluster::history::{Side, TakeoverCause};
use relais_protocol::ids::{Generation, Index, NodeId, RaftId};
use relais_protocol::message::Heartbeat;
use std::collections::{BTreeMap, BTreeSet};

/// The interval between two steps of the takeover rule and of the merge, in ms.
const STEP_INTERVAL_MS: u64 = 100;
/// The shortest and the longest duration of a fork or a reset of the journal, in ms.
const RENEWAL_MS: (u64, u64) = (1, 30);
/// How long a pair can be without a dispatcher before the operator recovers it, in ms.
const OPERATOR_MS: u64 = 1_500;

/// The numbers of events that only pairs have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PairCounts {
    /// Takeovers by the survivor of a pair.
    pub takeovers: u64,
    /// Recoveries by an operator.
    pub recoveries: u64,
    /// Splits: both nodes dispatched at the same time.
    pub splits: u64,
    /// Sides that were merged and rejoined.
    pub heals: u64,
    /// Duplicate executions: they ended a job that had already ended.
    pub duplicates: u64,
    /// Jobs that became aliases of others in a merge.
    pub aliases: u64,
    /// Deleted jobs.
    pub deletes: u64,
    /// Voters that were removed for a planned stop.
    pub removed: u64,
}

/// The point at which a journal's history was forked.
#[derive(Clone, Copy, Debug)]
struct ForkPoint {
    generation: Generation,
    common: Index,
}

/// The state that one run of a process has in a pair.
struct PairState {
    rule: TakeoverRule,
    /// True if the journal is being forked or reset.
    paused: bool,
    superseded: bool,
    heal: Option<Heal>,
    /// The next merge starts no earlier than this.
    next_heal_at: u64,
    stopping: Option<PlannedStop>,
    /// The peer's removal from the voters may take until then.
    removing_until: u64,
}

/// The state of a pair.
#[derive(Default)]
pub(crate) struct Pair {
    /// How often the tie-break says yes, in percent; `None` if there is no tie-break.
    tie_break: Option<u64>,
    /// The generation that each journal follows. An empty journal follows none.
    journal_generations: BTreeMap<RaftId, Generation>,
    fork_points: BTreeMap<RaftId, ForkPoint>,
    states: BTreeMap<NodeId, PairState>,
    histories: BTreeMap<Generation, ObservedHistory>,
    /// True if both nodes dispatched at the last check.
    is_split: bool,
    pub(crate) counts: PairCounts,
}

impl Pair {
    /// Returns a pair whose journals follow the first history.
    pub(crate) fn new(plan: &Plan) -> Self {
        let first = |id| (RaftId::new(NodeId(id), 1), Generation(0));
        let histories = BTreeMap::from([(Generation(0), ObservedHistory::default())]);
        let journal_generations = (1..=plan.founders).map(first).collect();
        Self { tie_break: plan.tie_break, journal_generations, histories, ..Self::default() }
    }
}

impl Simulation {
    /// Creates the state for a new run of a process.
    pub(crate) fn start_pair_state(&mut self, id: NodeId) {
        let now = self.now;
        let Some(mono) = self.node(id).process.as_deref().map(|process| process.mono(now)) else { return };
        let Some(pair) = self.pair.as_deref_mut() else { return };
        let state = PairState {
            rule: TakeoverRule::new(TakeoverConfig::default(), id, mono),
            paused: false,
            superseded: false,
            heal: None,
            next_heal_at: 0,
            stopping: None,
            removing_until: 0,
        };
        pair.states.insert(id, state);
        self.schedule_in_process(id, STEP_INTERVAL_MS / 2, ProcessEvent::Pair(PairEvent::Tick));
    }

    fn pair_state(&mut self, id: NodeId) -> Option<&mut PairState> {
        self.pair.as_deref_mut()?.states.get_mut(&id)
    }

    pub(crate) fn on_pair_step(&mut self, id: NodeId, step: PairEvent) {
        let now = self.now;
        match step {
            PairEvent::Tick => {
                self.step_takeover_rule(id);
                self.recover_manually(id);
                self.continue_heal(id);
                self.count_splits();
                self.schedule_in_process(id, STEP_INTERVAL_MS, ProcessEvent::Pair(PairEvent::Tick));
            }
            PairEvent::TieBreakAnswered(yes) => {
                let Some(mono) = self.node(id).process.as_deref().map(|process| process.mono(now)) else { return };
                let answer = if yes { Ok(()) } else { Err("the tie-break said no".to_owned()) };
                let effect = self.pair_state(id).and_then(|state| state.rule.checked(mono, answer));
                self.apply_takeover_effect(id, effect);
            }
            PairEvent::Fork(wish) => self.fork(id, wish),
            PairEvent::ResetJournal => self.reset_journal(id),
            PairEvent::RetryRemoval => self.request_removal(id),
        }
    }

    pub(crate) fn on_pair_message(&mut self, id: NodeId, from: NodeId, message: PairMessage) {
        match message {
            PairMessage::LineageRequest(call) => {
                let process = self.node(id).process.as_deref().filter(|process| process.election.leads());
                let told = process.map(|process| (process.ledger.lineage().to_vec(), process.ledger.applied()));
                self.send(id, from, Message::Pair(PairMessage::Lineage(call, told)));
            }
            PairMessage::Lineage(call, told) => self.on_lineage(id, call, told),
            PairMessage::RemoveVoter(incarnation) => self.remove_voter(id, from, incarnation),
            PairMessage::VoterRemoved => self.on_voter_removed(id),
        }
    }

    /// Returns the generation that the node's journal follows, unless it is empty.
    pub(crate) fn follows(&self, id: NodeId) -> Option<Generation> {
        self.pair.as_deref()?.journal_generations.get(&self.nodes[id.0 as usize - 1].raft_id()).copied()
    }

    /// Returns whether the message belongs to the receiver's history. An empty journal takes over the history of its
    /// leader.
    pub(crate) fn is_same_history(&mut self, from: RaftId, to: RaftId, message: &RaftMessage) -> bool {
        let Some(pair) = self.pair.as_deref_mut() else { return true };
        let leads = matches!(message, RaftMessage::Append(_) | RaftMessage::Snapshot { .. });
        if !leads && !matches!(message, RaftMessage::Vote { .. }) {
            return true;
        }
        match (pair.journal_generations.get(&to), pair.journal_generations.get(&from).copied()) {
            (Some(own), other) => Some(*own) == other,
            (None, Some(other)) if leads => {
                pair.journal_generations.insert(to, other);
                true
            }
            (None, _) => true,
        }
    }

    /// Returns whether the node knows a newer history than that of its journal, or its journal is about to change.
    pub(crate) fn is_superseded(&self, id: NodeId) -> bool {
        let Some(state) = self.pair.as_deref().and_then(|pair| pair.states.get(&id)) else { return false };
        let process = self.nodes[id.0 as usize - 1].process.as_deref();
        let heard = process.map_or(Generation(0), |process| process.election.dispatcher_term().generation);
        state.paused || self.follows(id).is_some_and(|follows| heard > follows)
    }

    /// Tells the election when its journal becomes superseded, or stops being so.
    pub(crate) fn compare_history(&mut self, id: NodeId) {
        let superseded = self.is_superseded(id);
        let Some(state) = self.pair_state(id) else { return };
        if std::mem::replace(&mut state.superseded, superseded) != superseded {
            self.step_election(id, Input::Overtaken(superseded));
        }
    }

    pub(crate) fn observe_heartbeat(&mut self, id: NodeId, heartbeat: &Heartbeat) {
        let now = self.now;
        let Some(mono) = self.node(id).process.as_deref().map(|process| process.mono(now)) else { return };
        if let Some(state) = self.pair_state(id) {
            state.rule.heartbeat(mono, heartbeat);
        }
    }

    fn step_takeover_rule(&mut self, id: NodeId) {
        let (now, generation) = (self.now, self.follows(id).unwrap_or_default());
        let Some(process) = self.node(id).process.as_deref() else { return };
        let (mono, settings, members) = (process.mono(now), process.ledger.settings(), process.raft.log().members());
        let terms = TakeoverSettings { takeover: settings.takeover.clone(), after_ms: settings.takeover_after_ms };
        let voters: BTreeSet<NodeId> = members.voters().iter().map(|raft| raft.node()).collect();
        let seats = voters.len();
        let is_joint = members.is_joint();
        let view =
            JournalProgress { voters, is_joint, leads: process.election.leads(), generation, has_witness: false };
        let Some(state) = self.pair_state(id) else { return };
        state.rule.terms(terms);
        state.rule.journal(mono, view);
        state.rule.stopping(now < state.removing_until);
        let effect = state.rule.tick(mono);
        self.step_dispatcher(id, DispatcherInput::Voters(seats));
        self.apply_takeover_effect(id, effect);
    }

    fn apply_takeover_effect(&mut self, id: NodeId, effect: Option<Effect>) {
        match effect {
            Some(Effect::Check(..)) => {
                let yes = self.pair.as_deref().and_then(|pair| pair.tie_break).unwrap_or(100);
                // A tie-break that says no is a fault, and there are none in the last phase.
                let is_healed = self.history.recovery.is_some();
                let (yes, delay) = (self.rng.chance(yes) || is_healed, self.rng.range(5, 300));
                self.schedule_in_process(id, delay, ProcessEvent::Pair(PairEvent::TieBreakAnswered(yes)));
            }
            Some(Effect::TakeOver { generation, silent_since, .. }) => {
                self.begin_fork(id, ForkRequest { generation, cause: Cause::Takeover, suspected_at: silent_since });
            }
            None => {}
        }
    }

    /// Recovers a node that can't continue by itself, because its peer has lost its journal.
    fn recover_manually(&mut self, id: NodeId) {
        let now = self.now;
        let due = self.history.recovery.as_ref().is_some_and(|r| now >= r.healed.0 + OPERATOR_MS);
        if !due || self.dispatcher().is_some() || self.is_superseded(id) {
            return;
        }
        let others: Vec<NodeId> = self.ids.iter().copied().filter(|other| *other != id).collect();
        let (Some(follows), true) = (self.follows(id), others.iter().all(|other| self.follows(*other).is_none()))
        else {
            return;
        };
        let Some(mono) = self.node(id).process.as_deref().map(|process| process.mono(now)) else { return };
        let waits =
            self.pair_state(id).is_some_and(|state| matches!(state.rule.waits(mono), Some(WaitReason::NeverSeen(_))));
        if waits {
            let generation = follows.after(TakeoverCause::Recovery, Side::Both);
            self.begin_fork(id, ForkRequest { generation, cause: Cause::Recovered, suspected_at: mono });
        }
    }

    fn count_splits(&mut self) {
        let terms = self.nodes.iter().filter_map(|node| node.process.as_deref()?.core.dispatcher_term());
        let is_split = terms.map(|dispatcher_term| dispatcher_term.generation).collect::<BTreeSet<_>>().len() > 1;
        if let Some(pair) = self.pair.as_deref_mut() {
            pair.counts.splits += u64::from(is_split && !pair.is_split);
            pair.is_split = is_split;
        }
    }
}
