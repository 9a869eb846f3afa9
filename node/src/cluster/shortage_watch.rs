//! Watches for shortages, such as of disk space.
//!
//! ```text
//!   free < limit ──► the journal here is closed: heartbeats and votes continue, entries wait at the leader
//!                    the role is handed over to a ready voter, if there is one
//!   voters with space < majority ──► new work is refused with 507; what ends or deletes jobs is still taken
//!   voters with 16 MiB < majority ──► nothing is proposed, leases continue
//!   free ≥ limit + 1/8 ──► the journal is open again and catches up; the ballast file is created again
//! ```
//!
//! The limit keeps the disk from filling up: a failed write ends the process with exit code 74.

use crate::base::clocks::Clocks;
use crate::base::gossip::Gossip;
use crate::base::lost_journals::LostJournals;
use crate::base::membership::LimitStatus;
use crate::base::membership::MemberState;
use crate::base::node::Node;
use crate::base::shortages::{Shortages, reason};
use crate::base::shortages::{hardly_any_left, space_of, space_of_majority};
use crate::cluster::failover::handover::Handover;
use crate::cluster::failover::slow_disk::SlowDisk;
use ::relais_journal;
use relais_core::dispatcher::{Input, Space};
use relais_host::metrics::{free_bytes, open_files_max, process_metrics};
use relais_journal::Journal;
use relais_protocol::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Interval between checks of the disk space.
const INTERVAL: Duration = Duration::from_millis(250);
/// The checks are more frequent by this factor while the space is low, because small records still need some.
const LOW_SPACE_FACTOR: u32 = 5;
/// File descriptors, sync times and the ballast are checked, and a handover is tried, with every so many checks of the
/// space.
const SLOW_CHECKS: u64 = 4;

/// Watches for shortages of this node.
pub(crate) struct ShortageWatch {
    node: Arc<Node>,
    shortages: Arc<Shortages>,
    gossip: Arc<Gossip>,
    clocks: Arc<Clocks>,
    lost_journals: Arc<LostJournals>,
    handover: Arc<Handover>,
}

impl ShortageWatch {
    /// Creates the service. It does nothing until its methods are called.
    #[must_use]
    pub(crate) fn new(
        node: Arc<Node>,
        shortages: Arc<Shortages>,
        gossip: Arc<Gossip>,
        clocks: Arc<Clocks>,
        lost_journals: Arc<LostJournals>,
        handover: Arc<Handover>,
    ) -> Arc<Self> {
        Arc::new(Self { node, shortages, gossip, clocks, lost_journals, handover })
    }

    /// Checks the disk space of this node now. Returns whether it is low.
    pub(crate) fn is_space_low(&self) -> bool {
        match free_bytes(self.node.folders.path()) {
            Ok(free) => self.shortages.set_free_bytes(free),
            Err(error) => tracing::debug!(%error, "free space can't be read"),
        }
        self.shortages.space_low.load(Ordering::Acquire)
    }

    /// Watches, as long as the node runs.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut slow = SlowDisk::default();
        let mut low = false;
        for check in 0u64.. {
            let times = if low { LOW_SPACE_FACTOR } else { 1 };
            for _ in 0..times {
                self.node.next_check(INTERVAL / times).await;
                low = self.check_space();
            }
            let second = check % SLOW_CHECKS == 0 || self.node.election.view().is_non_voter();
            if second {
                self.check_files();
                self.keep_ballast(low).await;
            }
            self.publish();
            self.lost_journals.log();
            if second {
                self.clone().hand_over_if_limited(&mut slow);
            }
        }
    }

    /// Checks the disk space here and on other voters, and opens or closes the journal. Returns whether the space here
    /// is low.
    fn check_space(&self) -> bool {
        let low = self.is_space_low();
        self.publish_space();
        if let Some(journal) = self.node.journal() {
            // If a majority has enough space, it needs no other voter. If it has little, it needs all that have some
            // left.
            let is_needed = self.shortages.space() == Space::Low && space_of(&self.shortages.reported()) == Space::Low;
            journal.close(low && !is_needed);
        }
        low
    }

    fn check_files(&self) {
        if let (Ok(metrics), Ok(max)) = (process_metrics(), open_files_max()) {
            self.shortages.files_short.store(hardly_any_left(metrics.open_fds, max), Ordering::Relaxed);
        }
    }

    /// Creates the ballast file again, once there is enough space.
    async fn keep_ballast(&self, low: bool) {
        let folder = self.node.folders.journal().join("current");
        if !low && let Ok(Err(error)) = tokio::task::spawn_blocking(move || relais_journal::keep_ballast(&folder)).await
        {
            tracing::warn!(%error, "cannot create the ballast file of the journal");
        }
    }

    /// Publishes whether this node can be the dispatcher, and why it is limited.
    fn publish(&self) {
        let limits = self.shortages.reported();
        let lacks = reason(&LimitStatus { closed: false, ..limits }).or_else(|| self.node.health.first_problem());
        let lacks = lacks.or_else(|| self.clocks.why_own_is_wrong());
        let lacks = lacks.or_else(|| self.node.facts.read().fields.unhealthy().cloned());
        let unfit = lacks.is_some() || limits.closed && self.shortages.space_elsewhere.load(Ordering::Relaxed);
        if self.shortages.unfit.swap(unfit, Ordering::Relaxed) != unfit {
            self.node.election.set_ready(!unfit);
        }
        let reason = reason(&limits).or(lacks);
        let changed = {
            let mut limited = self.shortages.reason.write();
            let changed = limited.is_some() != reason.is_some();
            limited.clone_from(&reason);
            changed
        };
        if changed {
            tracing::warn!(
                reason = reason.as_deref().unwrap_or("all resources are available again"),
                "readiness changed"
            );
        }
    }

    /// Updates the disk space of a majority. It decides which records are accepted.
    fn publish_space(&self) {
        let voters = self.node.election.view().voters.clone();
        let spaces = self.space_of_voters(&voters);
        let elsewhere = spaces.iter().any(|(node, space)| *node != self.node.id && *space == Space::Enough);
        self.shortages.space_elsewhere.store(elsewhere, Ordering::Relaxed);
        let space = space_of_majority(voters.len(), spaces.values().copied());
        let changed = self.shortages.space.send_if_modified(|was| std::mem::replace(was, space) != space);
        if changed {
            tracing::warn!(voters = voters.len(), ?space, "the disk space of a majority changed");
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

    /// Returns the voters that could take the role, with their sync times in µs (0: unknown).
    fn ready_voters(&self) -> Vec<(NodeId, u64)> {
        let voters = self.node.election.view().voters.clone();
        let connected = self.node.transport().map(|net| net.connected()).unwrap_or_default();
        let members = self.gossip.members().into_iter().filter(|member| member.state == MemberState::Alive);
        members
            .filter(|member| voters.contains(&member.node) && connected.contains(&member.node))
            .filter_map(|member| Some((member.node, member.status?)))
            .filter(|(_, status)| status.ready)
            .map(|(node, status)| (node, status.limits.sync_us))
            .collect()
    }

    /// Hands the role over if this dispatcher lacks something, or if its disk is much slower than another voter's.
    fn hand_over_if_limited(self: Arc<Self>, slow: &mut SlowDisk) {
        let Some(journal) = self.node.journal() else { return };
        let counters = journal.counters();
        let own = slow.sample(counters.log_syncs.load(Ordering::Relaxed), counters.log_sync_us.load(Ordering::Relaxed));
        if let Some(own) = own {
            self.shortages.sync_us.store(own, Ordering::Relaxed);
        }
        let leads = self.node.election.view().is_dispatcher;
        let fit = if leads { self.ready_voters() } else { Vec::new() };
        let faster = slow.faster(self.node.clock.mono(), leads, own, &fit);
        let limited = self.shortages.reason().filter(|_| leads && self.shortages.space() == Space::Enough);
        let (target, why) = match (limited, faster) {
            (Some(why), _) => (fit.iter().min_by_key(|(_, sync_us)| *sync_us).map(|(node, _)| *node), why),
            (None, Some(node)) => (Some(node), "the disk here is much slower than another voter's".to_owned()),
            (None, None) => return,
        };
        let Some(target) = target else { return };
        if self.shortages.is_handing_over.swap(true, Ordering::AcqRel) {
            return;
        }
        tracing::warn!(%target, why, "handing the dispatcher role over");
        let runtime = self.node.runtime.clone();
        runtime.spawn(async move {
            match self.handover.clone().hand_over_here(Some(target)).await {
                Ok(node) => tracing::info!(%node, "handed the dispatcher role over"),
                Err(reason) => tracing::warn!(%reason, "could not hand the dispatcher role over; trying again"),
            }
            self.shortages.is_handing_over.store(false, Ordering::Release);
        });
    }
}
