//! Decides which journals are members of the cluster's journal, and which of them vote.
//!
//! The dispatcher calls [`Reconciler::next`] several times a second, and makes the one change that it returns. Nothing
//! here is stored: the next dispatcher starts from the membership and the ledger.

mod fitness;
mod selection;

use crate::ledger::{Ledger, NodeRow};
use crate::network::Links;
use crate::planted::is_planted;
use relais_protocol::ids::{Incarnation, NodeId, RaftId};
use relais_protocol::nodes::node::NodeState;
use relais_protocol::time::Mono;
use selection::{Absences, Candidate, Members, Selection};
use std::collections::{BTreeMap, BTreeSet};

pub use selection::Rules;

/// An unfinished change of voters that is older than this was abandoned by another dispatcher, in ms.
const ABANDONED_MS: u64 = 5_000;

/// The members of the journal, as its leader knows them.
#[derive(Clone, Debug, Default)]
pub struct Membership {
    /// The journal that leads.
    pub leader: RaftId,
    /// Journals that vote. During a change, the old and the new ones.
    pub voters: BTreeSet<RaftId>,
    /// Journals that receive entries without a vote.
    pub learners: BTreeSet<RaftId>,
    /// Whether a change of voters is in progress.
    pub is_joint: bool,
}

impl Membership {
    /// Returns whether a journal of `node` votes.
    #[must_use]
    pub fn has_voter(&self, node: NodeId) -> bool {
        self.voters.iter().any(|raft| raft.node() == node)
    }

    /// Returns whether no journal of `node` is a member, and no change is in progress.
    #[must_use]
    pub fn is_without(&self, node: NodeId) -> bool {
        !self.is_joint && !self.has_voter(node) && !self.learners.iter().any(|raft| raft.node() == node)
    }
}

/// A node that has a journal, and is not worker-only.
#[derive(Clone, Debug)]
pub struct NodeView {
    /// Its present journal.
    pub raft: RaftId,
    /// The last run of its process.
    pub incarnation: Incarnation,
    /// Its failure domain, or its machine.
    pub domain: String,
    /// Whether it is a witness.
    pub witness: bool,
    /// Whether the ledger says that it is online.
    pub is_online: bool,
}

/// What the dispatcher knows of its cluster at one moment.
#[derive(Clone, Debug)]
pub struct Facts {
    /// The time.
    pub now: Mono,
    /// The members of the journal.
    pub members: Membership,
    /// The nodes that have a journal.
    pub nodes: Vec<NodeView>,
    /// The other nodes to which the dispatcher has a connection.
    pub connected: BTreeSet<NodeId>,
    /// The nodes that should not vote: they and the voters have not reached each other, or they judge themselves unfit.
    pub unfit: BTreeSet<NodeId>,
    /// The settings.
    pub rules: Rules,
}

impl Facts {
    /// Takes the nodes and the settings from the ledger. `domain_of` returns the failure domain of a node.
    #[must_use]
    pub fn new(
        now: Mono,
        members: Membership,
        connected: BTreeSet<NodeId>,
        links: &Links,
        ledger: &Ledger,
        domain_of: fn(&NodeRow) -> &str,
    ) -> Self {
        let view = |row: &NodeRow| NodeView {
            raft: RaftId::new(row.id, row.facts.journal),
            incarnation: row.incarnation,
            domain: domain_of(row).to_owned(),
            witness: row.facts.witness,
            is_online: row.node_state == NodeState::Online,
        };
        let nodes = ledger.nodes().filter(|row| row.facts.journal > 0 && !row.is_worker_only()).map(view).collect();
        let rules = Rules { voters: ledger.settings().voters, replace_after_ms: ledger.settings().replace_after_ms };

        let mut facts = Self { now, members, nodes, connected, unfit: BTreeSet::new(), rules };
        facts.unfit = fitness::unfit(&facts, links);

        let judgements: BTreeMap<NodeId, _> =
            ledger.nodes().filter_map(|row| Some((row.id, row.facts.fields.unfit()?))).collect();
        let passed_over = fitness::passed_over(&facts, &judgements);
        facts.unfit.extend(passed_over);
        facts
    }

    /// Returns whether `node` is the dispatcher itself, or connected to it.
    #[must_use]
    pub fn reaches(&self, node: NodeId) -> bool {
        node == self.members.leader.node() || self.connected.contains(&node)
    }
}

/// A change of the journal's members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Add this journal without a vote.
    AddLearner(RaftId),
    /// Make these journals the voters, as soon as the new ones among them have caught up.
    SetVoters(BTreeSet<RaftId>),
    /// Remove this learner.
    RemoveLearner(RaftId),
}

/// Why the cluster can't continue without the vote of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VoteNeeded {
    /// It is the only voter.
    OnlyVoter,
    /// The remaining voters would have no majority, because these are down.
    NoMajority(Vec<NodeId>),
    /// Of the remaining voters, only witnesses are up.
    OnlyWitnesses,
}

/// Reconciles the members of the journal with the settings and with the nodes that are up.
#[derive(Debug, Default)]
pub struct Reconciler {
    absences: Absences,
    /// Nodes that stop, each with the run of its process. That run does not become a voter again.
    stopping: BTreeMap<NodeId, Incarnation>,
    /// Nodes that are being removed from the cluster. They must not be members of the journal any more.
    released: BTreeSet<NodeId>,
}

impl Reconciler {
    /// Returns the next change. New nodes are added to the journal first, then the voters change, and then journals
    /// that are not needed are removed. An unfinished change of another dispatcher is completed.
    pub fn next(&mut self, facts: &Facts) -> Option<Change> {
        let members = &facts.members;
        if !members.is_joint {
            self.absences.change_finished();
        } else if self.absences.unfinished_ms(facts.now) < ABANDONED_MS {
            return None;
        }
        let (selection, candidates) = self.select(facts, &self.released.clone());
        if let Some(learner) = selection.add_learner.filter(|_| !members.is_joint) {
            Some(Change::AddLearner(learner))
        } else if selection.voters != members.voters || members.is_joint {
            // Another voter may have died since a removal was checked.
            let up = candidates.iter().filter(|one| one.up && selection.voters.contains(&one.raft)).count();
            let loses_majority = !self.released.is_empty() && !members.is_joint && up * 2 <= selection.voters.len();
            (!loses_majority || is_planted("removal-ignores-majority")).then_some(Change::SetVoters(selection.voters))
        } else {
            selection.remove_learner.map(Change::RemoveLearner)
        }
    }

    /// Forgets since when nodes are down. Only the dispatcher watches them without a gap.
    pub fn not_dispatcher(&mut self) {
        self.absences = Absences::default();
    }

    /// Notes that this run of a node stops. If it is one of two `voters`, returns the voter that continues alone.
    pub fn stop_voter(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        voters: &BTreeSet<RaftId>,
    ) -> Option<BTreeSet<RaftId>> {
        self.stopping.insert(node, incarnation);
        let rest: BTreeSet<RaftId> = voters.iter().copied().filter(|raft| raft.node() != node).collect();
        (voters.len() == 2 && rest.len() < 2).then_some(rest)
    }

    /// Takes a node out of the journal, and keeps it out until [`Reconciler::end_release`].
    pub fn release(&mut self, node: NodeId) {
        self.released.insert(node);
    }

    /// Lets a node be a member again, if it is still in the cluster.
    pub fn end_release(&mut self, node: NodeId) {
        self.released.remove(&node);
        self.stopping.remove(&node);
    }

    /// Checks that the cluster can continue without the vote of `node`.
    ///
    /// # Errors
    /// It can't.
    pub fn check_without(&mut self, facts: &Facts, node: NodeId) -> Result<(), VoteNeeded> {
        if !facts.members.has_voter(node) {
            return Ok(());
        }
        if facts.members.voters.iter().all(|raft| raft.node() == node) {
            return Err(VoteNeeded::OnlyVoter);
        }
        let (Selection { voters, .. }, candidates) = self.select(facts, &[node].into());
        let up: Vec<&Candidate> = candidates.iter().filter(|one| one.up && voters.contains(&one.raft)).collect();
        if up.len() * 2 <= voters.len() && !is_planted("removal-ignores-majority") {
            let down = voters.iter().filter(|raft| !up.iter().any(|one| one.raft == **raft));
            return Err(VoteNeeded::NoMajority(down.map(|raft| raft.node()).collect()));
        }
        if up.iter().all(|one| one.witness) { Err(VoteNeeded::OnlyWitnesses) } else { Ok(()) }
    }

    /// Selects the members of the journal without the nodes in `released`. Also returns the candidates.
    fn select(&mut self, facts: &Facts, released: &BTreeSet<NodeId>) -> (Selection, Vec<Candidate>) {
        let stays = |raft: &RaftId| !released.contains(&raft.node());
        let candidate = |view: &NodeView| {
            let node = view.raft.node();
            let is_stopping = self.stopping.get(&node) == Some(&view.incarnation);
            let up = view.is_online && facts.reaches(node) && !is_stopping && !facts.unfit.contains(&node);
            let gone_ms = self.absences.record(facts.now, node, up);
            Candidate { raft: view.raft, domain: view.domain.clone(), witness: view.witness, up, gone_ms }
        };
        let candidates: Vec<Candidate> = facts.nodes.iter().filter(|view| stays(&view.raft)).map(candidate).collect();
        let voters = facts.members.voters.iter().copied().filter(stays).collect();
        let members = Members { voters, learners: facts.members.learners.clone() };
        (selection::select(facts.members.leader, &members, &candidates, facts.rules), candidates)
    }
}

#[cfg(test)]
pub(crate) mod tests;
