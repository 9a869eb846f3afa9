//! `POST /v1/jobs` for a single job, and `GET /v1/jobs/{id}`.

use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::read::{self, current_job};
use crate::resources::jobs::advice::Reviewer;
use crate::resources::jobs::files::commit_with_files;
use crate::resources::jobs::secrets::Authorizer;
use crate::resources::jobs::view::JobView;
use crate::resources::jobs::{dry_run, groups, progress, trace, unique_keys};
use crate::schema::{self, Id};
use crate::{Api, queue_access};
use actix_web::http::StatusCode;
use actix_web::http::header::LOCATION;
use relais_protocol::fields::field;
use relais_protocol::ids::{Index, JobId};
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::{Committed, Outcome, Record, Submit};
use relais_spec::job::{self as spec, ValidSpec};
use relais_spec::{Warning, default_queue};
use serde::Serialize;
use std::time::Duration;
use utoipa::ToSchema;

/// How long to wait until this node has applied the submitted job.
const APPLY_TIME_MAX: Duration = Duration::from_millis(500);

/// The outcome of a submit.
struct SubmitOutcome {
    id: JobId,
    deduplicated: bool,
    state: StateName,
    index: Index,
}

/// The short form of a job. Returned with `Prefer: return=minimal`, or if the job hasn't been replicated to this node yet.
#[derive(Serialize, ToSchema)]
#[schema(as = JobBrief)]
pub(crate) struct JobSummary {
    id: Id,
    #[schema(value_type = schema::State)]
    state: &'static str,
    deduplicated: bool,
    #[schema(value_type = schema::Durability)]
    durability: &'static str,
    /// Warnings about possible mistakes in the request.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<Warning>,
}

/// The journal record that submits a job.
pub(crate) fn record(id: JobId, valid: ValidSpec, submitted_by: &str) -> Record {
    Record::Submit(Box::new(Submit {
        id,
        spec: valid.spec,
        body_hash: valid.body_hash,
        submitted_by: submitted_by.to_owned(),
    }))
}

/// `POST /v1/jobs`: responds at once, or with `wait` when the job has ended.
pub(crate) async fn submit(api: &Api, request: &Request) -> HandlerResult {
    submit_spec(api, request, &request.body).await
}

/// Submits a spec in place of the request's body.
pub(crate) async fn submit_spec(api: &Api, request: &Request, body: &[u8]) -> HandlerResult {
    let wait = request.query.wait()?;
    let mut valid =
        spec::check_single(&request.caller.with_default_queue(body, default_queue::in_job), request.key.clone())?;
    if let Some(error) = spec::doubled_rows(&valid.spec) {
        return Err(Problem::invalid_fields(vec![error]));
    }
    queue_access::check_spec(api, &request.caller, &valid.spec)?;
    Authorizer::default().check(api, &request.caller, &mut valid.spec).await?;
    trace::store(&mut valid.spec, request.trace.as_ref());
    if request.caller.details.prefers_delayed_alert && valid.spec.fields.alert().is_none() {
        valid.spec.fields.set(field::Followed(()));
    }
    let mut warnings = std::mem::take(&mut valid.warnings);
    Reviewer::new(api, &request.caller).review(&valid.spec, &mut warnings);
    if request.query.boolean("dry_run")? {
        return dry_run::respond(api, record(request.job_id(api), valid, &request.caller.name), warnings).await;
    }
    if let Some(array) = valid.array.take() {
        return groups::submit(api, request, valid, array, warnings).await;
    }
    let files = std::mem::take(&mut valid.files);
    let keyed_queue = unique_keys::queue_with_shared_key(&valid.spec);
    let record = record(request.job_id(api), valid, &request.caller.name);
    let outcome = outcome(commit_with_files(api, vec![record], &files).await?)?;
    if let Some(queue) = keyed_queue.filter(|_| outcome.deduplicated) {
        warnings.extend(unique_keys::warning(api, &queue, outcome.id, outcome.index).await);
    }
    let response = match wait {
        Some(wait) => respond_at_end(api, &outcome, wait, warnings).await?,
        None => respond_now(api, &outcome, request.minimal, warnings).await?,
    };
    Ok(response.with_header(LOCATION, &format!("/v1/jobs/{}", outcome.id)))
}

fn outcome(mut committed: Committed) -> Result<SubmitOutcome, Problem> {
    match committed.outcomes.each.pop() {
        Some(Outcome::Submitted { id, deduplicated, state }) => {
            Ok(SubmitOutcome { id, deduplicated, state, index: committed.index })
        }
        Some(Outcome::Refused(refusal)) => Err(refusal.into()),
        other => Err(Problem::new(ProblemKind::Internal, format!("unexpected outcome of a submission: {other:?}"))),
    }
}

impl SubmitOutcome {
    fn status(&self) -> StatusCode {
        if self.deduplicated { StatusCode::OK } else { StatusCode::CREATED }
    }

    fn summary(&self, api: &Api, status: StatusCode, warnings: Vec<Warning>) -> HandlerResult {
        let durability = api.backend.durability();
        let (state, deduplicated) = (self.state.as_str(), self.deduplicated);
        let summary = JobSummary { id: Id(self.id), state, deduplicated, durability, warnings };
        Response::json_with_status(status, &summary)
    }
}

/// The current state of the job. The job is committed, so it is no error if this node does not have it yet.
async fn respond_now(api: &Api, outcome: &SubmitOutcome, minimal: bool, warnings: Vec<Warning>) -> HandlerResult {
    let status = outcome.status();
    if minimal {
        return outcome.summary(api, status, warnings);
    }
    if api.backend.ledger().applied() < outcome.index {
        // If the time runs out, the response has the short form.
        drop(
            tokio::time::timeout(api.backend.limit(APPLY_TIME_MAX), api.backend.wait_until_applied(outcome.index))
                .await,
        );
    }
    match current_job(api, outcome.id) {
        Some((job, names)) => Response::json_with_status(
            status,
            &JobView::shown(api, &job, &names).deduplicated(outcome.deduplicated).warnings(warnings),
        ),
        None => outcome.summary(api, status, warnings),
    }
}

/// Waits for the end of the job. The status is 202 if the time runs out first.
async fn respond_at_end(api: &Api, outcome: &SubmitOutcome, wait: Duration, warnings: Vec<Warning>) -> HandlerResult {
    match read::await_end(api, outcome.id, wait).await {
        Some((job, names)) => {
            let status = if job.state.is_terminal() { outcome.status() } else { StatusCode::ACCEPTED };
            let progress = progress::of(api, &job).await;
            let view = JobView::shown(api, &job, &names).progress(progress);
            Response::json_with_status(status, &view.deduplicated(outcome.deduplicated).warnings(warnings))
        }
        None if outcome.state.is_terminal() => outcome.summary(api, outcome.status(), warnings),
        None => outcome.summary(api, StatusCode::ACCEPTED, warnings),
    }
}
