//! The attempts on a node that has gone silent: how long the dispatcher waits for each, and their loss when it stops waiting.

use crate::ledger::Ledger;
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::job::Job;
use relais_protocol::node::NodeState;
use relais_protocol::record::Outcome;
use relais_protocol::spec::OnDisconnect;
use relais_protocol::state::JobState;
use relais_protocol::time::{UnixMs, duration_text};

/// An attempt that is reassigned if its node stays silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeasedAttempt {
    /// The attempt's job.
    pub job: JobId,
    /// The attempt's fencing token.
    pub fence: Fence,
}

impl Ledger {
    /// Returns the attempts on a node, except those with `on_disconnect: continue`.
    pub fn leased_attempts_on(&self, node: NodeId) -> impl Iterator<Item = LeasedAttempt> {
        let leased = self.nodes.jobs_on(node).filter(|(_, on_disconnect)| *on_disconnect == OnDisconnect::Stop);
        leased.filter_map(|(id, _)| {
            let job = self.jobs.in_memory(id)?;
            let JobState::Running { fence, .. } = job.state else { return None };
            Some(LeasedAttempt { job: id, fence })
        })
    }

    /// Returns how long to wait for a running job whose node has been silent since `silent_since`, in ms.
    pub(crate) fn patience_for(&self, id: JobId, silent_since: UnixMs) -> u64 {
        let patience = self.settings().patience;
        let Some(job) = self.jobs.in_memory(id) else { return 0 };

        // Restarting an instance loses no progress, however old it is, and a service that is down can't wait.
        if job.role().instance().is_some() {
            return if self.would_restore_service(job) { 0 } else { patience.reassign_after_ms };
        }
        patience.for_age_ms(job.attempts.last().map_or(0, |attempt| silent_since.since(attempt.started_at)))
    }

    pub(in crate::ledger) fn expire_leases(&mut self, attempts: &[(JobId, Fence)]) -> Outcome {
        for &(job, fence) in attempts {
            if self.running_job(job, fence).is_some() {
                self.lose_attempt(job);
            }
        }
        Outcome::Done
    }

    /// Explains why a job is still shown as running, if its node is silent.
    #[must_use]
    pub fn explain_silent_node(&self, job: &Job) -> Option<String> {
        let JobState::Running { node, .. } = job.state else { return None };
        let row = self.node(node).filter(|row| matches!(row.node_state, NodeState::Suspect | NodeState::Offline))?;
        let name = &row.name;

        if !self.leased_attempts_on(node).any(|attempt| attempt.job == job.id) {
            return Some(format!(
                "its node {name} is unreachable; the job may still be running there, and isn't reassigned because of \
                 `on_disconnect: continue`"
            ));
        }

        let patience_ms = self.patience_for(job.id, row.since);
        let is_long_job = patience_ms > self.settings().patience.reassign_after_ms;
        let limit = match duration_text(patience_ms / 1_000 * 1_000) {
            _ if patience_ms < self.settings().lease_ms => "when the node's lease expires".to_owned(),
            wait if is_long_job => format!(
                "after about {wait} without contact; long-running jobs are given extra time (see \
                `max_lease`)"
            ),
            wait => format!("after {wait} without contact (see `reassign_after`)"),
        };
        Some(format!(
            "its node {name} is unreachable; the job is paused and will resume if the node returns. Otherwise, the attempt \
             counts as lost {limit}"
        ))
    }
}
