//! Decides which instances a service should have, and on which nodes they start.

use super::Open;
use crate::ledger::Ledger;
use crate::ledger::nodes::{Resources, is_match};
use crate::planted::is_planted;
use relais_protocol::document::{DocumentChange, DocumentKind};
use relais_protocol::ids::{Fence, NodeId};
use relais_protocol::node::NodeRow;
use relais_protocol::spec::Requires;
use std::collections::BTreeSet;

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
        let is_wanted = |node: &&NodeRow| {
            (node.accepts_work() || running.contains(&node.id))
                && self.suits(node, &row.schedule.job.options().requires)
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

    /// Returns the node for an instance that waits. It stays where it was, unless it fails there: then it tries the other
    /// nodes in turn.
    fn node_for(&self, open: &Open) -> Option<&NodeRow> {
        let (instance, past) = (&open.instance, &open.instance.past);
        let beside = self.service(&instance.service)?.1.with.as_ref().map(|other| self.nodes_of_service(other));
        let taken = self.nodes_with_port(instance.of.port);
        let followers =
            self.services().filter(|(row, other)| !row.paused && other.with.as_ref() == Some(&instance.service));
        let followers: Vec<&Requires> = followers.map(|(row, _)| &row.schedule.job.options().requires).collect();
        let possible = self.nodes.with_room(&open.requires).filter(|row| {
            row.slots() > 0
                && !(past.node.is_some() && is_planted("next-instance-gets-no-node"))
                && !taken.contains(&row.id)
                && (instance.of.count.is_some() || row.id.0 == instance.number)
                && beside.as_ref().is_none_or(|nodes| nodes.contains(&row.id))
        });
        let id = possible.min_by_key(|row| {
            let unsuited = followers.iter().filter(|requires| !self.suits(row, requires)).count();
            let order = match past.moves {
                true => (Some(row.id) <= past.node, row.id.0),
                false => (Some(row.id) != past.node, 0),
            };
            let own = self.services.of(&instance.service).filter(|other| other.node == Some(row.id)).count();
            let others = self.nodes.instances_on(row.id);
            (unsuited, order, own, others, self.nodes.used(row.id).fullness(Resources::capacity_of(row)), row.id)
        });
        self.nodes.row(id?.id)
    }

    pub(super) fn start_instances(&mut self, name: &str) {
        let waiting = self.services.of(name).filter(|open| open.is_queued && !self.settings().paused);
        for open in waiting.cloned().collect::<Vec<_>>() {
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
            if let Some(open) = self.services.open.get(name).and_then(|open| open.get(job))
                && !self.nodes.has_room(&open.requires)
            {
                self.nodes.keep_free(self.nodes.to_keep_free(&open.requires), *job, &open.requires);
            }
        }
    }

    /// Returns the number for the attempt of an instance. The attempts of all services count on through an epoch, so the
    /// fencing token of an instance grows from one job to the next. If the numbers run out, the next epoch begins.
    pub(in crate::ledger) fn next_attempt_of_services(&mut self) -> u16 {
        let (id, epoch) = (DocumentKind::CopyMark.named("service_fence"), self.dispatcher_term().epoch);
        let last = self.own_document(&id).and_then(|text| text.parse().ok()).map(Fence);
        let number = last.filter(|last| last.epoch() == epoch).map_or(Some(1), |last| last.number().checked_add(1));
        if number.is_none() {
            self.raise_epoch(epoch);
        }
        let fence = Fence::new(self.dispatcher_term().epoch, number.unwrap_or(1));
        self.change_document(DocumentChange::put(id, fence.0.to_string(), None));
        fence.number()
    }
}
