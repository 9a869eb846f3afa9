//! `/v1/leases`: lets external workers in any language lease jobs and report their outcome.
//!
//! A lease id consists of the job id and the fencing token. So any node can handle it, not only the one that returned
//! it.

use crate::auth::long_requests;
use crate::commit::commit_all;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{Caller, Request};
use crate::http::response::{HandlerResult, Response};
use crate::jobs::view::JobView;
use crate::read::NodeNames;
use crate::schema::{self, Id, Time};
use crate::{Api, queue_access, read};
use actix_web::http::StatusCode;
use relais_protocol::ids::{Fence, Index, JobId};
use relais_protocol::job::{ErrorKind, JobError};
use relais_protocol::lease::{
    HeartbeatAnswer, Lease, LeaseEnd, LeaseGrant, LeaseHeartbeat, LeaseOutcome, PROGRESS_BYTES_MAX, RESULT_BYTES_MAX,
};
use relais_protocol::record::{Outcome, Record, Refusal};
use relais_protocol::state::StateName;
use relais_spec::job::is_error_type;
use relais_spec::json;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use utoipa::ToSchema;

mod input;
mod request;

pub(crate) use request::RawLeaseRequest;

/// How long to wait until this node has applied the new leases.
const APPLY_TIME_MAX: Duration = Duration::from_secs(2);
const MESSAGE_CHARS_MAX: usize = 4_096;

#[derive(Serialize, ToSchema)]
#[schema(as = Lease)]
pub(crate) struct LeaseView<'a> {
    lease_id: String,
    fence: u64,
    expires_at: Time,
    job: JobView<'a>,
}

/// `POST /v1/leases`.
pub(crate) async fn lease(api: &Api, request: &Request) -> HandlerResult {
    let (mut ask, wait) = request::check(&request.body, api.backend.random())?;
    queue_access::limit_lease(&request.caller, &mut ask)?;
    request::check_kinds(api, &ask).await?;
    let granted = long_requests::unless_ended(api, &request.caller, api.backend.lease(ask, wait)).await??;
    wait_until_applied(api, granted.index).await?;
    let response = show(api, &request.caller, &granted).await;
    if response.is_err() {
        release(api, &granted).await;
    }
    response
}

/// Queues the jobs again whose leases the worker does not get. If the leases expired, their attempts would count as
/// lost.
async fn release(api: &Api, granted: &LeaseGrant) {
    let end = |lease: &Lease| LeaseEnd { job: lease.job, fence: lease.fence, how: LeaseOutcome::Released };
    let records: Vec<Record> = granted.leases.iter().map(|lease| Record::LeaseEnd(Box::new(end(lease)))).collect();
    if !records.is_empty() {
        // If this fails, they expire.
        drop(commit_all(api, records).await);
    }
}

/// Waits until this node has applied the new leases.
async fn wait_until_applied(api: &Api, index: Index) -> Result<(), Problem> {
    let deadline = Instant::now() + APPLY_TIME_MAX;
    while api.backend.ledger().applied() < index {
        let current = timeout_at(deadline, api.backend.wait_until_current()).await;
        if current.is_err() {
            let detail = "the leases were granted, but this node does not have the jobs yet. The jobs are queued again \
                          when the leases expire. Request leases from another node";
            return Err(Problem::new(ProblemKind::NotReady, detail));
        }
    }
    Ok(())
}

async fn show(api: &Api, caller: &Caller, granted: &LeaseGrant) -> HandlerResult {
    long_requests::check(api, caller)?;
    let (jobs, names): (Vec<_>, NodeNames) = {
        let ledger = api.backend.ledger();
        let seen = |lease: &Lease| ledger.job(lease.job).map(|job| (*lease, job));
        (granted.leases.iter().filter_map(seen).collect(), NodeNames::of(&ledger))
    };
    let durability = api.backend.durability();
    let inputs = futures::future::join_all(jobs.iter().map(|(lease, job)| input::of(api, job, lease.fence))).await;
    // The dispatcher has opened the secrets, and it may know of a revocation that this node has not applied yet.
    if inputs.iter().flatten().any(|input| !input.secrets.is_empty()) {
        read::refresh(api, false).await;
    }
    long_requests::check(api, caller)?;
    let views = jobs.iter().zip(&inputs).filter_map(|((lease, job), input)| {
        let job =
            JobView::of(job, &names, durability).checkpoint(&api.backend.ledger()).unredacted(job, input.as_ref()?);
        Some(LeaseView { lease_id: id_text(lease), fence: lease.fence.0, expires_at: Time(lease.expires_at), job })
    });
    Response::json(&views.collect::<Vec<_>>())
}

fn id_text(lease: &Lease) -> String {
    format!("{}.{}", lease.job, lease.fence)
}

fn parse_id(text: &str) -> Option<(JobId, Fence)> {
    let (job, fence) = text.split_once('.')?;
    let is_plain = !fence.is_empty() && fence.bytes().all(|byte| byte.is_ascii_digit());
    Some((job.parse().ok()?, Fence(fence.parse().ok().filter(|_| is_plain)?)))
}

/// An action on a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseAction {
    /// The worker is still running the job.
    Heartbeat,
    /// The job succeeded.
    Complete,
    /// The job failed.
    Fail,
    /// The worker returns the job, so that another worker can run it.
    Release,
}

/// `POST /v1/leases/{id}:VERB`.
pub(crate) async fn act(api: &Api, request: &Request, text: &str, verb: LeaseAction) -> HandlerResult {
    let Some((job, fence)) = parse_id(text) else {
        let detail = format!("`{text}` is not a lease id; use the `lease_id` from the response of POST /v1/leases");
        return Err(Problem::new(ProblemKind::NotFound, detail));
    };
    let body = &request.body;
    match verb {
        LeaseAction::Heartbeat => heartbeat(api, job, fence, body).await,
        LeaseAction::Complete => end_lease(api, job, fence, completed(body, fence)?).await,
        LeaseAction::Fail => end_lease(api, job, fence, failed(body, fence)?).await,
        LeaseAction::Release => end_lease(api, job, fence, released(body, fence)?).await,
    }
}

/// Checks the optional fencing token in the body against the one in the lease id.
fn check_fence(given: Option<u64>, fence: Fence) -> Result<(), Problem> {
    match given {
        Some(given) if given != fence.0 => Err(Problem::new(
            ProblemKind::Conflict,
            format!(
                "the body has the fencing token {given}, but the lease has {fence}. Stop working on this job: the \
                 request is about another attempt"
            ),
        )),
        _ => Ok(()),
    }
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = Heartbeat)]
pub(crate) struct RawHeartbeat {
    #[schema(value_type = Option<Value>)]
    progress: Option<Value>,
    /// Up to 4 KiB that the next attempt gets as `checkpoint` of its job. Other values than strings become JSON text.
    #[schema(value_type = Option<Value>)]
    checkpoint: Option<Box<RawValue>>,
    fence: Option<u64>,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = Completion)]
pub(crate) struct RawComplete<'a> {
    #[schema(value_type = Option<Value>)]
    #[serde(borrow)]
    result: Option<&'a RawValue>,
    fence: Option<u64>,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = Failure)]
pub(crate) struct RawFail {
    #[schema(value_type = Option<RawError>)]
    error: Option<RawError>,
    retryable: Option<bool>,
    fence: Option<u64>,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = FailureError)]
struct RawError {
    #[schema(pattern = "^[A-Za-z0-9_.-]{1,64}$")]
    #[serde(rename = "type")]
    kind: Option<String>,
    #[schema(max_length = 4096)]
    message: Option<String>,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = Release)]
pub(crate) struct RawRelease {
    fence: Option<u64>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = HeartbeatAnswer)]
pub(crate) struct HeartbeatResponse {
    expires_at: Time,
    cancel_requested: bool,
}

async fn heartbeat(api: &Api, job: JobId, fence: Fence, body: &[u8]) -> HandlerResult {
    let raw: RawHeartbeat = json::read_optional(body)?;
    check_fence(raw.fence, fence)?;
    let progress = match raw.progress {
        None => None,
        Some(Value::String(text)) => Some(text),
        Some(other) => Some(other.to_string()),
    };
    if progress.as_ref().is_some_and(|text| text.len() > PROGRESS_BYTES_MAX) {
        return Err(Problem::invalid_field("/progress", "is longer than 1 KiB"));
    }
    let checkpoint =
        raw.checkpoint.map(|json| serde_json::from_str(json.get()).unwrap_or_else(|_| json.get().to_owned()));
    checkpoint.iter().try_for_each(|text| input::check_checkpoint(text))?;
    let progress = input::masked(api, job, fence, progress).await?;
    match api.backend.heartbeat(LeaseHeartbeat { job, fence, progress }).await? {
        HeartbeatAnswer::Held { expires_at, cancel } => {
            input::save_checkpoint(api, job, fence, checkpoint).await?;
            Response::json(&HeartbeatResponse { expires_at: Time(expires_at), cancel_requested: cancel })
        }
        HeartbeatAnswer::Over | HeartbeatAnswer::Busy => Err(lease_ended(job, fence)),
    }
}

fn completed(body: &[u8], fence: Fence) -> Result<LeaseOutcome, Problem> {
    let raw: RawComplete<'_> = json::read_optional(body)?;
    check_fence(raw.fence, fence)?;
    let result = raw.result.map(|result| result.get().to_owned());
    if result.as_ref().is_some_and(|text| text.len() > RESULT_BYTES_MAX) {
        return Err(Problem::invalid_field(
            "/result",
            "is longer than 64 KiB; store the data elsewhere and put its location into the result",
        ));
    }
    Ok(LeaseOutcome::Completed { result })
}

fn failed(body: &[u8], fence: Fence) -> Result<LeaseOutcome, Problem> {
    let raw: RawFail = json::read_optional(body)?;
    check_fence(raw.fence, fence)?;
    let error = raw.error.unwrap_or_default();
    if error.kind.as_ref().is_some_and(|kind| !is_error_type(kind)) {
        return Err(Problem::invalid_field("/error/type", "must have 1 to 64 letters, digits, `_`, `-` or `.`"));
    }
    let message = error.message.unwrap_or_else(|| "the worker reported a failure without a message".to_owned());
    if message.chars().count() > MESSAGE_CHARS_MAX {
        return Err(Problem::invalid_field("/error/message", "is longer than 4096 characters"));
    }
    let message = error.kind.map_or(message.clone(), |kind| format!("{kind}: {message}"));
    let kind = if raw.retryable == Some(false) { ErrorKind::WorkerFinal } else { ErrorKind::Worker };
    Ok(LeaseOutcome::Failed(JobError { kind, message }))
}

fn released(body: &[u8], fence: Fence) -> Result<LeaseOutcome, Problem> {
    let raw: RawRelease = json::read_optional(body)?;
    check_fence(raw.fence, fence)?;
    Ok(LeaseOutcome::Released)
}

#[derive(Serialize, ToSchema)]
#[schema(as = LeaseEnded)]
pub(crate) struct LeaseEnded {
    id: Id,
    fence: u64,
    #[schema(value_type = schema::State)]
    state: &'static str,
}

async fn end_lease(api: &Api, job: JobId, fence: Fence, how: LeaseOutcome) -> HandlerResult {
    let how = input::masked_outcome(api, job, fence, how).await?;
    let record = Record::LeaseEnd(Box::new(LeaseEnd { job, fence, how }));
    let mut committed = commit_all(api, vec![record]).await?;
    let state = match committed.outcomes.each.pop() {
        Some(Outcome::LeaseEnded(state)) => state,
        // The job has already been deleted together with its outcome.
        Some(Outcome::Done) => StateName::Succeeded,
        Some(Outcome::Refused(Refusal::LeaseOver | Refusal::NoSuchJob)) => return Err(lease_ended(job, fence)),
        Some(Outcome::Refused(refusal)) => return Err(refusal.into()),
        other => {
            return Err(Problem::new(
                ProblemKind::Internal,
                format!("unexpected outcome of the end of a lease: {other:?}"),
            ));
        }
    };
    Response::json_with_status(StatusCode::OK, &LeaseEnded { id: Id(job), fence: fence.0, state: state.as_str() })
}

fn lease_ended(job: JobId, fence: Fence) -> Problem {
    Problem::new(
        ProblemKind::Conflict,
        format!(
            "the lease of job {job} with the fencing token {fence} has ended: it expired, was completed, or another \
             attempt has started. Stop working on the job, because its result will not be accepted, and request \
             another lease"
        ),
    )
}
