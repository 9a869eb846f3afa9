//! `GET /v1/cluster/failovers`: past failovers, with their phases and what happened to each job.

use crate::Api;
use crate::http::request::{Caller, Request};
use crate::http::response::{HandlerResult, Response};
use crate::read::{self, NodeNames};
use crate::schema::{self, Time};
use relais_core::ledger::Ledger;
use relais_protocol::cluster::failover::{Failover, FailoverReport};
use relais_protocol::ids::JobId;
use relais_protocol::time::UnixMs;
use serde::Serialize;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
#[schema(as = Failover)]
struct FailoverView {
    epoch: u64,
    generation: u64,
    from: Option<String>,
    to: String,
    cause: String,
    suspected_at: Time,
    confirmed_at: Option<Time>,
    elected_at: Time,
    reconciled_at: Option<Time>,
    first_dispatch_at: Option<Time>,
    unavailable_ms: u64,
    phases_ms: Phases,
    jobs: FailoverJobs,
    fates: Vec<FailoverJobView>,
    fates_left_out: u64,
}

/// When each phase ended, in ms after the failure was first suspected.
#[derive(Serialize, ToSchema)]
#[schema(as = FailoverPhases)]
struct Phases {
    suspected: u64,
    confirmed: Option<u64>,
    elected: u64,
    reconciled: Option<u64>,
    first_dispatch: Option<u64>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = FailoverJobs)]
struct FailoverJobs {
    running: Option<u32>,
    kept: u32,
    adopted: u32,
    retried: u32,
    duplicate: u32,
    lost_attempts: u32,
}

#[derive(Serialize, ToSchema)]
#[schema(as = JobFate)]
struct FailoverJobView {
    job: String,
    node: String,
    #[schema(value_type = schema::FailoverOutcome)]
    fate: &'static str,
}

#[derive(Serialize, ToSchema)]
#[schema(as = FailoverPage)]
pub(crate) struct FailoverPage {
    failovers: Vec<FailoverView>,
}

/// `GET /v1/cluster/failovers`, newest first.
pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let ledger = api.backend.ledger();
    let failovers = FailoverPage { failovers: views(&ledger, &request.caller) };
    drop(ledger);
    Ok(Response::json(&failovers)?.with_staleness(freshness.stale_ms))
}

fn views(ledger: &Ledger, caller: &Caller) -> Vec<FailoverView> {
    let names = NodeNames::of(ledger);
    let is_shown = |id| !caller.is_limited() || ledger.job(id).is_some_and(|job| caller.may_use_job(&job.spec));
    ledger.failovers().rev().map(|one| view(one, ledger.failover_report(one.epoch), &names, &is_shown)).collect()
}

fn view(
    failover: &Failover,
    report: Option<&FailoverReport>,
    names: &NodeNames,
    is_shown: &dyn Fn(JobId) -> bool,
) -> FailoverView {
    let confirmed_at = report.and_then(|report| report.confirmed_at);
    let reconciled_at = report.and_then(|report| report.reconciled_at);
    let after = |at: UnixMs| at.since(failover.suspected_at);
    let fates: Vec<FailoverJobView> = report
        .into_iter()
        .flat_map(|report| &report.fates)
        .filter(|fate| is_shown(fate.job))
        .map(|fate| FailoverJobView {
            job: fate.job.to_string(),
            node: names.name(fate.node),
            fate: fate.fate.as_str(),
        })
        .collect();
    let running = report.map(|report| report.running);
    FailoverView {
        epoch: failover.epoch.0,
        generation: failover.generation.0,
        from: failover.from.map(|node| names.name(node)),
        to: names.name(failover.to),
        cause: failover.cause.clone(),
        suspected_at: Time(failover.suspected_at),
        confirmed_at: confirmed_at.map(Time),
        elected_at: Time(failover.elected_at),
        reconciled_at: reconciled_at.map(Time),
        first_dispatch_at: failover.first_dispatch_at.map(Time),
        unavailable_ms: failover.unavailable_ms,
        phases_ms: Phases {
            suspected: 0,
            confirmed: confirmed_at.map(after),
            elected: after(failover.elected_at),
            reconciled: reconciled_at.map(after),
            first_dispatch: failover.first_dispatch_at.map(after),
        },
        jobs: FailoverJobs {
            running,
            kept: report.map_or(0, |report| report.kept),
            adopted: failover.adopted,
            retried: failover.retried,
            duplicate: report.map_or(0, |report| report.duplicate),
            lost_attempts: failover.lost_attempts,
        },
        fates_left_out: u64::from(running.unwrap_or(0)).saturating_sub(fates.len() as u64),
        fates,
    }
}
