//! Time-driven changes: delayed jobs that become ready, jobs that expire, and external attempts that time out.
//!
//! ```text
//!   entry ─► its records ─► up to MAX_TRANSITIONS jobs that are due or whose dependencies ended ─► placement
//!                              └ if there are more, the dispatcher proposes the next entry at once
//! ```
//!
//! Many jobs can become due at the same moment, but an entry is applied as a whole, and heartbeats, leases and submits
//! wait for it. So each entry moves a limited number of jobs. The others stay due according to their rows, so a replica
//! that restarts in between makes the same changes as the others.

use crate::ledger::Ledger;
use relais_protocol::feature::Feature;
use relais_protocol::jobs::job::{ErrorKind, Job};
use relais_protocol::jobs::state::JobState;
use relais_protocol::reason::why;
use relais_protocol::record::Outcome;
use relais_protocol::time::UnixMs;

/// The maximum number of jobs that an entry moves without a record of their own. This takes about 10 ms.
pub(in crate::ledger) const MAX_TRANSITIONS: usize = 1_000;

impl Ledger {
    /// Prepares for an entry that is applied by version `rules`.
    pub(super) fn begin_entry(&mut self, rules: u16) {
        self.cluster.begin_entry(rules);
        self.transitions_left = if Feature::LimitedEntries.is_in(rules) { self.max_transitions } else { usize::MAX };
        self.alerts.begin_entry();
        self.groups.begin_entry(Feature::LimitedEntries.is_in(rules));
    }

    /// Returns whether the current rules limit the work of one entry.
    pub(in crate::ledger) fn is_limited(&self) -> bool {
        self.transitions_left <= self.max_transitions
    }

    /// Sets a lower limit, so that small tests reach it. It must be equal on all replicas.
    #[doc(hidden)]
    pub fn limit_transitions(&mut self, limit: usize) {
        self.max_transitions = limit;
    }

    /// Counts one job against the limit. Returns `false` if the limit was already reached.
    pub(in crate::ledger) fn use_transition(&mut self) -> bool {
        let allowed = self.transitions_left > 0;
        self.transitions_left = self.transitions_left.saturating_sub(usize::from(allowed));
        allowed
    }

    /// Returns the time of the next time-driven change. The dispatcher then proposes a `Tick`.
    #[must_use]
    pub fn next_due(&self) -> Option<UnixMs> {
        let immediately = (self.groups.has_due() || self.groups.has_ready_dependents() || self.is_correcting_jobs())
            .then_some(self.now());
        let times = [
            immediately,
            self.has_holds_to_update().then_some(self.now()),
            self.queues.next_due(),
            self.jobs.next_deadline(),
            self.next_alert_due(),
            self.next_retry_wait_end(),
            self.next_probe_due(),
            self.next_probation_end(),
            self.next_review_due(),
            self.next_turn_due(),
        ];
        times.into_iter().flatten().min()
    }

    /// Returns whether the last entry left changes that are already due.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        let is_over = |at: UnixMs| at <= self.now();
        self.groups.has_ready_dependents()
            || self.is_correcting_jobs()
            || self.queues.next_job_due().is_some_and(is_over)
            || self.jobs.next_deadline().is_some_and(is_over)
    }

    /// Moves delayed jobs that are due to their queues, and ends the jobs and external attempts whose time is up.
    pub(in crate::ledger) fn process_due(&mut self) {
        let now = self.now();
        while self.transitions_left > 0
            && let Some(id) = self.queues.pop_expired(now)
        {
            self.use_transition();
            if let Some(job) = self.take_job(id) {
                self.expire(job);
            }
        }
        while self.transitions_left > 0
            && let Some(id) = self.queues.pop_due(now)
        {
            self.use_transition();
            if let Some(job) = self.take_job(id) {
                self.change_state(job, JobState::Queued);
            }
        }
        self.time_out_leases();
        self.review_probations();
        self.release_held_jobs();
        self.end_retry_waits();
    }

    /// Returns whether a queued job has expired. With a limit, jobs may be placed before all expired jobs are ended.
    /// The job's queue then waits for the next entry.
    pub(in crate::ledger) fn has_expired(&self, job: &Job) -> bool {
        self.is_limited() && job.spec.options().expires_at.is_some_and(|at| at <= self.now())
    }

    fn expire(&mut self, mut job: Job) {
        job.error = Some(self.job_error(ErrorKind::Expired, why::expired()));
        self.change_state(job, JobState::Expired);
    }

    /// Removes expired data that needs no exact time of removal. Runs with each audit.
    pub(super) fn remove_expired(&mut self) -> Outcome {
        self.remove_expired_idempotency_keys();
        self.remove_expired_unique_keys();
        self.groups.remove_empty(self.now());
        self.queues.remove_old_starts(self.now());
        self.queues.remove_idle();
        self.remove_old_tombstones();
        self.remove_unused_sets();
        self.remove_unused_files();
        self.remove_old_audit_entries();
        self.remove_old_streaks();
        self.remove_old_probations();
        Outcome::Done
    }
}
