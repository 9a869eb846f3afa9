//! Runs in responses, with their steps in the order of the definition.

use super::approvals::Approval;

use crate::backend::Backend;
use crate::resources::jobs::view::MarkedDone;
use crate::schema::{self, Id, Time};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::retention::RunSummary;
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::state::{JobState, StateName};
use relais_protocol::workflows::workflow::step_ids;
use relais_spec::json::Json;
use relais_workflow::definition::params;
use relais_workflow::run::locks;
use relais_workflow::run::state::{Progress, StepState, groups_of, results_of};
use relais_workflow::{Step, StepKind, Versions, Workflow, cursors, describe_wait};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

/// The runs, newest first. Step results are omitted.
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
    /// The workflow version that the run uses.
    version: String,
    #[schema(value_type = schema::State)]
    state: &'static str,
    /// The run's scheduled time.
    time: Time,
    /// The scheduled time formatted in the run's time zone, such as `2026-12-31 02:30 Europe/Berlin`.
    local_time: String,
    #[schema(value_type = schema::Anything)]
    params: Json,
    /// How many times the run was retried.
    round: u16,
    /// What started the run: a token's name, `schedule/NAME`, `hook/NAME`, `after/NAME` or `run/ID`.
    submitted_by: String,
    /// Whether the run is a trial of a definition that isn't stored.
    trial: bool,
    /// The run that this trial continues from.
    continues: Option<Id>,
    /// The environment that supplies this trial's variables.
    environment: Option<String>,
    /// The parent run, if this is a child run.
    parent: Option<Id>,
    /// The step in the parent run that started this run.
    parent_step: Option<String>,
    /// The successful upstream runs that triggered this run through `on.after`.
    after: Vec<Id>,
    /// The queues that this run uses. A token needs access to all of them.
    queues: BTreeSet<String>,
    created_at: Time,
    /// When the run's first step started.
    started_at: Option<Time>,
    finished_at: Option<Time>,
    /// The total time during which at least one step was running.
    duration_ms: Option<u64>,
    /// The total time during which no step was running, from the run's creation until it finished.
    waited_ms: Option<u64>,
    /// Whether cancellation was requested.
    cancel_requested: bool,
    /// Why the run didn't succeed.
    error: Option<String>,
    /// Warnings that a retry or a cursor could cause work to be skipped or done twice. Omitted in lists, and if there are none.
    #[schema(required = false)]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) warnings: Vec<String>,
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
    /// The step's position in dependency order, where each step comes after the steps that it depends on.
    position: usize,
    /// The field that defines what the step does, such as `run`, `copy` or `workflow`.
    kind: &'static str,
    /// The steps that this step depends on, with their conditions.
    #[schema(value_type = BTreeMap<String, String>)]
    needs: BTreeMap<String, &'static str>,
    #[schema(value_type = schema::StepState)]
    state: &'static str,
    /// The step's job. For a step with items, this is the job for one of the failed items.
    job: Option<Id>,
    /// The job group that most recently ran the step's items.
    group: Option<Id>,
    /// The child run that the step's `job` started.
    child: Option<Id>,
    /// If a trial reused this step: the earlier run that the step's job belongs to.
    taken_from: Option<Id>,
    items: Option<ItemCounts>,
    /// How many rows a successful load or export copied. It is null for other steps.
    rows: Option<u64>,
    started_at: Option<Time>,
    finished_at: Option<Time>,
    /// When the step's dependencies finished.
    ready_at: Option<Time>,
    /// The step's attempts. If a retry of the run repeated the step, earlier attempts are omitted. For a step with items, all
    /// items count as one attempt.
    executions: Vec<Execution>,
    /// The step's total number of attempts, across all retries of the run.
    attempts: u32,
    /// The jobs that ran this step before the run was retried, oldest first. Omitted if there are none.
    #[schema(required = false)]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    earlier_jobs: Vec<Id>,
    /// How long the step ran.
    duration_ms: Option<u64>,
    /// How long the step waited for a slot, a retry or an approval.
    waited_ms: u64,
    /// Set if the step counts as `succeeded` only because someone marked it as done.
    marked_done: Option<MarkedDone>,
    #[schema(value_type = Value)]
    result: Option<Box<RawValue>>,
    /// The results of the step's items. Only included once the step has finished, and only if they total at most 16 MiB.
    #[schema(value_type = Option<Vec<Value>>)]
    results: Option<Json>,
    /// Why the step failed, or was cancelled, skipped or marked as done. For a retrying step, why and when it will be retried. For a
    /// `wait` step, what it is waiting for.
    reason: Option<String>,
    approval: Option<Approval>,
}

/// A period during which a step was running.
#[derive(Serialize, ToSchema)]
struct Execution {
    started_at: Time,
    finished_at: Option<Time>,
}

impl Execution {
    fn all_of(backend: &dyn Backend, state: &StepState) -> Vec<Self> {
        if let Some(group) = &state.group {
            let first_item = backend.ledger().job(group.row.id.member(0));
            let started_at = first_item.and_then(|item| Some(Time(item.attempts.first()?.started_at)));
            let finished_at = group.row.ended.map(|(at, _)| Time(at));
            return started_at.map(|started_at| Self { started_at, finished_at }).into_iter().collect();
        }

        let attempts = state.job.iter().filter(|job| job.executes()).flat_map(|job| &job.attempts);
        attempts
            .map(|attempt| Self {
                started_at: Time(attempt.started_at),
                finished_at: attempt.end.as_ref().map(|end| Time(end.finished_at)),
            })
            .collect()
    }
}

fn earlier_jobs(backend: &dyn Backend, run: &Job, step: &str) -> Vec<Id> {
    const ROUNDS_MAX: usize = 100;
    let ids = (0..run.round_of(step)).take(ROUNDS_MAX).map(|round| step_ids(run.id, round, step).1);
    ids.filter(|id| backend.ledger().job(*id).is_some_and(|job| !job.attempts.is_empty())).map(Id).collect()
}

/// A step's item counts, across all retries of the run.
#[derive(Serialize, ToSchema)]
struct ItemCounts {
    total: u64,
    succeeded: u64,
    failed: u64,
}

/// The durations come from the summary, so they are the same as in the history.
pub(super) fn summary_of(backend: &dyn Backend, run: &Job) -> Option<RunSummary> {
    let now = backend.now();
    backend.ledger().summarize(run, now)
}

impl WorkflowRun {
    /// Reads a run with its steps, but without their results.
    pub(super) fn read(backend: &dyn Backend, workflow: Option<&Workflow>, run: &Job) -> Self {
        let summary = summary_of(backend, run);
        let summary = summary.as_ref();
        let steps = workflow.into_iter().flat_map(|workflow| {
            (0..workflow.order.len()).map(move |position| RunStep::at(backend, workflow, run, summary, position, false))
        });
        Self { steps: steps.collect(), ..Self::without_steps(backend, run, summary) }
    }

    pub(super) fn without_steps(backend: &dyn Backend, run: &Job, summary: Option<&RunSummary>) -> Self {
        let whole_ms = run.finished_at.unwrap_or_else(|| backend.now()).since(run.created_at);
        let entry = relais_core::ledger::RunEntry::of(run);
        let workflow =
            entry.as_ref().map(|entry| backend.ledger().current_name(&entry.workflow).to_owned()).unwrap_or_default();
        let time = entry.map_or(run.created_at, |entry| entry.time);
        let local_time = backend.ledger().local_time_of_run(Some(run.id), &workflow, time);

        Self {
            id: Id(run.id),
            workflow,
            version: run.role().workflow_run().map(|run| run.version.name()).unwrap_or_default(),
            state: run.state.name().as_str(),
            time: Time(time),
            local_time,
            params: params::stored(&run.spec),
            round: run.rerun,
            queues: run.spec.queues().map(str::to_owned).collect(),
            submitted_by: run.submitted_by.clone(),
            trial: run.is_trial(),
            continues: run.spec.fields.trial().and_then(|trial| trial.continues).map(Id),
            environment: run.spec.fields.trial().and_then(|trial| trial.environment.clone()),
            parent: run.parent().map(|parent| Id(parent.run)),
            parent_step: run.parent().map(|parent| parent.step.clone()),
            after: run.spec.fields.started_by().iter().flat_map(|origin| &origin.after).copied().map(Id).collect(),
            created_at: Time(run.created_at),
            started_at: summary.and_then(|summary| summary.started_at).map(Time),
            duration_ms: summary.and_then(|summary| summary.duration_ms),
            waited_ms: summary.map(|summary| whole_ms.saturating_sub(summary.duration_ms.unwrap_or(0))),
            finished_at: run.finished_at.map(Time),
            cancel_requested: run.cancel.is_some(),
            error: run.error.as_ref().map(|error| error.message.to_string()),
            warnings: Vec::new(),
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
        summary: Option<&RunSummary>,
        position: usize,
        has_results: bool,
    ) -> (String, Self) {
        let step = &workflow.steps[workflow.order[position]];
        let mut view = Self { position, ..Self::read(backend, workflow, run, step, has_results) };
        if let Some(times) = summary.and_then(|summary| summary.steps.get(&step.name)) {
            view.attempts = times.attempts;
            view.duration_ms = times.duration_ms;
            view.waited_ms = times.waited_ms;
        }
        if let Some((origin, _)) = run.reused_from(&step.name) {
            view.mark_as_taken_from(origin);
        }
        (step.name.clone(), view)
    }

    fn mark_as_taken_from(&mut self, origin: JobId) {
        self.taken_from = Some(Id(origin));
        // Those times lie before the trial, and would stretch its timeline.
        self.ready_at = None;
        self.started_at = None;
        self.finished_at = None;
        self.executions.clear();

        let mut reason = format!("reused from run {origin}");
        if self.job.is_none() && self.group.is_none() {
            self.state = "skipped";
            reason += ", which has since been deleted";
        }
        self.reason = Some(reason);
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
        let child = shown_job.as_ref().and_then(Job::child_id).filter(|child| source().run_entry(*child).is_some());
        let awaited = job.and_then(|job| describe_wait(&source(), &Versions::default(), job));
        let first_attempt = job.and_then(|job| job.attempts.first());
        Self {
            position: 0,
            kind: step.kind().name(),
            needs: step
                .needs
                .iter()
                .map(|(other, need)| (workflow.steps[*other].name.clone(), need.as_str()))
                .collect(),
            state: match (state.progress, job.map(|job| job.state.name()).or(group.map(|group| group.state))) {
                (Progress::Open, _) if step.kind() == StepKind::Approval => "waiting",

                (Progress::Open, Some(StateName::Queued | StateName::Scheduled | StateName::Blocked)) => "queued",
                (Progress::Open, _) if step.kind().is_waiting() => "waiting",
                (Progress::Open, Some(StateName::Retrying)) => "retrying",
                (Progress::Pending, _) if run.state.is_terminal() => "skipped",
                (progress, _) => progress.as_str(),
            },
            job: shown_job.as_ref().map(|job| Id(job.id)),
            group: group.map(|group| Id(group.row.id.as_job())),
            child: child.map(Id),
            taken_from: None,
            items,
            rows: job.and_then(|job| CopyResult::of(job, step)?.rows),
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
            ready_at: job.map(|job| job.created_at).or(group.map(|group| group.row.created_at)).map(Time),
            executions: Execution::all_of(backend, &state),
            attempts: 0,
            earlier_jobs: earlier_jobs(backend, run, &step.name),
            duration_ms: None,
            waited_ms: 0,
            marked_done: state.mark().map(MarkedDone::of),
            reason: state
                .reason(shown_job.as_ref())
                .or(awaited.map(|what| format!("it is waiting for {what}")))
                .or_else(|| describe_retry(job?, step))
                .or_else(|| describe_lock(backend, workflow, run, step))
                .or_else(|| cursors::why_not_moved(&source, workflow, run, step, job?))
                .or_else(|| describe_copy(job?, step)),
            approval: job
                .filter(|job| matches!(job.role(), JobRole::Approval(_)))
                .map(|job| Approval::of(&source(), job)),
        }
    }
}

fn describe_lock(backend: &dyn Backend, workflow: &Workflow, run: &Job, step: &Step) -> Option<String> {
    let other = locks::blocking_run(&|| backend.ledger(), workflow, run, step)?;
    Some(format!("it is waiting for run {other}, which has locked the same table or cursor"))
}

/// The parts of a copy's result that its step shows.
#[derive(Deserialize)]
struct CopyResult {
    rows: Option<u64>,
    bad_rows: Option<u64>,
    bad_rows_file: Option<String>,
    verification: Option<Verification>,
    warning: Option<String>,
}

#[derive(Deserialize)]
struct Verification {
    repaired: u64,
    removed: u64,
    pruned: u64,
}

impl CopyResult {
    fn of(job: &Job, step: &Step) -> Option<Self> {
        let has_copied = step.kind() == StepKind::Copy && job.state == JobState::Succeeded;
        serde_json::from_str(job.result.as_ref().filter(|_| has_copied)?).ok()
    }
}

/// Says what a successful copy has left out or warns of, which only its result would show.
fn describe_copy(job: &Job, step: &Step) -> Option<String> {
    let CopyResult { bad_rows, bad_rows_file, verification, warning, .. } = CopyResult::of(job, step)?;

    let mut sentences = Vec::new();
    match (bad_rows, bad_rows_file) {
        (Some(1), Some(file)) => sentences.push(format!("1 bad row was set aside in {file}")),
        (Some(count), Some(file)) => sentences.push(format!("{count} bad rows were set aside in {file}")),
        _ => {}
    }
    if let Some(Verification { repaired, removed, pruned }) = verification {
        for (count, outcome) in
            [(repaired, "repaired"), (removed, "deleted, as in the source"), (pruned, "left out as pruned")]
        {
            match count {
                0 => {}
                1 => sentences.push(format!("1 row was {outcome}")),
                _ => sentences.push(format!("{count} rows were {outcome}")),
            }
        }
    }
    sentences.extend(warning);

    (!sentences.is_empty()).then(|| sentences.join("; "))
}

/// Returns the last error and the next time of a step that waits for another attempt.
fn describe_retry(job: &Job, step: &Step) -> Option<String> {
    let JobState::Retrying { at } = job.state else { return None };
    let attempt = if step.kind() == StepKind::FileWait { "check" } else { "attempt" };
    let next = format!("the next {attempt} is at {}", at.local_text("UTC"));

    let error = job.attempts.last().and_then(|last| last.end.as_ref()?.error.as_ref());
    Some(match error {
        Some(error) => format!("{}; {next}", error.message),
        None => next,
    })
}
