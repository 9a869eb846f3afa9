//! The job table. Running jobs and recent changes are in memory, all other jobs are on disk.

use super::tables::{self, job_key};
use crate::rows::Overlay;
use relais_protocol::codec;
use relais_protocol::ids::JobId;
use relais_protocol::job::Job;
use relais_protocol::state::{JobState, StateName};
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};

/// The approximate size of a row without its texts, dependencies and attempts, in bytes.
const ROW_BYTES: usize = 300;

/// Reads and writes jobs. Keeps a job in memory while it runs, and after a change until the next checkpoint.
#[derive(Default)]
pub(super) struct JobTable {
    /// Boxed, because a job has some hundred bytes and the map moves its entries.
    hot: BTreeMap<JobId, Box<Job>>,
    changed: BTreeSet<JobId>,
    deleted: BTreeSet<JobId>,
    changed_bytes: usize,
    /// The greatest stored id. Ids begin with a timestamp, so this usually avoids a disk read for new jobs.
    last_stored: Option<JobId>,
    /// The most by which any job was created later than the timestamp of its id, in ms.
    created_later_ms: u64,
}

impl JobTable {
    /// Returns a copy of the job.
    pub(super) fn read(&self, overlay: &Overlay, id: JobId) -> Option<Job> {
        if let Some(job) = self.hot.get(&id) {
            return Some((**job).clone());
        }
        self.read_cold(overlay, id)
    }

    /// Returns the state of the job.
    pub(super) fn state(&self, overlay: &Overlay, id: JobId) -> Option<StateName> {
        let hot = self.hot.get(&id).map(|job| job.state.name());
        hot.or_else(|| self.read_cold(overlay, id).map(|job| job.state.name()))
    }

    /// Must be called for each stored job when the ledger is loaded.
    pub(super) fn note_stored(&mut self, job: &Job) {
        self.last_stored = self.last_stored.max(Some(job.id));
        self.note_creation(job);
    }

    fn note_creation(&mut self, job: &Job) {
        self.created_later_ms = self.created_later_ms.max(job.created_at.since(UnixMs(job.id.unix_ms())));
    }

    /// Returns an id such that all jobs with a lower one were created before `time`.
    pub(super) fn first_id_since(&self, time: UnixMs) -> JobId {
        JobId::first_at(time.0.saturating_sub(self.created_later_ms))
    }

    /// Returns the job if it is in memory. Running jobs always are.
    pub(super) fn in_memory(&self, id: JobId) -> Option<&Job> {
        self.hot.get(&id).map(|job| &**job)
    }

    /// Takes the job out to change it. Give it back with [`JobTable::put`] or [`JobTable::put_back`].
    pub(super) fn take(&mut self, overlay: &Overlay, id: JobId) -> Option<Job> {
        self.hot.remove(&id).map(|job| *job).or_else(|| self.read_cold(overlay, id))
    }

    /// Stores a new or changed job.
    pub(super) fn put(&mut self, job: Job) {
        if self.changed.insert(job.id) {
            let options = job.spec.options();
            let texts = job.spec.input_bytes() + options.metadata.len() + job.result.as_ref().map_or(0, String::len);
            self.changed_bytes += (1 + job.attempts.len()) * ROW_BYTES + texts + size_of_val(&*options.depends_on);
        }
        self.note_creation(&job);
        self.deleted.remove(&job.id);
        self.hot.insert(job.id, Box::new(job));
    }

    /// Gives back a job that did not change.
    pub(super) fn put_back(&mut self, job: Job) {
        if self.changed.contains(&job.id) || matches!(job.state, JobState::Running { .. }) {
            self.hot.insert(job.id, Box::new(job));
        }
    }

    /// Deletes the job.
    pub(super) fn delete(&mut self, id: JobId) {
        self.hot.remove(&id);
        self.changed.remove(&id);
        self.deleted.insert(id);
    }

    /// Returns the approximate size of all changed rows, in bytes.
    pub(super) fn changed_bytes(&self) -> usize {
        self.changed_bytes
    }

    /// Writes all changed rows to `overlay` and drops the jobs that do not run from memory.
    pub(super) fn write_changed(&mut self, overlay: &mut Overlay) {
        self.changed_bytes = 0;
        for id in std::mem::take(&mut self.deleted) {
            overlay.write(job_key(id), None);
        }
        for id in std::mem::take(&mut self.changed) {
            let Some(job) = self.hot.get(&id) else { continue };
            overlay.write(job_key(id), Some(codec::encode(codec::FORMAT, &**job)));
            self.last_stored = self.last_stored.max(Some(id));
            if !matches!(job.state, JobState::Running { .. }) {
                self.hot.remove(&id);
            }
        }
    }

    /// Calls `visit` for each job with `from <= id <= to`, newest first, until it returns `false`.
    pub(super) fn newest_first(&self, overlay: &Overlay, from: JobId, to: JobId, visit: impl FnMut(&Job) -> bool) {
        self.visit(
            overlay,
            (from, to),
            self.hot.range(from..=to).map(|(id, job)| (id, job.as_ref())).rev(),
            true,
            visit,
        );
    }

    /// Like [`JobTable::newest_first`], but oldest first.
    pub(super) fn oldest_first(&self, overlay: &Overlay, from: JobId, to: JobId, visit: impl FnMut(&Job) -> bool) {
        self.visit(overlay, (from, to), self.hot.range(from..=to).map(|(id, job)| (id, job.as_ref())), false, visit);
    }

    fn visit<'a>(
        &self,
        overlay: &Overlay,
        (from, to): (JobId, JobId),
        hot: impl Iterator<Item = (&'a JobId, &'a Job)>,
        newest_first: bool,
        mut visit: impl FnMut(&Job) -> bool,
    ) {
        let mut hot = hot.peekable();
        let mut going = true;
        let comes_before = |hot: JobId, cold: JobId| if newest_first { hot > cold } else { hot < cold };
        let after = job_key(to).into_iter().chain([0]).collect::<Vec<u8>>();
        overlay.scan(&job_key(from), &after, newest_first, |key, row| {
            let Some(id) = tables::job_of(key) else { return true };
            while going && let Some((_, job)) = hot.next_if(|(hot_id, _)| comes_before(**hot_id, id)) {
                going = visit(job);
            }
            if !going || self.deleted.contains(&id) || self.hot.contains_key(&id) {
                return going;
            }
            match tables::decode_row::<Job>(key, row) {
                Ok(job) => going = visit(&job),
                Err(error) => tracing::error!(%id, %error, "can't decode a stored job"),
            }
            going
        });
        while going && let Some((_, job)) = hot.next() {
            going = visit(job);
        }
    }

    fn read_cold(&self, overlay: &Overlay, id: JobId) -> Option<Job> {
        if Some(id) > self.last_stored || self.deleted.contains(&id) {
            return None;
        }
        let key = job_key(id);
        let row = overlay.read(&key)?;
        tables::decode_row(&key, &row)
            .inspect_err(|error| tracing::error!(%id, %error, "can't decode a stored job"))
            .ok()
    }
}
