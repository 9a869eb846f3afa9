//! Stops the instances that a service no longer wants, and those that must be replaced. Healthy ones take turns.

use super::Open;
use crate::ledger::Ledger;
use relais_protocol::ids::NodeId;
use relais_protocol::job::Job;
use relais_protocol::node::NodeState;
use relais_protocol::service::Service;
use std::collections::BTreeSet;

const FOLLOWER_FAILS: &str = "a service that runs with it keeps failing on its node";

/// Returns whether the next job of an instance should get another node.
pub(super) fn was_stopped_to_move(job: &Job) -> bool {
    job.cancel.as_ref().is_some_and(|cancel| cancel.reason == FOLLOWER_FAILS)
}

impl Ledger {
    pub(super) fn stop_instances(&mut self, name: &str, wanted: &BTreeSet<u32>) {
        for open in self.services.of(name).filter(|open| !open.is_stopping).cloned().collect::<Vec<_>>() {
            if let Some(reason) = self.why_stop(&open, wanted) {
                self.cancel(open.job, reason.to_owned());
            }
        }
    }

    fn why_stop(&self, open: &Open, wanted: &BTreeSet<u32>) -> Option<&'static str> {
        let instance = &open.instance;
        let Some((row, service)) = self.service(&instance.service) else { return Some("its service was deleted") };
        if row.paused {
            return Some("its service was stopped");
        }
        if !wanted.contains(&instance.number) || instance.of.count.is_some() != service.count.is_some() {
            return Some("its service no longer has this instance");
        }
        let others = self.services.of(&instance.service).filter(|other| other.job != open.job);
        let rank = |one: &Open| (one.node.is_some(), one.job);
        if others
            .clone()
            .any(|other| other.instance.number == instance.number && !other.is_stopping && rank(other) > rank(open))
        {
            return Some("the other side of a split has started this instance, too");
        }
        let change = (instance.of.version != service.version).then_some("its service was changed or restarted");
        let Some(node) = open.node.and_then(|node| self.nodes.row(node)) else { return change };
        if node.node_state == NodeState::Leaving {
            return Some("its node is stopping");
        }
        if node.facts.fields.unhealthy().is_some() {
            return Some("the health command of its node fails");
        }
        // A move waits for the one before it, but not for instances that keep failing or find no node.
        let is_moving = |other: &Open| {
            other.is_stopping || other.node.is_some() && !other.is_healthy && other.instance.past.failures == 0
        };
        // A new version that does not work must not replace more than one instance.
        let is_missing = |other: &Open| {
            let was_running = other.node.or(other.instance.past.node).is_some();
            other.is_stopping || !other.is_healthy && was_running && other.instance.of.version == service.version
        };
        let waits_for = |is_ahead: &dyn Fn(&Open) -> bool| open.is_healthy && others.clone().any(is_ahead);
        let reason = match node.draining {
            true => Some("its node is drained"),
            false if !self.suits(node, &open.requires) => Some("its node no longer meets its requirements"),
            false => self.why_part(open, service, node.id),
        };
        // While the cluster is paused, nothing would start in its place.
        let change = change.filter(|_| !self.settings().paused && !waits_for(&is_missing));
        reason.filter(|_| !waits_for(&is_moving)).or(change)
    }

    /// Says why an instance must leave its node for the sake of `with`.
    fn why_part(&self, open: &Open, service: &Service, node: NodeId) -> Option<&'static str> {
        if let Some(other) = &service.with {
            let nodes = self.nodes_of_service(other);
            let is_restarting = |other: &Open| other.node.or(other.instance.past.node) == Some(node);
            let has_left = !nodes.is_empty() && !nodes.contains(&node) && !self.services.of(other).any(is_restarting);
            return has_left.then_some("the service that it runs with has moved");
        }
        let follows = |other: &&Open| other.instance.of.with.as_ref() == Some(&open.instance.service);
        let fails_here = |other: &Open| {
            let past = &other.instance.past;
            other.node.is_none() && past.moves && past.node == Some(node)
        };
        // An instance that has just tried to leave found no better node.
        let has_tried = open.instance.past.moves && open.instance.past.node == Some(node);
        let can_move = || self.nodes.accepting_work().any(|row| row.id != node && self.suits(row, &open.requires));
        (service.count == Some(1) && !has_tried && self.services.all().filter(follows).any(fails_here) && can_move())
            .then_some(FOLLOWER_FAILS)
    }
}
