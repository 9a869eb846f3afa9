//! `/v1/leases`: lets external workers in any language lease jobs and report their outcome.
//!
//! A lease id consists of the job id and the fencing token. So any node can handle it, not only the one that returned
//! it.

use crate::auth::long_requests;
use crate::commit::check_feature;
use crate::commit::commit_all;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{Caller, Request};
use crate::http::response::{HandlerResult, Response};
use crate::read::NodeNames;
use crate::resources::jobs::view::{BriefJobView, JobView};
use crate::schema::Time;
use crate::{Api, large_work, premises, queue_access, read};
use relais_protocol::feature::Feature;
use relais_protocol::ids::Index;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::lease::NAMESPACE_KEY;
use relais_protocol::jobs::lease::{Lease, LeaseEnd, LeaseGrant, LeaseOutcome, LeaseRequest};
use relais_protocol::record::Record;
use relais_protocol::time::UnixMs;
use relais_spec::json;
use serde::Serialize;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use utoipa::ToSchema;

pub(crate) mod batch;
mod ends;
mod failure;
mod input;
mod notes;
mod output;
mod repeats;
pub(crate) mod reports;
mod request;

pub(crate) use request::RawLeaseRequest;

/// How long to wait until this node has applied the new leases.
const APPLY_TIME_MAX: Duration = Duration::from_secs(2);
/// If a worker gets an attempt so many ms after its start, the time that has passed is taken off `timeout_ms`.
const LATE_MS: u64 = 250;

#[derive(Serialize, ToSchema)]
#[schema(as = Lease)]
pub(crate) struct LeaseView<'a> {
    lease_id: String,
    fence: u64,
    expires_at: Time,
    /// The attempt's time limit. In the response to a repeated request, this is the time remaining.
    timeout_ms: Option<u64>,
    /// If true, nothing can start in this attempt's place, so it may continue after its lease has ended. Omitted if false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    keep_running: bool,
    #[schema(value_type = JobView)]
    job: LeasedJob<'a>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum LeasedJob<'a> {
    Whole(Box<JobView<'a>>),
    Brief(BriefJobView<'a>),
}

/// `POST /v1/leases`.
pub(crate) async fn lease(api: &Api, request: &Request) -> HandlerResult {
    let (ask, wait) = check_ask(api, request, json::read_optional(&request.body)?).await?;
    let is_repeatable = ask.id.is_repeatable();
    let granted = long_requests::unless_ended(api, &request.caller, api.backend.lease(ask, wait)).await??;
    hand_out(api, &request.caller, &granted, is_repeatable, |leases| Response::json(&leases)).await
}

async fn check_ask(api: &Api, request: &Request, raw: RawLeaseRequest) -> Result<(LeaseRequest, Duration), Problem> {
    let (mut ask, wait) = request::check(raw, api.backend.random())?;
    queue_access::limit_lease(&request.caller, &mut ask)?;
    check_feature(api, ask.labels.get(NAMESPACE_KEY).map(|_| Feature::IsolatedTasks), "/namespace")?;
    request::check_kinds(api, &ask).await?;
    ask.id = repeats::id(request, &ask).unwrap_or(ask.id);
    Ok((ask, wait))
}

/// Makes the response that has the granted leases.
async fn hand_out(
    api: &Api,
    caller: &Caller,
    granted: &LeaseGrant,
    is_repeatable: bool,
    respond: impl FnOnce(Vec<LeaseView<'_>>) -> HandlerResult + Send + 'static,
) -> HandlerResult {
    wait_until_applied(api, granted.index).await?;
    let response = show(api, caller, granted, is_repeatable, respond).await;

    // After an error of the node, the worker repeats its request, and may already have the leases from another node.
    let is_final = |problem: &Problem| !is_repeatable || problem.status() < 500;
    if response.as_ref().is_err_and(is_final) {
        release(api, granted).await;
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
        drop(premises::without(commit_all(api, records)).await);
    }
}

/// Waits until this node has applied the new leases.
async fn wait_until_applied(api: &Api, index: Index) -> Result<(), Problem> {
    let deadline = Instant::now() + api.backend.limit(APPLY_TIME_MAX);
    while api.backend.ledger().applied() < index {
        let current = timeout_at(deadline, api.backend.wait_until_current()).await;
        if current.is_err() {
            let detail = "the leases were granted, but the jobs haven't been replicated to this node yet. The jobs will be \
                requeued when the leases expire. Request leases from another node";
            return Err(Problem::new(ProblemKind::NotReady, detail));
        }
    }
    Ok(())
}

async fn show(
    api: &Api,
    caller: &Caller,
    granted: &LeaseGrant,
    is_repeatable: bool,
    respond: impl FnOnce(Vec<LeaseView<'_>>) -> HandlerResult + Send + 'static,
) -> HandlerResult {
    long_requests::check(api, caller)?;
    let (jobs, names): (Vec<_>, NodeNames) = {
        let ledger = api.backend.ledger();
        let seen = |lease: &Lease| ledger.job(lease.job).map(|job| (*lease, job));
        (granted.leases.iter().filter_map(seen).collect(), NodeNames::of(&ledger))
    };
    let durability = api.backend.durability();
    let late_at = if is_repeatable { time_if_late(api, &jobs).await? } else { None };
    let inputs = jobs.iter().map(|(lease, job)| input::of(api, job, lease.fence, is_repeatable));
    let inputs = futures::future::try_join_all(inputs).await?;
    // The dispatcher has opened the secrets, and it may know of a revocation that this node has not applied yet.
    if inputs.iter().flatten().any(|input| !input.secrets.is_empty()) {
        read::refresh(api, false).await;
    }

    let bytes = jobs.iter().map(|(_, job)| job.spec.input_bytes()).sum();
    let is_brief = caller.details.prefers_brief_leases;
    let backend = api.backend.clone();
    let render = move || {
        let mut views = Vec::with_capacity(jobs.len());
        for ((lease, job), input) in jobs.iter().zip(&inputs) {
            let Some(input) = input else { continue };
            let shown = if is_brief {
                LeasedJob::Brief(BriefJobView::of(job, input, &names))
            } else {
                LeasedJob::Whole(Box::new(JobView::leased(job, input, &names, durability, &*backend)))
            };
            views.push(LeaseView {
                lease_id: id_text(lease),
                fence: lease.fence.0,
                expires_at: Time(lease.expires_at),
                timeout_ms: time_left_ms(job, late_at),
                keep_running: job.keeps_running(),
                job: shown,
            });
        }
        respond(views)
    };

    let response = large_work::compute(bytes, render).await;
    long_requests::check(api, caller)?;
    response
}

fn age_ms(job: &Job, now: UnixMs) -> u64 {
    job.attempts.last().map_or(0, |attempt| now.since(attempt.started_at))
}

/// Returns the ledger's time, if an attempt with a timeout has begun a while ago.
async fn time_if_late(api: &Api, jobs: &[(Lease, Job)]) -> Result<Option<UnixMs>, Problem> {
    let now = api.backend.now();
    if !jobs.iter().any(|(_, job)| job.spec.options().timeout_ms.is_some() && age_ms(job, now) > LATE_MS) {
        return Ok(None);
    }

    // The clock of this node may be wrong. Timeouts go by the ledger's time, which only an entry advances.
    let committed = premises::without(commit_all(api, vec![Record::Tick])).await?;
    wait_until_applied(api, committed.index).await?;
    Ok(Some(api.backend.ledger().now()))
}

fn time_left_ms(job: &Job, late_at: Option<UnixMs>) -> Option<u64> {
    let passed_ms = late_at.map_or(0, |now| age_ms(job, now));
    // Workers take 0 for no limit.
    Some(job.spec.options().timeout_ms?.saturating_sub(passed_ms).max(1))
}

fn id_text(lease: &Lease) -> String {
    format!("{}.{}", lease.job, lease.fence)
}
