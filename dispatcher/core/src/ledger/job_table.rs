//! The job table. Running jobs and recent changes are in memory, all other jobs are on disk.

use super::job_rows::{self, StateScan, WAITED_MS, state_key};
use super::tables::{self, job_key};
use crate::rows::{Overlay, Rows};
use relais_protocol::codec;
use relais_protocol::ids::JobId;
use relais_protocol::job::Job;
use relais_protocol::state::{JobState, StateName};
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};

/// The approximate size of a row without its texts, dependencies and attempts, in bytes.
const ROW_BYTES: usize = 300;

/// The [row](job_rows) that the last change of a job writes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Changed {
    Whole,
    State,
}

/// The place of a job in memory.
#[derive(Default)]
struct Slot {
    /// `None` while the job is taken out. Boxed, because a job has some hundred bytes and the map moves its entries.
    job: Option<Box<Job>>,
    /// `None` if the job has not changed since the last checkpoint.
    changed: Option<Changed>,
}

fn is_running(job: &Job) -> bool {
    matches!(job.state, JobState::Running { .. })
}

/// Reads and writes jobs. Keeps a job in memory while it runs, and after a change until the next checkpoint.
#[derive(Default)]
pub(super) struct JobTable {
    hot: BTreeMap<JobId, Slot>,
    /// The whole rows that were not written yet when their jobs got a state row.
    unwritten: Vec<(JobId, Vec<u8>)>,
    /// Jobs that were created up to this time have waited. `None` if the current entry may write no state rows.
    waited_until: Option<UnixMs>,
    /// Jobs that have waited, as they were when they were taken out.
    taken: Vec<Job>,
    deleted: BTreeSet<JobId>,
    changed_bytes: usize,
    /// The greatest stored id. Ids begin with a timestamp, so this usually avoids a disk read for new jobs.
    last_stored: Option<JobId>,
    /// The greatest id with a state row. This avoids the second read for the first job of a queue.
    last_with_state: Option<JobId>,
    /// The most by which any job was created later than the timestamp of its id, in ms.
    created_later_ms: u64,
}

impl JobTable {
    /// Returns the table for these stored rows. Call [`JobTable::note_stored`] for each of their jobs.
    pub(super) fn over(rows: &dyn Rows) -> Self {
        Self { last_with_state: job_rows::last_with_state(rows), ..Self::default() }
    }

    /// Begins an entry at the time `now`.
    pub(super) fn begin_entry(&mut self, now: UnixMs, has_state_rows: bool) {
        self.waited_until = now.0.checked_sub(WAITED_MS).filter(|_| has_state_rows).map(UnixMs);
        self.taken.clear();
    }

    /// Returns a copy of the job.
    pub(super) fn read(&self, overlay: &Overlay, id: JobId) -> Option<Job> {
        self.in_memory(id).cloned().or_else(|| self.read_cold(overlay, id))
    }

    /// Returns the state of the job.
    pub(super) fn state(&self, overlay: &Overlay, id: JobId) -> Option<StateName> {
        let hot = self.in_memory(id).map(|job| job.state.name());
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
        self.hot.get(&id)?.job.as_deref()
    }

    /// Takes the job out to change it. Give it back with [`JobTable::put`] or [`JobTable::put_back`].
    pub(super) fn take(&mut self, overlay: &Overlay, id: JobId) -> Option<Job> {
        let hot = self.hot.get_mut(&id).and_then(|slot| slot.job.take());
        let job = hot.map(|job| *job).or_else(|| self.read_cold(overlay, id))?;
        if Some(job.created_at) <= self.waited_until {
            self.taken.push(job.clone());
        }
        Some(job)
    }

    fn remove_taken(&mut self, id: JobId) -> Option<Job> {
        self.taken.iter().rposition(|job| job.id == id).map(|at| self.taken.remove(at))
    }

    /// Stores a new or changed job.
    pub(super) fn put(&mut self, job: Job) {
        let before = self.remove_taken(job.id).filter(|before| job_rows::only_state_differs(before, &job));
        self.note_creation(&job);
        self.deleted.remove(&job.id);
        let slot = self.hot.entry(job.id).or_default();
        let earlier = slot.changed.replace(if before.is_some() { Changed::State } else { Changed::Whole });
        if let (Some(before), Some(Changed::Whole)) = (before, earlier) {
            self.unwritten.push((job.id, codec::encode(codec::FORMAT, &before)));
        }
        if earlier.is_none() {
            let options = job.spec.options();
            let texts = job.spec.input_bytes() + options.metadata.len() + job.result.as_ref().map_or(0, String::len);
            self.changed_bytes += (1 + job.attempts.len()) * ROW_BYTES + texts + size_of_val(&*options.depends_on);
        }
        slot.job = Some(Box::new(job));
    }

    /// Gives back a job that did not change.
    pub(super) fn put_back(&mut self, job: Job) {
        self.remove_taken(job.id);
        if is_running(&job) || self.hot.get(&job.id).is_some_and(|slot| slot.changed.is_some()) {
            let slot = self.hot.entry(job.id).or_default();
            slot.job = Some(Box::new(job));
        }
    }

    /// Deletes the job.
    pub(super) fn delete(&mut self, id: JobId) {
        self.remove_taken(id);
        self.hot.remove(&id);
        self.deleted.insert(id);
    }

    /// Returns the approximate size of all changed rows, in bytes.
    pub(super) fn changed_bytes(&self) -> usize {
        self.changed_bytes
    }

    /// Writes all changed rows to `overlay` and drops the jobs that do not run from memory.
    pub(super) fn write_changed(&mut self, overlay: &mut Overlay) {
        self.changed_bytes = 0;
        for (id, row) in std::mem::take(&mut self.unwritten) {
            overlay.write(job_key(id), Some(row));
        }
        let last_with_state = self.last_with_state;
        let (mut wholes, mut states) = (Vec::new(), Vec::new());
        for id in std::mem::take(&mut self.deleted) {
            wholes.push((job_key(id), None));
            states.extend((Some(id) <= last_with_state).then(|| (state_key(id), None)));
        }
        self.hot.retain(|&id, slot| {
            let Some(job) = slot.job.as_deref() else { return false };
            match slot.changed.take() {
                None => return true,
                Some(Changed::Whole) => {
                    wholes.push((job_key(id), Some(codec::encode(codec::FORMAT, job))));
                    states.extend((Some(id) <= last_with_state).then(|| (state_key(id), None)));
                }
                Some(Changed::State) => {
                    states.push((state_key(id), Some(job_rows::encode_state(job))));
                    self.last_with_state = self.last_with_state.max(Some(id));
                }
            }
            self.last_stored = self.last_stored.max(Some(id));
            is_running(job)
        });
        states.append(&mut wholes);
        overlay.write_all(states);
    }

    fn may_have_state_row(&self, id: JobId) -> bool {
        Some(id) <= self.last_with_state
    }

    /// Calls `visit` for each job with `from <= id <= to`, newest first, until it returns `false`.
    pub(super) fn newest_first(&self, overlay: &Overlay, from: JobId, to: JobId, visit: impl FnMut(&Job) -> bool) {
        self.visit(overlay, (from, to), self.in_memory_between(from, to).rev(), true, visit);
    }

    /// Like [`JobTable::newest_first`], but oldest first.
    pub(super) fn oldest_first(&self, overlay: &Overlay, from: JobId, to: JobId, visit: impl FnMut(&Job) -> bool) {
        self.visit(overlay, (from, to), self.in_memory_between(from, to), false, visit);
    }

    fn in_memory_between(&self, from: JobId, to: JobId) -> impl DoubleEndedIterator<Item = (&JobId, &Job)> {
        self.hot.range(from..=to).filter_map(|(id, slot)| Some((id, slot.job.as_deref()?)))
    }

    fn visit<'a>(
        &self,
        overlay: &Overlay,
        (from, to): (JobId, JobId),
        hot: impl Iterator<Item = (&'a JobId, &'a Job)>,
        newest_first: bool,
        mut visit: impl FnMut(&Job) -> bool,
    ) {
        let (mut hot, mut states) = (hot.peekable(), StateScan::new(overlay, newest_first));
        let mut going = true;
        let comes_before = |hot: JobId, cold: JobId| if newest_first { hot > cold } else { hot < cold };
        let after = job_key(to).into_iter().chain([0]).collect::<Vec<u8>>();
        overlay.scan(&job_key(from), &after, newest_first, |key, row| {
            let Some(id) = tables::job_of(key) else { return true };
            while going && let Some((_, job)) = hot.next_if(|(hot_id, _)| comes_before(**hot_id, id)) {
                going = visit(job);
            }
            if !going || self.deleted.contains(&id) || self.in_memory(id).is_some() {
                return going;
            }
            match job_rows::decode(key, row, |id| self.may_have_state_row(id).then(|| states.take(id))?) {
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
        job_rows::decode(&key, &row, |id| self.may_have_state_row(id).then(|| overlay.read(&state_key(id)))?)
            .inspect_err(|error| tracing::error!(%id, %error, "can't decode a stored job"))
            .ok()
    }
}
