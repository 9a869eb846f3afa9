//! `POST /v1/runs:retry`: continues many runs, and says for each one what has become of it.

use super::filter::RunFilter;
use super::retry::{self, ContinueBody, DONE_TWICE, NextRound};
use crate::commit::{commit_all, wait_until_applied};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{Caller, Request};
use crate::http::response::{HandlerResult, Response};
use crate::schema::{Id, Time};
use crate::{Api, audit, premises, queue_access, read};
use relais_core::ledger::Ledger;
use relais_protocol::access::guard::Premise;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::{ErrorKind, Job};
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::{Outcome, Record};
use relais_protocol::time::UnixMs;
use relais_spec::json::{self, Json};
use relais_workflow::definition::params;
use relais_workflow::run::locks::Locks;
use relais_workflow::run::rounds::Wish;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use utoipa::ToSchema;

const RUNS_MAX: usize = 1_000;

#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct ContinueManyBody {
    /// The full ids of up to 1,000 runs, as an alternative to a filter.
    ids: Option<Vec<String>>,
    /// Also rerun this step and all steps after it.
    from: Option<String>,
    /// Use the latest version of the workflow, and rerun the steps that changed. Without `true` or `false`, runs of an older
    /// version are rejected.
    latest: Option<bool>,
    /// With `latest`: don't rerun steps that succeeded, even if they changed in the latest version.
    keep_succeeded: Option<bool>,
    /// Also retry runs that have `warnings`.
    despite_warnings: Option<bool>,
}

/// The selected runs, oldest first.
#[derive(Serialize, ToSchema)]
pub(crate) struct ContinuedRuns {
    runs: Vec<ContinuedRun>,
    /// The number of runs that were retried. In a dry run, the number that would be retried.
    continued: usize,
    refused: usize,
    dry_run: bool,
}

#[derive(Serialize, ToSchema)]
struct ContinuedRun {
    id: Id,
    workflow: Option<String>,
    time: Option<Time>,
    /// `time` in the workflow's time zone, such as `2026-12-31 02:30 Europe/Berlin`.
    local_time: Option<String>,
    /// Whether somebody rejected one of the run's approvals.
    rejected: bool,
    /// The number of steps included in the retry.
    steps: usize,
    /// The steps that repeat work that already succeeded.
    repeated_successes: Vec<String>,
    /// Warnings that work could be skipped or done twice.
    warnings: Vec<String>,
    /// Why the run can't be retried, or `null` if it can.
    refusal: Option<String>,
}

/// Plans the runs of one request.
struct Planner<'a> {
    api: &'a Api,
    request: &'a Request,
    wish: ContinueBody,
    accepts_warnings: bool,
    /// The workflow, time and parameters of the runs that go on. The ledger does not show them as open yet.
    taken: HashSet<(String, Option<UnixMs>, String)>,
    /// The locks of those runs.
    claimed: Locks,
}

impl ContinuedRun {
    fn describe(&mut self, ledger: &Ledger, run: &Job, workflow: &str) {
        let time = self.time.as_ref().map_or(run.created_at, |time| time.0);
        self.workflow = Some(ledger.current_name(workflow).to_owned());
        self.local_time = Some(ledger.local_time_of_run(Some(run.id), workflow, time));
        self.rejected = run.error.as_ref().is_some_and(|error| error.kind == ErrorKind::Rejected);
    }
}

impl Planner<'_> {
    /// Fills in the report about a run, and returns its next round.
    fn plan(&mut self, report: &mut ContinuedRun) -> Result<NextRound, Problem> {
        let summary = self.api.backend.ledger().stored_summary(report.id.0);
        report.time = summary.filter(|run| self.request.caller.may_use_all(&run.queues)).map(|run| Time(run.time));

        let missing = || {
            Problem::new(ProblemKind::NotFound, "this run is not stored; start a new run for the same scheduled time")
        };
        let run: Job = self.api.backend.ledger().job(report.id.0).ok_or_else(missing)?;
        queue_access::check_run(&self.request.caller, &run.spec)?;

        let role = run.role().workflow_run().ok_or_else(missing)?;
        let work = (role.version.workflow.clone(), role.time(), role.params().unwrap_or_default().to_owned());
        report.time = role.time().map(Time);
        report.describe(&self.api.backend.ledger(), &run, &role.version.workflow);
        if run.is_trial() {
            return Err(super::conflict("this run is a trial; retry it with `relais run FILE --continue RUN`"));
        }

        let behind_others = Wish { claimed: Some(&self.claimed), ..Wish::default() };
        let round = retry::plan(self.api, self.request, run, &self.wish, behind_others)?;
        round.check_choice(self.api, self.request, &self.wish)?;
        let successes = round.plan.repeated.iter().filter(|step| step.repeats_success);
        report.steps = round.plan.repeated.len();
        report.repeated_successes = successes.map(|step| step.step.clone()).collect();
        report.warnings = round.warnings(self.api, self.request);
        if self.taken.contains(&work) {
            report.warnings.push(DONE_TWICE.to_owned());
            report.warnings.dedup();
        }

        if !report.warnings.is_empty() && !self.accepts_warnings {
            return Err(super::conflict(report.warnings.join("; ")));
        }
        self.taken.insert(work);
        self.claimed.extend(&round.plan.locks);
        Ok(round)
    }
}

fn parse_ids(texts: &[String]) -> Result<BTreeSet<JobId>, Problem> {
    let parse = |(at, text): (usize, &String)| {
        text.parse::<JobId>().map_err(|_| Problem::invalid_field(format!("/ids/{at}"), "must be a full run id"))
    };
    texts.iter().enumerate().map(parse).collect()
}

/// Returns the parameters of a run or of its summary, if the caller may see it.
fn visible_params(ledger: &Ledger, caller: &Caller, id: JobId) -> Option<Json> {
    match ledger.job(id) {
        Some(run) => caller.may_use_job(&run.spec).then(|| params::stored(&run.spec)),
        None => Json::parse(&ledger.stored_summary(id).filter(|run| caller.may_use_all(&run.queues))?.params).ok(),
    }
}

/// Leaves out the children of the other runs, since those continue them.
fn without_children(ledger: &Ledger, caller: &Caller, runs: &[JobId]) -> Vec<JobId> {
    let parent_of = |id: &JobId| Some(ledger.run_entry(*id)?.parent.as_ref()?.run);
    let all: BTreeSet<JobId> = runs.iter().copied().collect();
    let mut parents: BTreeSet<JobId> = runs.iter().filter_map(parent_of).collect();
    parents.retain(|parent| all.contains(parent) && visible_params(ledger, caller, *parent).is_some());

    runs.iter().filter(|id| parent_of(id).is_none_or(|parent| !parents.contains(&parent))).copied().collect()
}

/// Stops at one run more than a request may have. Runs of which only a summary is left are selected, too, so that the
/// answer names them.
async fn matching(api: &Api, request: &Request, mut filter: RunFilter) -> Result<BTreeSet<JobId>, Problem> {
    if let Some(name) = &filter.workflow {
        queue_access::check_workflow(&api.backend.ledger(), &request.caller, name)?;
    }
    if filter.is_reversed() {
        return Err(Problem::new(ProblemKind::InvalidRequest, "`until` must be later than `since`"));
    }
    if filter.states.is_empty() {
        filter.states.push(StateName::Failed);
    }

    let backend = api.backend.clone();
    let caller = request.caller.clone();
    let search = move || {
        let ids: Vec<JobId> = {
            let ledger = backend.ledger();
            ledger
                .runs(None)
                .chain(ledger.summarized_runs())
                .filter(|(_, run)| run.is_stored && filter.passes(run))
                .map(|(id, _)| id)
                .collect()
        };
        // A child has other parameters than its parent.
        let ids = if filter.param_names().next().is_some() {
            ids
        } else {
            without_children(&backend.ledger(), &caller, &ids)
        };
        let visible = || ids.iter().filter_map(|id| Some((*id, visible_params(&backend.ledger(), &caller, *id)?)));

        let is_unknown = |name: &&str| visible().all(|(_, params)| params.member(name).is_none());
        if visible().next().is_some()
            && let Some(name) = filter.param_names().find(is_unknown)
        {
            return Err(Problem::new(
                ProblemKind::InvalidRequest,
                format!("none of the selected runs has a parameter `{name}`; check its spelling"),
            ));
        }
        Ok(visible().filter(|(_, params)| filter.has_params(params)).map(|(id, _)| id).take(RUNS_MAX + 1).collect())
    };
    read::in_turn(api, search).await?
}

/// Returns the runs that a request names or that its filter matches.
async fn select(api: &Api, request: &Request, ids: Option<&[String]>) -> Result<BTreeSet<JobId>, Problem> {
    let wrong = |detail: &str| Problem::new(ProblemKind::InvalidRequest, detail);
    let filter = RunFilter::of(&request.query, &api.backend.ledger())?;
    let has_filter = filter != RunFilter::default();
    let selected = match ids {
        Some(ids) if !has_filter => parse_ids(ids)?,
        None if has_filter => matching(api, request, filter).await?,
        _ => return Err(wrong("specify either run ids or a filter such as `workflow` or `state`")),
    };

    if selected.len() > RUNS_MAX {
        return Err(wrong(
            "more than 1,000 runs are selected; narrow the selection, for example with `since` and `until`",
        ));
    }
    Ok(selected)
}

/// Returns the premises that no other request, such as a backfill, takes over the times of these runs.
fn times_stay_free(ledger: &Ledger, selected: &BTreeSet<JobId>) -> Vec<Premise> {
    let mut by_time: BTreeMap<(&str, UnixMs), Vec<JobId>> = BTreeMap::new();
    for id in selected {
        if let Some(run) = ledger.run_entry(*id) {
            by_time.entry((run.workflow.as_str(), run.time)).or_default().push(*id);
        }
    }

    let seen = by_time.into_iter().map(|((workflow, time), own)| ledger.seen_runs(workflow, time..=time, own));
    seen.map(Box::new).map(Premise::SameRuns).collect()
}

pub(crate) async fn go_on(api: &Api, request: &Request) -> HandlerResult {
    let ContinueManyBody { ids, from, latest, keep_succeeded, despite_warnings } = json::read_optional(&request.body)?;
    let dry_run = request.query.boolean("dry_run")?;
    read::refresh(api, false).await.require_current()?;

    let wish = ContinueBody { from, latest, keep_succeeded, version: None };
    let mut planner = Planner {
        api,
        request,
        wish,
        accepts_warnings: despite_warnings == Some(true),
        taken: HashSet::new(),
        claimed: Locks::default(),
    };
    let selected = select(api, request, ids.as_deref()).await?;
    let same_runs =
        if planner.accepts_warnings { Vec::new() } else { times_stay_free(&api.backend.ledger(), &selected) };

    let mut runs = Vec::new();
    let mut records: Vec<Record> = Vec::new();
    for id in selected {
        let mut report = ContinuedRun {
            id: Id(id),
            workflow: None,
            time: None,
            local_time: None,
            rejected: false,
            steps: 0,
            repeated_successes: Vec::new(),
            warnings: Vec::new(),
            refusal: None,
        };
        match planner.plan(&mut report) {
            Ok(round) => records.push(round.into_record()),
            Err(problem) => report.refusal = Some(problem.detail().to_owned()),
        }
        runs.push(report);
        // A plan reads all steps of its run, and this thread serves other requests, too.
        tokio::task::yield_now().await;
    }

    if dry_run || records.is_empty() {
        audit::nothing_changed();
    } else {
        let committed = premises::with(same_runs, commit_all(api, records)).await?;
        wait_until_applied(api, committed.index).await;
        for (report, outcome) in runs.iter_mut().filter(|run| run.refusal.is_none()).zip(committed.outcomes.each) {
            if let Outcome::Refused(refusal) = outcome {
                report.refusal = Some(Problem::from(refusal).detail().to_owned());
            }
        }
    }

    let refused = runs.iter().filter(|run| run.refusal.is_some()).count();
    Response::json(&ContinuedRuns { continued: runs.len() - refused, refused, runs, dry_run })
}
