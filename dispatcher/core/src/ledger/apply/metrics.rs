//! Metrics: how jobs and attempts ended, and how long they waited and ran.
//!
//! Each node with a replica of the ledger counts the entries that it applies. So all of them count the same events, and
//! no event is missed or counted twice after a failover. To get the number for the cluster, take the maximum over the
//! nodes, not the sum.
//!
//! The metrics are not stored and not part of the replicated state. They begin with the start of the process: entries
//! with a timestamp before [`Ledger::start_metrics_at`] are applied again after a restart, but not counted again. Changes
//! from a snapshot are not counted either.

use crate::ledger::Ledger;
use relais_protocol::jobs::job::{AttemptOutcome, Job};
use relais_protocol::jobs::state::StateName;
use relais_protocol::time::UnixMs;

/// The upper bounds of the buckets of a [`DurationHistogram`], in ms.
pub const BUCKET_BOUNDS_MS: [u64; 17] =
    [1, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 30_000, 60_000, 600_000, 3_600_000, 86_400_000];
/// The final states of jobs, in the order of [`LedgerMetrics::jobs`].
pub const FINAL_STATES: [StateName; 4] =
    [StateName::Succeeded, StateName::Failed, StateName::Cancelled, StateName::Expired];
/// The outcomes of attempts, in the order of [`LedgerMetrics::attempts`].
pub const ATTEMPT_OUTCOMES: [AttemptOutcome; 5] = [
    AttemptOutcome::Succeeded,
    AttemptOutcome::Failed,
    AttemptOutcome::TimedOut,
    AttemptOutcome::Cancelled,
    AttemptOutcome::Lost,
];

/// A histogram of durations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct DurationHistogram {
    /// The number of durations in each bucket. The bucket at the same index in [`BUCKET_BOUNDS_MS`] includes its upper bound.
    pub within: [u64; BUCKET_BOUNDS_MS.len()],
    /// The total number of durations, including those above the last bound.
    pub count: u64,
    /// The sum of all durations, in ms.
    pub sum_ms: u64,
}

impl DurationHistogram {
    fn observe(&mut self, ms: u64) {
        if let Some(position) = BUCKET_BOUNDS_MS.iter().position(|bound| ms <= *bound) {
            self.within[position] += 1;
        }
        self.count += 1;
        self.sum_ms = self.sum_ms.saturating_add(ms);
    }
}

/// The metrics since the start of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct LedgerMetrics {
    since: UnixMs,
    /// The number of new jobs. The members of a group count when they are created, shortly before they can start.
    pub submitted: u64,
    /// The number of ended jobs, in the order of [`FINAL_STATES`]. A job that is retried counts again when it ends.
    pub jobs: [u64; FINAL_STATES.len()],
    /// The number of ended attempts, in the order of [`ATTEMPT_OUTCOMES`]. Only the first outcome counts: a lost attempt stays
    /// lost, even if a late report says that it succeeded.
    pub attempts: [u64; ATTEMPT_OUTCOMES.len()],
    /// The time from when a job was ready until its attempt started.
    pub waited: DurationHistogram,
    /// The duration of attempts.
    pub ran: DurationHistogram,
    /// The number of expired leases of nodes.
    pub expired_node_leases: u64,
    /// The number of expired leases of external workers.
    pub expired_worker_leases: u64,
    /// The number of rejected results: the attempt was replaced, or the job had already ended.
    pub rejected_results: u64,
}

impl LedgerMetrics {
    fn counts(&self, now: UnixMs) -> bool {
        now >= self.since
    }

    /// Continues to count after the time was set back. Does nothing for an earlier correction that is applied again
    /// after a restart.
    pub(in crate::ledger) fn correct_since(&mut self, from: UnixMs, to: UnixMs) {
        if from >= self.since {
            self.since = self.since.min(to);
        }
    }

    /// Counts a new job.
    pub(in crate::ledger) fn job_created(&mut self, now: UnixMs, job: &Job) {
        self.submitted += u64::from(self.counts(now) && job.role().counts_as_work());
    }

    /// Counts a job that has come into its state.
    pub(in crate::ledger) fn job_entered(&mut self, now: UnixMs, job: &Job) {
        if let Some(position) = FINAL_STATES.iter().position(|end| *end == job.state.name())
            && self.counts(now)
            && job.role().counts_as_work()
        {
            self.jobs[position] += 1;
        }
    }

    /// Counts the start of an attempt. `ready_at` is the time since which the job was ready.
    pub(in crate::ledger) fn attempt_started(&mut self, now: UnixMs, ready_at: UnixMs) {
        if self.counts(now) {
            self.waited.observe(now.since(ready_at));
        }
    }

    /// Counts the end of an attempt.
    pub(in crate::ledger) fn attempt_ended(&mut self, now: UnixMs, started_at: UnixMs, outcome: AttemptOutcome) {
        if let Some(position) = ATTEMPT_OUTCOMES.iter().position(|known| *known == outcome).filter(|_| self.counts(now))
        {
            self.attempts[position] += 1;
            self.ran.observe(now.since(started_at));
        }
    }

    /// Counts the expired lease of a node.
    pub(in crate::ledger) fn lease_ended(&mut self, now: UnixMs) {
        self.expired_node_leases += u64::from(self.counts(now));
    }

    /// Counts the expired lease of an external worker.
    pub(in crate::ledger) fn outside_lease_ended(&mut self, now: UnixMs) {
        self.expired_worker_leases += u64::from(self.counts(now));
    }

    /// Counts a rejected result.
    pub(in crate::ledger) fn end_refused(&mut self, now: UnixMs) {
        self.rejected_results += u64::from(self.counts(now));
    }
}

impl Ledger {
    /// Returns the metrics since the start of the process.
    #[must_use]
    pub fn metrics(&self) -> &LedgerMetrics {
        &self.metrics
    }

    /// Counts only entries with this timestamp or a later one. Earlier entries were already counted before the restart.
    pub fn start_metrics_at(&mut self, since: UnixMs) {
        self.metrics.since = since;
    }

    /// Takes over the metrics of `before`, the ledger that this one replaces.
    pub fn take_metrics_of(&mut self, before: &Self) {
        self.metrics = before.metrics;
    }
}
