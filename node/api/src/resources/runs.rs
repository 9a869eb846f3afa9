//! The runs of workflows: listing, showing, cancelling, continuing, and answering their approvals.
//!
//! A run is a job. So the routes of jobs take its id, too.

mod approvals;
pub(crate) mod artifacts;
mod children;
pub(crate) mod filter;
pub(crate) mod history;
pub(crate) mod mark;
mod order;
pub(crate) mod redaction;
mod response;
pub(crate) mod retry;
pub(crate) mod retry_many;
pub(crate) mod source;
pub(crate) mod view;
pub(crate) mod work;

use crate::commit::{commit, unexpected_reply, wait_until_applied};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::http::route::Permission;
use crate::resources::jobs::{self, CancelBody};
use crate::{Api, auth, queue_access, read};
use actix_web::http::StatusCode;
use actix_web::http::header::LOCATION;
use filter::RunFilter;
use relais_protocol::ids::{Index, JobId};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::role::JobRole;
use relais_protocol::record::{Outcome, Record};
use relais_protocol::schedules::schedule::{DefinitionKind, Schedule, ScheduleName};
use relais_protocol::workflows::workflow::{Answer, RunChange, RunRecord};
use relais_spec::Warning;
use relais_spec::json;
use relais_workflow::definition::params;
use relais_workflow::run::state::{Progress, StepState};
use relais_workflow::{StepKind, Workflow};
use response::respond;
use serde::Deserialize;
use serde_json::value::to_raw_value;
use std::sync::Arc;
use std::time::Duration;
use utoipa::ToSchema;
use view::{RunPage, WorkflowRun};

/// A list looks at so many runs of other queues, or with other parameters, at most.
const READS_MAX: usize = 2_000;
/// A page of runs ends after so many bytes. Its cursor continues.
const PAGE_BYTES_MAX: usize = 16 << 20;

fn conflict(detail: impl Into<String>) -> Problem {
    Problem::new(ProblemKind::Conflict, detail)
}

/// Finds the run of a request by its id, or by the beginning of that.
pub(crate) async fn find(api: &Api, request: &Request) -> Result<Job, Problem> {
    let (freshness, text) = (read::refresh(api, request.query.is_local_read()?).await, &request.object);
    let ledger = api.backend.ledger();
    let range =
        text.parse().map(|id: JobId| (id, id)).ok().or_else(|| JobId::prefix_range(text).filter(|_| text.len() >= 4));
    let within = |(low, high): (JobId, JobId)| {
        ledger.runs(Some(JobId(high.0.saturating_add(1)))).take_while(move |(id, _)| *id >= low)
    };
    match range.into_iter().flat_map(within).take(2).map(|(id, _)| id).collect::<Vec<_>>()[..] {
        [_, _] => Err(conflict(format!("`{text}` matches several runs; use more digits of the id"))),
        [id] => ledger
            .job(id)
            .ok_or_else(|| Problem::no_such_job(text))
            .and_then(|run| queue_access::check_run(&request.caller, &run.spec).map(|()| run)),
        _ => {
            let unknown = || {
                Problem::new(ProblemKind::NotFound, format!("there is no run `{text}`; GET /v1/runs lists all runs"))
            };
            Err(freshness.not_found(read::deleted_by_retention(&ledger, text).unwrap_or_else(unknown)))
        }
    }
}

/// Returns the version of its workflow that a run, or the job of a stored workflow, has.
pub(crate) fn definition(api: &Api, spec: &relais_protocol::jobs::spec::JobSpec) -> Result<Arc<Workflow>, Problem> {
    api.versions.of(&|| api.backend.ledger(), spec).map_err(conflict)
}

pub(crate) fn stored_workflow(api: &Api, name: &str) -> Option<Schedule> {
    let ledger = api.backend.ledger();
    let (row, _) = ledger.schedule(&ScheduleName::parse(name).ok()?)?;
    (row.schedule.kind() == DefinitionKind::Workflow).then(|| row.schedule.clone())
}

/// `GET /v1/runs`.
pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let query = &request.query;
    let limit = query.integer("limit", 1, 200)?.unwrap_or(50) as usize;
    let before = query.one("cursor")?.map(order::Position::parse).transpose()?;
    let filter = RunFilter::of(query, &api.backend.ledger())?;

    let freshness = read::refresh(api, query.is_local_read()?).await;
    let (backend, versions, caller) = (api.backend.clone(), api.versions.clone(), request.caller.clone());
    let page = move || {
        let matching = order::matching(&backend.ledger(), &filter, before);
        let runs = order::newest(matching, READS_MAX);
        let mut page = RunPage { runs: Vec::new(), next_cursor: None };
        let mut bytes = 0;
        for (at, (position, id)) in runs.iter().enumerate() {
            let run = backend
                .ledger()
                .job(*id)
                .filter(|run| caller.may_use_job(&run.spec) && filter.has_params(&params::stored(&run.spec)));
            if let Some(run) = run {
                let workflow = versions.of(&|| backend.ledger(), &run.spec).ok();
                let text = to_raw_value(&WorkflowRun::read(&*backend, workflow.as_deref(), &run));
                let text = text.map_err(|error| Problem::new(ProblemKind::Internal, error.to_string()))?;
                bytes += text.get().len();
                page.runs.push(text);
            }
            page.next_cursor = (at + 1 < runs.len() || runs.len() == READS_MAX).then(|| position.to_string());
            if page.runs.len() == limit || bytes > PAGE_BYTES_MAX {
                break;
            }
        }
        Response::json(&page)
    };
    Ok(read::large_response(api, page).await?.with_staleness(freshness.stale_ms))
}

/// Responds with a run that was changed at `index`. If this node has not applied that yet, or has no memory for the run,
/// the response has only the id.
async fn changed(api: &Api, id: JobId, index: Index, status: StatusCode) -> HandlerResult {
    changed_with_warnings(api, (id, index), status, Vec::new()).await
}

async fn changed_with_warnings(
    api: &Api,
    (id, index): (JobId, Index),
    status: StatusCode,
    warnings: Vec<String>,
) -> HandlerResult {
    wait_until_applied(api, index).await;
    let run = api.backend.ledger().job(id);
    // An error would say that nothing has changed.
    if let Some(run) = run
        && let Ok(response) = respond(api, run, status, true, warnings).await
    {
        return Ok(response);
    }
    Response::json_with_status(status, &serde_json::json!({ "id": id.to_string() }))
}

/// Responds to the start of a run: at once, or with `wait` when it has ended.
pub(crate) async fn started(api: &Api, (outcome, index): (Outcome, Index), wait: Option<Duration>) -> HandlerResult {
    let Outcome::Submitted { id, deduplicated, state } = outcome else { return Err(unexpected_reply()) };
    let mut status = if deduplicated { StatusCode::OK } else { StatusCode::CREATED };
    if let Some(wait) = wait
        && !state.is_terminal()
        && !read::await_end(api, id, wait).await.is_some_and(|(run, _)| run.state.is_terminal())
    {
        status = StatusCode::ACCEPTED;
    }
    Ok(changed(api, id, index, status).await?.with_header(LOCATION, &format!("/v1/runs/{id}")))
}

/// `GET /v1/runs/{id}`.
pub(crate) async fn one(api: &Api, request: &Request) -> HandlerResult {
    let (wait, has_results) = (request.query.wait()?, !request.query.boolean("without_results")?);
    let mut run = find(api, request).await?;
    if let Some(wait) = wait.filter(|_| !run.state.is_terminal()) {
        run = read::await_end(api, run.id, wait).await.map_or(run, |(later, _)| later);
    }
    respond(api, run, StatusCode::OK, has_results, Vec::new()).await
}

fn record(run: &Job, change: RunChange) -> Record {
    Record::Run(Box::new(RunRecord { run: run.id, round: run.rerun, cancels: run.cancels(), change }))
}

/// Commits a cancel. The second one also stops the steps that clean up.
async fn stop(api: &Api, request: &Request) -> Result<(JobId, Index, StatusCode), Problem> {
    let reason = json::read_optional::<CancelBody>(&request.body)?.reason()?;
    let run = find(api, request).await?;
    let is_second = run.cancel.is_some() && !run.state.is_terminal();
    let (outcome, index) =
        commit(api, if is_second { record(&run, RunChange::Abort) } else { Record::Cancel { job: run.id, reason } })
            .await?;
    Ok((
        run.id,
        index,
        if outcome == (Outcome::Cancelled { now: true }) { StatusCode::OK } else { StatusCode::ACCEPTED },
    ))
}

/// `POST /v1/runs/{id}:cancel`.
pub(crate) async fn cancel(api: &Api, request: &Request) -> HandlerResult {
    let (id, index, status) = stop(api, request).await?;
    changed(api, id, index, status).await
}

/// The role `run` is no use for other jobs, so its holder may not take a run for one only because this node lags.
async fn is_run(api: &Api, request: &Request) -> bool {
    if !Permission::Operate.is_in(request.caller.role) {
        return find(api, request).await.is_ok();
    }
    let job = request.object.parse().ok().and_then(|id| api.backend.ledger().job(id));
    job.is_some_and(|job| matches!(job.role(), JobRole::Run(_)))
}

/// Checks a request about a job that is no run, for which it needs a stronger permission in the job's queue.
async fn narrowed_to(api: &Api, request: &Request, permission: Permission) -> Result<Request, Problem> {
    let mut narrowed = request.clone();
    auth::authorize(&mut narrowed.caller, permission)?;
    if narrowed.caller.details.queues != request.caller.details.queues {
        queue_access::check(api, &mut narrowed).await?;
    }
    Ok(narrowed)
}

/// `POST /v1/jobs/{id}:cancel`, for a job that may be a run.
pub(crate) async fn cancel_job(api: &Api, request: &Request) -> HandlerResult {
    if !is_run(api, request).await {
        let request = &narrowed_to(api, request, Permission::Submit).await?;
        return jobs::cancel(api, request, &request.object).await;
    }
    let (id, index, status) = stop(api, request).await?;
    jobs::job_response(api, id, index, status).await
}

/// `POST /v1/jobs/{id}:retry`, for a job that may be a run.
pub(crate) async fn retry_job(api: &Api, request: &Request) -> HandlerResult {
    if !is_run(api, request).await {
        let request = &narrowed_to(api, request, Permission::Operate).await?;
        return jobs::retry::one(api, request, &request.object).await;
    }
    let (committed, warnings) = retry::commit_round(api, request).await?;
    let warnings = warnings.into_iter().map(|detail| Warning::new("", detail)).collect();
    jobs::retry::respond(api, committed, 0, warnings).await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct AnswerBody {
    /// The name of the approval step.
    step: String,
    /// The step's `job` when you read the question. If the run was retried since then, the request fails with 409.
    job: Option<String>,
    #[schema(max_length = 500)]
    comment: Option<String>,
}

/// `POST /v1/runs/{id}:approve` and `:reject`.
pub(crate) async fn answer(api: &Api, request: &Request, is_approved: bool) -> HandlerResult {
    let AnswerBody { step: name, job: seen_job, comment } = json::read(&request.body)?;
    let comment = Some(comment.unwrap_or_default()).filter(|comment| comment.chars().count() <= 500);
    let comment = comment.ok_or_else(|| Problem::invalid_field("/comment", "is longer than 500 characters"))?;
    let run = find(api, request).await?;
    let workflow = definition(api, &run.spec)?;
    let step = &workflow.steps[workflow.position(&name).map_err(|why| Problem::invalid_field("/step", why))?];
    let state = StepState::read(&api.backend.ledger(), &run, step);
    let job = match (state.progress, state.job) {
        _ if step.kind() != StepKind::Approval => {
            return Err(Problem::invalid_field("/step", format!("`{name}` is not an approval step")));
        }
        (Progress::Open, Some(job)) => job,
        (Progress::Pending, _) => {
            return Err(conflict(format!(
                "`{name}` isn't waiting for approval yet, because earlier steps haven't finished"
            )));
        }
        (progress, _) => {
            return Err(conflict(format!(
                "`{name}` can no longer be approved or rejected (state: {})",
                progress.as_str()
            )));
        }
    };
    if seen_job.is_some_and(|seen| seen != job.id.to_string()) {
        return Err(conflict(format!("the run was retried, so `{name}` may ask a different question; read it again")));
    }

    let caller = &request.caller;
    approvals::Approval::of(&api.backend.ledger(), &job).check(caller, &name)?;
    let answer = Answer { job: job.id, is_approved, by: caller.name.clone(), comment };
    let (_, index) = commit(api, Record::Approval(Box::new(answer))).await?;
    changed(api, run.id, index, StatusCode::OK).await
}
