//! Recovery by an operator, when the majority of the voters is lost for good: shows what each survivor has, and
//! continues from the most complete journal. It refuses to do so while a lost voter can still be reached.

use crate::base::lost_journals::LostJournals;
use crate::base::node::Node;
use crate::base::replica::Replica;
use relais_api::backend::RecoveryPlan;
use relais_core::election::Cause;
use relais_host::failure::OperationFailed;
use relais_journal::Journal;
use relais_protocol::cluster::history::{Side, TakeoverCause};
use relais_protocol::ids::NodeId;
use relais_protocol::message::{Call, JournalSummary, Reply};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Recovers the cluster without its lost voters.
pub(crate) struct Recovery {
    node: Arc<Node>,
    replica: Arc<Replica>,
    lost_journals: Arc<LostJournals>,
}

impl Recovery {
    /// Creates the service. It does nothing until its methods are called.
    #[must_use]
    pub(crate) fn new(node: Arc<Node>, replica: Arc<Replica>, lost_journals: Arc<LostJournals>) -> Arc<Self> {
        Arc::new(Self { node, replica, lost_journals })
    }
}

/// Time for another node to describe its journal.
const ASK_LIMIT: Duration = Duration::from_secs(2);
/// Time for the first term to begin.
const TERM_LIMIT: Duration = Duration::from_secs(10);

/// Returns the most complete journal: the highest history, then the latest log, then the lowest node id.
fn best(holdings: &[JournalSummary]) -> Option<&JournalSummary> {
    holdings.iter().max_by_key(|held| (held.history, held.last_log, std::cmp::Reverse(held.node)))
}

impl Recovery {
    /// Describes the journal of this node.
    pub(crate) fn journal_summary(&self) -> JournalSummary {
        let status = self.node.journal().map(|journal| journal.status().borrow().clone()).unwrap_or_default();
        let last_log = crate::base::election::last_log(&status);
        JournalSummary {
            node: self.node.id,
            name: self.node.name.clone(),
            journal: status.id,
            history: status.history,
            last_log,
            committed: status.committed,
            applied: status.applied,
            voters: status.voters.iter().map(|raft| raft.node()).collect(),
            dispatcher: self.node.election.view().dispatcher,
            dispatcher_term: self.node.ledger.own().dispatcher_term(),
        }
    }

    /// Describes the journals of all candidates that can be reached, and checks whether the cluster can be recovered
    /// without `lost`. The candidates are the voters. If all of them are lost, they include the standbys, which copy the
    /// journal without a vote.
    pub(crate) async fn plan(self: Arc<Self>, lost: BTreeSet<NodeId>) -> RecoveryPlan {
        let own = self.journal_summary();
        let voters: BTreeSet<NodeId> = own.voters.iter().copied().collect();
        let mut candidates = voters.clone();
        if voters.is_subset(&lost) {
            let status = self.node.journal().map(|journal| journal.status().borrow().clone()).unwrap_or_default();
            candidates.extend(status.learners.iter().map(|raft| raft.node()));
        }
        let mut holdings = vec![own];
        for node in candidates.iter().copied().filter(|node| *node != self.node.id) {
            if let Some(Reply::JournalSummary(held)) = self.node.call(node, &Call::JournalSummary, ASK_LIMIT).await {
                holdings.push(*held);
            }
        }
        let refused = self.check(&voters, &candidates, &lost, &holdings).err();
        let best = best(&holdings).map(|held| held.node);
        RecoveryPlan { holdings, best, refused }
    }

    /// Checks that a recovery is needed and safe. Each error says what to do.
    fn check(
        &self,
        voters: &BTreeSet<NodeId>,
        candidates: &BTreeSet<NodeId>,
        lost: &BTreeSet<NodeId>,
        holdings: &[JournalSummary],
    ) -> Result<(), String> {
        let name = |node: NodeId| self.node.name_of(node);
        let names = |nodes: &mut dyn Iterator<Item = NodeId>| {
            nodes.map(|node| format!("`{}`", name(node))).collect::<Vec<_>>().join(", ")
        };
        if let Some(node) = holdings.iter().find_map(|held| held.dispatcher) {
            return Err(format!("node `{}` is the dispatcher, so there is nothing to recover", name(node)));
        }
        let own = self.node.journal().map(|journal| journal.status().borrow().clone()).unwrap_or_default();
        let is_standby = !voters.contains(&self.node.id) && candidates.contains(&self.node.id);
        let votes = voters.contains(&self.node.id)
            && (!self.node.ledger.uses_cluster_metadata() || self.replica.votes_by_its_own_log(&own));
        if !votes && (!is_standby || own.last_log.is_none()) {
            return Err(format!(
                "node `{}` doesn't have a complete journal; run the command on a voter. If all voters are lost, run it \
                 on a node that replicates the journal, and list all the voters in --lost",
                self.node.name
            ));
        }
        if let Some(node) = lost.iter().find(|node| !candidates.contains(node)) {
            return Err(format!(
                "`{}` is not a voter, so it doesn't affect recovery; list only lost voters (the voters are {})",
                name(*node),
                names(&mut voters.iter().copied())
            ));
        }
        let connected = self.node.transport().map(|net| net.connected()).unwrap_or_default();
        // A node whose journal was moved aside answers, but its vote is lost.
        let gone: BTreeSet<NodeId> = self.lost_journals.voters().iter().map(|raft| raft.node()).collect();
        let answers: BTreeSet<NodeId> = holdings.iter().map(|held| held.node).filter(|n| !gone.contains(n)).collect();
        let lives = |node: &&NodeId| !gone.contains(node) && (answers.contains(node) || connected.contains(node));
        if let Some(node) = lost.iter().find(lives) {
            return Err(format!(
                "`{}` is reachable, so it is not lost; omit it from --lost, or shut it down permanently first",
                name(*node)
            ));
        }
        let silent: Vec<NodeId> =
            candidates.iter().copied().filter(|node| !lost.contains(node) && !answers.contains(node)).collect();
        if !silent.is_empty() {
            return Err(format!(
                "{} isn't responding and isn't listed as lost. Start that node, because its journal may be more complete. \
                 If the node is permanently gone, add it to --lost",
                names(&mut silent.iter().copied())
            ));
        }
        if answers.intersection(voters).count() * 2 > voters.len() {
            return Err(
                "a majority of the voters can be reached, so they will elect a dispatcher; check `relais cluster \
             status` in a moment"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Recovers the cluster from the most complete journal, on this node or on another one. Returns the new dispatcher.
    pub(crate) async fn recover(self: Arc<Self>, lost: BTreeSet<NodeId>) -> Result<NodeId, OperationFailed> {
        let plan = self.clone().plan(lost.clone()).await;
        if let Some(refused) = plan.refused {
            return Err(OperationFailed::Refused(refused));
        }
        // All survivors choose the same journal. So the node that gets this call has it, and calls no other node.
        if let Some(best) = plan.best.filter(|best| *best != self.node.id) {
            let call = Call::Recover(lost.into_iter().collect());
            return match self.node.ask(best, &call, ASK_LIMIT + TERM_LIMIT).await? {
                Reply::HandedOver(node) => Ok(node),
                _ => Err(self.node.no_answer(best)),
            };
        }
        Ok(self.recover_here().await.map(|()| self.node.id)?)
    }

    async fn recover_here(&self) -> Result<(), String> {
        let highest = self
            .replica
            .history
            .follows()
            .unwrap_or_default()
            .max(self.node.election.view().dispatcher_term.generation);
        let generation = highest.after(TakeoverCause::Recovery, Side::Both);
        tracing::warn!(%generation, "recovering the cluster from this node's journal, as requested by the operator");
        let mut changed = self.node.election.changed();
        self.replica.fork(generation, Cause::Recovered, self.node.clock.mono()).await?;
        let elected = tokio::time::timeout(TERM_LIMIT, changed.until_dispatcher(self.node.id)).await;
        elected.map_err(|_| {
            "the journal was forked, but no dispatcher was elected in time; see the log for details".to_owned()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_protocol::ids::RaftId;
    use relais_protocol::message::LogPosition;

    #[test]
    fn the_entries_of_the_later_leader_of_a_term_are_the_most_complete() {
        let held = |node: u32, leader: u64, index| JournalSummary {
            node: NodeId(node),
            name: String::new(),
            journal: RaftId::default(),
            history: None,
            last_log: LogPosition { term: 5, leader: RaftId(leader), index },
            committed: None,
            applied: None,
            voters: Vec::new(),
            dispatcher: None,
            dispatcher_term: Default::default(),
        };
        assert_eq!(best(&[held(1, 1, 12), held(3, 2, 11)]).unwrap().node, NodeId(3));
    }
}
