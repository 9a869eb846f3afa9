//! The job table. Running jobs and recent changes are in memory, all other jobs are on disk.

use super::job_rows::{self, FixedPart, StateScan, WAITED_MS};
use super::tables::{self, JOB, JOB_STATE, job_key};
use crate::rows::{Changes, Overlay, Place, RowBuffer, Rows, directed};
use relais_protocol::codec;
use relais_protocol::ids::JobId;
use relais_protocol::job::Job;
use relais_protocol::state::{JobState, StateName};
use relais_protocol::time::UnixMs;
use rustc_hash::FxHashMap;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::ops::RangeInclusive;

/// The approximate size of a row without its texts, dependencies and attempts, in bytes.
const ROW_BYTES: usize = 300;
/// The memory that an encoded row takes in the maps, in bytes.
const ENCODED_EXTRA: usize = 64;
/// From this number of queued jobs on, a new one will hardly start before the next checkpoint.
const LONG_QUEUE: u64 = 25_000;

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

fn approximate_bytes(job: &Job) -> usize {
    let options = job.spec.options();
    let texts = job.spec.input_bytes() + options.metadata.len() + job.result.as_ref().map_or(0, String::len);
    (1 + job.attempts.len()) * ROW_BYTES + texts + size_of_val(&*options.depends_on)
}

fn whole_row(buffer: &mut RowBuffer, job: &Job) -> Place {
    buffer.set(&job_key(JOB, job.id), |bytes| codec::append(codec::FORMAT, job, bytes))
}

fn state_row(buffer: &mut RowBuffer, job: &Job) -> Place {
    buffer.set(&job_key(JOB_STATE, job.id), |bytes| job_rows::encode_state(job, bytes))
}

/// Reads and writes jobs. Keeps a job in memory while it runs, and after a change until the next checkpoint.
///
/// A job that will not be needed soon is encoded at once, while it is still in the CPU's cache. That does not change its
/// rows, so replicas may decide differently.
#[derive(Default)]
pub(super) struct JobTable {
    hot: BTreeMap<JobId, Slot>,
    /// The encoded rows for the next checkpoint.
    encoded: RowBuffer,
    /// The whole rows among them. Each replaces both stored rows of its job.
    wholes: BTreeMap<JobId, Place>,
    /// The state rows among them. They are newer than `wholes`, and older than `hot`. Each job of a long queue is looked up
    /// here three times, and only a checkpoint needs their order.
    states: FxHashMap<JobId, Place>,
    is_queue_long: bool,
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
        Self { last_with_state: job_rows::last_with_state(rows), ..Self::default() }
    }

    /// Begins an entry at the time `now`, with `queued` jobs in all queues.
    pub(super) fn begin_entry(&mut self, now: UnixMs, has_state_rows: bool, queued: u64) {
        self.is_queue_long = queued >= self.long_queue.unwrap_or(LONG_QUEUE);
        self.waited_until = now.0.checked_sub(WAITED_MS).filter(|_| has_state_rows).map(UnixMs);
        self.taken.clear();
    }

    /// Returns a copy of the job.
    pub(super) fn read(&self, overlay: &Overlay, id: JobId) -> Option<Job> {
        self.in_memory(id).cloned().or_else(|| self.read_cold(overlay, id).map(|job| *job))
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

    /// Returns the job if it is in memory and not encoded. Running jobs always are.
    pub(super) fn in_memory(&self, id: JobId) -> Option<&Job> {
        self.hot.get(&id)?.job.as_deref()
    }

    /// Takes the job out to change it. Give it back with [`JobTable::put`] or [`JobTable::put_back`].
    pub(super) fn take(&mut self, overlay: &Overlay, id: JobId) -> Option<Job> {
        let has_waited = |job: &Job| Some(job.created_at) <= self.waited_until;
        let hot = self.hot.get_mut(&id).and_then(|slot| {
            let job = slot.job.take()?;
            let needs_whole_row = slot.changed.take_if(|changed| *changed == Changed::Whole && has_waited(&job));
            Some((job, needs_whole_row.is_some()))
        });
        let job = match hot {
            Some((job, needs_whole_row)) => {
                // The next change may write only a state row.
                if needs_whole_row {
                    self.encode_whole(&job);
                }
                job
            }
            None => self.read_cold(overlay, id)?,
        };
        if Some(job.created_at) <= self.waited_until {
            self.taken.push(FixedPart::of(&job));
        }
        Some(*job)
    }

    /// Returns the fixed part that the job had when it was taken out, if it has waited.
    fn remove_taken(&mut self, id: JobId) -> Option<FixedPart> {
        let at = self.taken.iter().rposition(|part| part.id == id)?;
        Some(self.taken.remove(at))
    }

    fn encode_whole(&mut self, job: &Job) {
        let place = whole_row(&mut self.encoded, job);
        self.changed_bytes += place.bytes() + ENCODED_EXTRA;
        self.wholes.insert(job.id, place);
        self.states.remove(&job.id);
    }

    /// Stores a new or changed job.
    pub(super) fn put(&mut self, job: Job) {
        let only_state = self.remove_taken(job.id).is_some_and(|before| before.is_part_of(&job));
        self.note_creation(&job);
        self.deleted.remove(&job.id);
        if only_state && !is_running(&job) {
            let place = state_row(&mut self.encoded, &job);
            self.changed_bytes += place.bytes() + ENCODED_EXTRA;
            self.states.insert(job.id, place);
            self.hot.remove(&job.id);
        } else if self.is_queue_long && job.state == JobState::Queued {
            self.encode_whole(&job);
            self.hot.remove(&job.id);
        } else {
            let slot = self.hot.entry(job.id).or_default();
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
        if is_running(&job) || self.hot.get(&job.id).is_some_and(|slot| slot.changed.is_some()) {
            let slot = self.hot.entry(job.id).or_default();
            slot.job = Some(Box::new(job));
        }
    }

    /// Deletes the job.
    pub(super) fn delete(&mut self, id: JobId) {
        self.remove_taken(id);
        self.hot.remove(&id);
        self.wholes.remove(&id);
        self.states.remove(&id);
        self.deleted.insert(id);
    }

    /// Returns the approximate size of all changed rows, in bytes.
    pub(super) fn changed_bytes(&self) -> usize {
        self.changed_bytes
    }

    /// Returns all changed rows, and drops the jobs that do not run from memory.
    pub(super) fn take_changes(&mut self) -> Changes {
        self.changed_bytes = 0;
        let (mut buffer, deleted) = (take(&mut self.encoded), take(&mut self.deleted));
        let (old_wholes, old_states) = (take(&mut self.wholes), take(&mut self.states));
        self.states.reserve(old_states.len());
        let replaced = deleted.iter().chain(old_wholes.keys()).filter(|id| self.may_have_state_row(**id));
        let outdated: Vec<_> = replaced.map(|&id| (id, buffer.delete(&job_key(JOB_STATE, id)))).collect();
        self.last_stored = self.last_stored.max(old_wholes.keys().next_back().copied());
        self.last_with_state = self.last_with_state.max(old_states.keys().max().copied());
        let last_with_state = self.last_with_state;
        let (mut wholes, mut states) = (Vec::new(), Vec::new());
        self.hot.retain(|&id, slot| {
            let Some(job) = slot.job.as_deref() else { return false };
            match slot.changed.take() {
                None => return true,
                Some(Changed::Whole) => {
                    wholes.push((id, whole_row(&mut buffer, job)));
                    states.extend((Some(id) <= last_with_state).then(|| (id, buffer.delete(&job_key(JOB_STATE, id)))));
                }
                Some(Changed::State) => {
                    states.push((id, state_row(&mut buffer, job)));
                    self.last_with_state = self.last_with_state.max(Some(id));
                }
            }
            self.last_stored = self.last_stored.max(Some(id));
            is_running(job)
        });
        states.extend(old_states.into_iter().chain(outdated));
        wholes
            .extend(old_wholes.into_iter().chain(deleted.into_iter().map(|id| (id, buffer.delete(&job_key(JOB, id))))));
        for table in [&mut states, &mut wholes] {
            // The newest change of a row comes first, and stays.
            table.sort_by_key(|(id, _)| *id);
            table.dedup_by_key(|(id, _)| *id);
        }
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

    /// Returns the ids of the jobs that need no stored row, in order or in reverse.
    fn recent_ids(&self, range: RangeInclusive<JobId>, reverse: bool) -> impl Iterator<Item = JobId> {
        let hot = self.hot.range(range.clone()).filter(|(_, slot)| slot.job.is_some()).map(|(id, _)| *id);
        let mut hot = directed(hot, reverse).peekable();
        let mut encoded = directed(self.wholes.range(range).map(|(id, _)| *id), reverse).peekable();
        std::iter::from_fn(move || {
            let heads = hot.peek().into_iter().chain(encoded.peek()).copied();
            let id = if reverse { heads.max() } else { heads.min() }?;
            hot.next_if_eq(&id);
            encoded.next_if_eq(&id);
            Some(id)
        })
    }

    fn visit(
        &self,
        overlay: &Overlay,
        range: RangeInclusive<JobId>,
        newest_first: bool,
        mut visit: impl FnMut(&Job) -> bool,
    ) {
        let (from, after) = (job_key(JOB, *range.start()), [&job_key(JOB, *range.end())[..], &[0]].concat());
        let mut recent = self.recent_ids(range, newest_first).peekable();
        let mut states = StateScan::new(overlay, newest_first);
        let read = |id| self.in_memory(id).map(Cow::Borrowed).or_else(|| self.read(overlay, id).map(Cow::Owned));
        let mut going = true;
        overlay.scan(&from, &after, newest_first, |key, row| {
            let Some(id) = tables::job_of(key) else { return true };
            while going && let Some(id) = recent.next_if(|next| if newest_first { *next > id } else { *next < id }) {
                going = read(id).is_none_or(|job| visit(&job));
            }
            if going && !self.deleted.contains(&id) && recent.peek() != Some(&id) {
                going = self.decode(id, row, || states.take(id)).is_none_or(|job| visit(&job));
            }
            going
        });
        while going && let Some(id) = recent.next() {
            going = read(id).is_none_or(|job| visit(&job));
        }
    }

    fn read_cold(&self, overlay: &Overlay, id: JobId) -> Option<Box<Job>> {
        if let Some(place) = self.wholes.get(&id) {
            return self.decode(id, self.encoded.get(*place).1?, || None);
        }
        if Some(id) > self.last_stored || self.deleted.contains(&id) {
            return None;
        }
        self.decode(id, &overlay.read(&job_key(JOB, id))?, || overlay.read(&job_key(JOB_STATE, id)))
    }

    /// Decodes a whole row, and the newest state row of its job.
    fn decode(&self, id: JobId, row: &[u8], stored_state: impl FnOnce() -> Option<Vec<u8>>) -> Option<Box<Job>> {
        let recent_state = self.states.get(&id).and_then(|place| self.encoded.get(*place).1).map(<[u8]>::to_vec);
        let state = recent_state.or_else(|| self.may_have_state_row(id).then(stored_state)?);
        match job_rows::decode(&job_key(JOB, id), row, |_| state) {
            Ok(job) => Some(job),
            Err(error) => {
                tracing::error!(%id, %error, "can't decode a stored job");
                None
            }
        }
    }
}
