//! What a worker reports about a lease: a heartbeat, or its end.

use super::failure::RawError;
use super::output::{Output, RawOutput};
use super::{input, notes};
use crate::Api;
use crate::commit::commit_all;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::resources::durations;
use crate::schema::{self, Id, Time};
use relais_protocol::feature::Feature;
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::jobs::job::ErrorKind;
use relais_protocol::jobs::lease::{
    EndDetails, HeartbeatAnswer, LeaseEnd, LeaseHeartbeat, LeaseOutcome, PROGRESS_BYTES_MAX, RESULT_BYTES_MAX,
};
use relais_protocol::jobs::spec::Labels;
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::{Outcome, Record, Refusal};
use relais_protocol::text::without_lone_surrogates;
use relais_spec::json;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::borrow::Cow;
use utoipa::ToSchema;

/// This much of a progress text is sent to the dispatcher to be masked.
const MASKED_BYTES_MAX: usize = 160 << 10;

fn parse_id(text: &str) -> Option<(JobId, Fence)> {
    let (job, fence) = text.split_once('.')?;
    let is_plain = !fence.is_empty() && fence.bytes().all(|byte| byte.is_ascii_digit());
    Some((job.parse().ok()?, Fence(fence.parse().ok().filter(|_| is_plain)?)))
}

/// An action on a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LeaseAction {
    /// The worker is still running the job.
    Heartbeat,
    /// The job succeeded.
    Complete,
    /// The job failed.
    Fail,
    /// The worker gives up the job, so that another worker can run it.
    Release,
}

/// `POST /v1/leases/{id}:VERB`.
pub(crate) async fn act(api: &Api, request: &Request, text: &str, verb: LeaseAction) -> HandlerResult {
    let (job, fence) = check_id(text)?;
    let body = as_utf8(request);
    if verb == LeaseAction::Heartbeat {
        return Response::json(&heartbeat(api, job, fence, body.as_bytes()).await?);
    }
    let records = records_of_end(api, job, fence, verb, body.as_bytes()).await?;
    Response::json(&answer_to_end(job, fence, commit_all(api, records).await?.outcomes.each.pop())?)
}

/// Workers pass on their programs' output, which can have any encoding.
pub(super) fn as_utf8(request: &Request) -> Cow<'_, str> {
    String::from_utf8_lossy(&request.body)
}

pub(super) fn check_id(text: &str) -> Result<(JobId, Fence), Problem> {
    parse_id(text).ok_or_else(|| {
        let detail = format!("`{text}` is not a lease id; use the `lease_id` returned by POST /v1/leases");
        Problem::new(ProblemKind::NotFound, detail)
    })
}

/// Checks the optional fencing token in the body against the one in the lease id.
fn check_fence(given: Option<u64>, fence: Fence) -> Result<(), Problem> {
    match given {
        Some(given) if given != fence.0 => Err(Problem::new(
            ProblemKind::Conflict,
            format!(
                "the fencing token in the request body is {given}, but the lease's token is {fence}. Stop working on this job: \
                 the request refers to a different attempt"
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
    #[serde(default, deserialize_with = "super::output::readable")]
    progress: Option<json::Json>,
    /// Up to 4 KiB of data that the next attempt receives in the job's `checkpoint`. Values other than strings are converted to JSON
    /// text.
    #[schema(value_type = Option<Value>)]
    checkpoint: Option<Box<RawValue>>,
    /// Keeps the lease beyond the job's timeout, which holds back the retry until the worker reports that the attempt has stopped.
    outlast_timeout: Option<bool>,
    #[schema(value_type = Option<RawOutput>)]
    output: Option<json::Object<RawOutput>>,
    fence: Option<u64>,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = Completion)]
pub(crate) struct RawComplete<'a> {
    #[schema(value_type = Option<Value>)]
    #[serde(borrow)]
    result: Option<&'a RawValue>,
    #[schema(value_type = Option<RawOutput>)]
    output: Option<json::Object<RawOutput>>,
    fence: Option<u64>,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = Failure)]
pub(crate) struct RawFail {
    #[schema(value_type = Option<RawError>)]
    error: Option<RawError>,
    retryable: Option<bool>,
    /// The job wasn't at fault, for example because a process that it shared crashed. The attempt counts as lost.
    lost: Option<bool>,
    /// How long to pause all jobs with this job's queue and `share`.
    #[schema(value_type = Option<schema::Duration>)]
    #[serde(default, deserialize_with = "relais_spec::number::text")]
    pause_share: Option<String>,
    /// The delay before the next attempt. Overrides the delay from the job's `retry` settings.
    #[schema(value_type = Option<schema::Duration>)]
    #[serde(default, deserialize_with = "relais_spec::number::text")]
    delay: Option<String>,
    /// Machine-readable details of the failure. Discarded if larger than 64 KiB.
    #[schema(value_type = Option<Value>)]
    result: Option<Box<RawValue>>,
    #[schema(value_type = Option<RawOutput>)]
    output: Option<json::Object<RawOutput>>,
    fence: Option<u64>,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = Release)]
pub(crate) struct RawRelease {
    /// The delay before the next attempt.
    #[schema(value_type = Option<schema::Duration>)]
    #[serde(default, deserialize_with = "relais_spec::number::text")]
    delay: Option<String>,
    /// How long to pause all jobs with this job's queue and `share`.
    #[schema(value_type = Option<schema::Duration>)]
    #[serde(default, deserialize_with = "relais_spec::number::text")]
    pause_share: Option<String>,
    /// The job waits for a worker that has none of these labels, such as one with a newer version.
    #[schema(value_type = Option<schema::Labels>)]
    avoid: Option<Labels>,
    #[schema(value_type = Option<RawOutput>)]
    output: Option<json::Object<RawOutput>>,
    fence: Option<u64>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = HeartbeatAnswer)]
pub(crate) struct HeartbeatResponse {
    pub(super) expires_at: Time,
    pub(super) cancel_requested: bool,
}

pub(super) async fn heartbeat(api: &Api, job: JobId, fence: Fence, body: &[u8]) -> Result<HeartbeatResponse, Problem> {
    let raw: RawHeartbeat = json::read_optional(body)?;
    check_fence(raw.fence, fence)?;
    let progress = raw.progress.map(|value| value.as_str().unwrap_or(value.text().into()).into_owned());
    let checkpoint = raw.checkpoint.map(|json| input::check_checkpoint(json.get())).transpose();
    let output = Output::shortened(raw.output)?;
    // A secret is masked before the last cut, which could otherwise leave a part of it.
    let progress = input::masked(api, job, fence, progress.map(|text| cut(text, MASKED_BYTES_MAX))).await?;
    let progress = progress.map(|text| cut(text, PROGRESS_BYTES_MAX));
    if raw.outlast_timeout == Some(true) {
        notes::outlast_timeout(api, job, fence).await?;
    }
    match api.backend.heartbeat(LeaseHeartbeat { job, fence, progress }).await? {
        HeartbeatAnswer::Held { expires_at, cancel } => {
            // A checkpoint can't be repaired, so it is rejected. The lease was still renewed.
            input::save_checkpoint(api, job, fence, checkpoint?).await?;
            if let (Some(record), _) = output.store(api, job, fence, false).await? {
                commit_all(api, vec![record]).await?;
            }
            Ok(HeartbeatResponse { expires_at: Time(expires_at), cancel_requested: cancel })
        }
        HeartbeatAnswer::Over | HeartbeatAnswer::Busy => Err(lease_ended(job, fence)),
    }
}

fn cut(mut text: String, bytes_max: usize) -> String {
    text.truncate(text.floor_char_boundary(bytes_max));
    text
}

/// The checked end of a lease.
struct End {
    how: LeaseOutcome,
    delay_ms: Option<u64>,
    output: Output,
    /// These precede the end, so that the job can't start again before they apply.
    notes: Vec<Record>,
}

impl End {
    fn new(how: LeaseOutcome, delay: Option<String>, output: Output) -> Result<Self, Problem> {
        let delay_ms = delay.map(|text| durations::delay_ms(&text, "/delay")).transpose()?;
        Ok(Self { how, delay_ms, output, notes: Vec::new() })
    }
}

async fn completed(api: &Api, job: JobId, fence: Fence, body: &[u8]) -> Result<End, Problem> {
    let raw: RawComplete<'_> = json::read_optional(body)?;
    check_fence(raw.fence, fence)?;
    let result = raw.result.map(|result| result.get().to_owned());
    if result.as_ref().is_some_and(|text| text.len() > RESULT_BYTES_MAX) {
        return Err(Problem::invalid_field(
            "/result",
            "is larger than 64 KiB; store the data elsewhere and return its location instead",
        ));
    }
    let result = input::masked(api, job, fence, result).await?;
    End::new(LeaseOutcome::Completed { result }, None, Output::shortened(raw.output)?)
}

async fn failed(api: &Api, job: JobId, fence: Fence, body: &[u8]) -> Result<End, Problem> {
    // An error often quotes the very text that could not be decoded.
    let readable = without_lone_surrogates(&String::from_utf8_lossy(body));
    let raw: RawFail = json::read_optional(readable.as_bytes())?;
    check_fence(raw.fence, fence)?;

    let message = raw.error.unwrap_or_default().into_message(api, job, fence).await?;
    let is_lost = raw.lost == Some(true) && Feature::IsolatedTasks.is_in(api.backend.ledger().rules());
    let kind = match raw.retryable {
        _ if is_lost => ErrorKind::Lost,
        Some(false) => ErrorKind::WorkerFinal,
        _ => ErrorKind::Worker,
    };
    let error = api.backend.ledger().job_error(kind, message);

    // A failure is never refused, so a result that can't be stored is left out.
    let result =
        raw.result.map(|result| result.get().to_owned()).filter(|text| text.len() <= RESULT_BYTES_MAX && !is_lost);
    let how = match input::masked(api, job, fence, result).await? {
        Some(result) => LeaseOutcome::FailedWithResult(error, result),
        None => LeaseOutcome::Failed(error),
    };
    let notes = Vec::from_iter(notes::pause_share(api, job, fence, raw.pause_share)?);
    Ok(End { notes, ..End::new(how, raw.delay, Output::shortened(raw.output)?)? })
}

fn released(api: &Api, job: JobId, fence: Fence, body: &[u8]) -> Result<End, Problem> {
    let raw: RawRelease = json::read_optional(body)?;
    check_fence(raw.fence, fence)?;
    let notes = notes::pause_share(api, job, fence, raw.pause_share)?.into_iter();
    let notes = notes.chain(notes::avoid(api, job, fence, raw.avoid)?).collect();
    Ok(End { notes, ..End::new(LeaseOutcome::Released, raw.delay, Output::shortened(raw.output)?)? })
}

#[derive(Serialize, ToSchema)]
#[schema(as = LeaseEnded)]
pub(crate) struct LeaseEnded {
    id: Id,
    fence: u64,
    #[schema(value_type = schema::State)]
    pub(super) state: &'static str,
}

/// Stores the last output, and returns the records for the end of a lease. The last one ends it.
pub(super) async fn records_of_end(
    api: &Api,
    job: JobId,
    fence: Fence,
    verb: LeaseAction,
    body: &[u8],
) -> Result<Vec<Record>, Problem> {
    let End { how, delay_ms, output, notes } = match verb {
        LeaseAction::Complete => completed(api, job, fence, body).await?,
        LeaseAction::Fail => failed(api, job, fence, body).await?,
        _ => released(api, job, fence, body)?,
    };
    let end = Box::new(LeaseEnd { job, fence, how });
    let (place, output_tail) = output.store(api, job, fence, true).await?;
    let details = EndDetails { output_tail, delay_ms };
    let end = if details == EndDetails::default() {
        Record::LeaseEnd(end)
    } else {
        Record::LeaseEndWith(end, Box::new(details))
    };
    Ok(place.into_iter().chain(notes).chain([end]).collect())
}

pub(super) fn answer_to_end(job: JobId, fence: Fence, outcome: Option<Outcome>) -> Result<LeaseEnded, Problem> {
    let state = match outcome {
        Some(Outcome::LeaseEnded(state)) => state,
        // The job has already been deleted together with its outcome.
        Some(Outcome::Done) => StateName::Succeeded,
        Some(Outcome::Refused(Refusal::LeaseOver | Refusal::NoSuchJob)) => return Err(lease_ended(job, fence)),
        Some(Outcome::Refused(refusal)) => return Err(refusal.into()),
        other => {
            return Err(Problem::new(
                ProblemKind::Internal,
                format!("unexpected outcome when ending a lease: {other:?}"),
            ));
        }
    };
    Ok(LeaseEnded { id: Id(job), fence: fence.0, state: state.as_str() })
}

pub(super) fn lease_ended(job: JobId, fence: Fence) -> Problem {
    Problem::new(
        ProblemKind::Conflict,
        format!(
            "the lease on job {job} with fencing token {fence} has ended because it expired, was completed, or was \
             superseded by another attempt. Stop working on the job, and request another lease"
        ),
    )
}
