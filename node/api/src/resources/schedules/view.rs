//! Schedules in responses: the settings with all defaults, so that they can be sent back, the next times, and the last runs.

use crate::http::problem::FieldError;
use crate::resources::definitions::uses;
use crate::resources::jobs::view::{JobTemplateView, non_empty};
use crate::schema::{self, Duration, Id, Time};
use relais_core::cron::CronError;
use relais_core::ledger::{Ledger, RunEntry, ScheduleStatus};
use relais_core::timetable::Timetable;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::state::StateName;
use relais_protocol::schedules::schedule::{
    Firing, FiringLog, FiringOutcome, Missed, Overlap, Schedule, ScheduleName, ScheduleRow,
};
use relais_protocol::time::UnixMs;
use relais_spec::Warning;
use relais_spec::alert::AlertRuleView;
use relais_spec::schedule::Times;
use serde::Serialize;
use std::cmp::Reverse;
use utoipa::ToSchema;

/// The number of runs that a schedule shows.
pub(crate) const RUNS_SHOWN: usize = 20;
/// The number of next times to show.
const NEXT_SHOWN: usize = 5;
/// The number of next times in a preview.
const NEXT_PREVIEWED: usize = 10;

/// What a cron expression means.
#[derive(Serialize, ToSchema)]
#[schema(as = SchedulePreview)]
pub(crate) struct PreviewView<'a> {
    cron: &'a str,
    time_zone: &'a str,
    /// The schedule in plain English.
    description: String,
    /// The next ten scheduled times.
    next: Vec<Time>,
    /// Warnings about parts of the expression that probably don't mean what you intended.
    warnings: Vec<FieldError>,
}

/// All schedules.
#[derive(Serialize, ToSchema)]
#[schema(as = SchedulePage)]
pub(crate) struct SchedulePage<'a> {
    pub(crate) schedules: Vec<ScheduleView<'a>>,
    /// The cursor for the next page. Only included if `limit` truncated the list.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) next_cursor: Option<String>,
}

/// What the ledger knows of a schedule.
pub(crate) struct Snapshot {
    row: ScheduleRow,
    log: FiringLog,
    status: ScheduleStatus,
    lacks: Vec<String>,
    channels: Vec<String>,
    /// The states of the newest runs, newest first.
    states: Vec<Option<StateName>>,
}

impl Snapshot {
    /// Copies a schedule with so many of its firings.
    pub(crate) fn of(ledger: &Ledger, name: &ScheduleName, firings: usize) -> Option<Self> {
        let (row, log) = ledger.schedule(name)?;
        let states = log.firings.iter().rev().take(firings).map(|firing| ledger.state_of_run(firing)).collect();
        let channels = ledger.channels_for(row.schedule.fields.alert(), &row.schedule.job);
        let lacks = uses::lacks_of(ledger, &row.schedule);
        Some(Self {
            status: ledger.schedule_status(row, log),
            lacks,
            row: row.clone(),
            log: log.clone(),
            channels,
            states,
        })
    }

    /// Sets what a workflow lacks, which its stored schedule does not show.
    pub(crate) fn with_lacks(self, lacks: Vec<String>) -> Self {
        Self { lacks, ..self }
    }

    pub(crate) fn schedule(&self) -> &Schedule {
        &self.row.schedule
    }

    pub(crate) fn name(&self) -> &str {
        self.log.name.as_str()
    }

    fn firings(&self) -> impl Iterator<Item = FiringView<'_>> {
        self.log.firings.iter().rev().zip(&self.states).map(|(one, state)| firing(one, *state))
    }
}

/// The fields of a schedule that a client sets. Optional ones are left out if they have no value.
#[derive(Serialize)]
pub(crate) struct SettingsView<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    cron: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    every: Option<Duration>,
    time_zone: &'a str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    skip_dates: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    move_skipped: Option<&'static str>,
    job: JobTemplateView<'a>,
    missed: &'static str,
    overlap: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    start_deadline: Option<Duration>,
    #[serde(skip_serializing_if = "Option::is_none")]
    random_delay: Option<Duration>,
    #[serde(skip_serializing_if = "Option::is_none")]
    alert: Option<AlertRuleView>,
}

impl<'a> SettingsView<'a> {
    pub(crate) fn of(schedule: &'a Schedule) -> Self {
        let fields = &schedule.fields;
        Self {
            cron: &schedule.cron,
            every: fields.every().copied().map(Duration),
            time_zone: &schedule.time_zone,
            skip_dates: fields.skip_dates().map_or(&[], Vec::as_slice),
            move_skipped: fields.move_skipped().map(|direction| direction.as_str()),
            job: JobTemplateView::of_schedule(schedule),
            missed: schedule.missed.as_str(),
            overlap: schedule.overlap.as_str(),
            start_deadline: fields.start_deadline().copied().map(Duration),
            random_delay: fields.random_delay().copied().map(Duration),
            alert: AlertRuleView::of(fields),
        }
    }
}

/// A schedule.
#[derive(Serialize, ToSchema)]
#[schema(as = Schedule)]
pub(crate) struct ScheduleView<'a> {
    name: &'a str,
    /// The cron expression. Empty if the schedule uses an interval.
    cron: &'a str,
    every: Option<Duration>,
    time_zone: &'a str,
    skip_dates: &'a [String],
    /// What happens to a run that falls on a skipped date. `before` moves it to the previous working day, `after` moves it to the
    /// next working day, and `never` doesn't move it.
    move_skipped: Option<&'static str>,
    /// The schedule in plain English.
    pub(crate) description: String,
    /// Warnings about settings that probably don't do what you intended. After a change, this also includes warnings about the job
    /// itself, values that were reset, and incremental copies that will start from the beginning.
    #[schema(value_type = Vec<FieldError>)]
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    warnings: Vec<FieldError>,
    job: JobTemplateView<'a>,
    #[schema(value_type = schema::Missed)]
    missed: &'static str,
    #[schema(value_type = schema::Overlap)]
    overlap: &'static str,
    start_deadline: Option<Duration>,
    random_delay: Option<Duration>,
    alert: Option<AlertRuleView>,
    /// The channels that receive the schedule's alerts, as set by the alert rule on the schedule, its job, its queue or the
    /// cluster.
    pub(crate) channels: &'a [String],
    pub(crate) paused: bool,
    #[schema(value_type = schema::ScheduleStatus)]
    pub(crate) status: &'static str,
    /// The secrets, connections and channels that the schedule refers to but can't use.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) lacks: Vec<String>,
    pub(crate) last_success_at: Option<Time>,
    pub(crate) consecutive_failures: u32,
    created_at: Time,
    /// The next scheduled times. Empty while the schedule is paused.
    pub(crate) next: Vec<Time>,
    last: Option<FiringView<'a>>,
    /// The last 20 scheduled times, newest first.
    pub(crate) runs: Vec<RunView>,
    counts: Counts,
}

/// A summary of one scheduled time.
#[derive(Serialize, ToSchema)]
#[schema(as = Run)]
pub(crate) struct RunView {
    time: Time,
    #[schema(value_type = schema::RunState)]
    state: &'static str,
    /// The job or group that was submitted.
    job: Option<Id>,
    duration_ms: Option<u64>,
}

impl RunView {
    /// Returns a workflow's latest runs that aren't in its log, which omits backfills.
    pub(crate) fn backfills_of(ledger: &Ledger, name: &str, logged: &[Self]) -> Vec<Self> {
        if logged.len() >= RUNS_SHOWN {
            return Vec::new();
        }
        let is_logged = |id: JobId| logged.iter().any(|run| run.job.as_ref().is_some_and(|job| job.0 == id));
        let all = ledger.runs_for(name, UnixMs(0)..=UnixMs(u64::MAX));
        let mut runs: Vec<_> = all.filter(|(id, run)| run.state != StateName::Blocked && !is_logged(*id)).collect();
        runs.sort_unstable_by_key(|(id, _)| Reverse(*id));

        // The ledger remembers runs whose jobs retention has deleted, but there is nothing to link to.
        let view = |(id, run): (_, &RunEntry)| {
            let job = ledger.job(id)?;
            let duration_ms = job.finished_at.zip(job.attempts.last()).map(|(end, last)| end.since(last.started_at));
            Some(Self { time: Time(run.time), state: run.state.as_str(), job: Some(Id(id)), duration_ms })
        };
        runs.into_iter().filter_map(view).take(RUNS_SHOWN).collect()
    }
}

/// How often each outcome has occurred since the schedule was created.
#[derive(Serialize, ToSchema)]
#[schema(as = FiringCounts)]
struct Counts {
    fired: u64,
    triggered: u64,
    skipped: u64,
    missed: u64,
    refused: u64,
}

/// The most recent scheduled times and their outcomes, newest first.
#[derive(Serialize, ToSchema)]
#[schema(as = FiringPage)]
pub(crate) struct FiringsView<'a> {
    firings: Vec<FiringView<'a>>,
}

/// A scheduled time and its outcome.
#[derive(Serialize, ToSchema)]
#[schema(as = Firing)]
struct FiringView<'a> {
    slot: Time,
    at: Time,
    #[schema(value_type = schema::FiringOutcome)]
    outcome: &'static str,
    /// The scheduled time that is passed to the job. Differs from `slot` only if the schedule was triggered manually.
    time: Time,
    #[schema(value_type = schema::RunState)]
    state: &'static str,
    /// The time from the first start to completion, including retries and the `on_complete` job.
    duration_ms: Option<u64>,
    /// The submitted job or group.
    job: Option<Id>,
    /// The earlier job that was still running, or the job in the same queue that held the unique key.
    running: Option<Id>,
    /// Why the scheduled time was skipped.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    /// `true` if the scheduled time was skipped because another job held the unique key.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    key_held: bool,
    /// The number of scheduled times that were missed. This entry represents the most recent missed time.
    missed: Option<u64>,
    /// `true` if a user triggered the schedule; `triggered_by` is the name of the user's token.
    triggered: bool,
    triggered_by: Option<&'a str>,
}

impl<'a> ScheduleView<'a> {
    pub(crate) fn with_warnings(mut self, warnings: Vec<FieldError>) -> Self {
        self.warnings.extend(warnings);
        self
    }

    pub(crate) fn of(snapshot: &'a Snapshot, now: UnixMs) -> Self {
        let Snapshot { row, log, status, lacks, channels, .. } = snapshot;
        let (schedule, counts, health) = (&row.schedule, log.counts, log.health());
        let times = Timetable::of(schedule);
        let set_at = row.fields.set_at().copied().unwrap_or(row.created_at);
        let (description, mut warnings) = match &times {
            Ok(times) => (times.description(), warnings(times, set_at, now)),
            Err(error) => ("never".to_owned(), vec![unreadable(error)]),
        };
        warnings.extend(lost_catch_up(schedule));
        let times = times.ok().filter(|_| !row.paused);
        let next = times.map_or_else(Vec::new, |times| times.next_times(now.max(log.settled), NEXT_SHOWN));
        let run = |FiringView { time, state, job, duration_ms, .. }| RunView { time, state, job, duration_ms };
        let SettingsView {
            cron,
            every,
            time_zone,
            skip_dates,
            move_skipped,
            job,
            missed,
            overlap,
            start_deadline,
            random_delay,
            alert,
        } = SettingsView::of(schedule);
        Self {
            name: schedule.name.as_str(),
            cron,
            every,
            time_zone,
            skip_dates,
            move_skipped,
            description,
            warnings,
            job,
            missed,
            overlap,
            start_deadline,
            random_delay,
            alert,
            channels,
            paused: row.paused,
            status: uses::status_with(*status, lacks).as_str(),
            lacks: lacks.clone(),
            last_success_at: health.succeeded_at.map(Time),
            consecutive_failures: health.failures,
            created_at: Time(row.created_at),
            next: next.into_iter().map(Time).collect(),
            last: snapshot.firings().next(),
            runs: snapshot.firings().map(run).collect(),
            counts: Counts {
                fired: counts.fired,
                triggered: counts.by_hand,
                skipped: counts.skipped,
                missed: counts.missed,
                refused: counts.refused,
            },
        }
    }
}

impl<'a> PreviewView<'a> {
    pub(crate) fn of(preview: &'a Times, now: UnixMs) -> Self {
        let Times { text, time_zone, timetable, .. } = preview;
        let next = timetable.next_times(now, NEXT_PREVIEWED).into_iter().map(Time).collect();
        Self {
            cron: text,
            time_zone,
            description: timetable.description(),
            next,
            warnings: warnings(timetable, now, now),
        }
    }
}

fn warnings(times: &Timetable, set_at: UnixMs, now: UnixMs) -> Vec<FieldError> {
    let of_cron = times.warnings().into_iter().map(|detail| ("/cron", detail));
    let of_dates = times.lost_runs(set_at, now).into_iter().map(|detail| ("/skip_dates", detail));
    of_cron.chain(of_dates).map(|(pointer, detail)| FieldError { pointer: pointer.to_owned(), detail }).collect()
}

/// Returns the warnings about the times of a schedule.
pub(crate) fn warnings_of(schedule: &Schedule, now: UnixMs) -> Vec<Warning> {
    let of_times = Timetable::of(schedule).into_iter().flat_map(|times| warnings(&times, now, now));
    of_times.chain(lost_catch_up(schedule)).map(|FieldError { pointer, detail }| Warning { pointer, detail }).collect()
}

/// The runs for missed times are created at once, so they overlap each other.
fn lost_catch_up(schedule: &Schedule) -> Option<FieldError> {
    let detail = "with this setting, only one missed run would be kept, even though `missed` is `all`; use `overlap: queue` to \
        run every missed run in sequence";
    (schedule.missed == Missed::All && matches!(schedule.overlap, Overlap::Forbid | Overlap::Replace))
        .then(|| FieldError { pointer: "/overlap".to_owned(), detail: detail.to_owned() })
}

/// Another version of Relais may have accepted an expression that this one can't parse.
fn unreadable(error: &CronError) -> FieldError {
    let pointer = if matches!(error, CronError::Zone(_)) { "/time_zone" } else { "/cron" };
    FieldError { pointer: pointer.to_owned(), detail: error.to_string() }
}

impl<'a> FiringsView<'a> {
    /// Newest first.
    pub(crate) fn of(snapshot: &'a Snapshot) -> Self {
        Self { firings: snapshot.firings().collect() }
    }
}

fn firing(one: &Firing, state: Option<StateName>) -> FiringView<'_> {
    let (outcome, job, missed) = match one.outcome {
        FiringOutcome::Job(job) => ("fired", Some(Id(job)), None),
        FiringOutcome::Skipped(_) => ("skipped", None, None),
        FiringOutcome::Missed(count) => ("missed", None, Some(count)),
        FiringOutcome::Refused => ("refused", None, None),
    };
    let (running, reason) = one.skipped_for().unzip();
    let by = one.by_hand.as_deref();
    FiringView {
        slot: Time(one.scheduled_at),
        at: Time(one.at),
        outcome,
        time: Time(by.and(one.fields.time().copied()).unwrap_or(one.scheduled_at)),
        state: state.map_or(if job.is_some() { "unknown" } else { outcome }, StateName::as_str),
        duration_ms: one.fields.ended().and_then(|end| Some(end.finished_at.since(end.started_at?))),
        job,
        running: running.flatten().map(Id),
        reason: reason.map(|reason| reason.to_string()),
        key_held: one.fields.key_held().is_some(),
        missed,
        triggered: by.is_some(),
        triggered_by: by.and_then(non_empty),
    }
}
