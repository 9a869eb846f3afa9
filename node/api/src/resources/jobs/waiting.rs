//! Changes of a job that waits: its start and its priority.

use super::job_response;
use crate::commit::{check_feature, commit};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::HandlerResult;
use crate::resources::durations::delay_ms;
use crate::{Api, read, schema};
use actix_web::http::StatusCode;
use relais_protocol::feature::Feature;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::Record;
use relais_protocol::time::UnixMs;
use relais_spec::json;
use serde::Deserialize;
use utoipa::ToSchema;

const PRIORITY_MAX: u8 = 100;

/// The changes to make to a waiting job.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct JobPatch {
    /// Jobs with a higher priority start first.
    #[schema(minimum = 0, maximum = 100)]
    priority: Option<i64>,
    /// The new start time.
    #[schema(value_type = Option<schema::Time>)]
    run_at: Option<String>,
    /// The new start time, counted from now.
    #[schema(value_type = Option<schema::Duration>)]
    #[serde(default, deserialize_with = "relais_spec::number::text")]
    delay: Option<String>,
}

/// `POST /v1/jobs/{id}:start`.
pub(crate) async fn start(api: &Api, request: &Request) -> HandlerResult {
    let freshness = read::refresh(api, false).await;
    let (job, _) = read::find_job(api, &request.object, freshness)?;
    if !job.role().takes_slot() && job.state.name() == StateName::Running {
        let detail = "this job has already started. It is a workflow run, an approval step or a wait step; `relais explain` \
            shows what it is waiting for";
        return Err(Problem::new(ProblemKind::Conflict, detail));
    }

    let (_, index) = commit(api, Record::StartNow(job.id)).await?;
    job_response(api, job.id, index, StatusCode::OK).await
}

/// `PATCH /v1/jobs/{id}`.
pub(crate) async fn update(api: &Api, request: &Request) -> HandlerResult {
    let JobPatch { priority, run_at, delay } = json::read(&request.body)?;
    let priority = priority.map(check_priority).transpose()?;
    let start = match (run_at, delay) {
        (Some(_), Some(_)) => {
            return Err(Problem::invalid_field("/delay", "can't be combined with run_at; use only one of them"));
        }
        (Some(at), None) => Some(UnixMs::parse_rfc3339(&at).map_err(|why| Problem::invalid_field("/run_at", why))?),
        (None, Some(delay)) => Some(api.backend.now().plus(delay_ms(&delay, "/delay")?)),
        (None, None) if priority.is_none() => {
            return Err(Problem::invalid_field("", "changes nothing; specify `priority`, `run_at` or `delay`"));
        }
        (None, None) => None,
    };

    let freshness = read::refresh(api, false).await;
    let (job, _) = read::find_job(api, &request.object, freshness)?;
    if let Some(at) = start {
        check_feature(api, Some(Feature::IsolatedTasks), "/run_at")?;
        why_not_movable(&job, at).map_or(Ok(()), |why| Err(Problem::new(ProblemKind::Conflict, why)))?;
    }
    if !job.role().takes_slot() {
        let detail = "workflow runs, approval steps and wait steps have no priority, because they don't use a slot. Change \
            the priority of a job that the workflow started instead";
        return Err(Problem::new(ProblemKind::Conflict, detail));
    }

    let mut index = api.backend.ledger().applied();
    let priority_set = priority.map(|priority| Record::PrioritySet(job.id, priority));
    for record in priority_set.into_iter().chain(start.map(|at| Record::Rescheduled(job.id, at))) {
        (_, index) = commit(api, record).await?;
    }
    job_response(api, job.id, index, StatusCode::OK).await
}

fn check_priority(priority: i64) -> Result<u8, Problem> {
    u8::try_from(priority).ok().filter(|priority| *priority <= PRIORITY_MAX).ok_or_else(|| {
        Problem::invalid_field("/priority", format!("is {priority}, but must be an integer from 0 to {PRIORITY_MAX}"))
    })
}

fn why_not_movable(job: &Job, at: UnixMs) -> Option<String> {
    if !matches!(job.role(), JobRole::Plain(_)) || job.role().scheduled().is_some() {
        return Some("this job's start is set by its schedule, workflow or service; change that instead".to_owned());
    }
    if job.spec.fields.debounce().is_some() {
        return Some("a debounced job starts when its delay ends; submit it again to postpone it".to_owned());
    }
    let expiry = job.spec.options().expires_at.filter(|end| *end <= at)?;
    Some(format!("the job expires at {expiry}, so it would never start; choose an earlier time, or submit a new job"))
}
