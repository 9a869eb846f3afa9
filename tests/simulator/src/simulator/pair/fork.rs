//! Forks or resets the journal of a node of a pair while its process runs.

use super::histories::ObservedHistory;
use super::{ForkPoint, RENEWAL_MS};
use crate::simulator::Simulation;
use crate::simulator::events::{ForkRequest, PairEvent, ProcessEvent};
use crate::simulator::node::{MOVES_MAX, facts};
use crate::simulator::raft::Raft;
use crate::simulator::raft::log::{Entry, Membership, Payload, PersistentState};
use relais_core::dispatcher::{Input as DispatcherInput, Rejection};
use relais_core::election::Input;
use relais_core::ledger::Ledger;
use relais_core::planted::is_planted as planted;
use relais_protocol::cluster::history::{RECOVERY_LEAP, Side, Takeover, TakeoverCause};
use relais_protocol::ids::{Index, NodeId, RaftId};
use relais_worker::core::Input as WorkerInput;
use std::collections::BTreeSet;
use std::sync::Arc;

impl Simulation {
    pub(crate) fn begin_fork(&mut self, id: NodeId, wish: ForkRequest) {
        self.trace.line(self.now, id.0.into(), || format!("goes on alone: {wish:?}"));
        if let Some(state) = self.pair_state(id) {
            state.paused = true;
        }
        self.compare_history(id);
        let delay = self.rng.range(RENEWAL_MS.0, RENEWAL_MS.1);
        self.schedule_in_process(id, delay, ProcessEvent::Pair(PairEvent::Fork(wish)));
    }

    /// Forks the journal: its whole log becomes a new history with this node as the only voter.
    pub(crate) fn fork(&mut self, id: NodeId, wish: ForkRequest) {
        self.abandon_batches(id);
        let before = self.follows(id);
        let node = &mut self.nodes[id.0 as usize - 1];
        let (Some(process), Some(pair)) = (node.process.as_deref_mut(), self.pair.as_deref_mut()) else { return };
        let mut stable: PersistentState = process.raft.stable.clone();
        let Some(parent) = before.filter(|before| wish.generation > *before && stable.log.last_index() > 0) else {
            if let Some(state) = pair.states.get_mut(&id) {
                state.paused = false;
                state.rule.failed(process.mono(self.now), "the journal can't be forked".to_owned());
            }
            return;
        };
        if planted("tail-dropped") {
            stable.log.truncate(process.applied.max(stable.log.base().index));
        }
        node.disk.journal += 1;
        let new = RaftId::new(id, node.disk.journal);
        stable.term += 1;
        stable.voted = Some(new);
        let alone = Payload::Membership(Arc::new(Membership::new(BTreeSet::from([new]))));
        stable.log.push(Entry { term: stable.term, payload: alone });
        pair.journal_generations.insert(new, wish.generation);
        pair.fork_points.insert(new, ForkPoint { generation: wish.generation, common: Index(process.raft.commit) });
        pair.histories.insert(wish.generation, ObservedHistory::after(parent, process.applied));
        process.raft = Raft::new(new, stable, process.raft.commit);
        self.trace.line(self.now, id.0.into(), || format!("its journal is {new:?}, a history of its own"));
        self.report_facts(id);
        self.step_election(id, Input::Forked { cause: wish.cause, suspected_at: wish.suspected_at });
        self.resume_journal(id);
    }

    /// Gives up all pending batches, because the journal is stopped.
    pub(crate) fn abandon_batches(&mut self, id: NodeId) {
        let pending_batches = self.node(id).process.as_deref().map(|process| process.dispatcher.unresolved_batches());
        for number in pending_batches.unwrap_or_default() {
            self.resolve_batch(id, number, DispatcherInput::Failed(Rejection::Unknown));
        }
    }

    /// Puts the journal aside and starts an empty one under the next raft id.
    pub(crate) fn reset_journal(&mut self, id: NodeId) {
        self.abandon_batches(id);
        let node = &mut self.nodes[id.0 as usize - 1];
        let Some(process) = node.process.as_deref_mut() else { return };
        node.disk.log = PersistentState::default();
        node.disk.rows = Arc::default();
        node.disk.checkpoint = 0;
        node.disk.journal += 1;
        process.raft = Raft::new(RaftId::new(id, node.disk.journal), PersistentState::default(), 0);
        process.ledger = Ledger::new(node.disk.rows.clone());
        process.ledger.limit_transitions(MOVES_MAX);
        process.applied = 0;
        self.trace.line(self.now, id.0.into(), || "comes back with an empty journal".to_owned());
        if let Some(pair) = self.pair.as_deref_mut() {
            pair.counts.heals += 1;
        }
        if let Some(state) = self.pair_state(id) {
            state.heal = None;
        }
        self.report_facts(id);
        self.resume_journal(id);
    }

    pub(crate) fn resume_journal(&mut self, id: NodeId) {
        if let Some(state) = self.pair_state(id) {
            state.paused = false;
        }
        self.compare_history(id);
        self.handle_raft_effects(id, Vec::new());
    }

    /// Lets the worker report the number of the current journal.
    pub(crate) fn report_facts(&mut self, id: NodeId) {
        let facts = facts(self.node(id));
        self.step_worker(id, WorkerInput::Facts(facts), None);
    }

    /// Returns the takeover that the next term must start with, if the journal was forked and its ledger does not know
    /// it yet.
    pub(crate) fn pending_takeover(&mut self, id: NodeId) -> Option<Takeover> {
        let (now, raft) = (self.now, self.node(id).raft_id());
        let fork_point = *self.pair.as_deref()?.fork_points.get(&raft)?;
        let at = self.node(id).wall(now);
        let known = self.node(id).process.as_deref()?.ledger.dispatcher_term().generation;
        let is_recovery = fork_point.generation.0 >= known.0 + RECOVERY_LEAP;
        let counts = self.pair.as_deref_mut().map(|pair| &mut pair.counts)?;
        if fork_point.generation <= known {
            return None;
        }
        let (cause, side) = if is_recovery {
            counts.recoveries += 1;
            (TakeoverCause::Recovery, Side::Both)
        } else {
            counts.takeovers += 1;
            (TakeoverCause::Takeover, if fork_point.generation.0 % 2 == 1 { Side::Odd } else { Side::Even })
        };
        Some(Takeover { node: id, generation: fork_point.generation, side, cause, common: fork_point.common, at })
    }
}

impl Simulation {
    /// Returns whether the other node's journal is intact and has every entry that this one acknowledged.
    ///
    /// It is when both follow one history and both say that both vote; when the other is the only voter of
    /// the history that both follow; and when there is nothing in this one.
    pub(crate) fn may_damage_pair(&self, id: NodeId) -> bool {
        let Some(other) = self.nodes.iter().find(|node| node.id != id) else { return false };
        let own = &self.nodes[id.0 as usize - 1];
        if other.disk.flipped || other.disk.log.is_damaged() || own.disk.journal == 0 {
            return false;
        }
        let (Some(here), Some(there)) = (self.follows(id), self.follows(other.id)) else {
            return self.follows(id).is_none();
        };
        let whole = BTreeSet::from([own.raft_id(), other.raft_id()]);
        let alone = BTreeSet::from([other.raft_id()]);
        let sets = |node: &crate::simulator::node::Node| node.members().sets.clone();
        let both = sets(own) == [whole.clone()] && sets(other) == [whole];
        here == there && (both || sets(other) == [alone])
    }
}
