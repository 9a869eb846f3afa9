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

mod former_owners;
mod health;
mod last_success;
mod linked_runs;
mod merge;
mod no_success;
mod renames;
mod scheduled_runs;
mod status;

pub(in crate::ledger) use former_owners::predates;
pub use status::ScheduleStatus;

use crate::ledger::cluster::ClockError;
use crate::ledger::{Event, Ledger, LoadError};
use crate::planted::is_planted;
use crate::rows::{Overlay, Rows, tables};
use relais_protocol::alerts::alert::AlertEvent;
use relais_protocol::cluster::history::Stamp;
use relais_protocol::cluster::merge::TombstoneId;
use relais_protocol::codec;
use relais_protocol::feature::Feature;
use relais_protocol::fields::{Fields, field, of};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::{Job, JobPosition};
use relais_protocol::jobs::spec::OnConflict;
use relais_protocol::reason::{Reason, why};
use relais_protocol::record::{Outcome, Refusal};
use relais_protocol::schedules::run::{Health, MissedRuns, Run};
use relais_protocol::schedules::schedule::{
    DueSchedule, FIRINGS_KEPT, Firing, FiringCounts, FiringLog, FiringOutcome, Missed, SCHEDULES_MAX, Schedule,
    ScheduleName, ScheduleRow, ScheduleSet, UNFINISHED_JOBS_MAX,
};
use relais_protocol::services::deploy::DeployCause;
use relais_protocol::time::UnixMs;
use scheduled_runs::{NewRun, run_id};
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
    fn late_key(&self) -> Option<(UnixMs, ScheduleName)> {
        Some((self.log.health().late_at?, self.log.name.clone()))
    }

    fn correct_times(&mut self, error: ClockError, now: UnixMs) {
        self.row.created_at = error.correct(self.row.created_at, UnixMs(0));
        self.log.settled = self.log.settled.min(now);
    }
}

/// All schedules.
#[derive(Default)]
pub(in crate::ledger) struct Schedules {
    entries: BTreeMap<ScheduleName, Entry>,
    /// The current name for each former one.
    renames: BTreeMap<String, ScheduleName>,
    changed_rows: BTreeSet<ScheduleName>,
    changed_logs: BTreeSet<ScheduleName>,
    /// The schedules by the time at which they become late.
    late: BTreeSet<(UnixMs, ScheduleName)>,
    /// The runs of which a job or group has ended or was retried in this entry, with the id of that.
    changed_runs: Vec<(Run, JobId)>,
}

impl Schedules {
    pub(in crate::ledger) fn load(rows: &dyn Rows) -> Result<Self, LoadError> {
        let name = |row: &ScheduleRow| row.schedule.name.clone();
        let schedules = tables::load_table(rows, tables::SCHEDULE, name)?;
        let mut logs = tables::load_table(rows, tables::FIRINGS, |log: &FiringLog| log.name.clone())?;
        // Both rows are always written together, so a schedule without a log is invalid.
        let entry = |(name, row)| logs.remove(&name).map(|log| (name, Entry { row, log }));
        let entries: BTreeMap<_, _> = schedules.into_iter().filter_map(entry).collect();
        let mut loaded =
            Self { late: entries.values().filter_map(Entry::late_key).collect(), entries, ..Self::default() };
        loaded.index_renames();
        Ok(loaded)
    }

    /// Returns the schedule that becomes late first, with that time.
    pub(in crate::ledger) fn next_late(&self) -> Option<&(UnixMs, ScheduleName)> {
        self.late.first()
    }

    fn set_health(&mut self, name: &ScheduleName, health: Health, stamp: Stamp) {
        let name = &self.resolve(name).clone();
        self.unindex(name);
        if let Some(log) = self.log(name, stamp) {
            log.fields.set(field::Health(health));
            self.late.extend(health.late_at.map(|at| (at, name.clone())));
        }
    }

    fn unindex(&mut self, name: &ScheduleName) {
        if let Some(key) = self.entries.get(name).and_then(Entry::late_key) {
            self.late.remove(&key);
        }
    }

    pub(in crate::ledger) fn all(&self) -> impl Iterator<Item = (&ScheduleRow, &FiringLog)> {
        self.entries.values().map(|entry| (&entry.row, &entry.log))
    }

    fn find(&self, name: &ScheduleName) -> Option<(&ScheduleRow, &FiringLog)> {
        self.entries.get(self.resolve(name)).map(|entry| (&entry.row, &entry.log))
    }

    pub(in crate::ledger) fn changed_bytes(&self) -> usize {
        let specs = self.changed_rows.iter().filter_map(|name| self.entries.get(name));
        specs.map(|entry| LOG_BYTES + entry.row.schedule.job.input_bytes()).sum::<usize>()
            + self.changed_logs.len() * LOG_BYTES
    }

    pub(in crate::ledger) fn write_changed(&mut self, overlay: &mut Overlay) {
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
    pub(in crate::ledger) fn correct_times(
        &mut self,
        error: ClockError,
        now: UnixMs,
        stamp: Stamp,
    ) -> Vec<ScheduleName> {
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
        self.unindex(&name);
        self.late.extend(entry.late_key());
        let affects_renames = !entry.row.former_names().is_empty() || self.renames.contains_key(name.as_str());
        self.entries.insert(name, entry);
        if affects_renames {
            self.index_renames();
        }
    }

    fn remove(&mut self, name: &ScheduleName) -> Option<Entry> {
        self.changed_rows.insert(name.clone());
        self.changed_logs.insert(name.clone());
        self.unindex(name);
        let removed = self.entries.remove(name)?;
        if !self.renames.is_empty() {
            self.index_renames();
        }
        Some(removed)
    }

    /// Returns the log for a change. `stamp` marks it as changed.
    fn log(&mut self, name: &ScheduleName, stamp: Stamp) -> Option<&mut FiringLog> {
        let name = self.resolve(name).clone();
        let log = &mut self.entries.get_mut(&name)?.log;
        self.changed_logs.insert(name);
        log.changed = stamp;
        Some(log)
    }

    /// Checks the logs. Returns a description of the violation. Because of a wrong clock, scheduled times up to
    /// `fired_until` may have created their jobs too early.
    pub(in crate::ledger) fn check(&self, fired_until: UnixMs) -> Option<String> {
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

    /// Notes that `part`, a job or group of a run, has ended or was retried.
    pub(in crate::ledger) fn run_changed(&mut self, run: Run, part: JobId) {
        self.changed_runs.push((run, part));
    }
}

impl Ledger {
    /// Creates or changes a schedule. A new schedule begins with the next scheduled time. If the times of an existing
    /// schedule stay the same, none of them is lost. Setting equal values changes nothing.
    pub(in crate::ledger) fn set_schedule(&mut self, set: ScheduleSet) -> Outcome {
        let (now, stamp) = (self.now(), self.stamp());
        let ScheduleSet { mut schedule, paused } = set;
        self.set_service_version(&mut schedule);
        if schedule.job.role().takes_slot() && !self.knows_kind_of(&schedule.job) {
            return Outcome::Refused(Refusal::UnknownKind(schedule.job.kind));
        }
        if self.lacks_file(&schedule.job) {
            return Outcome::Refused(Refusal::FileMissing);
        }
        let Some(mut entry) = self.schedules.entries.get(&schedule.name).cloned() else {
            if self.schedules.find(&schedule.name).is_some() {
                return Outcome::Refused(Refusal::PremiseChanged);
            }
            if self.schedules.entries.len() >= SCHEDULES_MAX {
                return Outcome::Refused(Refusal::TooManySchedules);
            }
            let name = schedule.name.clone();
            let paused = paused.unwrap_or(false);
            let fields = self.set_now(None);
            let mut row = ScheduleRow { schedule, paused, created_at: now, defined: stamp, changed: stamp, fields };
            self.record_definition(&mut row, DeployCause::Create);
            self.store_schedule(Entry { row, log: empty_log(name, now, stamp) });
            return Outcome::Done;
        };
        let paused = paused.unwrap_or(entry.row.paused);
        let (old, new) = (&entry.row.schedule, &schedule);
        if old == new && paused == entry.row.paused {
            return Outcome::Done;
        }
        let name = new.name.clone();
        if !old.has_same_times(new) || entry.row.paused {
            entry.log.settled = entry.log.settled.max(now);
        }
        let fields = self.set_now(Some(&entry.row.fields));
        entry.row = ScheduleRow { schedule, paused, defined: stamp, changed: stamp, fields, ..entry.row };
        self.record_definition(&mut entry.row, DeployCause::Change);
        entry.log.changed = stamp;
        self.store_schedule(entry);
        self.review_health(&name);
        Outcome::Done
    }

    pub(in crate::ledger) fn remove_schedule(&mut self, name: &ScheduleName) -> Outcome {
        let Some(removed) = self.schedules.remove(name) else {
            return Outcome::Refused(Refusal::NoSuchSchedule);
        };
        removed.row.jobs_with_files().iter().for_each(|job| self.release_files(job));
        self.release_runs_of(&removed.row.schedule, &removed.log);
        self.close_alerts_of(&Self::subject_of_definition(&removed.row.schedule), &why::deleted());
        self.lift_silence_of_deleted(Self::subject_of_definition(&removed.row.schedule));
        self.add_tombstone(TombstoneId::Schedule { number: name.number(), up_to: self.stamp() });
        self.delete_documents_without_owner();
        self.follow_renames();
        self.events.push(Event::Schedule(name.clone()));
        Outcome::Done
    }

    /// Pauses or resumes a schedule. Scheduled times during a pause are skipped and do not count as missed.
    pub(in crate::ledger) fn pause_schedule(&mut self, name: &ScheduleName, on: bool) -> Outcome {
        let (now, stamp) = (self.now(), self.stamp());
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
        self.review_health(name);
        Outcome::Done
    }

    /// Stores the row of a service that somebody has restarted or rolled back.
    pub(in crate::ledger) fn redefine_schedule(&mut self, mut row: ScheduleRow) {
        row.defined = self.stamp();
        row.fields = self.set_now(Some(&row.fields));
        self.update_schedule(row);
    }

    /// Stores a row that the ledger itself has changed. In a merge, any change by a person beats it.
    pub(in crate::ledger) fn update_schedule(&mut self, row: ScheduleRow) {
        let Some((_, log)) = self.schedules.find(&row.schedule.name) else { return };
        let changed = self.stamp();
        let log = FiringLog { changed, ..log.clone() };
        self.store_schedule(Entry { row: ScheduleRow { changed, ..row }, log });
    }

    /// Creates a job of the schedule at once, by request. This works for paused schedules, too. The overlap policy
    /// still applies.
    pub(in crate::ledger) fn trigger_schedule(
        &mut self,
        position: JobPosition,
        name: &ScheduleName,
        job: JobId,
        by: String,
        given: &Fields<of::Trigger>,
    ) -> Outcome {
        let found = self.schedules.find(name).map(|(row, _)| row.schedule.clone());
        let Some(mut schedule) = found.filter(|schedule| schedule.definition().has_runs()) else {
            return Outcome::Refused(Refusal::NoSuchSchedule);
        };
        let by = renames::starter_after_rename(by, name, &schedule.name);
        let name = &schedule.name.clone();
        let (id, now, time) = (run_id(&schedule, job), self.now(), given.time().copied());
        let body_hash = self.adapt_to_trigger(&mut schedule, given);
        if let Some(known) = self.jobs.read(&self.overlay, id) {
            return Outcome::Submitted { id, deduplicated: true, state: known.state.name() };
        }
        if let Some(known) =
            self.groups.find_submitted(id).or_else(|| self.find_by_idempotency_key(&schedule.job, body_hash))
        {
            return known;
        }
        if let Some(open) = self.resolve_overlap(name, schedule.overlap) {
            return Outcome::Refused(Refusal::Overlaps(open));
        }
        // The log must not show the end of another job as that of this run.
        if let Some(holder) = self.holder_in_place_of(&schedule, id) {
            return match holder.spec.queue == schedule.job.queue {
                true => Outcome::Submitted { id: holder.id, deduplicated: true, state: holder.state.name() },
                false => Outcome::Refused(Refusal::UniqueHeld(holder.id)),
            };
        }
        let new = NewRun { id, time: time.unwrap_or(now), by: Some(by), body_hash };
        let answer = self.create_scheduled_run(position, &schedule, &new);
        // A backfill would push all other runs out of the log, and would count as an earlier run of the next one.
        if let Some(outcome) = created(&answer).filter(|_| given.backfill().is_none()) {
            let fields = time.map(field::Time).into_iter().collect();
            self.log_firing(name, Firing { scheduled_at: now, by_hand: new.by, at: now, outcome, fields });
        }
        answer
    }

    /// Creates the job of a scheduled time.
    pub(in crate::ledger) fn fire_schedule(&mut self, position: JobPosition, fire: DueSchedule) -> Outcome {
        let Some(schedule) = self.schedule_if_due(&fire).cloned() else {
            return Outcome::Refused(Refusal::ScheduledTimeHandled);
        };
        // Even a time that is only seconds late may have run in the cluster before a restore.
        if schedule.missed == Missed::Skip && self.is_before_restore(fire.scheduled_at) {
            return self.record_missed(fire, 1);
        }
        let (name, time) = (&fire.name, fire.scheduled_at);
        self.mark_settled(&fire);
        let id = run_id(&schedule, self.job_of(&fire));
        if self.was_fired_early(&fire, id) {
            return Outcome::Refused(Refusal::ScheduledTimeHandled);
        }
        self.owe(name, time);
        self.expire_backlog(&schedule);
        let earlier_run = self.resolve_overlap(name, schedule.overlap);
        if earlier_run.is_none()
            && let Some(holder) = self.holder_in_place_of(&schedule, id)
        {
            self.skip_for_key(&schedule, time, &holder);
            return Outcome::Done;
        }

        let (answer, outcome) = match earlier_run {
            Some(open) => (Outcome::Done, FiringOutcome::Skipped(open)),
            None => {
                let answer =
                    self.create_scheduled_run(position, &schedule, &NewRun { id, time, by: None, body_hash: 0 });
                let outcome = created(&answer).unwrap_or(FiringOutcome::Refused);
                (answer, outcome)
            }
        };
        let (at, fields) = (self.now(), Fields::default());
        self.log_firing(name, Firing { scheduled_at: time, by_hand: None, at, outcome, fields });
        match answer {
            Outcome::Submitted { id, state, .. } => Outcome::Submitted { id, deduplicated: false, state },
            Outcome::Refused(refusal) if self.entry_has(Feature::ScheduleRuns) => {
                self.count_failure(name, time);
                self.alert_on_time(name, time, AlertEvent::Failed, self.alert_cause(why_refused(&refusal)));
                Outcome::Done
            }
            _ => Outcome::Done,
        }
    }

    /// Returns the job with which a submit of the run `id` would be answered, because that job holds its unique key.
    fn holder_in_place_of(&self, schedule: &Schedule, id: JobId) -> Option<Job> {
        let returns_holder = schedule.job.options().unique.as_ref()?.on_conflict == OnConflict::Return;
        let is_new = || self.state_of_work(id).is_none();
        self.holder_of_key(&schedule.job).filter(|_| returns_holder && self.entry_has(Feature::KeyScopes) && is_new())
    }

    /// A job of the same queue has presumably done the same work. One of another queue has not, so somebody must hear of it.
    fn skip_for_key(&mut self, schedule: &Schedule, time: UnixMs, holder: &Job) {
        let name = &schedule.name;
        let is_of_other_queue = holder.spec.queue != schedule.job.queue;
        let (outcome, fields) = (FiringOutcome::Skipped(holder.id), Fields::of(field::KeyHeld(is_of_other_queue)));
        self.log_firing(name, Firing { scheduled_at: time, by_hand: None, at: self.now(), outcome, fields });

        if is_of_other_queue {
            let reason = why::run_skipped(time, why::unique_key_was_held_elsewhere());
            self.count_failure(name, time);
            self.alert_on_time(name, time, AlertEvent::Failed, self.alert_cause(reason));
        }
    }

    /// Records that `count` scheduled times, up to this one, were missed because there was no dispatcher.
    pub(in crate::ledger) fn record_missed(&mut self, fire: DueSchedule, count: u64) -> Outcome {
        if self.schedule_if_due(&fire).is_none() {
            return Outcome::Refused(Refusal::ScheduledTimeHandled);
        }
        self.mark_settled(&fire);
        let DueSchedule { name, scheduled_at, mut fields, .. } = fire;
        let first = fields.time().copied().unwrap_or(scheduled_at);
        if self.entry_has(Feature::MissingWork) {
            // The record lacks the details if it was proposed just before an upgrade was finished.
            let known = fields.missed_runs().cloned();
            let missed = known.unwrap_or_else(|| MissedRuns { count, times: [first, scheduled_at].into() });
            fields.remove::<field::MissedRuns>();
            self.alert_on_missed_runs(&name, missed);
        } else {
            self.owe(&name, first);
        }
        let (at, outcome) = (self.now(), FiringOutcome::Missed(count));
        self.log_firing(&name, Firing { scheduled_at, by_hand: None, at, outcome, fields });
        Outcome::Done
    }

    /// Returns the schedule of a scheduled time, unless that is settled or the schedule has changed.
    fn schedule_if_due(&self, fire: &DueSchedule) -> Option<&Schedule> {
        let (row, log) = self.schedules.find(&fire.name)?;
        // The dispatcher proposed this record before its clock was corrected.
        let is_future =
            self.corrects_time() && fire.scheduled_at > self.now() && fire.scheduled_at <= self.ahead_until();
        let is_due = !row.paused && row.defined == fire.of && fire.scheduled_at > log.settled && !is_future;
        is_due.then_some(&row.schedule)
    }

    /// Returns whether the job of this time was already created too early because of a wrong clock.
    fn was_fired_early(&self, fire: &DueSchedule, id: JobId) -> bool {
        if fire.scheduled_at > self.ahead_until() || !self.corrects_time() {
            return false;
        }
        let has_job = |firing: &Firing| {
            firing.scheduled_at == fire.scheduled_at
                && firing.by_hand.is_none()
                && matches!(firing.outcome, FiringOutcome::Job(_))
        };
        let is_logged = self.schedules.find(&fire.name).is_some_and(|(_, log)| log.firings.iter().any(has_job));
        is_logged || self.state_of_work(id).is_some()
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
        if is_planted("cron-slot-in-memory") { JobId(job.0 ^ u128::from(self.dispatcher_term().epoch.0)) } else { job }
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
            && !log.waiting().contains(&id)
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

        let before = self.schedules.find(name).map(|(row, _)| row.jobs_with_files()).unwrap_or_default();
        entry.row.jobs_with_files().iter().for_each(|job| self.use_files(job));
        before.iter().for_each(|job| self.release_files(job));

        self.schedules.insert(entry);
        self.follow_renames();
    }

    /// Returns when the last pause of the cluster ended.
    #[must_use]
    pub fn resumed_at(&self) -> UnixMs {
        self.setting_row("paused").and_then(|row| row.fields.set_at().copied()).unwrap_or(UnixMs(0))
    }

    /// Returns all schedules and their logs, by name.
    pub fn schedules(&self) -> impl Iterator<Item = (&ScheduleRow, &FiringLog)> {
        self.schedules.all()
    }

    /// Returns a schedule and its log, by its current name or a former one.
    #[must_use]
    pub fn schedule(&self, name: &ScheduleName) -> Option<(&ScheduleRow, &FiringLog)> {
        self.schedules.find(name)
    }
}

/// Returns the outcome of a firing whose submit has this answer, unless that was refused.
fn created(answer: &Outcome) -> Option<FiringOutcome> {
    match answer {
        Outcome::Submitted { id, .. } => Some(FiringOutcome::Job(*id)),
        Outcome::Grouped { id, .. } => Some(FiringOutcome::Job(id.as_job())),
        _ => None,
    }
}

fn why_refused(refusal: &Refusal) -> Reason {
    why::job_rejected(match refusal {
        Refusal::UniqueHeld(_) => why::unique_key_held(),
        Refusal::NoNodeMatches => why::no_online_node_matches(),
        Refusal::UnknownKind(_) => why::unknown_kind(),
        Refusal::FileMissing => why::schedule_file_missing(),
        _ => why::id_taken(),
    })
}

fn empty_log(name: ScheduleName, settled: UnixMs, changed: Stamp) -> FiringLog {
    FiringLog {
        name,
        settled,
        open: Vec::new(),
        counts: FiringCounts::default(),
        firings: Vec::new(),
        changed,
        fields: Fields::default(),
    }
}
