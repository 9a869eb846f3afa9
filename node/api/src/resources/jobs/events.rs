//! `GET /v1/jobs/{id}/events` and `GET /v1/jobs/{id}/result`: the history of a job, and its result.
//!
//! The events are derived from the job's row, so they can't contradict it. If a job has very many attempts, its row
//! keeps only the latest ones; `forgotten_attempts` counts the others.

use crate::Api;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::read::{self, NodeNames};
use crate::resources::jobs::view::{ErrorView, error, non_empty};
use crate::schema::{self, Id, Time};
use actix_web::http::StatusCode;
use bytes::Bytes;
use relais_protocol::jobs::job::{Attempt, Job};
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::state::JobState;
use relais_protocol::time::UnixMs;
use serde::Serialize;
use utoipa::ToSchema;

/// A job's events, oldest first.
#[derive(Serialize, ToSchema)]
#[schema(as = JobStory)]
pub(crate) struct JobEvents<'a> {
    id: Id,
    #[schema(value_type = schema::State)]
    state: &'static str,
    events: Vec<JobEvent<'a>>,
    forgotten_attempts: u16,
}

/// An event in a job's lifecycle.
#[derive(Serialize, ToSchema)]
#[schema(as = JobEvent)]
struct JobEvent<'a> {
    at: Time,
    event: &'static str,
    /// The job's state after the event, if known.
    #[schema(value_type = Option<schema::State>, nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<&'static str>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    attempt: Option<u16>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
    /// The external worker that runs the attempt.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    worker: Option<&'a str>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    epoch: Option<u64>,
    #[schema(value_type = Option<schema::Outcome>, nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<&'static str>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<ErrorView<'a>>,
    /// When a scheduled or retrying job is due.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    due_at: Option<Time>,
}

impl<'a> JobEvent<'a> {
    fn new(at: UnixMs, event: &'static str) -> Self {
        Self {
            at: Time(at),
            event,
            state: None,
            attempt: None,
            node: None,
            worker: None,
            epoch: None,
            outcome: None,
            reason: None,
            error: None,
            due_at: None,
        }
    }

    fn of_attempt(at: UnixMs, event: &'static str, attempt: &'a Attempt, names: &NodeNames) -> Self {
        Self {
            attempt: Some(attempt.number),
            node: names.of_attempt(attempt.node),
            worker: attempt.external_worker.as_ref().map(|outside| outside.worker.as_str()),
            epoch: Some(attempt.epoch.0),
            ..Self::new(at, event)
        }
    }
}

/// All events of the job, ordered by time.
fn events<'a>(job: &'a Job, names: &NodeNames) -> Vec<JobEvent<'a>> {
    let mut events = vec![JobEvent {
        reason: non_empty(&job.submitted_by).map(str::to_owned),
        ..JobEvent::new(job.created_at, "submitted")
    }];
    for attempt in &job.attempts {
        events.push(JobEvent::of_attempt(attempt.started_at, "attempt_started", attempt, names));
        if let Some(end) = &attempt.end {
            events.push(JobEvent {
                outcome: Some(end.outcome.as_str()),
                error: end.error.as_ref().map(error),
                ..JobEvent::of_attempt(end.finished_at, "attempt_ended", attempt, names)
            });
        }
    }
    if let Some(cancel) = &job.cancel {
        events.push(JobEvent {
            reason: cancel.reason.non_empty().map(ToString::to_string),
            ..JobEvent::new(cancel.at, "cancel_requested")
        });
    }
    for ending in &job.endings {
        let state = Some(ending.state.as_str());
        events.push(JobEvent {
            state,
            error: ending.error.as_ref().map(error),
            ..JobEvent::new(ending.finished_at, "ended")
        });
    }
    events.extend(current_state_event(job));
    events.sort_by_key(|event| event.at.0);
    events
}

/// The event that led to the current state of the job.
fn current_state_event(job: &Job) -> Option<JobEvent<'_>> {
    let state = Some(job.state.name().as_str());
    match job.state {
        JobState::Queued => Some(JobEvent { state, ..JobEvent::new(job.queued_at?, "queued") }),
        JobState::Scheduled { at } => {
            Some(JobEvent { state, due_at: Some(Time(at)), ..JobEvent::new(job.created_at, "scheduled") })
        }
        JobState::Blocked => Some(JobEvent { state, ..JobEvent::new(job.created_at, "blocked") }),
        JobState::Retrying { at } => {
            let failed_at = job.attempts.last()?.end.as_ref()?.finished_at;
            Some(JobEvent { state, due_at: Some(Time(at)), ..JobEvent::new(failed_at, "retrying") })
        }
        // The event `attempt_started` already shows this.
        JobState::Running { .. } => None,
        JobState::Succeeded | JobState::Failed | JobState::Cancelled | JobState::Expired => {
            let error = job.error.as_ref().map(error);
            Some(JobEvent { state, error, ..JobEvent::new(job.finished_at?, "ended") })
        }
    }
}

/// `GET /v1/jobs/{id}/events`.
pub(crate) async fn list(api: &Api, request: &Request, text: &str) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let (job, names) = read::find_job(api, text, freshness)?;
    let first_kept = job.attempts.first().map_or(1, |attempt| attempt.number);
    let job_events = JobEvents {
        id: Id(job.id),
        state: job.state.name().as_str(),
        events: events(&job, &names),
        forgotten_attempts: first_kept.saturating_sub(1),
    };
    Ok(Response::json(&job_events)?.with_staleness(freshness.stale_ms))
}

/// `GET /v1/jobs/{id}/result`: the result of the job as unchanged JSON.
pub(crate) async fn result(api: &Api, request: &Request, text: &str) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let (job, _) = read::find_job(api, text, freshness)?;
    let state = job.state.name();
    let is_run = matches!(job.role(), JobRole::Run(_));
    let Some(result) = job.result else {
        let why = if is_run {
            format!(
                "this is a workflow run. For the results of its steps, use `relais runs show {0} -o json` or GET /v1/runs/{0}",
                job.id
            )
        } else if state.is_terminal() {
            "the job finished without returning a value. To return a result, write JSON to the file named in RELAIS_RESULT_FILE"
                .to_owned()
        } else {
            format!("the job is {}; try again when it has finished", state.as_str())
        };
        return Err(Problem::new(ProblemKind::NotFound, format!("there is no result: {why}")));
    };
    Ok(Response::json_bytes(StatusCode::OK, Bytes::from(result)).with_staleness(freshness.stale_ms))
}
