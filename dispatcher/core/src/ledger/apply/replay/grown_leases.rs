//! How an offline node lost its attempts up to 0.8.0: all at once, except for those whose leases had grown.

use crate::ledger::Ledger;
use relais_protocol::feature::Feature;
use relais_protocol::fields::field;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::job::Job;
use relais_protocol::record::{GrownLease, Outcome};

fn grown_lease_ms(job: &Job) -> Option<u64> {
    job.attempts.last()?.fields.grown_lease().copied()
}

impl Ledger {
    pub(in crate::ledger) fn lose_attempts_of_offline_node(&mut self, node: NodeId) {
        if self.entry_has(Feature::PausedAttempts) {
            return;
        }
        let has_grown_lease = |id: JobId| self.jobs.in_memory(id).is_some_and(|job| grown_lease_ms(job).is_some());
        let leased = self.leased_attempts_on(node).map(|attempt| attempt.job);
        let lost: Vec<JobId> = leased.filter(|id| !has_grown_lease(*id)).collect();
        for job in lost {
            self.lose_attempt(job);
        }
    }

    pub(in crate::ledger) fn grow_leases(&mut self, leases: &[GrownLease]) -> Outcome {
        for lease in leases {
            let running = self.running_job(lease.job, lease.fence);
            if running.is_none_or(|(job, _)| grown_lease_ms(job) >= Some(lease.ms)) {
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
}
