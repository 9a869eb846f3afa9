//! Jobs, with their attempts, keys, checkpoints and webhooks.
//!
//! [`lifecycle`] has the submit and the changes of state, [`attempts`] the start and the end of an attempt. To change a
//! job, take it out with [`Ledger::take_job`]. Then give it a new state, or return it with [`Jobs::put`] or
//! [`Jobs::put_back`].

mod attempts;
mod checkpoints;
mod debounce;
mod decided_dependents;
mod filter;
mod idempotency;
mod index;
mod irreplaceable;
mod late_results;
mod leases;
mod lifecycle;
mod merge;
pub(in crate::ledger) mod program;
mod queries;
mod retention;
mod retry_elsewhere;
mod roots;
mod rows;
mod search;
mod silent_nodes;
mod table;
mod unique_keys;
mod waiting;
mod webhooks;

pub use filter::{CountBy, JobFilter};
#[cfg(test)]
pub(in crate::ledger) use idempotency::Key;
pub(in crate::ledger) use idempotency::{KEY_KEPT_MS, decode_hashed_key};
pub(in crate::ledger) use lifecycle::blocked_job;
pub use retention::RetentionPass;
#[cfg(test)]
pub(in crate::ledger) use rows::WAITED_MS;
pub(in crate::ledger) use rows::decode_stored_job;
pub use search::JobSearch;
pub use silent_nodes::LeasedAttempt;
pub(in crate::ledger) use unique_keys::UniqueRow;

use crate::ledger::{Ledger, LoadError};
use crate::rows::{Overlay, Rows, tables};
use decided_dependents::DecidedDependents;
use idempotency::{HashedKeys, TextFilter};
use index::JobIndex;
use late_results::UnknownOutcomes;
use leases::Deadlines;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::job_checkpoint::JobCheckpointRow;
use relais_protocol::jobs::state::{JobState, StateName};
use relais_protocol::time::UnixMs;
use retention::LastRuns;
use std::collections::BTreeSet;
use table::JobTable;
use webhooks::PendingWebhooks;

/// The tables of jobs. Their unique keys are only in rows.
#[derive(Default)]
pub(in crate::ledger) struct Jobs {
    table: JobTable,
    index: JobIndex,
    hashed_keys: HashedKeys,
    text_filter: TextFilter,
    last_runs: LastRuns,
    deadlines: Deadlines,
    replaceable: debounce::Replaceable,
    pending_webhooks: PendingWebhooks,
    unknown_outcomes: UnknownOutcomes,
    decided_dependents: DecidedDependents,
    /// The jobs that have a checkpoint.
    checkpoints: BTreeSet<JobId>,
}

impl Jobs {
    /// Returns the tables before [`Ledger::load_jobs`] indexes each job.
    fn load(rows: &dyn Rows) -> Result<Self, LoadError> {
        let mut checkpoints = BTreeSet::new();
        tables::each_row(rows, tables::JOB_CHECKPOINT, |row: JobCheckpointRow| {
            checkpoints.insert(row.job);
        })?;
        let (hashed_keys, text_filter) = (HashedKeys::load(rows)?, TextFilter::load(rows));
        Ok(Self { table: JobTable::over(rows), hashed_keys, text_filter, checkpoints, ..Self::default() })
    }

    pub(in crate::ledger) fn write_changed(&mut self, overlay: &mut Overlay) {
        overlay.write_all(self.table.take_changes());
    }

    /// Must be called at the end of an entry, when no job is taken out.
    pub(in crate::ledger) fn split_large_blocks(&mut self, overlay: &Overlay) {
        while let Some(mut split) = self.index.begin_split() {
            self.table.oldest_first(overlay, split.first, split.last, |job| {
                split.add(job);
                true
            });
            self.index.end_split(split);
        }
    }

    /// Compares the indexes with the rows.
    pub(in crate::ledger) fn check(&self, overlay: &Overlay, jobs: &[Job]) -> Option<String> {
        if HashedKeys::load(overlay).ok().as_ref() != Some(&self.hashed_keys) {
            return Some("the index of idempotency keys differs from their rows".to_owned());
        }
        self.index
            .check(jobs)
            .or_else(|| self.last_runs.check(jobs))
            .or_else(|| self.unknown_outcomes.check(jobs))
            .or_else(|| self.decided_dependents.check(jobs))
    }

    /// Returns when the next attempt outside of a node times out.
    pub(in crate::ledger) fn next_deadline(&self) -> Option<UnixMs> {
        self.deadlines.next()
    }

    #[cfg(test)]
    pub(in crate::ledger) fn describe_deadlines(&self) -> String {
        format!("deadlines {:?}", self.deadlines)
    }

    /// Begins an entry at the time `now`, with `queued` jobs in all queues.
    pub(in crate::ledger) fn begin_entry(&mut self, now: UnixMs, has_state_rows: bool, queued: u64) {
        self.table.begin_entry(now, has_state_rows, queued);
    }

    /// Returns a copy of the job.
    pub(in crate::ledger) fn read(&self, overlay: &Overlay, id: JobId) -> Option<Job> {
        self.table.read(overlay, id)
    }

    /// Returns the state of the job.
    pub(in crate::ledger) fn state(&self, overlay: &Overlay, id: JobId) -> Option<StateName> {
        self.table.state(overlay, id)
    }

    /// Returns the job if it is in memory and not encoded. Running jobs always are.
    pub(in crate::ledger) fn in_memory(&self, id: JobId) -> Option<&Job> {
        self.table.in_memory(id)
    }

    /// Stores a new or changed job.
    pub(in crate::ledger) fn put(&mut self, job: Job) {
        self.table.put(job);
    }

    /// Gives back a job that did not change.
    pub(in crate::ledger) fn put_back(&mut self, job: Job) {
        self.table.put_back(job);
    }

    /// Calls `visit` for each job with `from <= id <= to`, newest first, until it returns `false`.
    pub(in crate::ledger) fn newest_first(
        &self,
        overlay: &Overlay,
        from: JobId,
        to: JobId,
        visit: impl FnMut(&Job) -> bool,
    ) {
        self.table.newest_first(overlay, from, to, visit);
    }

    /// Like [`Jobs::newest_first`], but oldest first.
    pub(in crate::ledger) fn oldest_first(
        &self,
        overlay: &Overlay,
        from: JobId,
        to: JobId,
        visit: impl FnMut(&Job) -> bool,
    ) {
        self.table.oldest_first(overlay, from, to, visit);
    }

    /// Returns the approximate size of all changed rows, in bytes.
    pub(in crate::ledger) fn changed_bytes(&self) -> usize {
        self.table.changed_bytes()
    }
}

impl Ledger {
    /// Takes a job out to change it, and corrects its times first if necessary.
    pub(in crate::ledger) fn take_job(&mut self, id: JobId) -> Option<Job> {
        self.correct_job_if_pending(id);
        self.jobs.table.take(&self.overlay, id)
    }

    /// Replaces a job by the copy with other times that `corrected` returns, if any.
    pub(in crate::ledger) fn correct_job_times(&mut self, id: JobId, corrected: impl FnOnce(&Job) -> Option<Job>) {
        let Some(wrong) = self.jobs.table.take(&self.overlay, id) else { return };
        let Some(mut job) = corrected(&wrong) else {
            self.jobs.put_back(wrong);
            return;
        };

        job.changed = self.stamp();
        self.jobs.deadlines.remove(&wrong);
        self.jobs.deadlines.add(&job);
        // The index has no times of running jobs.
        if !matches!(job.state, JobState::Running { .. }) {
            self.queues.remove(&wrong);
            self.queues.add(&job);
        }
        self.jobs.index.remove(&wrong);
        self.jobs.index.add(&job);
        self.workflows.remove_job(&wrong);
        self.workflows.add_job(&job);
        self.correct_unique_key(&wrong, &job);
        self.jobs.put(job);
    }
}
