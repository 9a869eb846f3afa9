//! Finds the schedules without a `late` rule whose runs neither succeed nor fail: they hang, never start, or are all skipped or
//! cancelled.
//!
//! The deadline depends on the schedule's period, which needs its cron expression. So the dispatcher's node proposes the alert,
//! and the ledger closes it at the next success.

use crate::ledger::Ledger;
use crate::timetable::Timetable;
use relais_protocol::alerts::alert::AlertEvent;
use relais_protocol::alerts::alert_state::WorkKind;
use relais_protocol::feature::Feature;
use relais_protocol::fields::field;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::spec::StartTime;
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::Record;
use relais_protocol::schedules::run::{Run, RunEnd};
use relais_protocol::schedules::schedule::{FiringLog, FiringOutcome, Schedule, ScheduleName, ScheduleRow};
use relais_protocol::time::UnixMs;
use relais_protocol::workflows::link::WaitFor;
use std::collections::BTreeSet;

const HOUR_MS: u64 = 3_600_000;
/// A weekly or monthly schedule gets no more time than a daily one.
const PERIOD_MS_MAX: u64 = 24 * HOUR_MS;
/// Each faster success reduces the usual duration by this fraction, so that one slow run is eventually forgotten.
const FORGETTING: u64 = 256;
/// The most open runs, and the most steps of each, that are checked for waits.
const CHECKED_MAX: usize = 200;

/// Whether the time that a run takes is up to somebody else.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Waits {
    EndedAt(UnixMs),
    Now,
}

fn duration_of(end: &RunEnd) -> Option<u64> {
    Some(end.finished_at.since(end.started_at.filter(|_| end.state == StateName::Succeeded)?))
}

/// Returns how long a schedule may go without a success, counted from the time of a run.
fn allowance_ms(schedule: &Schedule, log: &FiringLog, due: UnixMs) -> u64 {
    let next = Timetable::of(schedule).ok().and_then(|times| times.next_after(due));
    let period_ms = next.map_or(PERIOD_MS_MAX, |next| next.since(due).min(PERIOD_MS_MAX));
    // The log has the durations from before an upgrade.
    let logged = || log.firings.iter().filter_map(|firing| duration_of(firing.fields.ended()?)).max();
    let running_ms = match log.fields.usual_duration().copied().or_else(logged) {
        Some(usual_ms) => (2 * usual_ms).max(period_ms / 4),
        None => (2 * period_ms).min(PERIOD_MS_MAX),
    };

    let delay_ms = if let StartTime::After(ms) = schedule.job.options().start { ms } else { 0 };
    running_ms.max(HOUR_MS) + delay_ms + schedule.fields.random_delay().copied().unwrap_or(0)
}

/// Returns the first scheduled time that has neither succeeded nor been reported as a failure.
fn first_open_time(log: &FiringLog) -> Option<UnixMs> {
    let health = log.health();
    let owed = health.owed?;
    if health.failed_time < owed {
        return Some(owed);
    }

    let scheduled = log.firings.iter().filter(|firing| firing.by_hand.is_none());
    let mut times = scheduled.filter(|firing| !matches!(firing.outcome, FiringOutcome::Missed(_)));
    let later = times.find(|firing| firing.scheduled_at > health.failed_time)?;
    // The log of a frequent schedule doesn't reach back to the failure.
    Some(if log.firings.first() == Some(later) { health.failed_time } else { later.scheduled_at })
}

impl Ledger {
    /// Returns the records that open the alerts about schedules without a success.
    #[must_use]
    pub fn review_successes(&self, now: UnixMs) -> Vec<Record> {
        if !Feature::Checkups.is_in(self.rules()) {
            return Vec::new();
        }
        let record = |(row, log): (&ScheduleRow, &FiringLog)| {
            let why = self.why_without_success(row, log, now)?;
            let subject = Box::new(Self::subject_of_definition(&row.schedule));
            Some(Record::AlertCondition(subject, WorkKind::NoSuccess, Some(why)))
        };
        self.schedules().filter_map(record).collect()
    }

    fn why_without_success(&self, row: &ScheduleRow, log: &FiringLog, now: UnixMs) -> Option<String> {
        let due = first_open_time(log)?;
        // Runs that queue up behind each other are slow, but each success shows that they make progress.
        let since = due.max(log.health().succeeded_at.unwrap_or_default());
        if now.since(since) < HOUR_MS || row.paused || self.late_ms_of(&row.schedule).is_some() {
            return None;
        }

        let subject = Self::subject_of_definition(&row.schedule);
        let failure = self.alert_of_scheduled_runs(&row.schedule).filter(|state| state.is_open());
        let is_reported = failure.is_some_and(|state| state.alert.event == AlertEvent::Failed);
        if is_reported || self.has_condition(&subject, WorkKind::NoSuccess) {
            return None;
        }

        let allowance_ms = allowance_ms(&row.schedule, log, due);
        let is_overdue = |since: UnixMs| now.since(since.max(self.resumed_at())) >= allowance_ms;
        if !is_overdue(since) {
            return None;
        }
        let open = self.open_runs_of(row, log);
        if !is_overdue(self.end_of_waiting(&open, since)?) {
            return None;
        }

        let cause = match open.first().and_then(|id| Some((id, self.state_of_work(*id)?))) {
            Some((id, state)) => format!("{id} is still {}", state.as_str()),
            None => "its runs were cancelled or skipped".to_owned(),
        };
        Some(format!("a run was due at {due}, but none has succeeded since {since}; {cause}"))
    }

    /// Returns the unfinished runs, oldest first.
    fn open_runs_of(&self, row: &ScheduleRow, log: &FiringLog) -> BTreeSet<JobId> {
        let scheduled = row.names().flat_map(|name| self.alerts.open_runs(name, UnixMs(0)).take(CHECKED_MAX));
        let all = scheduled.map(|(_, id)| id).chain(log.open.iter().copied());
        all.filter(|id| self.state_of_work(*id).is_some_and(|state| !state.is_terminal())).collect()
    }

    /// Returns the time from which the schedule itself is responsible for the delay, or `None` while it waits for somebody else.
    ///
    /// A run that waits excuses the times that are skipped or queued behind it, but not a later run that has started.
    fn end_of_waiting(&self, open: &BTreeSet<JobId>, since: UnixMs) -> Option<UnixMs> {
        let running = open.iter().filter_map(|id| self.job(*id)).filter(|run| run.state.name() == StateName::Running);
        let mut start = Some(since);
        for run in running {
            start = match self.waits_of(run.id) {
                Some(Waits::Now) => None,
                Some(Waits::EndedAt(end)) => start.max(Some(end)),
                None => start.or(Some(run.created_at.max(since))),
            };
        }
        start
    }

    /// Sums up the waits of a run and its children for approvals, files and times.
    fn waits_of(&self, run: JobId) -> Option<Waits> {
        let steps = [JobKind::Custom, JobKind::FileWait]
            .into_iter()
            .flat_map(|kind| self.step_jobs(run, kind).take(CHECKED_MAX));
        let waits = |step: Job| match step.role() {
            _ if let Some(child) = step.child_id() => self.waits_of(child),
            role if matches!(role, JobRole::Approval(_) | JobRole::Wait(_, WaitFor::Time))
                || step.spec.kind() == JobKind::FileWait =>
            {
                Some(step.finished_at.map_or(Waits::Now, Waits::EndedAt))
            }
            _ => None,
        };
        steps.filter_map(waits).max()
    }

    /// Learns from a successful run how long the schedule takes.
    pub(super) fn note_duration(&mut self, name: &ScheduleName, run: &Run, end: Option<RunEnd>) {
        // A retry includes the time until somebody asked for it.
        let is_first_round = || self.job(run.id).is_none_or(|job| job.rerun == 0);
        let Some(ms) = end.as_ref().and_then(duration_of) else { return };
        if !self.entry_has(Feature::Checkups) || !is_first_round() {
            return;
        }

        let stamp = self.stamp();
        if let Some(log) = self.schedules.log(name, stamp) {
            let usual_ms = log.fields.usual_duration().map_or(0, |usual_ms| usual_ms - usual_ms / FORGETTING);
            log.fields.set(field::UsualDuration(usual_ms.max(ms)));
        }
    }
}
