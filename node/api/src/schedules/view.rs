//! Schedules in responses: the configuration with all defaults, so that it can be sent back, and the next times.

use crate::http::problem::FieldError;
use crate::jobs::view::{JobTemplateView, non_empty};
use crate::schema::{self, Id, Time};
use relais_core::cron::{Cron, CronError};
use relais_protocol::schedule::{Firing, FiringLog, FiringOutcome, ScheduleRow};
use relais_protocol::time::UnixMs;
use relais_spec::schedule::Preview;
use serde::Serialize;
use utoipa::ToSchema;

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
    /// The times in plain English.
    description: String,
    /// The next ten times.
    next: Vec<Time>,
    /// Parts of the expression that probably mean something else than intended.
    warnings: Vec<FieldError>,
}

/// All schedules.
#[derive(Serialize, ToSchema)]
#[schema(as = SchedulePage)]
pub(crate) struct SchedulePage<'a> {
    pub(crate) schedules: Vec<ScheduleView<'a>>,
    /// Continues the list; only if `limit` has cut it.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) next_cursor: Option<String>,
}

/// A schedule.
#[derive(Serialize, ToSchema)]
#[schema(as = Schedule)]
pub(crate) struct ScheduleView<'a> {
    name: &'a str,
    cron: &'a str,
    time_zone: &'a str,
    /// The times in plain English.
    description: String,
    /// Parts of the cron expression that probably mean something else than intended.
    /// After a change, also that an incremental copy begins anew.
    #[schema(value_type = Vec<FieldError>)]
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    warnings: Vec<FieldError>,
    job: JobTemplateView<'a>,
    #[schema(value_type = schema::Missed)]
    missed: &'static str,
    #[schema(value_type = schema::Overlap)]
    overlap: &'static str,
    paused: bool,
    created_at: Time,
    /// The next times; empty while the schedule is paused.
    next: Vec<Time>,
    last: Option<FiringView<'a>>,
    counts: Counts,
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

/// The latest firings, newest first.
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
    /// The submitted job.
    job: Option<Id>,
    /// The earlier job that was still running.
    running: Option<Id>,
    /// The number of missed times; this is the latest of them.
    missed: Option<u64>,
    /// `true` if a user triggered the schedule; `triggered_by` is the name of the user's token.
    triggered: bool,
    triggered_by: Option<&'a str>,
}

impl<'a> ScheduleView<'a> {
    pub(crate) fn with_warning(mut self, warning: Option<FieldError>) -> Self {
        self.warnings.extend(warning);
        self
    }

    pub(crate) fn of(row: &'a ScheduleRow, log: &'a FiringLog, now: UnixMs) -> Self {
        let (schedule, counts) = (&row.schedule, log.counts);
        let cron = Cron::parse(&schedule.cron, &schedule.time_zone);
        let (description, warnings) = match &cron {
            Ok(cron) => (cron.description(), warnings(cron)),
            Err(error) => ("never".to_owned(), vec![unreadable(error)]),
        };
        let cron = cron.ok().filter(|_| !row.paused);
        let next = cron.map_or_else(Vec::new, |cron| cron.next_times(now.max(log.settled), NEXT_SHOWN));
        Self {
            name: schedule.name.as_str(),
            cron: &schedule.cron,
            time_zone: &schedule.time_zone,
            description,
            warnings,
            job: JobTemplateView::of(&schedule.job),
            missed: schedule.missed.as_str(),
            overlap: schedule.overlap.as_str(),
            paused: row.paused,
            created_at: Time(row.created_at),
            next: next.into_iter().map(Time).collect(),
            last: log.firings.last().map(firing),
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
    pub(crate) fn of(preview: &'a Preview, now: UnixMs) -> Self {
        let Preview { text, time_zone, cron } = preview;
        let next = cron.next_times(now, NEXT_PREVIEWED).into_iter().map(Time).collect();
        Self { cron: text, time_zone, description: cron.description(), next, warnings: warnings(cron) }
    }
}

fn warnings(cron: &Cron) -> Vec<FieldError> {
    cron.warnings().into_iter().map(|detail| FieldError { pointer: "/cron".to_owned(), detail }).collect()
}

/// Another version of Relais may have accepted an expression that this one can't parse.
fn unreadable(error: &CronError) -> FieldError {
    let pointer = if matches!(error, CronError::Zone(_)) { "/time_zone" } else { "/cron" };
    FieldError { pointer: pointer.to_owned(), detail: error.to_string() }
}

impl<'a> FiringsView<'a> {
    /// Newest first.
    pub(crate) fn of(log: &'a FiringLog) -> Self {
        Self { firings: log.firings.iter().rev().map(firing).collect() }
    }
}

fn firing(one: &Firing) -> FiringView<'_> {
    let (outcome, job, running, missed) = match one.outcome {
        FiringOutcome::Job(job) => ("fired", Some(Id(job)), None, None),
        FiringOutcome::Skipped(running) => ("skipped", None, Some(Id(running)), None),
        FiringOutcome::Missed(count) => ("missed", None, None, Some(count)),
        FiringOutcome::Refused => ("refused", None, None, None),
    };
    let by = one.by_hand.as_deref();
    FiringView {
        slot: Time(one.scheduled_at),
        at: Time(one.at),
        outcome,
        job,
        running,
        missed,
        triggered: by.is_some(),
        triggered_by: by.and_then(non_empty),
    }
}
