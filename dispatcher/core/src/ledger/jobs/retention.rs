//! Retention: deletes ended jobs that are too old or too many.
//!
//! The dispatcher chooses the jobs in a [`pass`], by the [`limits`] and without those that are [`kept`]. Its record names them.
//! So the choice can use the local index, and a later version can choose better without new rules. The ledger only makes sure
//! that nothing needs a job.
//!
//! No tombstone is written. If the other side of a split has changed the job, a merge brings it back, and retention deletes
//! it again.

mod kept;
mod limits;
mod pass;

pub(super) use kept::LastRuns;
pub use pass::RetentionPass;

use super::unique_keys::claims;
use crate::ledger::Ledger;
use crate::planted::is_planted;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::retention::Cleanup;
use relais_protocol::record::Outcome;
use relais_protocol::time::UnixMs;

/// For this time after its submit, in ms, a job may be submitted again under the same id. A node repeats an unanswered
/// submit for 3 s, and the last repetition may be delayed.
const RESUBMIT_MS: u64 = 10_000;

impl Ledger {
    pub(in crate::ledger) fn clean_up(&mut self, cleanup: &Cleanup) -> Outcome {
        let mut count = 0;
        for id in cleanup.old.iter().chain(&cleanup.surplus) {
            let Some(job) = self.jobs.read(&self.overlay, *id) else { continue };
            if job.changed > cleanup.seen || !self.may_expire(&job, self.now()) {
                continue;
            }

            self.keep_key_of_job(&job);
            self.summarize_expired_run(&job);
            self.remove_ended_job(&job);
            count += 1;
        }

        for id in &cleanup.summaries {
            self.delete_run_summary(*id);
        }
        self.continue_deleting_steps();
        self.remove_expired_idempotency_keys();
        self.remove_expired_unique_keys();
        Outcome::Forgot { count, next: None }
    }

    /// Returns whether a job has not ended, or other work depends on its row.
    pub(in crate::ledger) fn is_in_use(&self, job: &Job, now: UnixMs) -> bool {
        let is_open = !job.state.is_terminal() && !is_planted("forgets-what-runs");
        let is_of_open_group = self.groups.open_group(job.id).is_some() && !is_planted("forgets-members");
        is_open
            || is_of_open_group
            || self.waiting_child_of(job.id).is_some()
            || self.jobs.pending_webhooks.contains(job.id)
            || claims(job, now)
    }

    /// Returns whether it is safe to delete a job by itself.
    pub(in crate::ledger) fn may_expire(&self, job: &Job, now: UnixMs) -> bool {
        let is_new = job.created_at.plus(RESUBMIT_MS) > now;
        !is_new
            && !self.is_in_use(job, now)
            && self.retaining_run(job).is_none()
            && self.retaining_parent(job).is_none()
            && self.borrowing_trial(job.id).is_none()
    }
}
