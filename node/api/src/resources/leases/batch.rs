//! `POST /v1/leases:batch`: renews and ends leases, and takes new ones. The ends and the new leases can share a journal entry.

use super::reports::{self, LeaseAction};
use super::{LeaseView, RawLeaseRequest, check_ask, hand_out};
use crate::auth::long_requests;
use crate::http::problem::{Problem, ProblemDocument};
use crate::http::request::{Caller, Request};
use crate::http::response::{HandlerResult, Response};
use crate::schema::{self, Time};
use crate::{Api, queue_access};
use futures::future::{OptionFuture, join_all};
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::jobs::lease::LeaseGrant;
use relais_protocol::record::Record;
use relais_spec::json::{self, Object};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::time::Instant;
use utoipa::ToSchema;

const REPORTS_MAX: usize = 200;

#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = LeaseBatch)]
pub(crate) struct RawBatch {
    /// Reports on existing leases. Heartbeats are processed first.
    #[schema(value_type = Option<Vec<RawReport>>, max_items = 200)]
    reports: Option<Vec<Object<RawReport>>>,
    /// A request for new leases. If the batch also contains reports, the request doesn't wait for jobs to become available.
    #[schema(value_type = Option<RawLeaseRequest>)]
    lease: Option<Object<RawLeaseRequest>>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = LeaseReport)]
struct RawReport {
    lease_id: String,
    #[schema(inline)]
    action: LeaseAction,
    /// The request body that you would send to perform this action separately.
    #[schema(value_type = Option<serde_json::Value>)]
    body: Option<Box<RawValue>>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = LeaseBatchAnswer)]
pub(crate) struct BatchAnswer<'a> {
    /// One result for each report, in the same order.
    results: &'a [ReportResult],
    leases: Vec<LeaseView<'a>>,
    /// How long the request waited for the leases. To calculate when the leases started, add this to the time at which you sent
    /// the request.
    waited_ms: u64,
}

/// The response that the action would have received as a separate request.
#[derive(Default, Serialize, ToSchema)]
#[schema(as = LeaseReportResult)]
struct ReportResult {
    status: u16,
    #[schema(nullable = false, value_type = Option<schema::State>)]
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<&'static str>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<Time>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    cancel_requested: Option<bool>,
    #[schema(nullable = false, value_type = Option<ProblemDocument>)]
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<Box<RawValue>>,
}

impl From<Problem> for ReportResult {
    fn from(problem: Problem) -> Self {
        Self { status: problem.status(), problem: RawValue::from_string(problem.to_json(None)).ok(), ..Self::default() }
    }
}

impl RawReport {
    fn body(&self) -> &[u8] {
        self.body.as_ref().map_or(&[], |body| body.get().as_bytes())
    }

    fn attempt(&self, api: &Api, caller: &Caller) -> Result<(JobId, Fence), Problem> {
        let (job, fence) = reports::check_id(&self.lease_id)?;
        if caller.is_limited() {
            let found = api.backend.ledger().job(job).ok_or_else(|| reports::lease_ended(job, fence))?;
            if !caller.may_use_job(&found.spec) {
                return Err(queue_access::refused(caller));
            }
        }
        Ok((job, fence))
    }

    async fn heartbeat(&self, api: &Api, caller: &Caller) -> Result<ReportResult, Problem> {
        let (job, fence) = self.attempt(api, caller)?;
        let answer = reports::heartbeat(api, job, fence, self.body()).await?;
        let (expires_at, cancel_requested) = (Some(answer.expires_at), Some(answer.cancel_requested));
        Ok(ReportResult { status: 200, expires_at, cancel_requested, ..ReportResult::default() })
    }

    async fn end(&self, api: &Api, caller: &Caller) -> Result<(JobId, Fence, Vec<Record>), Problem> {
        let (job, fence) = self.attempt(api, caller)?;
        Ok((job, fence, reports::records_of_end(api, job, fence, self.action, self.body()).await?))
    }
}

/// Commits the ends together, and returns the result of each.
async fn commit_ends(api: &Api, ends: Vec<Result<(JobId, Fence, Vec<Record>), Problem>>) -> Vec<ReportResult> {
    let mut records = Vec::with_capacity(ends.len());
    let mut take_records = |(job, fence, own): (JobId, Fence, Vec<Record>)| {
        let count = own.len();
        records.extend(own);
        (job, fence, count)
    };
    let ends: Vec<_> = ends.into_iter().map(|end| end.map(&mut take_records)).collect();

    let mut outcomes = super::ends::commit(api, records).await.map(Vec::into_iter);
    let mut answer = |(job, fence, count): (JobId, Fence, usize)| {
        let last = outcomes.as_mut().map_err(|problem| problem.clone())?.take(count).last();
        Ok(ReportResult {
            status: 200,
            state: Some(reports::answer_to_end(job, fence, last)?.state),
            ..ReportResult::default()
        })
    };
    ends.into_iter().map(|end| end.and_then(&mut answer).unwrap_or_else(ReportResult::from)).collect()
}

pub(crate) async fn batch(api: &Api, request: &Request) -> HandlerResult {
    let raw: RawBatch = json::read_optional(reports::as_utf8(request).as_bytes())?;
    let (caller, began) = (&request.caller, Instant::now());
    let all: Vec<RawReport> = raw.reports.into_iter().flatten().map(|report| report.0).collect();
    if all.len() > REPORTS_MAX {
        return Err(Problem::invalid_field("/reports", format!("has more than {REPORTS_MAX} reports")));
    }
    let ask = OptionFuture::from(raw.lease.map(|raw| check_ask(api, request, raw.0))).await.transpose();
    let ask = ask.map_err(|problem| problem.with_pointer_prefix("/lease"))?;
    let is_repeatable = ask.as_ref().is_some_and(|(ask, _)| ask.id.is_repeatable());
    let (heartbeats, ends): (Vec<_>, Vec<_>) = all.iter().partition(|report| report.action == LeaseAction::Heartbeat);
    let heartbeats = join_all(heartbeats.iter().map(|report| report.heartbeat(api, caller))).await;
    let ends = join_all(ends.iter().map(|report| report.end(api, caller))).await;
    let lease = async {
        let Some((ask, wait)) = ask else { return Ok((LeaseGrant::default(), 0)) };
        let leasing = api.backend.lease(ask, if all.is_empty() { wait } else { Default::default() });
        let granted = long_requests::unless_ended(api, caller, leasing).await??;
        Ok::<_, Problem>((granted, began.elapsed().as_millis() as u64))
    };
    let (ends, granted) = futures::join!(commit_ends(api, ends), lease);
    let (granted, waited_ms) = match granted {
        Ok(granted) => granted,
        // After a 503, jobs may have been leased, and only a repetition brings them.
        Err(problem) if all.is_empty() || (is_repeatable && problem.status() == 503) => return Err(problem),
        // The results must arrive, also if no jobs can be leased now.
        Err(_) => Default::default(),
    };
    let (mut heartbeats, mut ends) = (heartbeats.into_iter(), ends.into_iter());
    let result = |report: &RawReport| match report.action {
        LeaseAction::Heartbeat => Some(heartbeats.next()?.unwrap_or_else(ReportResult::from)),
        _ => ends.next(),
    };
    let results: Vec<ReportResult> = all.iter().filter_map(result).collect();
    hand_out(api, caller, &granted, is_repeatable, move |leases| {
        Response::json(&BatchAnswer { results: &results, leases, waited_ms })
    })
    .await
}
