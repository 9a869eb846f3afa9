//! The attempts on a node that has gone silent: which ones have a lease, and their loss when it ends.

use crate::ledger::Ledger;
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::patience::LeaseKind;
use relais_protocol::jobs::spec::OnDisconnect;
use relais_protocol::jobs::state::JobState;
use relais_protocol::record::Outcome;
use relais_protocol::time::{UnixMs, duration_text};

/// An attempt that is given up if its node stays silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeasedAttempt {
    /// The attempt's job.
    pub job: JobId,
    /// The attempt's fencing token.
    pub fence: Fence,
    /// Decides the length of its lease.
    pub kind: LeaseKind,
    /// The ledger's time at its start.
    pub started_at: UnixMs,
}

impl Ledger {
    /// Returns the attempts on a node, except those that wait for it however long it is away.
    pub fn leased_attempts_on(&self, node: NodeId) -> impl Iterator<Item = LeasedAttempt> {
        let leased = self.nodes.jobs_on(node).filter(|(_, on_disconnect)| *on_disconnect == OnDisconnect::Stop);
        leased.filter_map(move |(id, _)| {
            let job = self.jobs.in_memory(id).filter(|job| !self.waits_for_its_node(job, node))?;
            let JobState::Running { fence, .. } = job.state else { return None };
            let attempt = job.attempts.last()?;
            let kind = LeaseKind::of(job.role(), attempt.fields.cannot_move().is_none());
            Some(LeasedAttempt { job: id, fence, kind, started_at: attempt.started_at })
        })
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
        let row = self.node(node).filter(|row| row.is_unreachable())?;
        let name = &row.name;

        let Some(attempt) = self.leased_attempts_on(node).find(|attempt| attempt.job == job.id) else {
            let why = if job.keeps_running() {
                "it is bound to that node or runs at most once"
            } else {
                "it has `on_disconnect: continue`"
            };
            return Some(format!(
                "its node {name} is unreachable; the job may still be running there, and isn't reassigned because {why}. If the \
                 node is gone for good, cancel the job or remove the node"
            ));
        };

        let settings = self.settings();
        let lease_ms = settings.patience.lease_ms(attempt.kind, row.since.since(attempt.started_at));
        let lease = duration_text(lease_ms.max(settings.lease_ms) / 1_000 * 1_000);
        let fate = if job.keeps_running() { "is marked as lost" } else { "is killed and marked as lost" };
        Some(format!(
            "its node {name} is unreachable, and the job may still be running there. After about {lease} without contact, the \
             attempt {fate} (see `reassign_after` and `max_lease`)"
        ))
    }
}
