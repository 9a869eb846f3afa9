//! Finds schedules that are due and proposes records for them. The ledger makes sure that each scheduled time creates
//! only one job, so this module needs no durable state.
//!
//! ```text
//! ledger: all times up to T are handled ──► next time of each schedule, in order
//!                                             │ due ───► ScheduleFired
//!                                             └ late ──► ScheduleMissed(n), and ScheduleFired for those to make up for
//! ```
//!
//! A scheduled time is late if more than [`ON_TIME_MS`] have passed: then no dispatcher could fire it in time. Late times
//! are processed a limited number at a time, so that the dispatcher is not blocked after a long outage. When it has
//! caught up, it proposes the number of missed times, and fires those that the schedule wants to make up for. Even
//! `missed: skip` makes up for the last minute, so that a takeover or a restart doesn't cost a nightly run.

use crate::ledger::{Event, Ledger};
use crate::timetable::Timetable;
use relais_protocol::cluster::history::Stamp;
use relais_protocol::fields::{Fields, field};
use relais_protocol::record::Record;
use relais_protocol::schedules::run::MissedRuns;
use relais_protocol::schedules::schedule::{
    CATCH_UP_MAX, DueSchedule, FiringLog, Missed, Overlap, ScheduleName, ScheduleRow,
};
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Older times are late.
const ON_TIME_MS: u64 = 2_000;
/// With `missed: skip`, a time that is less late than this still runs.
const GRACE_MS: u64 = 60_000;
/// The most late times that run because of the grace period. A schedule that fires every second must not start sixty runs at once.
const GRACE_RUNS_MAX: usize = 5;
/// The most scheduled times that are processed in one step, for all schedules together.
const TIMES_PER_STEP: usize = 4_000;
/// The most records that are proposed together.
const RECORDS_MAX: usize = 100;

/// The active schedules, ordered by their next time.
#[derive(Default)]
pub(crate) struct Schedules {
    active: BTreeMap<ScheduleName, ActiveSchedule>,
    next: BTreeSet<(UnixMs, ScheduleName)>,
}

/// The state of one schedule.
struct ActiveSchedule {
    times: Timetable,
    of: Stamp,
    missed: Missed,
    /// Whether a run is skipped or cancelled if two are due at once.
    is_exclusive: bool,
    /// The grace period. It ends at the `start_deadline`, since a later run would only expire and raise an alert.
    grace_ms: u64,
    next: Option<UnixMs>,
    late: MissedTimes,
}

/// Missed times that were processed.
#[derive(Default)]
struct MissedTimes {
    /// The newest ones, as many as the schedule wants to make up for.
    kept: VecDeque<LateTime>,
    /// The newest of the remaining ones, and their number.
    dropped: Option<(UnixMs, u64)>,
    to_report: MissedRuns,
    first: Option<UnixMs>,
}

#[derive(Clone, Copy)]
struct LateTime {
    scheduled_at: UnixMs,
    /// Whether only the overlap policy can keep it from running. That is intended, so it needs no alert.
    yields_to_overlap: bool,
}

impl MissedTimes {
    fn add(&mut self, time: LateTime, kept_max: usize) {
        self.first.get_or_insert(time.scheduled_at);
        self.kept.push_back(time);
        self.keep_newest(kept_max);
    }

    fn keep_newest(&mut self, kept_max: usize) {
        while self.kept.len() > kept_max
            && let Some(LateTime { scheduled_at, yields_to_overlap }) = self.kept.pop_front()
        {
            self.dropped = Some((scheduled_at, self.dropped.map_or(1, |(_, count)| count + 1)));
            if !yields_to_overlap {
                self.to_report.add(scheduled_at);
            }
        }
    }
}

impl ActiveSchedule {
    fn of(row: &ScheduleRow, log: &FiringLog) -> Option<Self> {
        let schedule = &row.schedule;
        let times = Timetable::of(schedule)
            .inspect_err(|error| tracing::error!(schedule = %schedule.name, %error, "a stored schedule has an invalid cron expression or time zone and will not run"))
            .ok()?;
        let next = times.next_after(log.settled);
        Some(Self {
            times,
            of: row.defined,
            missed: schedule.missed,
            is_exclusive: matches!(schedule.overlap, Overlap::Forbid | Overlap::Replace),
            grace_ms: schedule.fields.start_deadline().map_or(GRACE_MS, |ms| GRACE_MS.min(*ms)),
            next,
            late: MissedTimes::default(),
        })
    }

    /// Returns how many late times run, counting back from this one.
    fn late_runs_max(&self, scheduled_at: UnixMs, now: UnixMs, resumed_at: UnixMs) -> usize {
        // Whoever paused the cluster did not want the run.
        let has_grace = now.since(scheduled_at) < self.grace_ms && scheduled_at >= resumed_at;
        match self.missed {
            Missed::Skip if !has_grace => 0,
            Missed::Skip if !self.is_exclusive => GRACE_RUNS_MAX,
            Missed::Skip | Missed::Once => 1,
            Missed::All => CATCH_UP_MAX,
        }
    }

    /// Processes at most `budget` times up to `now`, and returns the records to propose.
    fn due(&mut self, name: &ScheduleName, now: UnixMs, ledger: &Ledger, budget: &mut usize) -> Vec<Record> {
        let (mut records, resumed_at) = (Vec::new(), ledger.resumed_at());
        while let Some(scheduled_at) = self.next.filter(|scheduled_at| *scheduled_at <= now) {
            if *budget == 0 {
                return records;
            }
            *budget -= 1;
            if now.since(scheduled_at) > ON_TIME_MS {
                let kept_max = self.late_runs_max(scheduled_at, now, resumed_at);
                let yields_to_overlap = self.missed == Missed::Skip && self.is_exclusive && kept_max > 0;
                self.late.add(LateTime { scheduled_at, yields_to_overlap }, kept_max);
            } else {
                if self.missed == Missed::Skip && self.is_exclusive {
                    // A late run would take the place of this one, or be cancelled by it.
                    self.late.keep_newest(0);
                }
                self.finish_missed(name, &mut records);
                records.push(self.fire_record(name, scheduled_at));
            }
            self.next = self.times.next_after(scheduled_at);
        }
        self.finish_missed(name, &mut records);
        records
    }

    fn finish_missed(&mut self, name: &ScheduleName, records: &mut Vec<Record>) {
        let late = std::mem::take(&mut self.late);
        if let Some((scheduled_at, count)) = late.dropped {
            let mut fields: Fields<_> = late.first.map(field::Time).into_iter().collect();
            fields.set(field::MissedRuns(late.to_report));
            records
                .push(Record::ScheduleMissed(Box::new(DueSchedule { fields, ..self.fire(name, scheduled_at) }), count));
        }
        records.extend(late.kept.into_iter().map(|time| self.fire_record(name, time.scheduled_at)));
    }

    fn fire_record(&self, name: &ScheduleName, scheduled_at: UnixMs) -> Record {
        Record::ScheduleFired(Box::new(self.fire(name, scheduled_at)))
    }

    fn fire(&self, name: &ScheduleName, scheduled_at: UnixMs) -> DueSchedule {
        DueSchedule { name: name.clone(), of: self.of, scheduled_at, fields: Default::default() }
    }
}

impl Schedules {
    /// Reloads all schedules from the ledger.
    pub(crate) fn begin(&mut self, ledger: &Ledger) {
        *self = Self::default();
        for (row, log) in ledger.schedules() {
            self.schedule(row, log);
        }
    }

    /// Reloads the schedules that have changed.
    pub(super) fn follow(&mut self, ledger: &Ledger, events: &[Event]) {
        for event in events {
            let Event::Schedule(name) = event else { continue };
            if let Some(next) = self.active.remove(name).and_then(|schedule| schedule.next) {
                self.next.remove(&(next, name.clone()));
            }
            if let Some((row, log)) = ledger.schedule(name).filter(|(row, _)| row.schedule.name == *name) {
                self.schedule(row, log);
            }
        }
    }

    fn schedule(&mut self, row: &ScheduleRow, log: &FiringLog) {
        let name = &row.schedule.name;
        let Some(schedule) = ActiveSchedule::of(row, log).filter(|_| !row.paused) else { return };
        self.next.extend(schedule.next.map(|next| (next, name.clone())));
        self.active.insert(name.clone(), schedule);
    }

    /// Returns the earliest time of any schedule.
    pub(super) fn next_due(&self) -> Option<UnixMs> {
        self.next.first().map(|(at, _)| *at)
    }

    /// Returns the records for all schedules that are due at `now`, in chunks of limited size. It is cheap if none is
    /// due.
    pub(crate) fn due(&mut self, ledger: &Ledger, now: UnixMs) -> Vec<Vec<Record>> {
        let (mut records, mut budget) = (Vec::new(), TIMES_PER_STEP);
        while budget > 0
            && let Some((_, name)) = self.next.first().filter(|(next, _)| *next <= now).cloned()
        {
            self.next.pop_first();
            let Some(schedule) = self.active.get_mut(&name) else { continue };
            records.extend(schedule.due(&name, now, ledger, &mut budget));
            self.next.extend(schedule.next.map(|next| (next, name)));
        }
        let mut chunks = Vec::new();
        while !records.is_empty() {
            let rest = records.split_off(records.len().min(RECORDS_MAX));
            chunks.push(std::mem::replace(&mut records, rest));
        }
        chunks
    }
}
