//! The leases that have grown with the age of their attempts.
//!
//! A length is stored in the attempt before any worker hears of it, and it never shrinks. So each later dispatcher knows how long
//! it must wait, whatever has happened to the clocks and the settings since.

use crate::ledger::Ledger;
use crate::planted::is_planted;
use relais_protocol::fields::field;
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::job::Job;
use relais_protocol::node::NodeState;
use relais_protocol::record::{GrownLease, Outcome};
use relais_protocol::spec::OnDisconnect;
use relais_protocol::state::JobState;
use relais_protocol::time::duration_text;

impl Ledger {
    /// Returns the grown leases of the attempts that run on a node.
    pub fn grown_leases_on(&self, node: NodeId) -> impl Iterator<Item = GrownLease> {
        self.running_on(node).filter_map(move |(job, fence)| {
            let ms = self.grown_lease_ms(job)?;
            Some(GrownLease { job, fence, ms })
        })
    }

    /// Returns the length of the lease of a running job, if it has grown.
    pub(crate) fn grown_lease_ms(&self, job: JobId) -> Option<u64> {
        self.jobs.in_memory(job)?.attempts.last()?.fields.grown_lease().copied()
    }

    /// Returns whether a running job may go on after the lease of its node has expired.
    pub(super) fn outlasts_node_lease(&self, job: JobId) -> bool {
        self.grown_lease_ms(job).is_some() && !is_planted("grown-lease-ignored")
    }

    pub(in crate::ledger) fn grow_leases(&mut self, leases: &[GrownLease]) -> Outcome {
        for lease in leases {
            let runs = self.running_job(lease.job, lease.fence).is_some();
            if !runs || self.grown_lease_ms(lease.job) >= Some(lease.ms) {
                continue;
            }

            let Some(mut job) = self.take_job(lease.job) else { continue };
            if let Some(attempt) = job.attempts.last_mut() {
                attempt.fields.set(field::GrownLease(lease.ms));
            }
            job.changed = self.stamp();
            self.jobs.put(job);
        }
        Outcome::Done
    }

    pub(in crate::ledger) fn expire_grown_leases(&mut self, attempts: &[(JobId, Fence)]) -> Outcome {
        for &(job, fence) in attempts {
            if self.running_job(job, fence).is_some() {
                self.lose_attempt(job);
            }
        }
        Outcome::Done
    }

    /// Explains why a job still counts as running, if its node is silent.
    #[must_use]
    pub fn explain_silent_node(&self, job: &Job) -> Option<String> {
        let JobState::Running { node, .. } = job.state else { return None };
        let row = self.node(node).filter(|row| matches!(row.node_state, NodeState::Suspect | NodeState::Offline))?;
        let (_, on_disconnect) = self.nodes.jobs_on(node).find(|(id, _)| *id == job.id)?;

        let why = match (on_disconnect, self.grown_lease_ms(job.id)) {
            (OnDisconnect::Continue, _) => "it is not given up, because of `on_disconnect: continue`".to_owned(),
            (OnDisconnect::Stop, None) => "it is given up only when its lease has expired".to_owned(),
            (OnDisconnect::Stop, Some(ms)) => format!(
                "it is given up only after {} of silence, because its lease has grown with its age (see the setting \
                 `max_lease`)",
                duration_text(ms.next_multiple_of(1_000))
            ),
        };
        Some(format!("it runs on {}, which does not answer; the attempt may still be at work, and {why}", row.name))
    }
}
