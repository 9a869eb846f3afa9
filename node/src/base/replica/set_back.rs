//! Handles a data directory that was set back to a snapshot. The cluster then knows a later incarnation of this node, and the
//! dispatcher takes no report of this process.
//!
//! A node without a journal has promised nothing, so it starts again above that incarnation. A member of the journal has
//! forgotten votes and entries that the others rely on, so it exits.

use super::Replica;
use crate::base::{exit, restart};
use relais_protocol::ids::Incarnation;
use relais_protocol::nodes::node::{NodeRow, NodeState};
use relais_protocol::time::{Mono, duration_text};

/// The wait for the end of the later incarnation. That may be a twin which is only cut off, and a restart would give its attempts
/// to other nodes at once.
#[derive(Default)]
pub(super) struct TwinWait {
    offline_since: Option<Mono>,
    is_logged: bool,
}

impl TwinWait {
    fn is_over(&mut self, now: Mono, state: NodeState, max_lease_ms: u64) -> bool {
        if state != NodeState::Offline {
            self.offline_since = None;
            return state == NodeState::Left;
        }
        now.since(*self.offline_since.get_or_insert(now)) >= max_lease_ms
    }
}

impl Replica {
    /// Restarts or ends this process if the dispatcher's metadata shows that it was set back.
    pub(super) async fn recover_if_set_back(&self, wait: &mut TwinWait) {
        let metadata = self.metadata.last.lock().metadata.clone();
        let Some(row) = metadata.nodes.iter().find(|row| row.id == self.node.id) else { return };
        if row.incarnation <= self.node.incarnation || self.why_stale().is_some() {
            *wait = TwinWait::default();
            return;
        }
        if metadata.voters.iter().chain(&metadata.learners).any(|member| member.node() == row.id) {
            return self.exit_as_member(row).await;
        }

        let max_lease_ms = self.node.ledger.read().settings().patience.max_lease_ms;
        if wait.is_over(self.node.clock.mono(), row.node_state, max_lease_ms) {
            self.restart_above(row).await;
        } else if !wait.is_logged {
            wait.is_logged = true;
            tracing::warn!(
                "the data directory was rolled back to a snapshot, or a copy of it is in use elsewhere; another \
                 process has used this node's identity, so this node won't accept jobs until that process stops or has \
                 been unreachable for {}",
                duration_text(max_lease_ms)
            );
        }
    }

    async fn restart_above(&self, row: &NodeRow) {
        tracing::warn!(
            "the data directory was rolled back to a snapshot; restarting so that this node can receive jobs"
        );
        self.save_numbers(row.incarnation, row.facts.journal).await;

        // The cluster has given up all attempts of this process, so there is nothing to stop in order.
        let _ = restart::start_again(std::env::args_os().skip(1));
        exit::give_up("the data directory was rolled back to a snapshot, and the node could not restart itself");
    }

    async fn exit_as_member(&self, row: &NodeRow) {
        // This start must not count. Otherwise a few more starts would reach the later incarnation, and hide the loss.
        self.save_numbers(Incarnation(self.node.incarnation.0.saturating_sub(1)), 0).await;

        exit::refuse_old_data(&format!(
            "the data directory {} was rolled back to a snapshot, so its journal is missing data that this node had \
             acknowledged; run `relais node delete {}`, then rejoin with an empty --data-dir",
            self.node.folders.path().display(),
            row.name
        ));
    }

    /// Saves the incarnation from which the next start counts on, and a number of the journal that must not be used again.
    async fn save_numbers(&self, incarnation: Incarnation, used_journal: u32) {
        let dir = self.dir.clone();
        let saving = tokio::task::spawn_blocking(move || {
            let mut dir = dir.lock();
            let saved = dir.update(|node| {
                node.incarnation = incarnation;
                node.journal = node.journal.max(used_journal);
            });
            saved.map_err(|error| error.to_string())
        });
        if let Err(error) = saving.await.unwrap_or_else(|error| Err(error.to_string())) {
            exit::storage_failed(&format!("cannot save the incarnation: {error}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_ends_when_no_attempt_of_a_twin_can_run() {
        let mut wait = TwinWait::default();
        let mut is_over = |ms, state| wait.is_over(Mono(ms), state, 1_000);
        assert!(!is_over(0, NodeState::Offline));
        assert!(!is_over(5_000, NodeState::Online));
        assert!(!is_over(6_000, NodeState::Offline), "the twin was back, so the wait begins again");
        assert!(is_over(7_000, NodeState::Offline));

        assert!(TwinWait::default().is_over(Mono(0), NodeState::Left, 1_000));
    }
}
