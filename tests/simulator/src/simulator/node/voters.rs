//! Connects the core that reconciles the members of the journal, and checks each change that it wants.

use super::NodeProcess;
use crate::simulator::Simulation;
use crate::simulator::events::ProcessEvent;
use crate::simulator::plan::FaultKind;
use relais_core::voters::{Change, Facts, Membership};
use relais_protocol::ids::{NodeId, RaftId};
use relais_protocol::nodes::node::NodeState;
use std::collections::BTreeSet;

impl Simulation {
    pub(crate) fn reconcile_voters(&mut self, id: NodeId) {
        let now = self.now;
        let facts = self.facts_of_dispatcher(id);
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        let Some(facts) = facts else { return process.reconciler.not_dispatcher() };
        let change = process.reconciler.next(&facts).filter(|_| process.raft.may_change());
        let mut out = Vec::new();
        match change {
            Some(Change::AddLearner(learner)) => process.raft.add_learner(now, learner, &mut out),
            Some(Change::RemoveLearner(gone)) => process.raft.remove_learner(now, gone, &mut out),
            Some(Change::SetVoters(voters)) => {
                let before = facts.members.voters;
                // The real journal waits for the new voters. Here the core is asked again.
                if !voters.difference(&before).all(|raft| process.raft.is_caught_up(*raft)) {
                    return;
                }
                process.raft.change_voters(now, voters.clone(), &mut out);
                self.trace.line(now, id.0.into(), || format!("changes the voters from {before:?} to {voters:?}"));
                self.check_voters(id, &before, &voters);
                self.voter_changes += 1;
                if self.plan.crash_in_change && self.voter_changes == 1 {
                    *self.faults.entry(FaultKind::CrashInChange).or_default() += 1;
                    let delay = self.rng.range(0, 6);
                    self.schedule_in_process(id, delay, ProcessEvent::Exit);
                }
            }
            None => return,
        }
        self.handle_raft_effects(id, out);
    }

    /// Returns what a node knows of its cluster, if it believes that it is the dispatcher.
    pub(crate) fn facts_of_dispatcher(&self, id: NodeId) -> Option<Facts> {
        let process = self.process(id).filter(|process| process.election.leads() && process.raft.leads())?;
        let log = process.raft.log().members();
        let (voters, learners) = (log.voters(), log.learners.clone());
        let members = Membership { leader: process.raft.id, voters, learners, is_joint: log.is_joint() };
        let connected = self.ids.iter().copied().filter(|other| self.is_connected(id, *other)).collect();
        let links = &process.network.links;
        Some(Facts::new(process.mono(self.now), members, connected, links, &process.ledger, |row| &row.name))
    }

    /// Returns the journals on which the dispatcher `id` can count: its own, and those of the nodes that it reaches and
    /// that are online by its ledger.
    pub(crate) fn live_journals(&self, id: NodeId) -> BTreeSet<RaftId> {
        let Some(process) = self.process(id) else { return BTreeSet::new() };
        let online = process.ledger.nodes().filter(|row| row.node_state == NodeState::Online);
        let others = online.filter(|row| row.id != id && self.is_connected(id, row.id));
        others.map(|row| RaftId::new(row.id, row.facts.journal)).chain([process.raft.id]).collect()
    }

    /// Checks that a change keeps the leader, gives no vote to a node that is down, and costs no majority.
    fn check_voters(&mut self, id: NodeId, before: &BTreeSet<RaftId>, after: &BTreeSet<RaftId>) {
        let Some(process) = self.process(id) else { return };
        let live = self.live_journals(id);
        let has_majority = |voters: &BTreeSet<RaftId>| voters.intersection(&live).count() * 2 > voters.len();
        // A removal checks the majority once, at its start. It goes on if another node fails after that.
        let is_excused = process.removal.as_ref().is_some_and(|removal| !removal.live_at_check.is_subset(&live));
        let is_sound = after.contains(&process.raft.id)
            && (after - before).is_subset(&live)
            && (has_majority(after) || !has_majority(before) || is_excused);
        if !is_sound {
            let seen = format!("node {id} changes the voters from {before:?} to {after:?}; only {live:?} are live");
            self.report_violation("voters-keep-a-majority", seen);
        }
    }

    /// Returns whether a node has a connection to another one that runs.
    pub(crate) fn is_connected(&self, id: NodeId, other: NodeId) -> bool {
        other != id && self.process(other).is_some() && self.network.is_connected(id, other)
    }

    /// Returns the process of a node, unless it is down.
    pub(crate) fn process(&self, id: NodeId) -> Option<&NodeProcess> {
        self.nodes[id.0 as usize - 1].process.as_deref()
    }
}
