//! Changes of a job that waits: its start and its priority.

use super::job_response;
use crate::commit::commit;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::HandlerResult;
use crate::{Api, read};
use actix_web::http::StatusCode;
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::Record;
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
    priority: i64,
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
    let JobPatch { priority } = json::read(&request.body)?;
    let priority = u8::try_from(priority).ok().filter(|priority| *priority <= PRIORITY_MAX).ok_or_else(|| {
        Problem::invalid_field("/priority", format!("is {priority}, but must be an integer from 0 to {PRIORITY_MAX}"))
    })?;

    let freshness = read::refresh(api, false).await;
    let (job, _) = read::find_job(api, &request.object, freshness)?;
    if !job.role().takes_slot() {
        let detail = "workflow runs, approval steps and wait steps have no priority, because they don't use a slot. Change \
            the priority of a job that the workflow started instead";
        return Err(Problem::new(ProblemKind::Conflict, detail));
    }

    let (_, index) = commit(api, Record::PrioritySet(job.id, priority)).await?;
    job_response(api, job.id, index, StatusCode::OK).await
}
