//! Continues a run, or only says which steps that would repeat.

use super::children::ChildRounds;
use super::work::{Work, timetable_of};
use super::{changed_with_warnings, conflict, definition, find, record};
use crate::commit::commit;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::schema::Id;
use crate::{Api, audit, queue_access};
use actix_web::http::StatusCode;
use relais_protocol::fields::{Fields, field, of};
use relais_protocol::ids::{Index, JobId};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::Record;
use relais_protocol::schedules::schedule::Schedule;
use relais_protocol::time::UnixMs;
use relais_protocol::workflows::workflow::RunChange;
use relais_spec::json;
use relais_workflow::definition::params;
use relais_workflow::links::same_work::params_of;
use relais_workflow::run::rounds::{self, Plan, PlanError, Reason, Repetition, Wish};
use relais_workflow::trials::{self, RepeatedCommit};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub(super) const DONE_TWICE: &str =
    "another run with the same period and parameters has succeeded or is still active, so the work would be done twice";

#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct ContinueBody {
    /// Also rerun this step and all steps after it.
    pub(super) from: Option<String>,
    /// Use the latest version of the workflow, and rerun the steps that changed. If the workflow has changed since the run
    /// started, a retry requires `true`, `false` or a `version`.
    pub(super) latest: Option<bool>,
    /// With `latest`: don't rerun steps that succeeded, even if they changed in the latest version.
    pub(super) keep_succeeded: Option<bool>,
    /// The `version` from a preview. The request is rejected if the run would use a different version.
    pub(super) version: Option<String>,
}

/// The steps that would run if the run were retried. All other steps are left unchanged.
#[derive(Serialize, ToSchema)]
pub(crate) struct RetryPreview {
    id: Id,
    /// The workflow version that the retry would use.
    version: String,
    /// The workflow's currently stored version, if it is different.
    newer_version: Option<String>,
    /// The sub-workflows that would stay on their original version, even though a newer version is available.
    outdated_children: Vec<String>,
    /// The steps that would run. Steps in child runs are named `STEP.STEP_OF_CHILD`.
    steps: Vec<RepeatedStep>,
    /// Warnings that work could be skipped or done twice.
    warnings: Vec<String>,
}

#[derive(Serialize, ToSchema)]
struct RepeatedStep {
    name: String,
    /// Why the step would run, and which of its items would be included.
    reason: String,
    /// Whether rerunning the step repeats work that already succeeded.
    repeats_success: bool,
}

impl RepeatedStep {
    fn of(repeated: Repetition) -> Self {
        let mut reason = repeated.reason.to_string();
        if repeated.kept_items > 0 {
            reason += &format!("; items that already succeeded are kept ({})", repeated.kept_items);
        }
        if repeated.is_conditional {
            reason += "; the step only runs if its conditions are met";
        }
        Self { name: repeated.step, reason, repeats_success: repeated.repeats_success }
    }
}

pub(super) struct NextRound {
    pub(super) run: Job,
    pub(super) plan: Plan,
    outdated_children: Vec<String>,
    version: String,
    /// Has the newest version, if the run gets that.
    pub(super) fields: Fields<of::NextRound>,
}

impl NextRound {
    pub(super) fn into_record(self) -> Record {
        record(&self.run, RunChange::Continue(self.plan.add_to(self.fields)))
    }

    /// Returns the ways in which work could be left out or done twice.
    pub(super) fn warnings(&self, api: &Api, request: &Request) -> Vec<String> {
        let stored = self.visible_workflow(api, request);
        let mut warnings = self.plan.warnings.clone();
        if stored.is_some_and(|stored| is_done_by_another(api, &stored, &self.run) == Some(true)) {
            warnings.push(DONE_TWICE.to_owned());
        }
        if let Some(parent) = self.run.parent() {
            warnings.push(format!("this is a child run; retrying it won't resume its parent (run {})", parent.run));
        }
        warnings
    }

    pub(super) fn into_preview(self, api: &Api, request: &Request) -> RetryPreview {
        let warnings = self.warnings(api, request);
        let newer_version = self.newer_version(api, request);

        let running = self.plan.repeated.into_iter().filter(|step| step.reason != Reason::Marked);
        let steps = running.map(RepeatedStep::of).collect();
        RetryPreview {
            id: Id(self.run.id),
            version: self.version,
            newer_version,
            outdated_children: self.outdated_children,
            steps,
            warnings,
        }
    }

    fn newer_version(&self, api: &Api, request: &Request) -> Option<String> {
        let stored = self.visible_workflow(api, request)?;
        let (own, newest) = (self.run.role().workflow_run()?.version, stored.definition().version()?);
        let has_changed = relais_workflow::Workflow::has_changed(&api.backend.ledger(), own, newest);
        Some(newest.name()).filter(|newest| has_changed && *newest != self.version)
    }

    /// Rejects a retry that would run the old definition after a fix, unless the request says that it should.
    pub(super) fn check_choice(&self, api: &Api, request: &Request, body: &ContinueBody) -> Result<(), Problem> {
        let is_outdated = !self.outdated_children.is_empty() || self.newer_version(api, request).is_some();
        if is_outdated && body.latest.is_none() && body.version.is_none() {
            let detail = "the workflow has changed since this run started; add --latest --keep-succeeded to use the new \
                version, or --original to use the old one (in the API, set `latest`)";
            return Err(conflict(detail));
        }
        Ok(())
    }

    fn visible_workflow(&self, api: &Api, request: &Request) -> Option<Schedule> {
        workflow_of(api, &self.run).filter(|stored| request.caller.may_use_job(&stored.job))
    }
}

fn version_of(spec: &JobSpec) -> Option<String> {
    Some(spec.role().workflow_run()?.version.name())
}

/// Returns the stored workflow that has the name of a run's workflow. A trial has nothing to do with that one.
fn workflow_of(api: &Api, run: &Job) -> Option<Schedule> {
    if run.is_trial() {
        return None;
    }

    super::stored_workflow(api, &run.role().workflow_run()?.version.workflow)
}

/// Returns the newest version of a run's workflow, with the parameters of the run that still exist.
fn newest(api: &Api, request: &Request, run: &Job) -> Result<JobSpec, Problem> {
    let not_stored = || {
        Problem::of_field(
            ProblemKind::Conflict,
            "/latest",
            "requires a stored workflow; apply the workflow's file first",
        )
    };
    let mut stored = workflow_of(api, run).ok_or_else(not_stored)?.job;
    queue_access::check_run(&request.caller, &stored)?;

    let values = params::carried_over(&definition(api, &stored)?.params, &params::stored(&run.spec));
    let values = values.map_err(|errors| Problem::with_field_errors(ProblemKind::Conflict, errors))?;
    stored.set_params(values.to_string());
    Ok(stored)
}

async fn plan_round(api: &Api, request: &Request, body: &ContinueBody) -> Result<NextRound, Problem> {
    let run = find(api, request).await?;
    plan(api, request, run, body, Wish::default())
}

/// Refuses the next rounds that a trial can't have.
fn check_trial(api: &Api, run: &Job, body: &ContinueBody) -> Result<(), Problem> {
    let again = format!("relais run FILE --continue {}", run.id);
    if run.is_trial() && body.latest == Some(true) {
        return Err(conflict(format!(
            "a trial run can't be retried with a stored version of the workflow; to retry it with your local files, use `{again}`"
        )));
    }
    if let Some(step) = run.only_step() {
        return Err(conflict(format!("this trial ran only one step; to repeat it, use `{again} --step {step}`")));
    }
    trials::check_reused_runs(&api.backend.ledger(), run).map_err(conflict)
}

/// Plans the next round of a run. `wish` has what the body can't say.
pub(super) fn plan(
    api: &Api,
    request: &Request,
    run: Job,
    body: &ContinueBody,
    wish: Wish<'_>,
) -> Result<NextRound, Problem> {
    if !run.state.is_terminal() {
        return Err(conflict("the run hasn't finished; wait for it, or cancel it"));
    }

    check_trial(api, &run, body)?;

    let mut fields: Fields<of::NextRound> = Fields::default();
    if body.latest == Some(true) {
        fields.inherit(&newest(api, request, &run)?.fields);
        if fields.links().is_some() {
            fields.set(field::Latest(body.keep_succeeded == Some(true)));
        }
    }
    fields.set(field::ContinuedBy(request.caller.name.clone()));
    let spec = run.spec_in(&fields);
    let version = version_of(&spec).unwrap_or_default();
    if body.version.as_ref().is_some_and(|previewed| *previewed != version) {
        return Err(conflict("the workflow has changed since the preview, so different steps might run; try again"));
    }

    let old = definition(api, &run.spec)?;
    let new = definition(api, &spec)?;
    let from = body
        .from
        .as_ref()
        .map(|step| new.position(step))
        .transpose()
        .map_err(|why| Problem::invalid_field("/from", why))?;
    let wish = Wish { from, keeps_succeeded: body.keep_succeeded == Some(true), ..wish };
    match rounds::next(&|| api.backend.ledger(), &run, &old, &new, wish) {
        Ok(mut plan) => {
            super::approvals::check_repetitions(api, &request.caller, &run, &new, &plan)?;
            let children = ChildRounds::of(api, &run, &plan, fields.latest().copied());
            let twice = trials::repeated_commit(&|| api.backend.ledger(), &api.versions, &run, &new, &plan);
            if let Some(RepeatedCommit { message: twice, is_harmful }) = twice.map_err(conflict)? {
                if is_harmful && wish.from.is_none() && wish.marked.is_empty() {
                    return Err(conflict(format!(
                        "{twice}; skip the step with `relais runs mark-done RUN STEP --note WHY`, or rerun it with `--from STEP`"
                    )));
                }
                plan.warnings.push(twice);
            }

            plan.repeated.extend(children.steps);
            plan.warnings.extend(children.warnings);
            Ok(NextRound { run, plan, outdated_children: children.outdated, version, fields })
        }
        Err(PlanError::NothingToDo) => Err(conflict(
            "the run already succeeded; to rerun some of its steps, set `from` to the first step that you want to \
                rerun",
        )),
        Err(PlanError::CannotKeep(step)) => Err(conflict(format!(
            "`{step}` succeeded, but its result can't be reused. In the latest version of the workflow, the step has different \
             `for_each` items or depends on a step that hasn't run yet. Retry from `{step}` to rerun it, or keep the old version"
        ))),
    }
}

/// Returns whether another run has taken over the work of one that has not succeeded, if that can be known.
fn is_done_by_another(api: &Api, schedule: &Schedule, run: &Job) -> Option<bool> {
    let time = run.role().scheduled()?.time;
    let workflow = definition(api, &schedule.job).ok()?;
    let params = params::carried_over(&workflow.params, &params::stored(&run.spec)).ok()?;
    if run.state.name() == StateName::Succeeded {
        return Some(false);
    }

    // An earlier file with the same name is another delivery, but a later one may have replaced this one.
    if run.spec.fields.trigger_file().is_some() {
        let ledger = api.backend.ledger();
        let mut later = ledger.runs_for(schedule.name.as_str(), time..=UnixMs(u64::MAX)).filter(|(id, _)| *id > run.id);
        return Some(later.any(|(id, other)| {
            let counts = other.state == StateName::Succeeded || !other.state.is_terminal();
            counts && params_of(&ledger, &workflow, id).as_ref() == Some(&params)
        }));
    }

    let work = Work { schedule, workflow: &workflow, params: &params, repeats_successes: false };
    Some(work.is_covered_at(api, &timetable_of(schedule).ok()?, time))
}

/// Commits the next round of a run. Also returns the warnings that its preview would have.
pub(super) async fn commit_round(api: &Api, request: &Request) -> Result<((JobId, Index), Vec<String>), Problem> {
    let body = json::read_optional(&request.body)?;
    let round = plan_round(api, request, &body).await?;
    round.check_choice(api, request, &body)?;
    let (id, warnings) = (round.run.id, round.warnings(api, request));
    let (_, index) = commit(api, round.into_record()).await?;
    Ok(((id, index), warnings))
}

/// `POST /v1/runs/{id}:retry`.
pub(crate) async fn go_on(api: &Api, request: &Request) -> HandlerResult {
    let (committed, warnings) = commit_round(api, request).await?;
    changed_with_warnings(api, committed, StatusCode::OK, warnings).await
}

/// `POST /v1/runs/{id}:preview-retry`.
pub(crate) async fn preview(api: &Api, request: &Request) -> HandlerResult {
    audit::nothing_changed();
    let body = json::read_optional(&request.body)?;
    Response::json(&plan_round(api, request, &body).await?.into_preview(api, request))
}
