//! Schedules: previewing, setting, showing, triggering, pausing and deleting.

pub(crate) mod view;

use crate::commit::{commit, only_outcome, wait_until_applied};
use crate::http::problem::{FieldError, Problem};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::jobs::files::commit_with_files;
use crate::jobs::hidden::{self, NotRestored, Reuse};
use crate::jobs::secrets::Authorizer;
use crate::jobs::view::JobTemplateView;
use crate::jobs::{job_response, members};
use crate::{Api, queue_access, read};
use actix_web::http::StatusCode;
use actix_web::http::header::LOCATION;
use bytes::Bytes;
use relais_copy_spec::increments_identity;
use relais_protocol::record::{Outcome, Record};
use relais_protocol::redaction::replaced;
use relais_protocol::schedule::{SCHEDULES_MAX, Schedule, ScheduleName};
use relais_protocol::spec::{COPY, JobSpec};
use relais_spec::json::{self, EmptyBody};
use relais_spec::schedule as spec;
use view::{FiringsView, PreviewView, SchedulePage, ScheduleView};

/// Parses the name of a schedule. There is no schedule with an invalid name, so the error is "not found".
fn parse_name(text: &str) -> Result<ScheduleName, Problem> {
    ScheduleName::parse(text).map_err(|_| Problem::no_such_schedule(text))
}

/// `GET /v1/schedules`.
pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let limit = request.query.integer("limit", 1, SCHEDULES_MAX as u64)?.map_or(SCHEDULES_MAX, |limit| limit as usize);
    let after = request.query.one("cursor")?.unwrap_or_default().to_owned();
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let (backend, caller) = (api.backend.clone(), request.caller.clone());
    let page = move || {
        let is_listed = |schedule: &&Schedule| {
            schedule.name.as_str() > after.as_str() && caller.may_use(schedule.job.queue.as_str())
        };
        let mut names: Vec<_> = backend
            .ledger()
            .schedules()
            .map(|(row, _)| &row.schedule)
            .filter(is_listed)
            .take(limit + 1)
            .map(|schedule| schedule.name.clone())
            .collect();
        let next_cursor = (names.len() > limit).then(|| names[limit - 1].to_string());
        names.truncate(limit);
        // Copied one by one, because the node can't apply journal entries while the ledger is held.
        let copy = |name| backend.ledger().schedule(name).map(|(row, log)| (row.clone(), log.clone()));
        let (rows, now) = (names.iter().filter_map(copy).collect::<Vec<_>>(), backend.now());
        let rows = rows.iter().filter(|(row, _)| is_listed(&&row.schedule));
        Response::json(&SchedulePage {
            schedules: rows.map(|(row, log)| ScheduleView::of(row, log, now)).collect(),
            next_cursor,
        })
    };
    Ok(read::in_turn(api, page).await??.with_staleness(freshness.stale_ms))
}

/// `GET /v1/schedules/{name}`.
pub(crate) async fn one(api: &Api, request: &Request, name: &str) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let found = parse_name(name).map(|name| shown(api, &name, StatusCode::OK, None));
    let response = found?.ok_or_else(|| freshness.not_found(Problem::no_such_schedule(name)))?;
    Ok(response?.with_staleness(freshness.stale_ms))
}

/// `GET /v1/schedules/{name}/firings`.
pub(crate) async fn firings(api: &Api, request: &Request, name: &str) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let found = api.backend.ledger().schedule(&parse_name(name)?).map(|(_, log)| log.clone());
    let log = found.ok_or_else(|| freshness.not_found(Problem::no_such_schedule(name)))?;
    Ok(Response::json(&FiringsView::of(&log))?.with_staleness(freshness.stale_ms))
}

/// `POST /v1/schedules:preview`: describes a cron expression, or explains why it is invalid.
pub(crate) fn preview(api: &Api, request: &Request) -> HandlerResult {
    let now = api.backend.now();
    let preview = spec::check_preview(&request.body, now)?;
    Response::json(&PreviewView::of(&preview, now))
}

/// `PUT /v1/schedules/{name}`. The status is 201 if this node does not know the schedule yet.
pub(crate) async fn set(api: &Api, request: &Request, name: &str) -> HandlerResult {
    let body = match with_hidden_values(api, request, name).await {
        Ok(body) => body,
        Err(NotRestored::NoKeys) => return hidden::ask_dispatcher(api, request).await,
        Err(NotRestored::Refused(problem)) => return Err(problem.with_pointer_prefix("/job")),
    };
    let (mut set, files) = spec::check(&body, name, api.backend.now())?;
    queue_access::check_spec(api, &request.caller, &set.schedule.job)
        .map_err(|problem| problem.with_pointer_prefix("/job"))?;
    Authorizer::default()
        .check(api, &mut set.schedule.job)
        .await
        .map_err(|problem| problem.with_pointer_prefix("/job"))?;
    let name = set.schedule.name.clone();
    let before = api.backend.ledger().schedule(&name).map(|(row, _)| row.schedule.job.clone());
    let warning = before.as_ref().and_then(|before| increments_warning(before, &set.schedule.job));
    let committed = commit_with_files(api, vec![Record::ScheduleSet(Box::new(set))], &files).await;
    let (_, index) = committed.and_then(only_outcome).map_err(|problem| problem.with_pointer_prefix("/job"))?;
    wait_until_applied(api, index).await;
    let status = if before.is_some() { StatusCode::OK } else { StatusCode::CREATED };
    result(api, &name, status, warning).map(|response| response.with_header(LOCATION, &format!("/v1/schedules/{name}")))
}

/// Warns if an incremental copy will not continue where its last run has ended.
fn increments_warning(before: &JobSpec, after: &JobSpec) -> Option<FieldError> {
    let identity = |job: &JobSpec| increments_identity(&job.payload).filter(|_| job.kind == COPY);
    let detail = "the source or the target of this incremental copy has changed, so its next run begins anew and takes again \
        what earlier runs have taken; to undo that, set the old ones again before it runs";
    (identity(before)? != identity(after)?)
        .then(|| FieldError { pointer: "/job/payload".to_owned(), detail: detail.to_owned() })
}

/// Returns the body of a `PUT` with the stored values of the schedule in place of `(left out)`.
async fn with_hidden_values(api: &Api, request: &Request, name: &str) -> Result<Bytes, NotRestored> {
    let body = str::from_utf8(&request.body).ok();
    let job = body.and_then(members::of).and_then(|body| members::find(&body, "job"));
    let (Some(body), Some(job), Ok(name)) = (body, job, parse_name(name)) else { return Ok(request.body.clone()) };
    read::refresh(api, false).await;
    let stored = api.backend.ledger().schedule(&name).map(|(row, _)| row.schedule.job.clone());
    let Some(stored) = stored else { return Ok(request.body.clone()) };
    let shown = serde_json::to_string(&JobTemplateView::of(&stored)).unwrap_or_default();
    // Who may change a schedule may also trigger it.
    let restored = hidden::restore(api, job, &shown, &stored, Reuse::of(&request.caller, true)).await?;
    Ok(replaced(body, [(job, restored)]).into())
}

/// `DELETE /v1/schedules/{name}`. The jobs of the schedule are kept.
pub(crate) async fn remove(api: &Api, name: &str) -> HandlerResult {
    let (_, index) = commit(api, Record::ScheduleRemoved(parse_name(name)?)).await?;
    wait_until_applied(api, index).await;
    Ok(Response::json_bytes(StatusCode::NO_CONTENT, Bytes::new()))
}

/// `POST /v1/schedules/{name}:pause` and `:resume`.
pub(crate) async fn pause(api: &Api, request: &Request, name: &str, on: bool) -> HandlerResult {
    let _: EmptyBody = json::read_optional(&request.body)?;
    let name = parse_name(name)?;
    let (_, index) = commit(api, Record::SchedulePaused { name: name.clone(), on }).await?;
    wait_until_applied(api, index).await;
    result(api, &name, StatusCode::OK, None)
}

/// `POST /v1/schedules/{name}:trigger`: submits the job now, and responds like a submit.
pub(crate) async fn trigger(api: &Api, request: &Request, name: &str) -> HandlerResult {
    let _: EmptyBody = json::read_optional(&request.body)?;
    let (name, job) = (parse_name(name)?, api.backend.new_job_id());
    let by = request.caller.name.clone();
    let (outcome, index) = commit(api, Record::ScheduleTriggered { name, job, by }).await?;
    let id = if let Outcome::Submitted { id, .. } = outcome { id } else { job };
    Ok(job_response(api, id, index, StatusCode::CREATED).await?.with_header(LOCATION, &format!("/v1/jobs/{id}")))
}

/// The schedule, if this node knows it.
fn shown(api: &Api, name: &ScheduleName, status: StatusCode, warning: Option<FieldError>) -> Option<HandlerResult> {
    let found = api.backend.ledger().schedule(name).map(|(row, log)| (row.clone(), log.clone()));
    let (row, log) = found?;
    Some(Response::json_with_status(status, &ScheduleView::of(&row, &log, api.backend.now()).with_warning(warning)))
}

/// The schedule after a change. If this node has not applied the change yet, the response has only the name.
fn result(api: &Api, name: &ScheduleName, status: StatusCode, warning: Option<FieldError>) -> HandlerResult {
    let brief = || Response::json_with_status(status, &serde_json::json!({ "name": name.as_str() }));
    shown(api, name, status, warning).unwrap_or_else(brief)
}
