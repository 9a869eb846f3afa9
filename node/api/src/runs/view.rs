//! Runs in responses, with their steps in the order of the definition.

use crate::backend::Backend;
use crate::schema::{self, Id, Time};
use relais_protocol::job::Job;
use relais_protocol::role::JobRole;
use relais_protocol::state::StateName;
use relais_protocol::workflow::APPROVAL;
use relais_spec::json::Json;
use relais_workflow::state::{Progress, StepState, groups_of, results_of};
use relais_workflow::{Step, Workflow, params};
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The runs, newest first. Their steps have no results.
#[derive(Serialize, ToSchema)]
pub(crate) struct RunPage {
    #[schema(value_type = Vec<WorkflowRun>)]
    pub(super) runs: Vec<Box<RawValue>>,
    pub(super) next_cursor: Option<String>,
}

/// A run of a workflow.
#[derive(Serialize, ToSchema)]
pub(crate) struct WorkflowRun {
    id: Id,
    workflow: String,
    /// The version of the workflow that it has.
    version: String,
    #[schema(value_type = schema::State)]
    state: &'static str,
    /// The time for which it runs.
    time: Time,
    #[schema(value_type = schema::Anything)]
    params: Json,
    /// How often it was continued.
    round: u16,
    /// The name of a token, or `schedule/NAME` or `hook/NAME`.
    submitted_by: String,
    created_at: Time,
    finished_at: Option<Time>,
    /// Whether it was told to stop.
    cancel_requested: bool,
    /// Why it has not succeeded.
    error: Option<String>,
    #[schema(value_type = BTreeMap<String, RunStep>)]
    #[serde(serialize_with = "in_order")]
    steps: Vec<(String, RunStep)>,
}

fn in_order<S: Serializer>(steps: &[(String, RunStep)], to: S) -> Result<S::Ok, S::Error> {
    to.collect_map(steps.iter().map(|(name, step)| (name, step)))
}

/// A step of a run.
#[derive(Serialize, ToSchema)]
pub(super) struct RunStep {
    /// Its place in an order in which each step follows those that it needs.
    position: usize,
    /// `run`, `command`, `http`, `copy`, `task` or `approval`.
    kind: &'static str,
    /// The steps that it needs, with their conditions.
    #[schema(value_type = BTreeMap<String, String>)]
    needs: BTreeMap<String, &'static str>,
    #[schema(value_type = schema::StepState)]
    state: &'static str,
    /// Its job. For a step with items, one of them that has failed.
    job: Option<Id>,
    /// The group of its items in its last round.
    group: Option<Id>,
    items: Option<ItemCounts>,
    started_at: Option<Time>,
    finished_at: Option<Time>,
    #[schema(value_type = Value)]
    result: Option<Box<RawValue>>,
    /// The results of its items, once it has ended, unless they have more than 16 MiB.
    #[schema(value_type = Option<Vec<Value>>)]
    results: Option<Json>,
    /// Why it has failed, was cancelled or was skipped.
    reason: Option<String>,
    approval: Option<Approval>,
}

/// The items of a step, in all its rounds.
#[derive(Serialize, ToSchema)]
struct ItemCounts {
    total: u64,
    succeeded: u64,
    failed: u64,
}

/// What an approval asks.
#[derive(Serialize, ToSchema)]
pub(super) struct Approval {
    text: String,
    /// The names of the tokens that may answer; empty for all.
    pub(super) by: Vec<String>,
}

impl Approval {
    pub(super) fn of(job: &Job) -> Self {
        let payload = Json::parse(&job.spec.payload).unwrap_or_default();
        let by = payload.get("by").items().filter_map(|name| Some(name.as_str()?.into())).collect();
        Self { text: payload.get("text").as_str().unwrap_or_default().into(), by }
    }
}

impl WorkflowRun {
    /// Reads a run with its steps, but without their results.
    pub(super) fn read(backend: &dyn Backend, workflow: Option<&Workflow>, run: &Job) -> Self {
        let steps = workflow.into_iter().flat_map(|workflow| {
            (0..workflow.order.len()).map(move |position| RunStep::at(backend, workflow, run, position, false))
        });
        Self { steps: steps.collect(), ..Self::without_steps(run) }
    }

    pub(super) fn without_steps(run: &Job) -> Self {
        let entry = relais_core::ledger::RunEntry::of(run);
        Self {
            id: Id(run.id),
            workflow: entry.as_ref().map(|entry| entry.workflow.clone()).unwrap_or_default(),
            version: run.role().workflow_run().map(|run| run.version.name()).unwrap_or_default(),
            state: run.state.name().as_str(),
            time: Time(entry.map_or(run.created_at, |entry| entry.time)),
            params: params::stored(&run.spec),
            round: run.rerun,
            submitted_by: run.submitted_by.clone(),
            created_at: Time(run.created_at),
            finished_at: run.finished_at.map(Time),
            cancel_requested: run.cancel.is_some(),
            error: run.error.as_ref().map(|error| error.message.clone()),
            steps: Vec::new(),
        }
    }
}

impl RunStep {
    /// Reads the step at a position in the order of a workflow. Also returns its name.
    pub(super) fn at(
        backend: &dyn Backend,
        workflow: &Workflow,
        run: &Job,
        position: usize,
        has_results: bool,
    ) -> (String, Self) {
        let step = &workflow.steps[workflow.order[position]];
        (step.name.clone(), Self { position, ..Self::read(backend, workflow, run, step, has_results) })
    }

    fn read(backend: &dyn Backend, workflow: &Workflow, run: &Job, step: &Step, has_results: bool) -> Self {
        let source = || backend.ledger();
        let state = StepState::read(&source(), run, step);
        let shown_job =
            if state.progress == Progress::Failed { state.failed_job(&source()) } else { state.job.clone() };
        let (job, group) = (state.job.as_ref(), state.group.as_ref());
        let groups = if step.has_items { groups_of(&source, run, step) } else { Vec::new() };
        let count = |group: &relais_core::ledger::GroupView, state: StateName| group.counts[state as usize];
        let items = groups.first().map(|first| ItemCounts {
            total: first.row.count.into(),
            succeeded: groups.iter().map(|group| count(group, StateName::Succeeded)).sum(),
            failed: group.map_or(0, |group| count(group, StateName::Failed) + count(group, StateName::Expired)),
        });
        let first_attempt = job.and_then(|job| job.attempts.first());
        Self {
            position: 0,
            kind: step.kind,
            needs: step
                .needs
                .iter()
                .map(|(other, need)| (workflow.steps[*other].name.clone(), need.as_str()))
                .collect(),
            state: match (state.progress, job.map(|job| job.state.name()).or(group.map(|group| group.state))) {
                (Progress::Open, _) if step.kind == APPROVAL => "waiting",
                (Progress::Open, Some(StateName::Queued | StateName::Scheduled | StateName::Blocked)) => "queued",
                (Progress::Open, Some(StateName::Retrying)) => "retrying",
                (Progress::Pending, _) if run.state.is_terminal() => "skipped",
                (progress, _) => progress.as_str(),
            },
            job: shown_job.as_ref().map(|job| Id(job.id)),
            group: group.map(|group| Id(group.row.id.as_job())),
            items,
            started_at: first_attempt
                .map(|first| first.started_at)
                .or(group.map(|group| group.row.created_at))
                .map(Time),
            finished_at: job
                .and_then(|job| job.finished_at)
                .or(group.and_then(|group| Some(group.row.ended?.0)))
                .map(Time),
            result: job.filter(|_| has_results).and_then(|job| RawValue::from_string(job.result.clone()?).ok()),
            results: (has_results && step.has_items && state.progress.has_ended())
                .then(|| results_of(&source, run, step).ok())
                .flatten(),
            reason: state.reason(shown_job.as_ref()),
            approval: job.filter(|job| matches!(job.role(), JobRole::Approval(_))).map(Approval::of),
        }
    }
}
