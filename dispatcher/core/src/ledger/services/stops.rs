//! Stops the instances that a service no longer wants, and those that must be replaced. Healthy ones take turns.

use super::Open;
use crate::ledger::Ledger;
use relais_protocol::feature::Feature;
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::job::Job;
use relais_protocol::nodes::node::{NodeRow, NodeState};
use relais_protocol::reason::{Code, Reason, why};
use relais_protocol::services::service::Service;
use std::collections::BTreeSet;

/// Returns whether the next job of an instance should get another node.
pub(super) fn was_stopped_to_move(job: &Job) -> bool {
    job.cancel.as_ref().is_some_and(|cancel| cancel.reason.code() == Some(Code::CompanionFailing))
}

impl Ledger {
    pub(super) fn stop_instances(&mut self, name: &str, wanted: &BTreeSet<u32>) {
        let staying: Vec<Open> = self.services.of(name).filter(|open| !open.is_stopping).cloned().collect();
        for open in staying {
            if let Some(reason) = self.why_stop(&open, wanted) {
                self.cancel(open.job, reason);
            }
        }
    }

    fn why_stop(&self, open: &Open, wanted: &BTreeSet<u32>) -> Option<Reason> {
        let instance = &open.instance;
        let Some((row, service)) = self.service(&instance.service) else { return Some(why::service_deleted()) };
        if row.paused {
            return Some(why::service_stopped());
        }

        // A change between a number and `every` replaces all instances.
        let is_replaced = instance.of.count.is_some() != service.count.is_some();
        if is_replaced && self.entry_has(Feature::StopSequence) && self.waits_for_others(open) {
            return None;
        }
        if is_replaced || !wanted.contains(&instance.number) {
            return Some(why::instance_not_needed());
        }
        if self.is_duplicate(open) {
            return Some(why::duplicate_instance());
        }

        let change = (instance.of.version != service.version).then(why::service_changed);
        let Some(node) = open.node.and_then(|node| self.nodes.row(node)) else { return change };
        let has_sequence = self.entry_has(Feature::StopSequence);
        if node.node_state == NodeState::Leaving && !has_sequence {
            return (!self.outlasts_jobs(open, node)).then(why::node_stopping);
        }
        if node.stops_services() {
            return Some(why::node_unhealthy());
        }

        if self.exceeds_service_slots(open) {
            return Some(why::service_slots_exceeded());
        }
        if self.confinement(&open.queue).is_some_and(|confined| !node.can_confine(&confined.0)) {
            return Some(why::node_not_isolated());
        }

        if has_sequence && self.stops_last(open, node) {
            return None;
        }

        // By earlier rules, a move waits for the one before it, but not for instances that keep failing or find no node.
        let is_moving = |other: &Open| {
            let is_starting = other.node.is_some() && !other.is_healthy;
            other.is_stopping || (is_starting && other.instance.past.failures == 0)
        };
        if let Some(reason) = self.why_move(open, service, node) {
            let waits =
                if has_sequence { self.waits_for_others(open) } else { self.waits_for_sibling(open, is_moving) };
            if !waits {
                return Some(reason);
            }
        }

        // While the cluster is paused, nothing would start in its place.
        if change.is_none() || self.settings().paused {
            return None;
        }

        if self.entry_has(Feature::Deploys) {
            return if self.waits_for_deploy(open, service, wanted) { None } else { change };
        }

        // By earlier rules, a new instance counts from its first successful check on.
        let is_missing = |other: &Open| {
            let was_running = other.last_node().is_some();
            let is_new = other.instance.of.version == service.version;
            other.is_stopping || (is_new && was_running && !other.is_healthy)
        };
        if self.waits_for_sibling(open, is_missing) { None } else { change }
    }

    /// Returns the other open jobs of the same service.
    pub(super) fn siblings(&self, open: &Open) -> impl Iterator<Item = &Open> {
        self.services.of(&open.instance.service).filter(|other| other.job != open.job)
    }

    /// After a merge, an instance can have two jobs. The one that has started stays, or else the newer one.
    fn is_duplicate(&self, open: &Open) -> bool {
        let claim = |one: &Open| (one.node.is_some(), one.job);
        self.siblings(open)
            .filter(|other| other.instance.number == open.instance.number && !other.is_stopping)
            .any(|other| claim(other) > claim(open))
    }

    /// Only a healthy instance waits for its turn, since the service loses nothing when another one stops.
    pub(super) fn waits_for_sibling(&self, open: &Open, is_ahead: impl Fn(&Open) -> bool) -> bool {
        open.is_healthy && self.siblings(open).any(is_ahead)
    }

    /// Says why an instance should leave a node that still works.
    fn why_move(&self, open: &Open, service: &Service, node: &NodeRow) -> Option<Reason> {
        if node.node_state == NodeState::Leaving {
            return Some(why::node_stopping());
        }
        if node.draining {
            return Some(why::node_drained());
        }
        if !self.suits(node, &open.requires) {
            return Some(why::node_unsuitable());
        }
        self.why_part(open, service, node.id)
    }

    /// Says why an instance must leave its node for the sake of `with`.
    fn why_part(&self, open: &Open, service: &Service, node: NodeId) -> Option<Reason> {
        if let Some(other) = &service.with {
            let nodes = self.nodes_of_service(other);
            let is_restarting = |other: &Open| other.last_node() == Some(node);
            let has_left = !nodes.is_empty() && !nodes.contains(&node) && !self.services.of(other).any(is_restarting);
            return has_left.then(why::companion_moved);
        }

        // An instance that has just tried to leave found no better node.
        if service.count != Some(1) || open.wants_to_leave(node) {
            return None;
        }

        let follows = |other: &&Open| other.instance.of.with.as_ref() == Some(&open.instance.service);
        let fails_here = |other: &Open| other.node.is_none() && other.wants_to_leave(node);
        if !self.services.all().filter(follows).any(fails_here) {
            return None;
        }

        let requires = self.confined(&open.queue, &open.requires);
        let can_move = self.nodes.accepting_work().any(|row| row.id != node && self.suits(row, &requires));
        can_move.then(why::companion_failing)
    }
}
