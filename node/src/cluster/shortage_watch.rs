//! Watches the disk space and the file descriptors.
//!
//! ```text
//!   free < limit ──► the journal here is closed: heartbeats and votes continue, entries wait at the leader
//!                    the role is handed over to a ready voter, if there is one
//!   voters with space < majority ──► new work is refused with 507; what ends or deletes jobs is still taken
//!   voters with 16 MiB < majority ──► nothing is proposed, leases continue
//!   free ≥ limit + 1/8 ──► the journal is open again and catches up; the ballast file is created again
//! ```
//!
//! A job can fill the disk between two checks. The node's writes then draw on a [reserve](crate::base::disk_reserve), or wait.

use crate::base::fitness::Trouble;
use crate::base::gossip::Gossip;
use crate::base::membership::LimitStatus;
use crate::base::membership::MemberState;
use crate::base::node::Node;
use crate::base::shortages::{Shortages, reason};
use crate::base::shortages::{hardly_any_left, space_of, space_of_majority};
use relais_core::dispatcher::{Input, Space};
use relais_host::metrics::{MetricsError, free_bytes, open_files_max, process_metrics};
use relais_protocol::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Interval between checks of the disk space.
const INTERVAL: Duration = Duration::from_millis(250);
/// The checks are more frequent by this factor while the space is low, because small records still need some.
const LOW_SPACE_FACTOR: u32 = 5;
/// File descriptors are counted with every so many checks of the space.
const SLOW_CHECKS: u64 = 4;

/// Watches for shortages of this node.
pub(crate) struct ShortageWatch {
    node: Arc<Node>,
    shortages: Arc<Shortages>,
    gossip: Arc<Gossip>,
}

impl ShortageWatch {
    /// Creates the service. It does nothing until its methods are called.
    #[must_use]
    pub(crate) fn new(node: Arc<Node>, shortages: Arc<Shortages>, gossip: Arc<Gossip>) -> Arc<Self> {
        Arc::new(Self { node, shortages, gossip })
    }

    /// Returns whether the disk space of this node is low. It waits for the disk, so only the start calls it.
    pub(crate) fn is_space_low(&self) -> bool {
        self.note_free_bytes(free_bytes(self.node.folders.path()))
    }

    /// Watches, as long as the node runs.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut low = false;
        for check in 0..=u64::MAX {
            let times = if low { LOW_SPACE_FACTOR } else { 1 };
            for _ in 0..times {
                self.node.next_check(INTERVAL / times).await;

                let node = self.node.clone();
                if let Ok(free) = tokio::task::spawn_blocking(move || free_bytes(node.folders.path())).await {
                    low = self.note_free_bytes(free);
                }
                self.open_or_close_journal(low);
            }

            if check % SLOW_CHECKS == 0 || self.node.election.view().is_non_voter() {
                self.check_files();
            }
        }
    }

    /// Returns whether the space is low.
    fn note_free_bytes(&self, free: Result<u64, MetricsError>) -> bool {
        match free {
            Ok(free) => self.shortages.set_free_bytes(free),
            Err(error) => tracing::debug!(%error, "can't determine the free disk space"),
        }

        let limits = LimitStatus { files_short: false, ..self.shortages.reported() };
        self.node.fitness.note(Trouble::LowSpace, reason(&limits));
        limits.closed
    }

    fn open_or_close_journal(&self, low: bool) {
        let voters = self.node.election.view().voters.clone();
        let spaces = self.space_of_voters(&voters);
        self.publish_space(&voters, &spaces);

        // If a majority has enough space, it needs no other voter. If it has little, it needs all that have some left.
        let is_needed = self.shortages.space() == Space::Low && space_of(&self.shortages.reported()) == Space::Low;
        let is_closed = low && !is_needed;
        if let Some(journal) = self.node.journal() {
            journal.close(is_closed);
        }

        // If all voters are full, one of them must still dispatch, to renew the leases.
        let has_space_elsewhere = spaces.values().any(|space| *space == Space::Enough);
        self.shortages.leaves_writing_to_others.store(is_closed && has_space_elsewhere, Ordering::Relaxed);
    }

    fn check_files(&self) {
        if let (Ok(metrics), Some(max)) = (process_metrics(), open_files_max()) {
            let files_short = hardly_any_left(metrics.open_fds, max);
            self.shortages.files_short.store(files_short, Ordering::Relaxed);

            let limits = LimitStatus { files_short, ..LimitStatus::default() };
            self.node.fitness.note(Trouble::FewDescriptors, reason(&limits));
        }
    }

    /// Updates the disk space of a majority. It decides which records are accepted.
    fn publish_space(&self, voters: &BTreeSet<NodeId>, spaces: &BTreeMap<NodeId, Space>) {
        let space = space_of_majority(voters.len(), spaces.values().copied());
        let changed = self.shortages.space.send_if_modified(|was| std::mem::replace(was, space) != space);
        if changed {
            tracing::warn!(voters = voters.len(), ?space, "the disk space status changed for a majority of the voters");
        }
        if changed || space > Space::Enough {
            // The dispatcher actor may have been restarted since the change, and not know it yet.
            self.node.dispatcher.input(Input::Space(space));
        }
    }

    fn space_of_voters(&self, voters: &BTreeSet<NodeId>) -> BTreeMap<NodeId, Space> {
        let members = self.gossip.members().into_iter().filter(|member| member.state != MemberState::Down);
        let others = members.filter_map(|member| Some((member.node, member.status?)));
        let others = others.map(|(node, status)| (node, space_of(&status.limits)));
        let own = (self.node.id, space_of(&self.shortages.reported()));
        others.chain([own]).filter(|(node, _)| voters.contains(node)).collect()
    }
}
