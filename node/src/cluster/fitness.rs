//! Tells the rest of the cluster how [fit](crate::base::fitness) this node is, and gives up the dispatcher role if it is not.
//!
//! ```text
//!   disk, processes, space, descriptors,              ┌─► facts ──► ledger ──► placement, voters, status, alerts
//!   health command, clock, actors ──────► fitness ────┼─► gossip ─► the elections of the other voters
//!                                                     └─► the election here ─► handover
//! ```
//!
//! Nothing here waits for the disk, so a node whose disk hangs can still say so.

pub(crate) mod disk;
mod judgement;
pub(crate) mod processes;

use crate::base::clocks::Clocks;
use crate::base::fitness::Trouble;
use crate::base::gossip::Gossip;
use crate::base::lost_journals::LostJournals;
use crate::base::membership::{Member, MemberState};
use crate::base::node::Node;
use crate::base::shortages::Shortages;
use crate::cluster::failover::handover::Handover;
use crate::cluster::failover::slow_disk::SlowDisk;
use judgement::{Judgement, Surroundings};
use parking_lot::Mutex;
use relais_core::dispatcher::Space;
use relais_core::election::Input;
use relais_journal::Journal;
use relais_protocol::ids::NodeId;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(250);
/// Sync times are compared, and a handover is tried, so often.
const HANDOVER_INTERVAL: Duration = Duration::from_secs(1);

/// Publishes the fitness of this node.
pub(crate) struct FitnessWatch {
    node: Arc<Node>,
    shortages: Arc<Shortages>,
    gossip: Arc<Gossip>,
    clocks: Arc<Clocks>,
    lost_journals: Arc<LostJournals>,
    handover: Arc<Handover>,
    published: Mutex<Judgement>,
}

fn is_fit(member: &Member) -> bool {
    member.status.as_ref().is_some_and(|status| status.ready)
}

impl FitnessWatch {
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
        Arc::new(Self { node, shortages, gossip, clocks, lost_journals, handover, published: Mutex::default() })
    }

    /// Watches, as long as the node runs.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            tokio::select! {
                () = self.node.next_check(INTERVAL) => {}
                () = self.node.fitness.changed.notified() => {}
            }

            self.node.fitness.note(Trouble::CrashedActor, self.node.health.first_problem());
            self.node.fitness.note(Trouble::WrongClock, self.clocks.why_own_is_wrong());
            self.publish();
            self.lost_journals.log();
        }
    }

    /// Tells the election and the dispatcher what has changed.
    pub(crate) fn publish(&self) {
        let troubles = self.node.fitness.troubles();

        // Only an unfit node needs to know how the others are.
        let mut judgement = Judgement::default();
        if !troubles.is_empty() {
            let members = self.gossip.members();
            let fit_nodes = members.iter().filter(|member| is_fit(member)).map(|member| member.node).collect();
            self.node.election.input(Input::FitNodes(fit_nodes));
            judgement = Judgement::new(&troubles, self.surroundings());
        }

        let mut published = self.published.lock();
        if *published != judgement {
            self.node.election.input(Input::Fitness(judgement.fitness()));
            judgement.write(&troubles, &mut self.node.facts.write());
            self.node.report_facts();
            *published = judgement;
        }
    }

    fn surroundings(&self) -> Surroundings {
        Surroundings { leaves_writing_to_others: self.shortages.leaves_writing_to_others.load(Ordering::Relaxed) }
    }

    /// Hands the role over whenever this dispatcher is unfit, or its disk is much slower than another voter's.
    pub(crate) async fn hand_over_when_due(self: Arc<Self>) {
        let mut slow = SlowDisk::default();
        loop {
            self.node.next_check(HANDOVER_INTERVAL).await;
            let faster = self.faster_voter(&mut slow);
            let Some((target, why)) = self.fitter_voter().or(faster) else { continue };

            tracing::warn!(%target, why, "handing over the dispatcher role");
            match self.handover.clone().hand_over_here(Some(target)).await {
                Ok(node) => tracing::info!(%node, "handed over the dispatcher role"),
                Err(reason) => tracing::warn!(%reason, "could not hand over the dispatcher role; trying again"),
            }
        }
    }

    fn fitter_voter(&self) -> Option<(NodeId, String)> {
        // The successor could not commit its promotion.
        if self.shortages.space() == Space::Out {
            return None;
        }
        self.node.election.view().fitter_successor.zip(self.node.fitness.reason())
    }

    fn faster_voter(&self, slow: &mut SlowDisk) -> Option<(NodeId, String)> {
        let journal = self.node.journal()?;
        let counters = journal.counters();
        let own = slow.sample(counters.log_syncs.load(Ordering::Relaxed), counters.log_sync_us.load(Ordering::Relaxed));
        if let Some(own) = own {
            self.shortages.sync_us.store(own, Ordering::Relaxed);
        }

        let leads = self.node.election.view().is_dispatcher;
        let others = if leads { self.sync_times_of_fit_voters() } else { Vec::new() };
        let faster = slow.faster(self.node.clock.mono(), leads, own, &others)?;
        Some((faster, "this node's disk is much slower than another voter's".to_owned()))
    }

    /// The times are in µs, and 0 if unknown.
    fn sync_times_of_fit_voters(&self) -> Vec<(NodeId, u64)> {
        let voters = self.node.election.view().voters.clone();
        let connected = self.node.transport().map(|net| net.connected()).unwrap_or_default();
        let members = self.gossip.members().into_iter().filter(|member| member.state == MemberState::Alive);
        members
            .filter(|member| is_fit(member) && voters.contains(&member.node) && connected.contains(&member.node))
            .filter_map(|member| Some((member.node, member.status?.limits.sync_us)))
            .collect()
    }
}
