//! When an instance leaves a node that is drained or stops.
//!
//! An instance that has no other place goes on until the node's jobs have ended. Then it waits for its turn: until the other
//! instances of its service are ready. The rest of the sequence is up to its node, which takes it out of the load balancer
//! before it sends SIGTERM.

use super::Open;
use crate::ledger::Ledger;
use relais_protocol::feature::Feature;
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::nodes::node::{NodeRow, NodeState};
use relais_protocol::time::UnixMs;

/// An instance is waited for until so many ms after its start.
const READY_WITHIN_MS: u64 = 5 * 60_000;
/// The last ready instance waits so many ms for an instance whose node has stopped, because that node may only be restarting.
const RESTART_MS: u64 = 10_000;

fn is_emptied(node: &NodeRow) -> bool {
    node.draining || node.node_state == NodeState::Leaving
}

impl Open {
    fn is_on_every_node(&self) -> bool {
        self.instance.of.count.is_none()
    }

    /// A load balancer takes a while to notice a healthy instance, so an instance with a port must be proven.
    fn is_ready(&self) -> bool {
        !self.is_stopping && self.is_healthy && (self.is_proven || self.instance.of.port.is_none())
    }
}

impl Ledger {
    /// Returns whether an instance stays for the other work of a node that is drained or stops.
    pub(super) fn stops_last(&self, open: &Open, node: &NodeRow) -> bool {
        if !is_emptied(node) {
            return false;
        }
        if !open.is_on_every_node() {
            return self.nodes.runs_jobs(node.id) && self.node_for(open).is_none();
        }

        // A web server needs the local proxy just as a job does.
        let may_use_it = |other: &Open| other.node == Some(node.id) && !other.is_on_every_node();
        self.nodes.runs_jobs(node.id) || self.services.all().any(may_use_it)
    }

    /// Returns whether an attempt goes on after the deadline of a drain, because the other work needs it during its `grace`.
    pub(crate) fn outlasts_deadline(&self, id: JobId, fence: Fence, node: &NodeRow) -> bool {
        let open = self.running_job(id, fence).and_then(|(job, _)| Open::of(job));
        open.is_some_and(|open| open.is_on_every_node() && self.stops_last(&open, node))
    }

    /// Returns whether an instance that must leave its node waits for the other instances of its service.
    pub(super) fn waits_for_others(&self, open: &Open) -> bool {
        // Such an instance is not replaced, and a hundred nodes that stop together should not take turns.
        if open.is_on_every_node() && self.siblings(open).any(Open::is_ready) {
            return false;
        }

        let has_other_node = self.nodes.accepting_work().any(|row| self.suits(row, &open.requires));
        self.waits_for_sibling(open, |other| {
            if other.is_stopping {
                return has_other_node || other.node != open.node;
            }
            let starts_now = other.is_queued && !self.settings().paused && self.node_for(other).is_some();
            starts_now || self.end_of_wait(open, other).is_some()
        })
    }

    /// Returns until when `open` waits for `other` to become ready, if it still does.
    fn end_of_wait(&self, open: &Open, other: &Open) -> Option<UnixMs> {
        let keeps_failing = other.instance.past.failures >= 2 && !other.is_healthy;
        if other.is_ready() || keeps_failing || other.last_node() == open.node {
            return None;
        }

        let job = self.job(other.job)?;
        let end = match job.attempts.last() {
            Some(attempt) => attempt.started_at.plus(READY_WITHIN_MS),
            None => {
                let last_node = self.nodes.row(other.last_node()?)?;
                let may_restart = matches!(last_node.node_state, NodeState::Leaving | NodeState::Left);
                if !may_restart || self.siblings(open).any(Open::is_ready) {
                    return None;
                }
                job.created_at.plus(RESTART_MS)
            }
        };
        (end > self.now()).then_some(end)
    }

    /// Returns the instances that have yet to leave a node. Those that surely stay for its jobs are left out, since they
    /// would be reviewed in each entry for hours.
    fn instances_to_leave(&self) -> impl Iterator<Item = &Open> {
        let nodes = self.nodes().filter(|row| is_emptied(row) && self.nodes.instances_on(row.id) > 0);
        nodes.flat_map(move |row| {
            let runs_jobs = self.nodes.runs_jobs(row.id);
            let running = self.services.all().filter(move |open| open.node == Some(row.id) && !open.is_stopping);
            running.filter(move |open| !(runs_jobs && open.is_on_every_node()))
        })
    }

    /// The end of any job, or time alone, can end the stay of an instance.
    pub(super) fn review_instances_to_leave(&mut self) {
        if self.services.open.is_empty() {
            return;
        }
        let names: Vec<String> = self.instances_to_leave().map(|open| open.instance.service.clone()).collect();
        self.services.due.extend(names);
    }

    /// Returns when the next instance has waited long enough for its turn.
    pub(in crate::ledger) fn next_turn_due(&self) -> Option<UnixMs> {
        if self.services.open.is_empty() {
            return None;
        }
        let first_end = |open: &Open| self.siblings(open).filter_map(|other| self.end_of_wait(open, other)).min();
        self.instances_to_leave().filter_map(first_end).min()
    }

    /// Returns whether an instance stays on its leaving node for now, by the rules before [`Feature::StopSequence`].
    pub(super) fn outlasts_jobs(&self, open: &Open, node: &NodeRow) -> bool {
        let is_fit = !node.draining && !node.stops_services();
        self.entry_has(Feature::Deploys) && is_fit && self.nodes.runs_jobs(node.id) && self.node_for(open).is_none()
    }

    /// By those rules, each entry reviews all services while this holds.
    pub(super) fn has_instance_on_leaving_node(&self) -> bool {
        let holds_one = |row: &NodeRow| row.node_state == NodeState::Leaving && self.nodes.instances_on(row.id) > 0;
        !self.services.open.is_empty() && self.entry_has(Feature::Deploys) && self.nodes().any(holds_one)
    }
}
