//! Stops the instances that a service no longer wants, and those that must be replaced. Healthy ones take turns.

use super::Open;
use crate::ledger::Ledger;
use crate::wording::Wording;
use relais_protocol::feature::Feature;
use relais_protocol::ids::NodeId;
use relais_protocol::job::Job;
use relais_protocol::node::{NodeRow, NodeState};
use relais_protocol::service::Service;
use std::collections::BTreeSet;

fn follower_fails(wording: Wording) -> &'static str {
    wording.pick(
        "a service that runs with it keeps failing on its node",
        "a service that runs alongside it keeps failing on this node",
    )
}

/// Returns whether the next job of an instance should get another node.
pub(super) fn was_stopped_to_move(job: &Job) -> bool {
    job.cancel.as_ref().is_some_and(|cancel| Wording::ALL.map(follower_fails).contains(&cancel.reason.as_str()))
}

impl Ledger {
    pub(super) fn stop_instances(&mut self, name: &str, wanted: &BTreeSet<u32>) {
        let staying: Vec<Open> = self.services.of(name).filter(|open| !open.is_stopping).cloned().collect();
        for open in staying {
            if let Some(reason) = self.why_stop(&open, wanted) {
                self.cancel(open.job, reason.to_owned());
            }
        }
    }

    fn why_stop(&self, open: &Open, wanted: &BTreeSet<u32>) -> Option<&'static str> {
        let instance = &open.instance;
        let wording = self.wording();
        let Some((row, service)) = self.service(&instance.service) else { return Some("its service was deleted") };
        if row.paused {
            return Some("its service was stopped");
        }

        // A change between a number and `every` replaces all instances.
        let is_replaced = instance.of.count.is_some() != service.count.is_some();
        if is_replaced && self.entry_has(Feature::StopSequence) && self.waits_for_others(open) {
            return None;
        }
        if is_replaced || !wanted.contains(&instance.number) {
            return Some(
                wording.pick("its service no longer has this instance", "its service no longer needs this instance"),
            );
        }
        if self.is_duplicate(open) {
            return Some(wording.pick(
                "the other side of a split has started this instance, too",
                "the other side of a network split also started this instance",
            ));
        }

        let change = (instance.of.version != service.version).then_some("its service was changed or restarted");
        let Some(node) = open.node.and_then(|node| self.nodes.row(node)) else { return change };
        let has_sequence = self.entry_has(Feature::StopSequence);
        if node.node_state == NodeState::Leaving && !has_sequence {
            return (!self.outlasts_jobs(open, node)).then_some("its node is stopping");
        }
        if node.stops_services() {
            return Some(wording.pick("the health command of its node fails", "its node's health command is failing"));
        }

        if self.exceeds_service_slots(open) {
            return Some(wording.pick(
                "the services of its queue take more than their `service_slots`",
                "the services in its queue exceed the `service_slots` limit",
            ));
        }
        if self.confinement(&open.queue).is_some_and(|confined| !node.can_confine(&confined.0)) {
            return Some("its node lacks the isolation or the user that its queue needs");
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
    fn why_move(&self, open: &Open, service: &Service, node: &NodeRow) -> Option<&'static str> {
        if node.node_state == NodeState::Leaving {
            return Some("its node is stopping");
        }
        if node.draining {
            return Some("its node is drained");
        }
        if !self.suits(node, &open.requires) {
            return Some("its node no longer meets its requirements");
        }
        self.why_part(open, service, node.id)
    }

    /// Says why an instance must leave its node for the sake of `with`.
    fn why_part(&self, open: &Open, service: &Service, node: NodeId) -> Option<&'static str> {
        if let Some(other) = &service.with {
            let nodes = self.nodes_of_service(other);
            let is_restarting = |other: &Open| other.last_node() == Some(node);
            let has_left = !nodes.is_empty() && !nodes.contains(&node) && !self.services.of(other).any(is_restarting);
            return has_left.then_some(self.wording().pick(
                "the service that it runs with has moved",
                "the service that it runs alongside moved to another node",
            ));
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
        can_move.then_some(follower_fails(self.wording()))
    }
}
