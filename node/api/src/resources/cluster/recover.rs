//! Manual recovery after the loss of a majority: shows what the journals of the surviving voters contain, and continues
//! from the most complete one. Works without a dispatcher.

use crate::backend::RecoveryPlan;
use crate::http::problem::Problem;
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::read::NodeNames;
use crate::{Api, audit};
use relais_core::ledger::Ledger;
use relais_protocol::ids::NodeId;
use relais_protocol::message::JournalSummary;
use relais_spec::json;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use utoipa::ToSchema;

/// The maximum number of jobs in `jobs_in_doubt`; `jobs_in_doubt_total` counts all.
const JOBS_IN_DOUBT_MAX: usize = 100;

#[derive(Serialize, ToSchema)]
#[schema(as = Journal)]
pub(crate) struct JournalView {
    node: String,
    journal: String,
    generation: Option<u64>,
    last_log: Position,
    committed: Option<u64>,
    applied: Option<u64>,
    voters: Vec<String>,
    dispatcher: Option<String>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = JournalPosition)]
struct Position {
    term: u64,
    index: u64,
}

#[derive(Serialize, ToSchema)]
#[schema(as = RecoveryPlan)]
pub(crate) struct PlanView {
    /// The journals of the surviving voters.
    journals: Vec<JournalView>,
    /// The node whose journal would be used.
    most_complete: Option<String>,
    /// The reason for rejecting the recovery, if any.
    refused: Option<String>,
    /// The number of entries at the end of the chosen journal that may not have been committed. All of them are kept.
    uncommitted_entries: u64,
    jobs_in_doubt: Vec<JobInDoubt>,
    jobs_in_doubt_total: usize,
}

/// A job that was running on a lost node, and may or may not have finished.
#[derive(Serialize, ToSchema)]
#[schema(as = JobInDoubt)]
struct JobInDoubt {
    id: String,
    node: String,
    attempt: u16,
}

fn journal(journal_state: &JournalSummary, names: &NodeNames) -> JournalView {
    JournalView {
        node: journal_state.name.clone(),
        journal: journal_state.journal.to_string(),
        generation: journal_state.history.map(|history| history.0),
        last_log: Position { term: journal_state.last_log.term, index: journal_state.last_log.index },
        committed: journal_state.committed.map(|index| index.0),
        applied: journal_state.applied.map(|index| index.0),
        voters: journal_state.voters.iter().map(|node| names.name(*node)).collect(),
        dispatcher: journal_state.dispatcher.map(|node| names.name(node)),
    }
}

/// `GET /v1/cluster/journal`: the state of this node's journal.
pub(crate) fn show(api: &Api) -> HandlerResult {
    let journal_state = api.backend.holdings();
    let names = NodeNames::of(&api.backend.ledger());
    Response::json(&journal(&journal_state, &names))
}

/// The new dispatcher.
#[derive(Serialize, ToSchema)]
pub(crate) struct Recovered {
    dispatcher: String,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = RecoverSpec)]
pub(crate) struct RecoverBody {
    #[schema(min_items = 1)]
    lost: Vec<String>,
    #[serde(default)]
    dry_run: bool,
}

/// `POST /v1/cluster:recover`, for example with `{"lost": ["n2"], "dry_run": true}`. With `dry_run` it returns the
/// plan. Otherwise the cluster continues without the lost voters, in a new generation.
pub(crate) async fn recover(api: &Api, request: &Request) -> HandlerResult {
    let body: RecoverBody = json::read(&request.body)?;
    if body.lost.is_empty() {
        return Err(Problem::invalid_field("/lost", "is empty; list every voter that is permanently lost"));
    }
    let lost = lost(&body.lost, &NodeNames::of(&api.backend.ledger()))?;
    if body.dry_run {
        audit::nothing_changed();
        let plan = api.backend.plan_recovery(lost.clone()).await;
        return Response::json(&view(&plan, &lost, &api.backend.ledger()));
    }
    let node = api.backend.recover(lost).await.map_err(|why| Problem::of_operation(&why, why.to_string()))?;
    let name = NodeNames::of(&api.backend.ledger()).name(node);
    Response::json(&Recovered { dispatcher: name })
}

fn lost(given: &[String], names: &NodeNames) -> Result<BTreeSet<NodeId>, Problem> {
    given.iter().enumerate().map(|(place, name)| names.id_at(&format!("/lost/{place}"), name)).collect()
}

fn view(plan: &RecoveryPlan, lost: &BTreeSet<NodeId>, ledger: &Ledger) -> PlanView {
    let names = NodeNames::of(ledger);
    let best = plan.holdings.iter().find(|journal_state| plan.best == Some(journal_state.node));
    let tail = |journal_state: &JournalSummary| {
        journal_state.last_log.index.saturating_sub(journal_state.committed.map_or(0, |index| index.0))
    };
    let doubts = lost.iter().flat_map(|node| ledger.running_on(*node).map(move |(job, fence)| (job, *node, fence)));
    let doubts: Vec<_> = doubts.collect();
    PlanView {
        journals: plan.holdings.iter().map(|journal_state| journal(journal_state, &names)).collect(),
        most_complete: plan.best.map(|node| names.name(node)),
        refused: plan.refused.clone(),
        uncommitted_entries: best.map_or(0, tail),
        jobs_in_doubt_total: doubts.len(),
        jobs_in_doubt: doubts
            .into_iter()
            .take(JOBS_IN_DOUBT_MAX)
            .map(|(job, node, fence)| JobInDoubt {
                id: job.to_string(),
                node: names.name(node),
                attempt: fence.number(),
            })
            .collect(),
    }
}
