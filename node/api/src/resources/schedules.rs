//! Schedules: previewing, showing, triggering, pausing and deleting. [`edit`] sets and changes them.

pub(crate) mod edit;
pub(crate) mod view;

use crate::commit::{commit, commit_and_wait, wait_until_applied};
use crate::http::problem::{FieldError, Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::resources::definitions::uses;
use crate::resources::jobs::{groups, job_response};
use crate::resources::renames;
use crate::{Api, read, schema};
use actix_web::http::StatusCode;
use actix_web::http::header::LOCATION;
use relais_protocol::fields::{Fields, field};
use relais_protocol::jobs::group::GroupId;
use relais_protocol::record::{Outcome, Record};
use relais_protocol::schedules::schedule::{DefinitionKind, FIRINGS_KEPT, SCHEDULES_MAX, ScheduleName};
use relais_protocol::time::UnixMs;
use relais_spec::json::{self, EmptyBody};
use relais_spec::schedule as spec;
use serde::Deserialize;
use utoipa::ToSchema;
use view::{FiringsView, PreviewView, RUNS_SHOWN, SchedulePage, ScheduleView, Snapshot};

/// Parses the name of a schedule. There is no schedule with an invalid name, so the error is "not found". A former name gives the
/// current one.
pub(crate) fn parse_name(api: &Api, text: &str) -> Result<ScheduleName, Problem> {
    let name =
        ScheduleName::parse(api.backend.ledger().current_name(text)).map_err(|_| Problem::no_such_schedule(text))?;
    if let Some(kind) = api
        .backend
        .ledger()
        .schedule(&name)
        .map(|(row, _)| row.schedule.kind())
        .filter(|kind| *kind != DefinitionKind::Schedule)
    {
        let detail = format!("`{name}` is the name of a {kind}; see `relais {kind}s` or /v1/{kind}s");
        return Err(Problem::new(ProblemKind::Conflict, detail));
    }
    Ok(name)
}

/// `GET /v1/schedules`.
pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let limit = request.query.integer("limit", 1, SCHEDULES_MAX as u64)?.map_or(SCHEDULES_MAX, |limit| limit as usize);
    let after = request.query.one("cursor")?.unwrap_or_default().to_owned();
    let only_troubled = request.query.boolean("needs_attention")?;
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let (backend, caller) = (api.backend.clone(), request.caller.clone());
    let page = move || {
        let names: Vec<ScheduleName> = backend.ledger().schedules().map(|(_, log)| log.name.clone()).collect();
        // Copied one by one, because the node can't apply journal entries while the ledger is held.
        let copy = |name: &ScheduleName| {
            let ledger = backend.ledger();
            let (row, log) = ledger.schedule(name).filter(|(row, _)| {
                row.schedule.kind() == DefinitionKind::Schedule && caller.may_use_job(&row.schedule.job)
            })?;
            let status =
                || uses::status_with(ledger.schedule_status(row, log), &uses::lacks_of(&ledger, &row.schedule));
            let is_listed = !only_troubled || status().needs_attention();
            is_listed.then(|| Snapshot::of(&ledger, name, RUNS_SHOWN))?
        };
        let later = names.iter().filter(|name| name.as_str() > after.as_str());
        let mut found: Vec<Snapshot> = later.filter_map(copy).take(limit + 1).collect();
        let (next_cursor, now) = ((found.len() > limit).then(|| found[limit - 1].name().to_owned()), backend.now());
        found.truncate(limit);
        Response::json(&SchedulePage {
            schedules: found.iter().map(|one| ScheduleView::of(one, now)).collect(),
            next_cursor,
        })
    };
    Ok(read::large_response(api, page).await?.with_staleness(freshness.stale_ms))
}

/// `GET /v1/schedules/{name}`.
pub(crate) async fn one(api: &Api, request: &Request, name: &str) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let parsed = parse_name(api, name)?;
    let found = Snapshot::of(&api.backend.ledger(), &parsed, RUNS_SHOWN);
    let found = found.ok_or_else(|| freshness.not_found(Problem::no_such_schedule(name)))?;
    Ok(Response::json(&ScheduleView::of(&found, api.backend.now()))?.with_staleness(freshness.stale_ms))
}

/// `GET /v1/schedules/{name}/firings`.
pub(crate) async fn firings(api: &Api, request: &Request, name: &str) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let parsed = parse_name(api, name)?;
    let found = Snapshot::of(&api.backend.ledger(), &parsed, FIRINGS_KEPT);
    let found = found.ok_or_else(|| freshness.not_found(Problem::no_such_schedule(name)))?;
    Ok(Response::json(&FiringsView::of(&found))?.with_staleness(freshness.stale_ms))
}

/// `POST /v1/schedules:preview`: describes the times of a schedule, or explains why they are invalid.
pub(crate) fn preview(api: &Api, request: &Request) -> HandlerResult {
    let now = api.backend.now();
    let preview = spec::check_preview(&request.body, now)?;
    Response::json(&PreviewView::of(&preview, now))
}

/// `DELETE /v1/schedules/{name}`. The jobs of the schedule are kept.
pub(crate) async fn remove(api: &Api, name: &str) -> HandlerResult {
    let current = parse_name(api, name)?;
    if let Some((row, _)) = api.backend.ledger().schedule(&current) {
        renames::check_is_current(name, &row.schedule)?;
    }
    commit_and_wait(api, Record::ScheduleRemoved(current)).await?;
    Ok(Response::no_content())
}

/// `POST /v1/schedules/{name}:pause` and `:resume`.
pub(crate) async fn pause(api: &Api, request: &Request, name: &str, on: bool) -> HandlerResult {
    let _: EmptyBody = json::read_optional(&request.body)?;
    let name = parse_name(api, name)?;
    commit_and_wait(api, Record::SchedulePaused { name: name.clone(), on }).await?;
    result(api, &name, StatusCode::OK, Vec::new())
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct TriggerBody {
    /// The scheduled time to use for the run. Defaults to now.
    #[schema(value_type = Option<schema::Time>)]
    time: Option<String>,
}

/// `POST /v1/schedules/{name}:trigger`: submits the job now, and responds like a submit.
pub(crate) async fn trigger(api: &Api, request: &Request, name: &str) -> HandlerResult {
    let mut fields = Fields::default();
    if let Some(time) = json::read_optional::<TriggerBody>(&request.body)?.time {
        fields.set(field::Time(UnixMs::parse_rfc3339(&time).map_err(|why| Problem::invalid_field("/time", why))?));
    }
    if let Some(key) = request.key.clone() {
        let hash = relais_spec::job::hash(format!("{name} {:?}", fields.time()).as_bytes());
        fields.set(field::Key((key, u64::from_le_bytes(hash.0.first_chunk().copied().unwrap_or_default()))));
    }
    let (name, job, by) = (parse_name(api, name)?, api.backend.new_job_id(), request.caller.name.clone());
    let (outcome, index) = commit(api, Record::ScheduleTriggered { name, job, by, fields }).await?;
    if let Outcome::Grouped { id, count, .. } = outcome {
        wait_until_applied(api, index).await;
        return groups::submitted(api, id, count, id != GroupId::of(job), Vec::new());
    }
    let id = if let Outcome::Submitted { id, .. } = outcome { id } else { job };
    // Another id belongs to the job that holds the unique key or the idempotency key.
    let status = if id == job { StatusCode::CREATED } else { StatusCode::OK };
    Ok(job_response(api, id, index, status).await?.with_header(LOCATION, &format!("/v1/jobs/{id}")))
}

/// The schedule after a change. If this node has not applied the change yet, the response has only the name.
fn result(api: &Api, name: &ScheduleName, status: StatusCode, warnings: Vec<FieldError>) -> HandlerResult {
    let found = Snapshot::of(&api.backend.ledger(), name, RUNS_SHOWN);
    match found {
        Some(found) => {
            Response::json_with_status(status, &ScheduleView::of(&found, api.backend.now()).with_warnings(warnings))
        }
        None => Response::json_with_status(status, &serde_json::json!({ "name": name.as_str(), "warnings": warnings })),
    }
}
