//! `POST /v1/jobs:cancel`, `:retry` and `:delete`: change all jobs that match a filter.
//!
//! The filter has the parameters of `GET /v1/jobs`, so that you can list the jobs first. `dry_run=true` only counts
//! them. To change all jobs, `all=true` is required; an empty filter is an error.

use crate::commit::{changes_despite_refusal, commit_all};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::read::{self, NodeNames};
use crate::resources::jobs::failures::{self, FailureId};
use crate::resources::jobs::retry::{self, Candidate, RetryBody, with_dependents};
use crate::resources::jobs::{CancelBody, FILTER_PARAMETERS, each_match, filter};
use crate::schema::Id;
use crate::{Api, audit};
use relais_core::ledger::JobFilter;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::role::rules::BulkAction;
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::{Outcome, Record, Refusal};
use relais_spec::Warning;
use relais_spec::json;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashSet};
use utoipa::ToSchema;

/// The number of jobs that one journal entry changes.
const JOBS_AN_ENTRY: usize = 1_000;

/// Returns the job states in which an action is possible.
fn states_for(action: BulkAction) -> Vec<StateName> {
    let fits = |state: &StateName| match action {
        BulkAction::Cancel => !state.is_terminal(),
        BulkAction::Retry => state.is_terminal() && *state != StateName::Succeeded,
        BulkAction::Delete => state.is_terminal(),
    };
    StateName::ALL.into_iter().filter(fits).collect()
}

/// Jobs that match the filter but are excluded from bulk actions, grouped by role.
#[derive(Serialize, ToSchema)]
struct LeftOut {
    /// `run`, `step`, `approval`, `instance` or `scan`.
    role: &'static str,
    count: usize,
    /// Why the jobs were excluded, or what to do instead.
    reason: &'static str,
}

/// The outcome of a bulk action on jobs.
#[derive(Serialize, Default, ToSchema)]
#[schema(as = BulkResult)]
pub(crate) struct BulkOutcome {
    /// Jobs that matched the filter, excluding those in `left_out`.
    matched: usize,
    /// Jobs that were cancelled, are being stopped, were queued again, or were deleted.
    changed: usize,
    /// Jobs whose state no longer allowed the change.
    refused: usize,
    /// Dependent jobs that were also retried. These had been cancelled because a matching job didn't succeed. Omitted if there
    /// are none.
    #[schema(required = false)]
    #[serde(skip_serializing_if = "is_zero")]
    dependents: usize,
    /// Matching jobs that were left unchanged, such as those that belong to workflows and services. Omitted if there are none.
    #[schema(required = false)]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    left_out: Vec<LeftOut>,
    /// Warnings that a retry may repeat work, or run a schedule's old definition. Omitted if there are none.
    #[schema(required = false)]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<Warning>,
    /// The matching jobs. Only included with `with_ids=true`.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    ids: Option<Vec<Id>>,
    dry_run: bool,
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct CancelManyBody {
    #[schema(max_length = 500)]
    reason: Option<String>,
    /// Limits the action to these jobs, such as those that a dry run listed.
    #[schema(value_type = Option<Vec<Id>>)]
    ids: Option<Vec<String>>,
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct RetryManyBody {
    /// Discard the jobs' checkpoints and start from the beginning.
    from_start: Option<bool>,
    /// Limits the action to these jobs, such as those that a dry run listed.
    #[schema(value_type = Option<Vec<Id>>)]
    ids: Option<Vec<String>>,
}

type RecordFor = Box<dyn Fn(JobId) -> Record + Send + Sync>;

/// Returns the function that makes each job's record, and the ids to which the action is limited.
fn read_body(body: &[u8], action: BulkAction) -> Result<(RecordFor, Option<HashSet<JobId>>), Problem> {
    let (record, ids): (RecordFor, _) = match action {
        BulkAction::Cancel => {
            let CancelManyBody { reason, ids } = json::read_optional(body)?;
            let reason = CancelBody { reason }.reason()?;
            (Box::new(move |job| Record::Cancel { job, reason: reason.clone() }), ids)
        }
        BulkAction::Retry => {
            let RetryManyBody { from_start, ids } = json::read_optional(body)?;
            (Box::new(RetryBody { from_start }.record()), ids)
        }
        BulkAction::Delete => (Box::new(|job| Record::Delete { job }), None),
    };

    let parse = |(index, id): (usize, &String)| {
        id.parse().map_err(|_| Problem::invalid_field(format!("/ids/{index}"), "must be a full job id"))
    };
    let ids = ids.map(|ids| ids.iter().enumerate().map(parse).collect()).transpose()?;
    Ok((record, ids))
}

fn is_zero(count: &usize) -> bool {
    *count == 0
}

/// Applies `action` to all jobs that match the filter of the request.
pub(crate) async fn change(api: &Api, request: &Request, action: BulkAction) -> HandlerResult {
    let query = &request.query;
    let dry_run = query.boolean("dry_run")?;
    let failure = FailureId::in_query(query)?;
    let (record, ids) = read_body(&request.body, action)?;
    // An empty value is often an unset variable, and would select all jobs.
    let has_filter = FILTER_PARAMETERS.iter().any(|name| query.all(name).any(|value| !value.is_empty()));
    if !has_filter && failure.is_none() && ids.is_none() && !query.boolean("all")? {
        let detail = "the request has no filter. Add one (GET /v1/jobs accepts the same filters), or add all=true to \
            change every job";
        return Err(Problem::new(ProblemKind::InvalidRequest, detail));
    }
    if read::refresh(api, false).await.stale_ms.is_some() {
        let detail =
            "can't check which jobs match, because there is no dispatcher. Nothing was changed; try again in a moment";
        return Err(Problem::new(ProblemKind::NoDispatcher, detail));
    }
    let names = NodeNames::of(&api.backend.ledger());
    let mut filter = filter(api, request, &api.backend.ledger(), &names)?;
    if filter.states.is_empty() {
        filter.states = if failure.is_some() { failures::STATES.to_vec() } else { states_for(action) };
    }

    let (mut jobs, left_out) = select(api, &filter, failure, ids.as_ref(), action).await?;
    let ids = query.boolean("with_ids")?.then(|| jobs.iter().map(|job| Id(job.id)).collect());
    let mut outcome = BulkOutcome { matched: jobs.len(), left_out, ids, dry_run, ..BulkOutcome::default() };
    match action {
        BulkAction::Cancel => jobs.reverse(),
        BulkAction::Retry => {
            outcome.warnings = retry::warnings(&api.backend.ledger(), &jobs);
            jobs = with_dependents(api, &request.caller, jobs).await?;
        }
        BulkAction::Delete => {}
    }
    if dry_run || jobs.is_empty() {
        audit::nothing_changed();
        return Response::json(&BulkOutcome { dependents: jobs.len() - outcome.matched, ..outcome });
    }
    for part in jobs.chunks(JOBS_AN_ENTRY) {
        let records = part.iter().map(|job| if job.is_selected { record(job.id) } else { Record::retry(job.id) });
        let committed = commit_all(api, records.collect()).await?;
        count(part, &committed.outcomes.each, &mut outcome)?;
        if let Some(changed) = changes_despite_refusal(api, &committed).await {
            let by_earlier_tries =
                (changed as usize).saturating_sub(outcome.changed + outcome.dependents).min(outcome.refused);
            outcome.changed += by_earlier_tries;
            outcome.refused -= by_earlier_tries;
        }
    }
    Response::json(&outcome)
}

fn why_left_out(job: &Job, action: BulkAction) -> Option<&'static str> {
    if action == BulkAction::Retry && job.replaced_by.is_some() && job.spec.fields.debounce().is_some() {
        return Some("superseded by a newer job with the same debounce key");
    }
    job.role().left_out_of(action)
}

/// Returns the matching jobs that the action changes, newest first, and counts the others.
async fn select(
    api: &Api,
    filter: &JobFilter,
    failure: Option<FailureId>,
    ids: Option<&HashSet<JobId>>,
    action: BulkAction,
) -> Result<(Vec<Candidate>, Vec<LeftOut>), Problem> {
    let mut jobs = Vec::new();
    let mut left_out = BTreeMap::new();
    let mut runs_to_stop = HashSet::new();
    let sort = |job: &Job| match why_left_out(job, action) {
        _ if failure.is_some() && FailureId::of(job) != failure => {}
        _ if ids.is_some_and(|ids| !ids.contains(&job.id)) => {}

        None => {
            if matches!(job.role(), JobRole::Run(_)) && job.cancel.is_none() {
                runs_to_stop.insert(job.id);
            }
            jobs.push((Candidate::selected(job), job.role().step().map(|step| step.run.id)));
        }
        Some(reason) => {
            let role = job.role().as_str();
            left_out.entry(role).or_insert(LeftOut { role, count: 0, reason }).count += 1;
        }
    };

    each_match(api, filter, sort).await?;

    // A run stops its own steps, and lets those finish that clean up.
    jobs.retain(|(_, run)| run.is_none_or(|run| !runs_to_stop.contains(&run)));
    Ok((jobs.into_iter().map(|(job, _)| job).collect(), left_out.into_values().collect()))
}

fn count(jobs: &[Candidate], outcomes: &[Outcome], total: &mut BulkOutcome) -> Result<(), Problem> {
    for (job, outcome) in jobs.iter().zip(outcomes) {
        match outcome {
            Outcome::Refused(stale @ (Refusal::StaleTerm | Refusal::NotBootstrapped)) => {
                return Err(stale.clone().into());
            }
            // A dependent stays cancelled while another one of its parents has failed.
            Outcome::Refused(_) => total.refused += usize::from(job.is_selected),
            _ if job.is_selected => total.changed += 1,
            _ => total.dependents += 1,
        }
    }
    Ok(())
}
