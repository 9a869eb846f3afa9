//! Decides which instances a service should have, and on which nodes they start.

use super::Open;
use crate::ledger::Ledger;
use crate::ledger::nodes::{Resources, is_match};
use crate::planted::is_planted;
use relais_protocol::access::document::{DocumentChange, DocumentKind, SERVICE_FENCE};
use relais_protocol::feature::Feature;
use relais_protocol::ids::{Fence, NodeId};
use relais_protocol::jobs::spec::Requires;
use relais_protocol::nodes::node::NodeRow;
use relais_protocol::old_form::service_fence_mark;
use relais_protocol::services::service::{Instance, Past};
use std::borrow::Cow;
use std::collections::BTreeSet;

/// How well a node suits an instance. Lower is better, and earlier fields count more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_unfit: bool,
    /// The services that run with this one, but could not run on the node.
    followers_left_behind: usize,
    /// The other instances there, if a deploy replaces this one anyway. So it spreads those that have bunched.
    crowding: usize,
    distance_from_last_node: Distance,
    instances_of_this_service: usize,
    instances_of_all_services: usize,
    fullness_permille: u64,
    /// Breaks ties in the same way on every replica.
    node: NodeId,
}

/// An instance stays on its node, unless it keeps failing there. Then it tries the nodes in the order of their ids.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Distance {
    /// The instance stays, and this is its last node.
    Same,
    /// The instance would rather stay, so all other nodes are equally far.
    Other,
    /// The instance moves, and this node comes after its last one.
    ThisRound(NodeId),
    /// The instance moves, and comes to this node only when it begins again with the lowest id.
    NextRound(NodeId),
}

impl Distance {
    fn to(node: NodeId, past: &Past) -> Self {
        if !past.moves {
            return if past.node == Some(node) { Self::Same } else { Self::Other };
        }

        let had_its_turn = past.node.is_some_and(|last| node <= last);
        if had_its_turn { Self::NextRound(node) } else { Self::ThisRound(node) }
    }
}

impl Ledger {
    /// Returns whether a node could run an instance if it were idle. One without slots runs nothing.
    pub(super) fn suits(&self, row: &NodeRow, requires: &Requires) -> bool {
        row.slots() > 0 && is_match(row, requires) && self.nodes.is_large_enough(row, requires)
    }

    /// Returns the numbers of the instances that a service should have.
    pub(super) fn wanted_instances(&self, name: &str) -> BTreeSet<u32> {
        let Some((row, service)) = self.service(name).filter(|(row, _)| !row.paused) else { return BTreeSet::new() };
        if let Some(count) = service.count {
            return (1..=count).collect();
        }

        let running: BTreeSet<NodeId> = self.services.of(name).filter_map(|open| open.node).collect();
        let requires = &*self.needs_of(&row.schedule.job);
        let is_wanted = |node: &&NodeRow| {
            let is_available = node.accepts_work() || running.contains(&node.id);
            is_available && self.suits(node, requires)
        };
        let numbers: BTreeSet<u32> = self.nodes().filter(is_wanted).map(|node| node.id.0).collect();

        // An instance that waits makes the service late, so that somebody hears of it.
        if numbers.is_empty() { [0].into() } else { numbers }
    }

    /// Returns the nodes that the instances of a service run on, without those that are stopping.
    pub(super) fn nodes_of_service(&self, name: &str) -> BTreeSet<NodeId> {
        let staying = self.services.of(name).filter(|open| !open.is_stopping);
        staying.filter_map(|open| open.node).collect()
    }

    /// Returns the nodes on which a port is taken.
    pub(super) fn nodes_with_port(&self, port: Option<u16>) -> BTreeSet<NodeId> {
        let has_port = |open: &&Open| port.is_some() && open.instance.of.port == port;
        self.services.all().filter(has_port).filter_map(|open| open.node).collect()
    }

    /// Returns the node for an instance that waits.
    pub(super) fn node_for(&self, open: &Open) -> Option<&NodeRow> {
        let instance = &open.instance;
        let (_, service) = self.service(&instance.service)?;
        if instance.past.node.is_some() && is_planted("next-instance-gets-no-node") {
            return None;
        }

        if self.reached_service_slots(&open.queue, &open.requires).is_some() {
            return None;
        }

        let requires = self.confined(&open.queue, &open.requires);
        let leader_nodes = service.with.as_ref().map(|leader| self.nodes_of_service(leader));
        let port_taken_on = self.nodes_with_port(instance.of.port);
        let candidates = self.nodes.with_room(&requires).filter(|row| {
            // A service without a count has an instance for each node, whose number is the node's id.
            let is_its_node = instance.of.count.is_some() || row.id.0 == instance.number;
            let is_with_leader = leader_nodes.as_ref().is_none_or(|nodes| nodes.contains(&row.id));
            // A stopping node has room for some jobs, but an instance would keep it from ever stopping.
            row.accepts_work() && row.slots() > 0 && is_its_node && is_with_leader && !port_taken_on.contains(&row.id)
        });

        let followers = self.needs_of_followers(&instance.service);
        let best = candidates.min_by_key(|row| self.rank(row, instance, &followers))?;
        self.node(best.id)
    }

    /// Returns the requirements of the services that run with this one.
    fn needs_of_followers(&self, name: &str) -> Vec<Cow<'_, Requires>> {
        self.services()
            .filter(|(row, service)| !row.paused && service.with.as_deref() == Some(name))
            .map(|(row, _)| self.needs_of(&row.schedule.job))
            .collect()
    }

    fn rank(&self, row: &NodeRow, instance: &Instance, followers: &[Cow<'_, Requires>]) -> Rank {
        let siblings = self.services.of(&instance.service).filter(|sibling| sibling.node == Some(row.id)).count();
        let spreads = self.deploying(instance).is_some() && instance.past.failures == 0 && !instance.past.moves;

        Rank {
            is_unfit: row.facts.fields.unfit().is_some(),
            followers_left_behind: followers.iter().filter(|requires| !self.suits(row, requires)).count(),
            crowding: if spreads { siblings } else { 0 },
            distance_from_last_node: Distance::to(row.id, &instance.past),
            instances_of_this_service: siblings,
            instances_of_all_services: self.nodes.instances_on(row.id),
            fullness_permille: self.nodes.used(row.id).fullness(Resources::capacity_of(row)),
            node: row.id,
        }
    }

    pub(super) fn start_instances(&mut self, name: &str) {
        if self.settings().paused {
            return;
        }

        let waiting: Vec<Open> = self.services.of(name).filter(|open| open.is_queued).cloned().collect();
        for open in waiting {
            if let Some((node, incarnation)) = self.node_for(&open).map(|row| (row.id, row.incarnation))
                && let Some(job) = self.take_job(open.job)
            {
                self.start_attempt(job, node, incarnation, None);
            }
        }
    }

    /// Keeps jobs from taking the room that instances wait for.
    pub(in crate::ledger) fn keep_room_for_instances(&mut self) {
        for (job, name) in &self.services.short_of_room {
            let Some(open) = self.services.open.get(name).and_then(|open| open.get(job)) else { continue };
            let requires = self.confined(&open.queue, &open.requires);
            if !self.nodes.has_room(&requires) && self.reached_service_slots(&open.queue, &requires).is_none() {
                self.nodes.keep_free(self.nodes.to_keep_free(&requires), *job, &requires);
            }
        }
    }

    /// Returns the number for the attempt of an instance. The attempts of all services count on through an epoch, so the
    /// fencing token of an instance grows from one job to the next. If the numbers run out, the next epoch begins.
    pub(in crate::ledger) fn next_attempt_of_services(&mut self) -> u16 {
        let epoch = self.dispatcher_term().epoch;
        let number = match self.last_service_fence() {
            Some(last) if last.epoch() == epoch => last.number().checked_add(1),
            _ => Some(1),
        };
        if number.is_none() {
            self.raise_epoch(epoch);
        }

        let fence = Fence::new(self.dispatcher_term().epoch, number.unwrap_or(1));
        self.store_service_fence(fence);
        fence.number()
    }

    /// Reads both forms, because a merge can bring the old one back.
    fn last_service_fence(&self) -> Option<Fence> {
        let texts = [self.state(SERVICE_FENCE), self.own_document(&service_fence_mark())];
        texts.into_iter().filter_map(|text| text?.parse().ok()).max().map(Fence)
    }

    fn store_service_fence(&mut self, fence: Fence) {
        let id = if self.entry_has(Feature::JobRoles) {
            self.remove_document(&service_fence_mark());
            DocumentKind::State.named(SERVICE_FENCE)
        } else {
            service_fence_mark()
        };
        self.change_document(DocumentChange::put(id, fence.0.to_string(), None));
    }
}
