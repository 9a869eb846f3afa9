//! `GET /v1/runs:history`: the summaries of runs, also of those that retention has deleted.

use super::filter::RunFilter;
use crate::backend::Backend;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{Caller, Request};
use crate::http::response::{HandlerResult, Response};
use crate::schema::{self, Id, Time};
use crate::{Api, read};
use relais_core::ledger::Ledger;
use relais_core::timetable::Timetable;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::retention::{self, StepOutcome};
use relais_protocol::jobs::state::StateName;
use relais_protocol::schedules::schedule::ScheduleName;
use relais_protocol::time::UnixMs;
use relais_spec::json::Json;
use relais_workflow::definition::params;
use serde::Serialize;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A page ends after so many runs and steps were read. Its cursor continues.
const READS_MAX: usize = 4_000;

/// The place of a run in the history.
type Position = (UnixMs, JobId);

/// Run summaries, sorted by `time` with the latest first.
#[derive(Serialize, ToSchema)]
pub(crate) struct RunHistory {
    runs: Vec<RunSummary>,
    next_cursor: Option<String>,
}

/// A summary of a run.
#[derive(Serialize, ToSchema)]
struct RunSummary {
    id: Id,
    workflow: String,
    version: String,
    #[schema(value_type = schema::State)]
    state: &'static str,
    time: Time,
    /// The scheduled time formatted in the run's time zone, such as `2026-12-31 02:30 Europe/Berlin`.
    local_time: String,
    /// The workflow's next scheduled time after `time`, or `null` if there is none. A run before then repeats this run's period.
    period_end: Option<Time>,
    #[schema(value_type = schema::Anything)]
    params: Json,
    /// How many times the run was retried.
    round: u16,
    backfill: bool,
    /// Whether the run was a trial.
    trial: bool,
    /// `false` if the run was deleted by the retention policy and only this summary remains.
    stored: bool,
    created_at: Time,
    started_at: Option<Time>,
    finished_at: Option<Time>,
    /// The total time during which at least one step was running.
    duration_ms: Option<u64>,
    error: Option<String>,
    steps: BTreeMap<String, StepSummary>,
}

/// A summary of a step.
#[derive(Serialize, ToSchema)]
struct StepSummary {
    #[schema(value_type = schema::StepState)]
    state: &'static str,
    marked_done: bool,
    /// The step's total number of attempts, across all retries of the run.
    attempts: u32,
    /// How long the step was ready but not running.
    waited_ms: u64,
    /// How long the step ran.
    duration_ms: Option<u64>,
}

impl StepSummary {
    fn of(step: retention::StepSummary) -> Self {
        let retention::StepSummary { outcome, attempts, waited_ms, duration_ms } = step;
        let state = match outcome {
            StepOutcome::State(StateName::Blocked | StateName::Scheduled) => "queued",
            StepOutcome::State(StateName::Expired) => "failed",
            StepOutcome::State(state) => state.as_str(),
            StepOutcome::Skipped => "skipped",
            StepOutcome::Asking => "waiting",
            StepOutcome::MarkedDone => "succeeded",
        };
        Self { state, marked_done: outcome == StepOutcome::MarkedDone, attempts, waited_ms, duration_ms }
    }
}

impl RunSummary {
    fn of(ledger: &Ledger, run: retention::RunSummary, stored: bool) -> Self {
        let name = ScheduleName::parse(ledger.current_name(&run.workflow)).ok();
        let times = name.and_then(|name| Timetable::of(&ledger.schedule(&name)?.0.schedule).ok());
        Self {
            period_end: times.and_then(|times| times.next_after(run.time)).map(Time),
            local_time: ledger.local_time_of_run(Some(run.id), &run.workflow, run.time),
            id: Id(run.id),
            workflow: ledger.current_name(&run.workflow).to_owned(),
            version: run.version,
            state: run.state.as_str(),
            time: Time(run.time),
            params: Json::parse(&run.params).unwrap_or_default(),
            round: run.round,
            backfill: run.is_backfill,
            trial: run.is_tried,
            stored,
            created_at: Time(run.created_at),
            started_at: run.started_at.map(Time),
            finished_at: run.finished_at.map(Time),
            duration_ms: run.duration_ms,
            error: run.error.map(|error| error.to_string()),
            steps: run.steps.into_iter().map(|(name, step)| (name, StepSummary::of(step))).collect(),
        }
    }
}

struct PageRequest {
    filter: RunFilter,
    caller: Caller,
    before: Option<Position>,
    limit: usize,
    without_steps: bool,
    with_trials: bool,
}

impl PageRequest {
    fn positions(&self, ledger: &Ledger) -> Vec<Position> {
        let runs = ledger.runs(None).chain(ledger.summarized_runs()).filter(|(_, run)| self.filter.passes(run));
        runs.filter(|(_, run)| run.is_stored || self.with_trials)
            .map(|(id, run)| (run.time, id))
            .filter(|position| self.before.is_none_or(|before| *position < before))
            .collect()
    }

    /// Returns `None` if the run has other parameters, or the caller may not see it.
    fn read_run(&self, ledger: &Ledger, id: JobId, now: UnixMs) -> Option<RunSummary> {
        if let Some(run) = ledger.job(id) {
            if !self.caller.may_use_job(&run.spec) || !self.filter.has_params(&params::stored(&run.spec)) {
                return None;
            }
            return Some(RunSummary::of(ledger, ledger.summarize(&run, now)?, true));
        }

        let summary = ledger.stored_summary(id).filter(|run| self.caller.may_use_all(&run.queues))?;
        let run = RunSummary::of(ledger, summary, false);
        self.filter.has_params(&run.params).then_some(run)
    }

    fn read(&self, backend: &dyn Backend) -> RunHistory {
        let now = backend.now();
        let mut positions = self.positions(&backend.ledger());
        positions.sort_unstable();

        let mut page = RunHistory { runs: Vec::new(), next_cursor: None };
        let mut reads = 0;
        while page.runs.len() < self.limit
            && reads < READS_MAX
            && let Some((time, id)) = positions.pop()
        {
            reads += 1;
            if let Some(mut run) = self.read_run(&backend.ledger(), id, now) {
                reads += run.steps.len();
                if self.without_steps {
                    run.steps.clear();
                }
                page.runs.push(run);
            }
            page.next_cursor = (!positions.is_empty()).then(|| format!("{}_{id}", time.0));
        }
        page
    }
}

fn read_cursor(text: &str) -> Result<Position, Problem> {
    let position = text.split_once('_').and_then(|(time, id)| Some((UnixMs(time.parse().ok()?), id.parse().ok()?)));
    position.ok_or_else(|| {
        Problem::new(ProblemKind::InvalidRequest, "`cursor` must be the `next_cursor` from a previous page")
    })
}

pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let query = &request.query;
    let page = PageRequest {
        filter: RunFilter::of(query, &api.backend.ledger())?,
        caller: request.caller.clone(),
        before: query.one("cursor")?.map(read_cursor).transpose()?,
        limit: query.integer("limit", 1, 1_000)?.unwrap_or(50) as usize,
        without_steps: query.boolean("without_steps")?,
        with_trials: query.boolean("with_trials")?,
    };

    let freshness = read::refresh(api, query.is_local_read()?).await;
    let backend = api.backend.clone();
    let response = read::large_response(api, move || Response::json(&page.read(&*backend))).await?;
    Ok(response.with_staleness(freshness.stale_ms))
}
