//! The job table. Running jobs and recent changes are in memory, all other jobs are on disk.

use super::rows::{self, FixedPart, StateScan, WAITED_MS, job_key, job_of};
use crate::rows::tables::{JOB, JOB_STATE};
use crate::rows::{Changes, Overlay, Place, RowBuffer, Rows, directed};
use relais_protocol::codec;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::state::{JobState, StateName};
use relais_protocol::time::UnixMs;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::ops::RangeInclusive;

/// The approximate size of a row without its texts, dependencies and attempts, in bytes.
const ROW_BYTES: usize = 300;
/// The memory that an encoded row takes in the map, in bytes.
const ENCODED_EXTRA: usize = 64;
/// From this number of queued jobs on, a new one will hardly start before the next checkpoint.
const LONG_QUEUE: u64 = 25_000;
/// The same for large jobs. To encode thousands of them at the checkpoint would hold up all requests.
const LONG_QUEUE_OF_LARGE_JOBS: u64 = 500;
const LARGE_JOB_BYTES: usize = 512;

/// The [row](super::rows) that the last change of a job writes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Changed {
    Whole,
    State,
}

/// The rows of a job that are encoded for the next checkpoint.
#[derive(Clone, Copy, Default)]
struct Encoded {
    /// It replaces both stored rows.
    whole: Option<Place>,
    /// It is newer than `whole`.
    state: Option<Place>,
}

/// The parts of a job that are in memory.
#[derive(Default)]
struct Slot {
    /// `None` while the job is taken out or encoded. Boxed, because a job has some hundred bytes and the map moves its entries.
    job: Option<Box<Job>>,
    /// `None` if `job` has not changed since it was encoded.
    changed: Option<Changed>,
    encoded: Encoded,
}

impl Slot {
    /// Encodes a change of `job` now, and not at the checkpoint. Returns the memory that this takes, in bytes.
    fn encode(&mut self, buffer: &mut RowBuffer, job: &Job, changed: Changed) -> usize {
        let place = match changed {
            Changed::Whole => buffer.set(&job_key(JOB, job.id), |bytes| codec::append(codec::FORMAT, job, bytes)),
            Changed::State => buffer.set(&job_key(JOB_STATE, job.id), |bytes| rows::encode_state(job, bytes)),
        };
        self.encoded = match changed {
            Changed::Whole => Encoded { whole: Some(place), state: None },
            Changed::State => Encoded { state: Some(place), ..self.encoded },
        };
        (self.job, self.changed) = (None, None);
        place.bytes() + ENCODED_EXTRA
    }
}

fn is_running(job: &Job) -> bool {
    matches!(job.state, JobState::Running { .. })
}

fn approximate_bytes(job: &Job) -> usize {
    let options = job.spec.options();
    let texts = job.spec.input_bytes() + options.metadata.len() + job.result.as_ref().map_or(0, String::len);
    (1 + job.attempts.len()) * ROW_BYTES + texts + size_of_val(&*options.depends_on)
}

/// Reads and writes jobs. Keeps a job in memory while it runs, and after a change until the next checkpoint.
///
/// A job that will not be needed soon is encoded at once, while it is still in the CPU's cache. That does not change its
/// rows, so replicas may decide differently.
#[derive(Default)]
pub(super) struct JobTable {
    /// The jobs that run or have changed. One map has all of them, so each read or change takes one search.
    recent: BTreeMap<JobId, Slot>,
    /// The encoded rows for the next checkpoint.
    buffer: RowBuffer,
    /// The number of queued jobs at the start of the current entry.
    queued: u64,
    /// Replaces [`LONG_QUEUE`].
    pub(super) long_queue: Option<u64>,
    /// Jobs that were created up to this time have waited. `None` if the current entry may write no state rows.
    waited_until: Option<UnixMs>,
    /// The jobs that have waited and are taken out, as they were then.
    taken: Vec<FixedPart>,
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
        Self { last_with_state: rows::last_with_state(rows), ..Self::default() }
    }

    /// Begins an entry at the time `now`, with `queued` jobs in all queues.
    pub(super) fn begin_entry(&mut self, now: UnixMs, has_state_rows: bool, queued: u64) {
        self.queued = queued;
        self.waited_until = now.0.checked_sub(WAITED_MS).filter(|_| has_state_rows).map(UnixMs);
        self.taken.clear();
    }

    /// Returns a copy of the job.
    pub(super) fn read(&self, overlay: &Overlay, id: JobId) -> Option<Job> {
        self.inspect(overlay, id, Cow::into_owned)
    }

    /// Returns the state of the job.
    pub(super) fn state(&self, overlay: &Overlay, id: JobId) -> Option<StateName> {
        self.inspect(overlay, id, |job| job.state.name())
    }

    fn inspect<'a, T>(&'a self, overlay: &Overlay, id: JobId, look: impl FnOnce(Cow<'a, Job>) -> T) -> Option<T> {
        Some(look(match self.recent.get(&id) {
            Some(Slot { job: Some(job), .. }) => Cow::Borrowed(job),
            slot => Cow::Owned(*self.read_cold(overlay, id, slot.map(|slot| slot.encoded).unwrap_or_default())?),
        }))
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

    /// Returns the job if it is in memory and not encoded. Running jobs always are.
    pub(super) fn in_memory(&self, id: JobId) -> Option<&Job> {
        self.recent.get(&id)?.job.as_deref()
    }

    /// Takes the job out to change it. Give it back with [`JobTable::put`] or [`JobTable::put_back`].
    pub(super) fn take(&mut self, overlay: &Overlay, id: JobId) -> Option<Job> {
        let has_waited = |job: &Job| Some(job.created_at) <= self.waited_until;
        let job = match self.recent.get_mut(&id).map(|slot| (slot.job.take(), slot)) {
            Some((Some(job), slot)) => {
                // The next change may write only a state row.
                if slot.changed == Some(Changed::Whole) && has_waited(&job) {
                    self.changed_bytes += slot.encode(&mut self.buffer, &job, Changed::Whole);
                }
                job
            }
            other => {
                let encoded = other.map(|(_, slot)| slot.encoded).unwrap_or_default();
                self.read_cold(overlay, id, encoded)?
            }
        };
        if has_waited(&job) {
            self.taken.push(FixedPart::of(&job));
        }
        Some(*job)
    }

    /// Returns the fixed part that the job had when it was taken out, if it has waited.
    fn remove_taken(&mut self, id: JobId) -> Option<FixedPart> {
        let at = self.taken.iter().rposition(|part| part.id == id)?;
        Some(self.taken.remove(at))
    }

    fn is_queue_long_for(&self, job: &Job) -> bool {
        self.queued >= self.long_queue.unwrap_or(LONG_QUEUE)
            || (self.queued >= LONG_QUEUE_OF_LARGE_JOBS && approximate_bytes(job) >= ROW_BYTES + LARGE_JOB_BYTES)
    }

    /// Stores a new or changed job.
    pub(super) fn put(&mut self, job: Job) {
        let only_state = self.remove_taken(job.id).is_some_and(|before| before.is_part_of(&job));
        self.note_creation(&job);
        self.deleted.remove(&job.id);
        let will_wait = job.state == JobState::Queued && self.is_queue_long_for(&job);
        let slot = self.recent.entry(job.id).or_default();
        if only_state && !is_running(&job) {
            self.changed_bytes += slot.encode(&mut self.buffer, &job, Changed::State);
        } else if will_wait {
            self.changed_bytes += slot.encode(&mut self.buffer, &job, Changed::Whole);
        } else {
            let earlier = slot.changed.replace(if only_state { Changed::State } else { Changed::Whole });
            if !only_state && earlier != Some(Changed::Whole) {
                self.changed_bytes += approximate_bytes(&job);
            }
            slot.job = Some(Box::new(job));
        }
    }

    /// Gives back a job that did not change.
    pub(super) fn put_back(&mut self, job: Job) {
        self.remove_taken(job.id);
        if is_running(&job) || self.recent.get(&job.id).is_some_and(|slot| slot.changed.is_some()) {
            let slot = self.recent.entry(job.id).or_default();
            slot.job = Some(Box::new(job));
        }
    }

    /// Deletes the job.
    pub(super) fn delete(&mut self, id: JobId) {
        self.remove_taken(id);
        self.recent.remove(&id);
        self.deleted.insert(id);
    }

    /// Returns the approximate size of all changed rows, in bytes.
    pub(super) fn changed_bytes(&self) -> usize {
        self.changed_bytes
    }

    /// Returns all changed rows, and drops the jobs that do not run from memory.
    pub(super) fn take_changes(&mut self) -> Changes {
        self.changed_bytes = 0;
        let (mut buffer, mut wholes, mut states) = (take(&mut self.buffer), Vec::new(), Vec::new());
        for id in take(&mut self.deleted) {
            wholes.push((id, buffer.delete(&job_key(JOB, id))));
            states.extend(self.may_have_state_row(id).then(|| (id, buffer.delete(&job_key(JOB_STATE, id)))));
        }
        for (id, mut slot) in take(&mut self.recent) {
            if let Some(job) = slot.job.take() {
                if let Some(changed) = slot.changed {
                    slot.encode(&mut buffer, &job, changed);
                }
                self.recent.extend(is_running(&job).then(|| (id, Slot { job: Some(job), ..Slot::default() })));
            }
            let Encoded { whole, state } = slot.encoded;
            let is_outdated = whole.is_some() && self.may_have_state_row(id);
            let row = state.or_else(|| is_outdated.then(|| buffer.delete(&job_key(JOB_STATE, id))));
            states.extend(row.map(|place| (id, place)));
            wholes.extend(whole.map(|place| (id, place)));
            self.last_with_state = self.last_with_state.max(state.and(Some(id)));
            self.last_stored = self.last_stored.max(whole.and(Some(id)));
        }
        states.sort_by_key(|(id, _)| *id);
        wholes.sort_by_key(|(id, _)| *id);
        const { assert!(JOB_STATE < JOB) };
        Changes::new(buffer, states.into_iter().chain(wholes).map(|(_, place)| place).collect())
    }

    fn may_have_state_row(&self, id: JobId) -> bool {
        Some(id) <= self.last_with_state
    }

    /// Calls `visit` for each job with `from <= id <= to`, newest first, until it returns `false`.
    pub(super) fn newest_first(&self, overlay: &Overlay, from: JobId, to: JobId, visit: impl FnMut(&Job) -> bool) {
        self.visit(overlay, from..=to, true, visit);
    }

    /// Like [`JobTable::newest_first`], but oldest first.
    pub(super) fn oldest_first(&self, overlay: &Overlay, from: JobId, to: JobId, visit: impl FnMut(&Job) -> bool) {
        self.visit(overlay, from..=to, false, visit);
    }

    fn visit(
        &self,
        overlay: &Overlay,
        range: RangeInclusive<JobId>,
        newest_first: bool,
        mut visit: impl FnMut(&Job) -> bool,
    ) {
        let (from, after) = (job_key(JOB, *range.start()), [&job_key(JOB, *range.end())[..], &[0]].concat());
        let mut recent = directed(self.recent.range(range), newest_first).peekable();
        let mut states = StateScan::new(overlay, newest_first);
        let mut visit_job = |id, slot: Option<&Slot>, row: Option<&[u8]>| {
            let encoded = slot.map(|slot| slot.encoded).unwrap_or_default();
            match slot.and_then(|slot| slot.job.as_deref()) {
                Some(job) => visit(job),
                None => self.decode(id, encoded, row, || states.take(id)).is_none_or(|job| visit(&job)),
            }
        };
        let mut going = true;
        overlay.scan(&from, &after, newest_first, |key, row| {
            let Some(id) = job_of(key) else { return true };
            let is_before = |next: &JobId| if newest_first { *next > id } else { *next < id };
            while going && let Some((id, slot)) = recent.next_if(|(next, _)| is_before(next)) {
                going = visit_job(*id, Some(slot), None);
            }
            if going && !self.deleted.contains(&id) {
                going = visit_job(id, recent.next_if(|(next, _)| **next == id).map(|(_, slot)| slot), Some(row));
            }
            going
        });
        while going && let Some((id, slot)) = recent.next() {
            going = visit_job(*id, Some(slot), None);
        }
    }

    fn read_cold(&self, overlay: &Overlay, id: JobId, encoded: Encoded) -> Option<Box<Job>> {
        let needs_stored = encoded.whole.is_none() && Some(id) <= self.last_stored && !self.deleted.contains(&id);
        let stored = if needs_stored { overlay.read(&job_key(JOB, id)) } else { None };
        self.decode(id, encoded, stored.as_deref(), || overlay.read(&job_key(JOB_STATE, id)))
    }

    /// Decodes the newest rows of a job, if it has any.
    fn decode(
        &self,
        id: JobId,
        encoded: Encoded,
        stored: Option<&[u8]>,
        stored_state: impl FnOnce() -> Option<Vec<u8>>,
    ) -> Option<Box<Job>> {
        let row_at = |place: Option<Place>| self.buffer.get(place?).1;
        let row = row_at(encoded.whole).or(stored)?;
        let needs_stored = encoded.whole.is_none() && self.may_have_state_row(id);
        let state = row_at(encoded.state).map(<[u8]>::to_vec).or_else(|| needs_stored.then(stored_state)?);
        match rows::decode(&job_key(JOB, id), row, |_| state) {
            Ok(job) => Some(job),
            Err(error) => {
                tracing::error!(%id, %error, "can't decode a stored job");
                None
            }
        }
    }
}
