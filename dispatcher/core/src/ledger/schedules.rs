//! Schedules: create, change, pause and remove them, and create their jobs.
//!
//! The ledger never parses a cron expression, because two releases could interpret it differently. Instead, the
//! dispatcher proposes a record for each scheduled time
//! ([`Record::ScheduleFired`](relais_protocol::record::Record::ScheduleFired)). Applying it marks the time as
//! *settled*. Records for settled or earlier times are ignored. So no job is created twice if a record is repeated, if
//! two dispatchers propose the same time, or if the clock is set back.
//!
//! The record also names the version of the schedule from which the time was calculated. If the schedule has changed
//! since, the record is ignored, and the dispatcher calculates the time again.

use super::clock::ClockError;
use super::merge::join::{join_logs, join_schedules};
use super::tables;
use super::{Event, Ledger, LoadError};
use crate::planted::is_planted;
use crate::rows::{Overlay, Rows};
use relais_protocol::codec;
use relais_protocol::history::Stamp;
use relais_protocol::ids::JobId;
use relais_protocol::job::JobPosition;
use relais_protocol::merge::{Merged, TombstoneId};
use relais_protocol::record::{Outcome, Refusal, Submit};
use relais_protocol::schedule::{
    DueSchedule, FIRINGS_KEPT, Firing, FiringCounts, FiringLog, FiringOutcome, Overlap, SCHEDULES_MAX, ScheduleName,
    ScheduleRow, ScheduleSet, UNFINISHED_JOBS_MAX,
};
use relais_protocol::spec::JobSpec;
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};

/// The approximate size of a schedule's log, in bytes.
const LOG_BYTES: usize = 4_000;

/// A schedule and the log of its scheduled times. They are separate rows, because the log changes much more often.
#[derive(Clone, Debug)]
struct Entry {
    row: ScheduleRow,
    log: FiringLog,
}

impl Entry {
    fn correct_times(&mut self, error: ClockError, now: UnixMs) {
        self.row.created_at = error.correct(self.row.created_at, UnixMs(0));
        self.log.settled = self.log.settled.min(now);
    }
}

/// All schedules.
#[derive(Default)]
pub(super) struct Schedules {
    entries: BTreeMap<ScheduleName, Entry>,
    changed_rows: BTreeSet<ScheduleName>,
    changed_logs: BTreeSet<ScheduleName>,
}

impl Schedules {
    pub(super) fn load(rows: &dyn Rows) -> Result<Self, LoadError> {
        let name = |row: &ScheduleRow| row.schedule.name.clone();
        let schedules = tables::load_table(rows, tables::SCHEDULE, name)?;
        let mut logs = tables::load_table(rows, tables::FIRINGS, |log: &FiringLog| log.name.clone())?;
        // Both rows are always written together, so a schedule without a log is invalid.
        let entry = |(name, row)| logs.remove(&name).map(|log| (name, Entry { row, log }));
        Ok(Self { entries: schedules.into_iter().filter_map(entry).collect(), ..Self::default() })
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (&ScheduleRow, &FiringLog)> {
        self.entries.values().map(|entry| (&entry.row, &entry.log))
    }

    pub(super) fn find(&self, name: &ScheduleName) -> Option<(&ScheduleRow, &FiringLog)> {
        self.entries.get(name).map(|entry| (&entry.row, &entry.log))
    }

    pub(super) fn changed_bytes(&self) -> usize {
        let specs = self.changed_rows.iter().filter_map(|name| self.entries.get(name));
        specs.map(|entry| LOG_BYTES + entry.row.schedule.job.input_bytes()).sum::<usize>()
            + self.changed_logs.len() * LOG_BYTES
    }

    pub(super) fn write_changed(&mut self, overlay: &mut Overlay) {
        for name in std::mem::take(&mut self.changed_rows) {
            let row = self.entries.get(&name).map(|entry| codec::encode(codec::FORMAT, &entry.row));
            overlay.write(tables::key(tables::SCHEDULE, name.as_str().as_bytes()), row);
        }
        for name in std::mem::take(&mut self.changed_logs) {
            let log = self.entries.get(&name).map(|entry| codec::encode(codec::FORMAT, &entry.log));
            overlay.write(tables::key(tables::FIRINGS, name.as_str().as_bytes()), log);
        }
    }

    /// Corrects the times of schedules after the clock was ahead. Scheduled times after `now` are no longer settled.
    /// Returns the names of the schedules that changed.
    pub(super) fn correct_times(&mut self, error: ClockError, now: UnixMs, stamp: Stamp) -> Vec<ScheduleName> {
        let mut corrected = Vec::new();
        for (name, entry) in &mut self.entries {
            if entry.log.settled > now || entry.row.created_at >= error.since {
                entry.correct_times(error, now);
                (entry.row.changed, entry.log.changed) = (stamp, stamp);
                corrected.push(name.clone());
            }
        }
        self.changed_rows.extend(corrected.iter().cloned());
        self.changed_logs.extend(corrected.iter().cloned());
        corrected
    }

    fn insert(&mut self, entry: Entry) {
        let name = entry.row.schedule.name.clone();
        self.changed_rows.insert(name.clone());
        self.changed_logs.insert(name.clone());
        self.entries.insert(name, entry);
    }

    fn remove(&mut self, name: &ScheduleName) -> Option<Entry> {
        self.changed_rows.insert(name.clone());
        self.changed_logs.insert(name.clone());
        self.entries.remove(name)
    }

    /// Returns the log for a change. `stamp` marks it as changed.
    fn log(&mut self, name: &ScheduleName, stamp: Stamp) -> Option<&mut FiringLog> {
        let log = &mut self.entries.get_mut(name)?.log;
        self.changed_logs.insert(name.clone());
        log.changed = stamp;
        Some(log)
    }

    /// Checks the logs. Returns a description of the violation. Because of a wrong clock, scheduled times up to
    /// `fired_until` may have created their jobs too early.
    pub(super) fn check(&self, fired_until: UnixMs) -> Option<String> {
        let wrong = |entry: &&Entry| {
            let log = &entry.log;
            let in_order = log.firings.windows(2).all(|pair| pair[0].key() < pair[1].key());
            let settled =
                log.firings.iter().all(|f| f.by_hand.is_some() || f.scheduled_at <= log.settled.max(fired_until));
            let open = log.open.windows(2).all(|pair| pair[0] < pair[1]) && log.open.len() <= UNFINISHED_JOBS_MAX;
            !(in_order && settled && open && log.firings.len() <= FIRINGS_KEPT)
        };
        let entry = self.entries.values().find(wrong)?;
        Some(format!("the log of schedule {} is inconsistent: {:?}", entry.log.name, entry.log))
    }
}

impl Ledger {
    /// Creates or changes a schedule. A new schedule begins with the next scheduled time. If the times of an existing
    /// schedule stay the same, none of them is lost. Setting equal values changes nothing.
    pub(super) fn set_schedule(&mut self, set: ScheduleSet) -> Outcome {
        let (now, stamp) = (self.head.now, self.stamp());
        let ScheduleSet { schedule, paused } = set;
        if !self.is_known_kind(&schedule.job.kind) {
            return Outcome::Refused(Refusal::UnknownKind(schedule.job.kind));
        }
        if self.lacks_file(&schedule.job) {
            return Outcome::Refused(Refusal::FileMissing);
        }
        let Some(mut entry) = self.schedules.entries.get(&schedule.name).cloned() else {
            if self.schedules.entries.len() >= SCHEDULES_MAX {
                return Outcome::Refused(Refusal::TooManySchedules);
            }
            let name = schedule.name.clone();
            let paused = paused.unwrap_or(false);
            let fields = self.set_now(None);
            let row = ScheduleRow { schedule, paused, created_at: now, defined: stamp, changed: stamp, fields };
            self.store_schedule(Entry { row, log: empty_log(name, now, stamp) });
            return Outcome::Done;
        };
        let paused = paused.unwrap_or(entry.row.paused);
        let (old, new) = (&entry.row.schedule, &schedule);
        if old == new && paused == entry.row.paused {
            return Outcome::Done;
        }
        let times_changed = (&old.cron, &old.time_zone) != (&new.cron, &new.time_zone);
        if times_changed || entry.row.paused {
            entry.log.settled = entry.log.settled.max(now);
        }
        let fields = self.set_now(Some(&entry.row.fields));
        entry.row = ScheduleRow { schedule, paused, defined: stamp, changed: stamp, fields, ..entry.row };
        entry.log.changed = stamp;
        self.store_schedule(entry);
        Outcome::Done
    }

    pub(super) fn remove_schedule(&mut self, name: &ScheduleName) -> Outcome {
        let Some(removed) = self.schedules.remove(name) else {
            return Outcome::Refused(Refusal::NoSuchSchedule);
        };
        self.release_files(&removed.row.schedule.job);
        self.add_tombstone(TombstoneId::Schedule { number: name.number(), up_to: self.stamp() });
        self.delete_documents_without_owner();
        self.events.push(Event::Schedule(name.clone()));
        Outcome::Done
    }

    /// Pauses or resumes a schedule. Scheduled times during a pause are skipped and do not count as missed.
    pub(super) fn pause_schedule(&mut self, name: &ScheduleName, on: bool) -> Outcome {
        let (now, stamp) = (self.head.now, self.stamp());
        let Some(mut entry) = self.schedules.entries.get(name).cloned() else {
            return Outcome::Refused(Refusal::NoSuchSchedule);
        };
        if entry.row.paused == on {
            return Outcome::Done;
        }
        if entry.row.paused {
            entry.log.settled = entry.log.settled.max(now);
        }
        (entry.row.paused, entry.row.defined, entry.row.changed, entry.log.changed) = (on, stamp, stamp, stamp);
        entry.row.fields = self.set_now(Some(&entry.row.fields));
        self.store_schedule(entry);
        Outcome::Done
    }

    /// Creates a job of the schedule at once, by request. This works for paused schedules, too. The overlap policy
    /// still applies.
    pub(super) fn trigger_schedule(
        &mut self,
        position: JobPosition,
        name: &ScheduleName,
        job: JobId,
        by: String,
    ) -> Outcome {
        let Some((row, _)) = self.schedules.find(name) else {
            return Outcome::Refused(Refusal::NoSuchSchedule);
        };
        let (spec, overlap) = (row.schedule.job.clone(), row.schedule.overlap);
        if let Some(known) = self.jobs.read(&self.overlay, job) {
            return Outcome::Submitted { id: job, deduplicated: true, state: known.state.name() };
        }
        if let Some(open) = self.resolve_overlap(name, overlap) {
            return Outcome::Refused(Refusal::Overlaps(open));
        }
        let outcome = self.create_job(position, job, spec, by.clone());
        if let Outcome::Submitted { id, .. } = outcome {
            let now = self.head.now;
            self.log_firing(
                name,
                Firing { scheduled_at: now, by_hand: Some(by), at: now, outcome: FiringOutcome::Job(id) },
            );
        }
        outcome
    }

    /// Creates the job of a scheduled time.
    pub(super) fn fire_schedule(&mut self, position: JobPosition, fire: DueSchedule) -> Outcome {
        let Some((spec, overlap)) = self.job_if_due(&fire) else {
            return Outcome::Refused(Refusal::ScheduledTimeHandled);
        };
        self.mark_settled(&fire);
        if self.was_fired_early(&fire) {
            return Outcome::Refused(Refusal::ScheduledTimeHandled);
        }
        let outcome = match self.resolve_overlap(&fire.name, overlap) {
            Some(open) => FiringOutcome::Skipped(open),
            None => match self.create_job(position, self.job_of(&fire), spec, format!("schedule/{}", fire.name)) {
                Outcome::Submitted { id, .. } => FiringOutcome::Job(id),
                _ => FiringOutcome::Refused,
            },
        };
        let done = match outcome {
            FiringOutcome::Job(id) => self.jobs.read(&self.overlay, id).map(|job| job.state.name()),
            _ => None,
        };
        let answer = match (&outcome, done) {
            (FiringOutcome::Job(id), Some(state)) => Outcome::Submitted { id: *id, deduplicated: false, state },
            _ => Outcome::Done,
        };
        self.log_firing(
            &fire.name,
            Firing { scheduled_at: fire.scheduled_at, by_hand: None, at: self.head.now, outcome },
        );
        answer
    }

    /// Records that `count` scheduled times, up to this one, were missed because there was no dispatcher.
    pub(super) fn record_missed(&mut self, fire: DueSchedule, count: u64) -> Outcome {
        if self.job_if_due(&fire).is_none() {
            return Outcome::Refused(Refusal::ScheduledTimeHandled);
        }
        self.mark_settled(&fire);
        let at = self.head.now;
        self.log_firing(
            &fire.name,
            Firing { scheduled_at: fire.scheduled_at, by_hand: None, at, outcome: FiringOutcome::Missed(count) },
        );
        Outcome::Done
    }

    /// Returns the job and the overlap policy of a scheduled time, unless it is settled or the schedule has changed.
    fn job_if_due(&self, fire: &DueSchedule) -> Option<(JobSpec, Overlap)> {
        let (row, log) = self.schedules.find(&fire.name)?;
        // The dispatcher proposed this record before its clock was corrected.
        let is_future =
            self.corrects_time() && fire.scheduled_at > self.head.now && fire.scheduled_at <= self.ahead_until();
        let is_due = !row.paused && row.defined == fire.of && fire.scheduled_at > log.settled && !is_future;
        is_due.then(|| (row.schedule.job.clone(), row.schedule.overlap))
    }

    /// Returns whether the job of this time was already created too early because of a wrong clock.
    fn was_fired_early(&self, fire: &DueSchedule) -> bool {
        if fire.scheduled_at > self.ahead_until() || !self.corrects_time() {
            return false;
        }
        let has_job = |firing: &Firing| {
            firing.scheduled_at == fire.scheduled_at
                && firing.by_hand.is_none()
                && matches!(firing.outcome, FiringOutcome::Job(_))
        };
        let is_logged = self.schedules.find(&fire.name).is_some_and(|(_, log)| log.firings.iter().any(has_job));
        is_logged || self.jobs.read(&self.overlay, self.job_of(fire)).is_some()
    }

    fn mark_settled(&mut self, fire: &DueSchedule) {
        if is_planted("cron-slot-in-memory") {
            return;
        }
        let stamp = self.stamp();
        if let Some(log) = self.schedules.log(&fire.name, stamp) {
            log.settled = fire.scheduled_at;
        }
    }

    fn job_of(&self, fire: &DueSchedule) -> JobId {
        let job = fire.name.job_of(fire.scheduled_at);
        // Simulates a bug: an id that does not follow from the scheduled time.
        if is_planted("cron-slot-in-memory") {
            JobId(job.0 ^ u128::from(self.head.dispatcher_term.epoch.0))
        } else {
            job
        }
    }

    /// Applies the overlap policy before a new job is created. Returns the unfinished job that prevents it, if any.
    fn resolve_overlap(&mut self, name: &ScheduleName, overlap: Overlap) -> Option<JobId> {
        if overlap == Overlap::Allow {
            return None;
        }
        let known = self.schedules.find(name).map(|(_, log)| log.open.clone()).unwrap_or_default();
        let is_unfinished = |id: &JobId| self.jobs.read(&self.overlay, *id).is_some_and(|job| !job.state.is_terminal());
        let open: Vec<JobId> = known.into_iter().filter(is_unfinished).collect();
        let stamp = self.stamp();
        if let Some(log) = self.schedules.log(name, stamp) {
            log.open.clone_from(&open);
        }
        if overlap == Overlap::Forbid {
            return open.last().copied();
        }
        for id in open {
            self.cancel(id, format!("schedule {name} replaces it"));
        }
        None
    }

    fn create_job(&mut self, position: JobPosition, id: JobId, spec: JobSpec, submitted_by: String) -> Outcome {
        self.submit(position, Submit { id, spec, body_hash: 0, submitted_by })
    }

    /// Adds an event to the log of a schedule.
    fn log_firing(&mut self, name: &ScheduleName, firing: Firing) {
        let stamp = self.stamp();
        let Some(log) = self.schedules.log(name, stamp) else { return };
        let counts = &mut log.counts;
        match (&firing.outcome, &firing.by_hand) {
            (FiringOutcome::Job(_), None) => counts.fired += 1,
            (FiringOutcome::Job(_), Some(_)) => counts.by_hand += 1,
            (FiringOutcome::Skipped(_), _) => counts.skipped += 1,
            (FiringOutcome::Missed(count), _) => counts.missed = counts.missed.saturating_add(*count),
            (FiringOutcome::Refused, _) => counts.refused += 1,
        }
        if let FiringOutcome::Job(id) = firing.outcome
            && let Err(position) = log.open.binary_search(&id)
        {
            log.open.insert(position, id);
            let surplus = log.open.len().saturating_sub(UNFINISHED_JOBS_MAX);
            log.open.drain(..surplus);
        }
        match log.firings.binary_search_by_key(&firing.key(), Firing::key) {
            Ok(position) => log.firings[position] = firing,
            Err(position) => log.firings.insert(position, firing),
        }
        let surplus = log.firings.len().saturating_sub(FIRINGS_KEPT);
        log.firings.drain(..surplus);
    }

    fn store_schedule(&mut self, entry: Entry) {
        let name = &entry.row.schedule.name;
        self.events.push(Event::Schedule(name.clone()));
        self.use_files(&entry.row.schedule.job);
        if let Some(before) = self.schedules.entries.get(name).filter(|before| before.row.schedule.job.needs_files()) {
            let before = before.row.schedule.job.clone();
            self.release_files(&before);
        }
        self.schedules.insert(entry);
    }

    pub(super) fn merge_schedule(&mut self, row: ScheduleRow, log: FiringLog, since: Stamp, merged: &mut Merged) {
        let name = row.schedule.name.clone();
        if self.tombstones.has_schedule(&name, row.defined) {
            return;
        }
        let stamp = self.stamp();
        let joined = match self.schedules.entries.get(&name) {
            None => Entry { row, log },
            Some(own) => {
                let both_changed = own.row.defined > since && row.defined > since && own.row.defined != row.defined;
                let mut joined = Entry { row: join_schedules(&own.row, &row), log: join_logs(&own.log, &log) };
                (joined.row.changed, joined.log.changed) = (own.row.changed, own.log.changed);
                let is_news = joined.row != own.row || joined.log != own.log;
                if both_changed {
                    self.note_conflict(format_args!("schedule `{name}`"), &joined.row.fields, merged);
                }
                if !is_news {
                    return;
                }
                joined
            }
        };
        let Entry { row, log } = joined;
        let row = ScheduleRow { changed: stamp, ..row };
        self.store_schedule(Entry { row, log: FiringLog { changed: stamp, ..log } });
    }

    /// Removes a schedule that the other side of a split removed, unless it was changed here later.
    pub(super) fn merge_schedule_removal(&mut self, number: u128, up_to: Stamp) {
        let removed = |entry: &&Entry| entry.row.schedule.name.number() == number && entry.row.defined <= up_to;
        let name = self.schedules.entries.values().find(removed).map(|entry| entry.row.schedule.name.clone());
        if let Some(removed) = name.and_then(|name| self.schedules.remove(&name)) {
            self.release_files(&removed.row.schedule.job);
            self.events.push(Event::Schedule(removed.row.schedule.name));
        }
    }
}

fn empty_log(name: ScheduleName, settled: UnixMs, changed: Stamp) -> FiringLog {
    FiringLog { name, settled, open: Vec::new(), counts: FiringCounts::default(), firings: Vec::new(), changed }
}
