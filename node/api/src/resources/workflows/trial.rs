//! Starts a [trial](relais_protocol::workflows::trial), or only says what it would do. Its `on` and `alert` have no effect.

use super::links::{self, NewDefinition};
use super::{check, start};
use crate::commit::only_outcome;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::resources::jobs::files::commit_with_files;
use crate::{Api, audit, read, resources::runs, schema};
use relais_protocol::access::document::check_name;
use relais_protocol::fields::field;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::role::WorkflowRun;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::json_text::members;
use relais_protocol::queues::queue::QueuePattern;
use relais_protocol::record::{Record, Submit};
use relais_spec::access::Planned;
use relais_spec::default_queue;
use relais_spec::json::{self, Json, Object};
use relais_spec::project::{DEFAULT_ENVIRONMENT, RENAMED_FROM};
use relais_workflow::definition::params;
use relais_workflow::trials::preview::Known;
use relais_workflow::trials::{self, Earlier, TrialPlan};
use relais_workflow::{ValidWorkflow, Wait, Workflow};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::sync::Arc;
use utoipa::ToSchema;

const CHILDREN_MAX: usize = 500;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct TryBody {
    #[schema(value_type = schema::WorkflowSpec)]
    definition: Box<RawValue>,
    /// All workflows that the trial calls, directly or indirectly. If omitted, the stored workflows are used.
    #[schema(value_type = Option<Vec<schema::WorkflowSpec>>)]
    children: Option<Vec<Box<RawValue>>>,
    #[schema(value_type = Option<schema::Anything>)]
    params: Option<Object<Json>>,
    #[schema(value_type = Option<schema::Time>)]
    time: Option<String>,
    /// The environment that supplies the definitions' variables.
    environment: Option<String>,
    /// The id of a finished run. The trial reuses that run's scheduled time, parameters and successful steps.
    continues: Option<String>,
    /// Run only this step.
    step: Option<String>,
    /// Let the trial move the cursors that regular runs use. Without this option, a load fails if it would have to move a cursor.
    move_cursors: Option<bool>,
}

/// The work that a trial would do.
#[derive(Serialize, ToSchema)]
pub(crate) struct TrialPreview {
    /// The steps, in dependency order.
    steps: Vec<TrialStep>,
    /// The cursors that the trial would move. Each entry is a short description, meant to be displayed after the words "the
    /// cursor".
    cursors: Vec<String>,
    warnings: Vec<String>,
}

#[derive(Serialize, ToSchema)]
struct TrialStep {
    name: String,
    /// `run`, `skip`, or `keep` for a step that is reused from the earlier run.
    action: &'static str,
    /// For a step that would run: its payload, queue and conditions, with known values filled in and secrets omitted.
    #[schema(value_type = schema::Anything)]
    values: Json,
    /// The expressions that would fail.
    errors: Vec<String>,
}

/// A trial that has passed all checks.
struct Prepared {
    /// The workflow of the trial, and then its children.
    workflows: Vec<ValidWorkflow>,
    earlier: Option<(Job, Arc<Workflow>)>,
    plan: TrialPlan,
    spec: JobSpec,
    body_hash: u64,
}

fn conflict(detail: impl Into<String>) -> Problem {
    Problem::new(ProblemKind::Conflict, detail)
}

/// Returns the warnings that `apply` would give, except those about triggers and alerts, which a trial ignores.
fn located_warnings(workflow: &ValidWorkflow) -> impl Iterator<Item = String> {
    let applies = |pointer: &str| !pointer.starts_with("/on/") && !pointer.starts_with("/alert");
    workflow.warnings.iter().filter(move |warning| applies(&warning.pointer)).map(|warning| {
        let field = warning.pointer.replace('/', ".");
        format!("{}{field}: {}", workflow.definition.name, warning.detail)
    })
}

fn stored_definition(api: &Api, name: &str) -> Result<Option<Arc<Workflow>>, Problem> {
    runs::stored_workflow(api, name).map(|stored| runs::definition(api, &stored.job)).transpose()
}

impl TryBody {
    fn environment(&self) -> Option<&str> {
        self.environment.as_deref().filter(|name| *name != DEFAULT_ENVIRONMENT)
    }

    fn check_options(&self) -> Result<(), Problem> {
        let children = self.children.as_ref().map_or(0, Vec::len);
        if children > CHILDREN_MAX {
            return Err(Problem::invalid_field(
                "/children",
                "contains more than 500 workflows; include fewer in each trial",
            ));
        }
        if self.continues.is_some() && self.time.is_some() {
            return Err(Problem::invalid_field(
                "/time",
                "can't be combined with `continues`, because the trial reuses the \
                earlier run's scheduled time; omit `time`",
            ));
        }
        if let Some(name) = self.environment() {
            check_name(name).map_err(|why| Problem::invalid_field("/environment", why.to_string()))?;
        }
        Ok(())
    }

    fn check_definitions(&self, api: &Api, request: &Request) -> Result<Vec<ValidWorkflow>, Problem> {
        let pointer_of = |at: usize| if at == 0 { "/definition".to_owned() } else { format!("/children/{}", at - 1) };

        let mut all: Vec<ValidWorkflow> = Vec::new();
        for (at, text) in std::iter::once(&self.definition).chain(self.children.iter().flatten()).enumerate() {
            let text = request.caller.with_default_queue(text.get().as_bytes(), default_queue::in_workflow);
            let text =
                with_stored_name(api, &text, at > 0).map_err(|problem| problem.with_pointer_prefix(&pointer_of(at)))?;
            let checked = check(api, &request.caller, &text, None, &Planned::new(), super::Deploy::default());
            let workflow = checked.map_err(|problem| problem.with_pointer_prefix(&pointer_of(at)))?;
            if all.iter().any(|other| other.definition.name == workflow.definition.name) {
                return Err(Problem::invalid_field(
                    pointer_of(at),
                    "has the same name as another workflow in this trial",
                ));
            }
            all.push(workflow);
        }

        for step in all.iter().flat_map(|workflow| &workflow.definition.steps) {
            if self.children.is_some()
                && let Some(Wait::Child(name)) = step.wait()
                && all.iter().all(|other| other.definition.name != name)
            {
                return Err(Problem::invalid_field(
                    "/children",
                    format!("must include the workflow `{name}`, because the step `{}` calls it", step.name),
                ));
            }
        }

        let new: Vec<NewDefinition<'_>> = (0..all.len())
            .map(|at| NewDefinition { definition: &all[at].definition, pointer: pointer_of(at) })
            .collect();
        links::check(api, &request.caller, &new, &[], &[])?;
        Ok(all)
    }

    /// Finds the run of `continues`. The caller needs the role `submit` in all of its queues.
    async fn find_earlier(&self, api: &Api, request: &Request) -> Result<Option<(Job, Arc<Workflow>)>, Problem> {
        let Some(id) = &self.continues else { return Ok(None) };
        let mut about_run = request.clone();
        about_run.object.clone_from(id);
        let run = runs::find(api, &about_run).await?;

        // Otherwise the rows that a trial has read with the values of `dev` could reach the target of `prod`.
        if let Some(trial) = run.spec.fields.trial()
            && trial.environment.as_deref() != self.environment()
        {
            let name = trial.environment.as_deref().unwrap_or(DEFAULT_ENVIRONMENT);
            return Err(conflict(format!("that trial used the `{name}` environment; continue it with `--env {name}`")));
        }

        let workflow = runs::definition(api, &run.spec)?;
        Ok(Some((run, workflow)))
    }

    /// Returns the given parameters, and for the others the values of the earlier run.
    fn params_after(&self, earlier: &Job, new: &Workflow, warnings: &mut Vec<String>) -> Json {
        let mut values = self.given_params();
        let stored = params::stored(&earlier.spec);
        for param in &new.params {
            let name = &param.name;
            match (values.given(name), stored.given(name)) {
                (None, Some(before)) => values = values.with(name, before),
                (Some(now), Some(before)) if now != before => {
                    warnings.push(format!(
                        "the reused steps originally ran with a different value for `{name}`: {before:.80}"
                    ));
                }
                _ => {}
            }
        }
        values
    }

    fn given_params(&self) -> Json {
        self.params.as_ref().map_or_else(|| Json::map::<&str>([]), |given| given.0.clone())
    }

    /// A repeated idempotency key must come with the same definitions and options.
    fn hash(&self, workflows: &[ValidWorkflow]) -> u64 {
        let versions = workflows.iter().filter_map(|workflow| Some(workflow.schedule.definition().version()?.sha256));
        let options = self.continues.iter().chain(&self.step).map(|text| relais_spec::job::hash(text.as_bytes()));
        let hashes = versions.chain(options).filter_map(|hash| hash.0.first_chunk().copied());
        hashes.fold(0, |all, bytes| all ^ u64::from_le_bytes(bytes))
    }

    async fn prepare(&self, api: &Api, request: &Request) -> Result<Prepared, Problem> {
        read::refresh(api, false).await.require_current()?;
        self.check_options()?;
        let earlier = self.find_earlier(api, request).await?;
        let workflows = self.check_definitions(api, request)?;

        let new = &workflows[0].definition;
        let only = self.step.as_ref().map(|name| new.position(name)).transpose();
        let only = only.map_err(|why| Problem::invalid_field("/step", why))?;
        let origin = earlier.as_ref().map(|(run, workflow)| Earlier { run, workflow });
        let mut plan = trials::plan(&|| api.backend.ledger(), new, origin, only).map_err(conflict)?;
        plan.warnings.splice(..0, workflows.iter().flat_map(located_warnings));
        if !new.steps.iter().any(|step| plan.runs(step)) {
            return Err(conflict("that run has no steps left to run; to repeat one, specify it with --step"));
        }
        trials::check_merges(new, stored_definition(api, &new.name)?.as_deref(), &mut plan).map_err(conflict)?;
        plan.trial.leaves_cursors = self.move_cursors != Some(true);
        plan.trial.environment = self.environment().map(str::to_owned);

        let mut spec = workflows[0].schedule.job.clone();
        let mut queues = Vec::new();
        for child in &workflows[1..] {
            trials::children::add(&mut spec, &mut plan.trial, &child.schedule);
            queues.extend(api.backend.ledger().reached_queues(&child.schedule.job));
        }

        let mut given = self.given_params();
        let mut time = api.backend.now();
        if let Some((run, _)) = &earlier {
            given = self.params_after(run, new, &mut plan.warnings);
            time = run.role().workflow_run().and_then(WorkflowRun::time).unwrap_or(run.created_at);
            spec.fields.extend(run.spec.fields.last_success_time().copied().map(field::LastSuccessTime));
            // The trial shows the results of that run, so it must not be open to more tokens.
            queues.extend(run.spec.queues().map(str::to_owned));
        }

        let (fields, of_values) = start::fields(api, new, Some(Object(given)), self.time.as_deref())?;
        spec.set_tried(&fields, time);
        spec.add_queues(queues.iter().filter_map(|queue| QueuePattern::parse(queue).ok()));
        let body_hash = of_values ^ self.hash(&workflows);
        Ok(Prepared { workflows, earlier, plan, spec, body_hash })
    }
}

/// `POST /v1/runs`.
pub(crate) async fn try_out(api: &Api, request: &Request) -> HandlerResult {
    let (body, wait) = (json::read::<TryBody>(&request.body)?, request.query.wait()?);
    let Prepared { workflows, plan, mut spec, body_hash, .. } = body.prepare(api, request).await?;

    spec.fields.set(field::Trial(Box::new(plan.trial)));
    spec.options.get_or_insert_default().idempotency_key.clone_from(&request.key);

    let files: Vec<_> = workflows.into_iter().flat_map(|workflow| workflow.files).collect();
    let submit = Submit { id: request.job_id(api), spec, body_hash, submitted_by: request.caller.name.clone() };
    let committed = commit_with_files(api, vec![Record::Submit(Box::new(submit))], &files).await?;
    runs::started(api, only_outcome(committed)?, wait).await
}

/// `POST /v1/runs:preview`.
pub(crate) async fn preview(api: &Api, request: &Request) -> HandlerResult {
    audit::nothing_changed();
    let body = json::read::<TryBody>(&request.body)?;
    let Prepared { workflows, earlier, plan, spec, .. } = body.prepare(api, request).await?;

    let workflow = &workflows[0].definition;
    let origin = earlier.as_ref().map(|(run, workflow)| Earlier { run, workflow });
    let time = spec.role().workflow_run().and_then(WorkflowRun::time).unwrap_or_else(|| api.backend.now());
    let known = Known::read(&|| api.backend.ledger(), workflow, &plan, origin, params::stored(&spec), time);
    let vars = json::read::<Json>(body.definition.get().as_bytes())?.get("vars");

    let mut steps = Vec::new();
    for step in workflow.order.iter().map(|at| &workflow.steps[*at]) {
        let name = step.name.clone();
        if plan.runs(step) {
            let (values, errors) = known.show(step, &vars);
            steps.push(TrialStep { name, action: "run", values, errors });
        } else {
            let action = if plan.reuses(step) { "keep" } else { "skip" };
            steps.push(TrialStep { name, action, values: Json::default(), errors: Vec::new() });
        }
    }

    let children: Vec<&Workflow> = workflows[1..].iter().map(|child| &child.definition).collect();
    let cursors = known.moved_cursors(workflow, &plan, &children);
    Response::json(&TrialPreview { steps, cursors, warnings: plan.warnings })
}

/// Until a rename is applied, a trial uses the old name. Otherwise it would miss the workflow's cursors, and copy old rows again.
fn with_stored_name(api: &Api, text: &[u8], is_child: bool) -> Result<Vec<u8>, Problem> {
    let mut fields = str::from_utf8(text).ok().and_then(members::of).unwrap_or_default();
    let Some(former_json) = fields.remove(RENAMED_FROM) else { return Ok(text.to_vec()) };

    let former: String = serde_json::from_str(former_json).unwrap_or_default();
    if api.backend.ledger().workflow(&former).is_some_and(|stored| stored.name.as_str() == former) {
        if is_child {
            let detail = "a trial can't call a workflow whose rename is pending; apply the rename first";
            return Err(Problem::of_field(ProblemKind::Conflict, format!("/{RENAMED_FROM}"), detail));
        }
        fields.insert("workflow".to_owned(), former_json);
    }
    Ok(members::write(&fields).into_bytes())
}
