//! Says how a service and its instances fare, and why an instance waits.

use super::Open;
use crate::ledger::Ledger;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::state::JobState;
use relais_protocol::nodes::node::NodeState;
use relais_protocol::reason::{Reason, why};
use relais_protocol::services::deploy::DeployCause;
use relais_protocol::services::service::STABLE_MS;
use relais_protocol::time::UnixMs;

/// What an instance does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstanceState {
    /// It waits for the end of its pause, or for a node.
    Waiting,
    /// It runs, and has not been healthy yet.
    Starting,
    /// It runs, and has passed its health check.
    Healthy,
    /// It was told to stop.
    Stopping,
    /// Its node does not answer.
    Unreachable,
}

impl InstanceState {
    /// The names that the API uses, in the order of the values.
    pub const NAMES: [&str; 5] = ["waiting", "starting", "healthy", "stopping", "unreachable"];

    /// Returns the name that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}

/// How a service fares. The first one that applies counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceStatus {
    /// Somebody has stopped it.
    Stopped,
    /// An instance has failed twice or more in a row, and is not stable yet.
    Failing,
    /// No instance is healthy.
    Down,
    /// Some instances are not healthy.
    Degraded,
    /// Some instances still have an earlier definition, or their successors are not proven yet.
    Updating,
    /// All instances are healthy.
    Healthy,
}

impl ServiceStatus {
    /// The names that the API uses, in the order of the values.
    pub const NAMES: [&str; 6] = ["stopped", "failing", "down", "degraded", "updating", "healthy"];

    /// Returns the name that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}

impl Ledger {
    fn state_of_instance(&self, open: &Open) -> InstanceState {
        match open.node.and_then(|node| self.node(node)) {
            None => InstanceState::Waiting,
            Some(row) if row.node_state == NodeState::Suspect => InstanceState::Unreachable,
            _ if open.is_stopping => InstanceState::Stopping,
            _ if open.is_healthy => InstanceState::Healthy,
            _ => InstanceState::Starting,
        }
    }

    /// Returns the jobs of a service that have not ended, by the numbers of their instances.
    #[must_use]
    pub fn instances(&self, service: &str) -> Vec<(Job, InstanceState)> {
        let mut open: Vec<&Open> = self.services.with_draining(service).collect();
        open.sort_by_key(|open| (open.instance.number, !open.is_draining));
        open.into_iter().filter_map(|open| Some((self.job(open.job)?, self.state_of_instance(open)))).collect()
    }

    /// Returns how a service fares at the time `now`, and how many of its instances are healthy.
    #[must_use]
    pub fn service_status(&self, name: &str, now: UnixMs) -> Option<(ServiceStatus, usize)> {
        let (row, service) = self.service(name)?;
        let instances = || self.services.of(name);
        let healthy = instances().filter(|open| self.state_of_instance(open) == InstanceState::Healthy).count();

        let is_failing = |open: &Open| {
            let healthy_at = self.jobs.in_memory(open.job).and_then(|job| job.healthy_at());
            open.instance.past.failures >= 2 && healthy_at.is_none_or(|at| now.since(at) < STABLE_MS)
        };
        let is_outdated = |open: &Open| open.instance.of.version != service.version;
        let is_deploying = row.running_deploy().is_some_and(|deploy| deploy.cause != DeployCause::Create);

        let status = if row.paused {
            ServiceStatus::Stopped
        } else if instances().any(is_failing) {
            ServiceStatus::Failing
        } else if healthy == 0 {
            ServiceStatus::Down
        } else if healthy < instances().count() {
            ServiceStatus::Degraded
        } else if is_deploying || instances().any(is_outdated) {
            ServiceStatus::Updating
        } else {
            ServiceStatus::Healthy
        };
        Some((status, healthy))
    }

    /// Says why the job of an instance is not healthy.
    #[must_use]
    pub fn why_instance_is_down(&self, job: &Job) -> Reason {
        match (&job.state, &job.cancel) {
            (JobState::Running { .. }, Some(cancel)) => why::instance_stopping(&cancel.reason),
            (JobState::Running { node, .. }, None) => match self.node(*node) {
                Some(row) if row.node_state == NodeState::Suspect => why::instance_node_silent(&row.name),
                _ if job.healthy_at().is_some() => why::health_unstable(),
                _ => why::not_healthy_yet(),
            },
            (JobState::Scheduled { at }, _) => why::crash_loop(at),
            _ => self.why_instance_waits(job),
        }
    }

    /// Says why an instance has no node.
    pub(in crate::ledger) fn why_instance_waits(&self, job: &Job) -> Reason {
        let requires = &*self.needs_of(&job.spec);
        let Some((_, service)) = job.role().instance().and_then(|instance| self.service(&instance.service)) else {
            return why::service_deleted();
        };
        if self.settings().paused {
            return why::cluster_paused();
        }
        if let Some(never) = self.why_no_node_fits(requires) {
            return never;
        }

        let queue = &job.spec.queue;
        if let Some(limit) = self.reached_service_slots(queue, requires) {
            return why::service_slots_reached(limit, queue.as_str());
        }

        let suitable = || self.nodes.accepting_work().filter(|row| self.suits(row, requires));
        if suitable().next().is_none() {
            return why::no_slots();
        }

        if let Some(other) = &service.with {
            let is_down = self.nodes_of_service(other).is_empty();
            return if is_down { why::companion_down(other) } else { why::companion_node_unsuitable(other) };
        }

        let taken = self.nodes_with_port(service.port);
        if let Some(port) = service.port
            && suitable().all(|row| taken.contains(&row.id))
        {
            return why::port_taken_everywhere(port);
        }
        if self.nodes.has_room(requires) {
            return why::port_or_resource_taken();
        }
        self.why_no_node_is_free(job)
    }
}
