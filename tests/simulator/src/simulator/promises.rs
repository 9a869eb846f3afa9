//! Takes the status of the cluster at its word: a node whose loss it promises to survive is lost, and the cluster must commit
//! again in time. So that no status passes by promising nothing, a sound network must also earn the promise.

use super::Simulation;
use super::events::{Event, NetworkEvent};
use super::plan::networks::Topology;
use relais_core::network::{Survival, SurvivalNode, survival};
use relais_protocol::cluster::settings::TakeoverPolicy;
use relais_protocol::ids::NodeId;
use relais_protocol::record::Record;
use std::collections::BTreeSet;

/// The interval between two looks at the cluster after the loss, in ms.
const LOOK_MS: u64 = 100;
/// The name that the cluster is given after the loss, to see that it commits.
const NEW_NAME: &str = "survivor";

/// A loss that the status has promised to survive.
pub(crate) struct PromisedLoss {
    at: u64,
    promise: String,
    lost: NodeId,
    /// The nodes whose jobs must go on: those that had a lease, and links to all voters.
    leased: BTreeSet<NodeId>,
    /// The dispatcher that was last asked to rename the cluster.
    asked: Option<NodeId>,
}

impl Simulation {
    /// Reads the status at one node, and ends a node of which it says that the cluster can do without.
    pub(crate) fn lose_what_is_promised(&mut self) {
        let Some(topology) = self.plan.topology.clone() else { return };
        let dispatcher = self.dispatcher();
        let voters = self.voters_known_to(dispatcher.unwrap_or(NodeId(1)));
        let Some(asked) = self.rng.pick(&voters.iter().copied().collect::<Vec<_>>()) else { return };
        let status = self.status_at(asked);
        self.trace.line(self.now, asked.0.into(), || format!("says: {}", status.sentence));
        self.check_network_is_used(&topology, &voters, &status);

        let dispensable: Vec<NodeId> = status.dispensable.iter().copied().collect();
        let preferred = dispatcher.filter(|node| dispensable.contains(node));
        let Some(lost) = preferred.or_else(|| self.rng.pick(&dispensable)) else { return };

        let keeps_jobs = |node: &NodeId| {
            let reaches_voters = voters.iter().all(|voter| voter == node || self.is_connected(*node, *voter));
            *node != lost && reaches_voters && self.is_leased(*node)
        };
        let leased = self.ids.iter().copied().filter(keeps_jobs).collect();
        self.promised_loss = Some(PromisedLoss { at: self.now, promise: status.sentence, lost, leased, asked: None });

        self.crash(lost);
        if self.rng.chance(50) {
            // Its machine is gone, too, so no kernel says that the port is closed.
            self.ids.clone().into_iter().for_each(|other| self.network.link(lost, other).cuts += 1);
        }
        self.schedule(LOOK_MS, Event::Network(NetworkEvent::AfterLoss));
    }

    /// Checks that the cluster commits again in time, and that the other nodes keep their leases.
    pub(crate) fn check_promise(&mut self) {
        let (Some(mut loss), Some(topology)) = (self.promised_loss.take(), self.plan.topology.clone()) else { return };
        let waited_ms = self.now - loss.at;

        let fenced = loss.leased.iter().find(|node| topology.is_ordinary() && !self.is_leased(**node));
        if let Some(node) = fenced {
            let seen = format!("node {node} has no lease {waited_ms} ms after the loss of node {}", loss.lost);
            return self.report_violation("jobs-outlast-a-failover", seen);
        }

        if waited_ms >= topology.recovery_limit_ms() {
            let is_renamed =
                |node: &NodeId| self.process(*node).is_some_and(|it| it.ledger.settings().name == NEW_NAME);
            if !self.ids.iter().any(is_renamed) {
                let PromisedLoss { promise, lost, .. } = loss;
                let seen =
                    format!("nothing is committed {waited_ms} ms after the loss of node {lost}, despite: {promise}");
                self.report_violation("promises-hold", seen);
            }
            return;
        }

        if let Some(dispatcher) = self.dispatcher().filter(|node| Some(*node) != loss.asked) {
            self.trace.line(self.now, dispatcher.0.into(), || format!("dispatches {waited_ms} ms after the loss"));
            loss.asked = Some(dispatcher);
            self.send_to_node(dispatcher, vec![Record::Setting { key: "name".into(), value: NEW_NAME.into() }]);
        }
        self.promised_loss = Some(loss);
        self.schedule(LOOK_MS, Event::Network(NetworkEvent::AfterLoss));
    }

    /// Checks that no node behind NAT was made a voter, and that a network without defects gives high availability.
    fn check_network_is_used(&mut self, topology: &Topology, voters: &BTreeSet<NodeId>, status: &Survival) {
        let hidden = voters.iter().find(|voter| voter.0 > self.plan.founders && topology.behind_nat.contains(voter));
        if let Some(voter) = hidden {
            self.report_violation("voters-can-be-dialled", format!("node {voter} is behind NAT, and was made a voter"));
        }

        let is_sound = topology.is_ordinary() && topology.behind_nat.is_empty() && topology.broken.is_none();
        if is_sound && !(status.any_one && self.dispatcher().is_some()) {
            self.report_violation("nodes-find-each-other", format!("the network is sound, but: {}", status.sentence));
        }
    }

    /// Returns what the status at this voter says. As on a real node, another voter is up if its heartbeats arrive.
    fn status_at(&self, id: NodeId) -> Survival {
        let Some(process) = self.process(id) else { return Survival::default() };
        let voters = self.voters_known_to(id);
        let node = |other: &NodeId| SurvivalNode {
            id: *other,
            name: format!("n{other}"),
            domain: format!("n{other}"),
            labelled: false,
            witness: false,
            voter: true,
            up: *other == id || self.is_connected(id, *other),
        };

        // Only the profiles of pairs have a model of a takeover.
        let mut settings = process.ledger.settings().clone();
        settings.takeover = TakeoverPolicy::Off;
        survival(&voters.iter().map(node).collect::<Vec<_>>(), &process.network.links, &settings)
    }

    fn voters_known_to(&self, id: NodeId) -> BTreeSet<NodeId> {
        self.process(id).map(|process| process.view.voters.clone()).unwrap_or_default()
    }

    fn is_leased(&self, id: NodeId) -> bool {
        self.process(id).is_some_and(|process| process.worker.is_leased(process.mono(self.now)))
    }
}
