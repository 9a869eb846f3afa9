//! Job groups: submitting an array of jobs, and showing, awaiting and cancelling a group.

use crate::commit::{commit, only_outcome, wait_until_applied};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::resources::jobs::CancelBody;
use crate::resources::jobs::files::commit_with_files;
use crate::resources::jobs::view::non_empty;
use crate::schema::{self, Id, Time};
use crate::{Api, read};
use actix_web::http::StatusCode;
use actix_web::http::header::LOCATION;
use relais_core::ledger::{GroupView, NodeOutcome};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::{GroupId, GroupSubmit, completion_of, window_of};
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::{Outcome, Record};
use relais_spec::Warning;
use relais_spec::job::{Array, ValidSpec};
use relais_spec::json;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use utoipa::ToSchema;

/// The response to submitting a group.
#[derive(Serialize, ToSchema)]
#[schema(as = GroupSubmitted)]
pub(crate) struct GroupSubmitted {
    group: Id,
    count: u32,
    first_id: Id,
    deduplicated: bool,
    #[schema(value_type = schema::Durability)]
    durability: &'static str,
    /// Warnings about possible mistakes in the request.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<Warning>,
}

/// A group of jobs.
#[derive(Serialize, ToSchema)]
#[schema(as = Group)]
pub(crate) struct GroupDetails<'a> {
    id: Id,
    name: Option<&'a str>,
    #[schema(value_type = schema::Kind)]
    kind: &'a str,
    #[schema(value_type = schema::QueueName)]
    queue: &'a str,
    #[schema(value_type = schema::State)]
    state: &'static str,
    /// Why the remaining jobs won't run, if the group was stopped.
    reason: Option<String>,
    /// When the group was cancelled, either by a user or because too many of its jobs failed.
    halted_at: Option<Time>,
    total: u32,
    #[schema(value_type = BTreeMap<String, u64>)]
    counts: BTreeMap<&'static str, u64>,
    ended: u64,
    /// The number of jobs in the group that have already been deleted.
    forgotten: u64,
    /// The fraction of jobs that have finished, from 0 to 1.
    progress: f64,
    max_failures: Option<u32>,
    first_id: Id,
    last_id: Id,
    created_at: Time,
    finished_at: Option<Time>,
    /// The follow-up job, once it is submitted.
    on_complete: Option<Id>,
    submitted_by: Option<&'a str>,
    #[schema(value_type = schema::Durability)]
    durability: &'static str,
    /// For a job that runs on every node: the outcome on each matching node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    nodes: Vec<NodeOutcomeView>,
}

/// One node's outcome for a job that runs on every node.
#[derive(Serialize, ToSchema)]
#[schema(as = NodeOutcome)]
struct NodeOutcomeView {
    node: String,
    /// The state of the node's job, or `left_out`.
    outcome: &'static str,
    job: Option<Id>,
    /// Why the node's job failed, or why the node was skipped.
    reason: Option<String>,
}

/// `POST /v1/jobs` with an `array` or `placement: every`.
pub(crate) async fn submit(
    api: &Api,
    request: &Request,
    valid: ValidSpec,
    array: Array,
    warnings: Vec<Warning>,
) -> HandlerResult {
    if request.query.wait()?.is_some() {
        let detail =
            "`wait` only works for a single job. Submit the array without it, then call GET /v1/groups/ID?wait=30s";
        return Err(Problem::new(ProblemKind::InvalidRequest, detail));
    }
    let (id, window) = (GroupId::of(request.job_id(api)), window_of(&valid.spec));
    let record = Record::SubmitGroup(Box::new(GroupSubmit {
        id,
        spec: valid.spec,
        size: array.size,
        first: array.first,
        window,
        max_failures: array.max_failures,
        body_hash: valid.body_hash,
        submitted_by: request.caller.name.clone(),
    }));
    let (outcome, index) = only_outcome(commit_with_files(api, vec![record], &valid.files).await?)?;
    let Outcome::Grouped { id: known, count, deduplicated } = outcome else {
        return Err(Problem::new(
            ProblemKind::Internal,
            format!("unexpected outcome of a group submission: {outcome:?}"),
        ));
    };
    wait_until_applied(api, index).await;
    submitted(api, known, count, deduplicated, warnings)
}

/// Returns the response to the submit of a group.
pub(crate) fn submitted(
    api: &Api,
    known: GroupId,
    count: u32,
    deduplicated: bool,
    warnings: Vec<Warning>,
) -> HandlerResult {
    let response = GroupSubmitted {
        group: Id(known.as_job()),
        count,
        first_id: Id(known.member(0)),
        deduplicated,
        durability: api.backend.durability(),
        warnings,
    };
    let status = if deduplicated { StatusCode::OK } else { StatusCode::CREATED };
    Ok(Response::json_with_status(status, &response)?.with_header(LOCATION, &format!("/v1/groups/{known}")))
}

fn id_of(text: &str) -> Result<GroupId, Problem> {
    text.parse().map_err(|_| no_such_group(text))
}

fn no_such_group(text: &str) -> Problem {
    let detail = format!("there is no group `{text}`. Use the full id from a job's `group` field");
    Problem::new(ProblemKind::NotFound, detail)
}

/// `GET /v1/groups/{id}`: responds at once, or with `wait` when the group has ended.
pub(crate) async fn show(api: &Api, request: &Request, text: &str) -> HandlerResult {
    let wait = request.query.wait()?;
    let id = id_of(text)?;
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let mut view = current_group(api, id).ok_or_else(|| freshness.not_found(no_such_group(text)))?;
    if let Some(wait) = wait.filter(|_| view.row.ended.is_none()) {
        view = await_end(api, id, wait).await.unwrap_or(view);
    }
    Ok(Response::json(&details(api, &view))?.with_staleness(freshness.stale_ms))
}

fn current_group(api: &Api, id: GroupId) -> Option<GroupView> {
    api.backend.ledger().group(id)
}

async fn await_end(api: &Api, id: GroupId, wait: Duration) -> Option<GroupView> {
    let waiter = api.waiters.of(id.as_job());
    let deadline = Instant::now() + wait;
    loop {
        let seen = current_group(api, id);
        let is_over = seen.as_ref().is_none_or(|view| view.row.ended.is_some());
        if is_over || timeout_at(deadline, waiter.changed()).await.is_err() {
            return current_group(api, id);
        }
    }
}

/// `POST /v1/groups/{id}:cancel`.
pub(crate) async fn cancel(api: &Api, request: &Request, text: &str) -> HandlerResult {
    let reason = json::read_optional::<CancelBody>(&request.body)?.reason()?;
    let id = id_of(text)?;
    let (outcome, index) = commit(api, Record::CancelGroup { group: id, reason }).await?;
    let status = match outcome {
        Outcome::Cancelled { now: false } => StatusCode::ACCEPTED,
        _ => StatusCode::OK,
    };
    wait_until_applied(api, index).await;
    match current_group(api, id) {
        Some(view) => Response::json_with_status(status, &details(api, &view)),
        None => Response::json_with_status(status, &serde_json::json!({ "id": id.to_string() })),
    }
}

fn node_outcomes(api: &Api, view: &GroupView) -> Vec<NodeOutcomeView> {
    let ledger = api.backend.ledger();
    let names = read::NodeNames::of(&ledger);
    let view_of = |outcome: NodeOutcome| NodeOutcomeView {
        node: names.name(outcome.node),
        outcome: outcome.state.map_or("left_out", StateName::as_str),
        job: outcome.job.map(Id),
        reason: outcome.reason,
    };
    ledger.node_outcomes(&view.spec).into_iter().map(view_of).collect()
}

fn details<'a>(api: &Api, view: &'a GroupView) -> GroupDetails<'a> {
    let (row, spec) = (&view.row, &view.spec.spec);
    let options = spec.options();
    let completion: JobId = completion_of(row.id.as_job());
    GroupDetails {
        id: Id(row.id.as_job()),
        name: non_empty(&spec.name),
        kind: &spec.kind,
        queue: spec.queue.as_str(),
        state: view.state.as_str(),
        reason: row.halt.as_ref().and_then(|halt| halt.wish.reason.non_empty().map(ToString::to_string)),
        halted_at: row.halt.as_ref().map(|halt| Time(halt.wish.at)),
        total: row.count,
        counts: StateName::ALL.iter().zip(view.counts).map(|(state, count)| (state.as_str(), count)).collect(),
        ended: view.ended(),
        forgotten: view.forgotten,
        progress: view.ended() as f64 / f64::from(row.count.max(1)),
        max_failures: row.max_failures,
        first_id: Id(row.id.member(0)),
        last_id: Id(row.id.member(row.count.saturating_sub(1))),
        created_at: Time(row.created_at),
        finished_at: row.ended.map(|(at, _)| Time(at)),
        on_complete: (row.completed && options.on_complete.is_some()).then_some(Id(completion)),
        submitted_by: non_empty(&view.spec.submitted_by),
        durability: api.backend.durability(),
        nodes: node_outcomes(api, view),
    }
}
