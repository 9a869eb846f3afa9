//! The status of the journal on this node.

use crate::log::Log;
use crate::log::state::ForkPoint;
use crate::raft::Raft;
use crate::type_config::TypeConfig;
use crate::types::LogPosition;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use relais_protocol::ids::{Generation, Index, NodeId, RaftId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::watch;

/// The role of this node in the journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Role {
    /// Receives the journal without a vote, or is not a member (yet).
    #[default]
    Learner,
    /// Votes.
    Follower,
    /// Requests votes.
    Candidate,
    /// Leads, as far as the node knows.
    Leader,
    /// The journal has stopped for good.
    Stopped,
}

/// The status of the journal on this node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct JournalStatus {
    /// The raft id of this journal. It changes with a fork or a reset.
    pub id: RaftId,
    /// The last fork of this journal.
    pub fork: Option<ForkPoint>,
    /// The history that the entries belong to: that of the last fork, or that of the leader. Journals with different
    /// histories refuse each other. `None` while the journal is empty.
    pub history: Option<Generation>,
    /// The role of this node.
    pub role: Role,
    /// The current term.
    pub term: u64,
    /// The leader of that term, once a majority has elected it.
    pub leader: Option<RaftId>,
    /// The last entry in the log.
    pub last_log: Option<LogPosition>,
    /// The last entry that is known to be committed.
    pub committed: Option<Index>,
    /// The last applied entry.
    pub applied: Option<Index>,
    /// The voters of the membership in effect. During a change of voters, the old and the new ones.
    pub voters: BTreeSet<RaftId>,
    /// The members without a vote.
    pub learners: BTreeSet<RaftId>,
    /// Whether a change of voters is in progress.
    pub is_joint: bool,
    /// During a change of voters: the old set and the new one. Each decision needs a majority of both sets.
    pub voter_sets: Vec<BTreeSet<RaftId>>,
    /// On the leader: the last entry that each member has on disk.
    pub matched: BTreeMap<RaftId, Option<Index>>,
}

impl JournalStatus {
    /// Returns the nodes that vote. If an older journal of this node is still a voter, this node is not included: that
    /// journal was put aside, and the current one has not caught up yet.
    #[must_use]
    pub fn voting_nodes(&self) -> BTreeSet<NodeId> {
        self.nodes_of(&self.voters)
    }

    /// Returns the nodes of [`JournalStatus::voter_sets`].
    #[must_use]
    pub fn voting_sets(&self) -> Vec<BTreeSet<NodeId>> {
        self.voter_sets.iter().map(|set| self.nodes_of(set)).collect()
    }

    /// Returns whether `other` differs at most in how far the journal has progressed.
    #[must_use]
    pub fn is_same_except_progress(&self, other: &Self) -> bool {
        let of = |status: &Self| (status.id, status.role, status.term, status.leader, status.history, status.is_joint);
        of(self) == of(other)
            && self.voters == other.voters
            && self.learners == other.learners
            && self.voter_sets == other.voter_sets
            && self.fork == other.fork
            && self.last_log.is_some() == other.last_log.is_some()
    }

    fn nodes_of(&self, voters: &BTreeSet<RaftId>) -> BTreeSet<NodeId> {
        let is_past = |raft: &RaftId| raft.node() == self.id.node() && *raft != self.id;
        voters.iter().filter(|raft| !is_past(raft)).map(|raft| raft.node()).collect()
    }
}

type Metrics = openraft::RaftMetrics<TypeConfig>;
type DataMetrics = openraft::metrics::RaftDataMetrics<TypeConfig>;

impl JournalStatus {
    /// Combines the metrics of openraft with the state of the log.
    pub(crate) fn new(metrics: &Metrics, data: &DataMetrics, log: &Log) -> Self {
        let vote_state = log.vote_state();
        let members = metrics.membership_config.membership();
        let applied = metrics.last_applied.map(|id| Index(id.index));
        let matched = metrics.replication.iter().flatten();
        let sets = members.get_joint_config();
        let is_joint = sets.len() > 1;
        let raft_ids = |set: &BTreeSet<u64>| set.iter().copied().map(RaftId).collect();
        Self {
            id: RaftId(metrics.id),
            fork: vote_state.fork,
            history: vote_state.history,
            role: role(metrics.state),
            term: metrics.current_term,
            leader: metrics.current_leader.map(RaftId),
            last_log: data.last_log.map(LogPosition::from),
            committed: log.committed_next().checked_sub(1).map(Index).max(applied),
            applied,
            voters: members.voter_ids().map(RaftId).collect(),
            learners: members.non_write_voter_ids().map(RaftId).collect(),
            is_joint,
            voter_sets: if is_joint { sets.iter().map(raft_ids).collect() } else { Vec::new() },
            matched: matched.map(|(id, at)| (RaftId(*id), at.map(|at| Index(at.index)))).collect(),
        }
    }
}

fn role(state: ServerState) -> Role {
    match state {
        ServerState::Learner => Role::Learner,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Leader => Role::Leader,
        ServerState::Shutdown => Role::Stopped,
    }
}

/// Returns the status according to openraft's latest metrics.
pub(crate) fn now(raft: &Raft, log: &Log) -> JournalStatus {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    JournalStatus::new(&metrics, &raft.data_metrics().borrow_watched(), log)
}

/// Publishes the status of the journal. The role has a channel of its own: it rarely changes, and tasks that only wait
/// for the role should not wake up for each entry.
#[derive(Debug, Default)]
pub(crate) struct StatusPublisher {
    status: watch::Sender<JournalStatus>,
    role: watch::Sender<Role>,
}

impl StatusPublisher {
    /// Returns a receiver for the status.
    pub(crate) fn status(&self) -> watch::Receiver<JournalStatus> {
        self.status.subscribe()
    }

    /// Returns a receiver for the role.
    pub(crate) fn role(&self) -> watch::Receiver<Role> {
        self.role.subscribe()
    }

    /// Publishes a new status.
    pub(crate) fn publish(&self, status: JournalStatus) {
        let role = status.role;
        self.status.send_if_modified(|old| std::mem::replace(old, status.clone()) != status);
        self.role.send_if_modified(|old| std::mem::replace(old, role) != role);
    }

    /// Publishes that this node temporarily neither leads nor follows.
    pub(crate) fn pause(&self) {
        let now = self.status.borrow().clone();
        self.publish(JournalStatus { role: Role::Learner, leader: None, matched: BTreeMap::new(), ..now });
    }

    /// Publishes that the journal has stopped.
    pub(crate) fn stop(&self) {
        let now = self.status.borrow().clone();
        self.publish(JournalStatus { role: Role::Stopped, ..now });
    }
}

/// Publishes each change of the status until openraft stops.
pub(crate) async fn publish_changes(raft: Raft, log: Log, publisher: Arc<StatusPublisher>) {
    let mut metrics = raft.metrics();
    loop {
        drop(metrics.borrow_and_update());
        let status = now(&raft, &log);
        let has_stopped = status.role == Role::Stopped;
        publisher.publish(status);
        if has_stopped || metrics.changed().await.is_err() {
            // If openraft was aborted, its last metrics don't show that it has stopped.
            publisher.stop();
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_does_not_vote_by_a_journal_that_was_put_aside() {
        let raft_id = |(node, journal)| RaftId::new(NodeId(node), journal);
        let [one, old, new] = [(1, 1), (2, 1), (2, 2)].map(raft_id);
        let voters = BTreeSet::from([one, old]);
        let nodes = |id| JournalStatus { id, voters: voters.clone(), ..JournalStatus::default() }.voting_nodes();
        assert_eq!(nodes(new), [NodeId(1)].into());
        assert_eq!(nodes(old), [1, 2].map(NodeId).into());
        assert_eq!(nodes(one), [1, 2].map(NodeId).into(), "others cannot know which of its journals lives");
    }
}
