//! Jobs in responses: the spec with all defaults, and the state of the job.

mod brief;
mod spec;
mod template;
mod webhook;

pub(crate) use brief::BriefJobView;
pub(crate) use template::{JobTemplateView, has_shards};

use crate::Api;
use crate::backend::Backend;
use crate::read::NodeNames;
use crate::reason::{Details, code_and_details};
use crate::resources::jobs::progress::Progress;
use crate::schema::{self, Id, Time};
use relais_core::ledger::Ledger;
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::job::{Attempt, Ending, Job, JobError};
use relais_protocol::jobs::job::{Cancel, ErrorKind};
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::jobs::spec::{Dependency, Origin, StartTime};
use relais_protocol::jobs::state::JobState;
use relais_protocol::message::AttemptInput;
use relais_protocol::workflows::workflow::Mark;
use relais_spec::Warning;
use relais_spec::alert::AlertRuleView;
use serde::Serialize;
use serde_json::value::RawValue;
use spec::SpecView;
use std::borrow::Cow;
use utoipa::ToSchema;
use webhook::NotifyView;

/// A job.
#[derive(Serialize, ToSchema)]
#[schema(as = Job)]
pub(crate) struct JobView<'a> {
    id: Id,
    #[schema(inline)]
    #[serde(flatten)]
    spec: SpecView<'a>,
    run_at: Option<Time>,
    expires_at: Option<Time>,
    idempotency_key: Option<&'a str>,
    depends_on: Vec<DependencyView>,
    alert: Option<AlertRuleView>,
    /// The schedule that created the job, if any.
    schedule: Option<&'a str>,
    scheduled_at: Option<Time>,
    /// The id of the workflow run, if the job is a run or one of its steps. Omitted for other jobs.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    run: Option<Id>,
    /// The step's name, if the job is a workflow step.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    step: Option<&'a str>,
    /// Present if the run is a trial.
    #[schema(required = false)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    trial: bool,
    /// Present if the step was marked as done instead of running.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    marked_done: Option<MarkedDone>,
    /// The service that this job is an instance of. Omitted for other jobs.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<&'a str>,
    /// The instance number within the service.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    instance: Option<u32>,
    /// The units of counted resources that were allocated to the last attempt, if any.
    #[schema(nullable = false, value_type = Option<std::collections::BTreeMap<String, Vec<String>>>)]
    #[serde(skip_serializing_if = "Option::is_none")]
    units: Option<&'a relais_protocol::nodes::units::Units>,
    group: Option<Id>,
    /// The job's index in its array, and its input.
    array: Option<ArrayView<'a>>,
    #[schema(no_recursion, value_type = Option<Box<JobTemplateView>>)]
    on_complete: Option<Box<JobTemplateView<'a>>>,
    /// For an `on_complete` job: the job or group whose completion triggered it.
    completes: Option<CompletesView>,
    #[schema(value_type = schema::State)]
    state: &'static str,
    /// When a scheduled or retrying job is due.
    due_at: Option<Time>,
    attempt: u16,
    /// The number of failed and timed-out attempts that count towards `retry.max_attempts`. Omitted if there are none.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    failures: Option<u16>,
    created_at: Time,
    queued_at: Option<Time>,
    started_at: Option<Time>,
    finished_at: Option<Time>,
    node: Option<String>,
    /// The external worker that runs the job.
    worker: Option<&'a str>,
    fence: Option<u64>,
    exit_code: Option<i32>,
    progress: Option<Cow<'a, str>>,
    /// The latest checkpoint stored in the journal. The next attempt resumes from it.
    checkpoint: Option<String>,
    checkpoint_at: Option<Time>,
    #[schema(value_type = Option<Value>)]
    result: Option<&'a RawValue>,
    error: Option<ErrorView<'a>>,
    cancel_requested: Option<CancelView<'a>>,
    #[schema(value_type = schema::Durability)]
    durability: &'static str,
    submitted_by: Option<&'a str>,
    attempts: Vec<AttemptView<'a>>,
    /// The number of extra attempts that completed after the job had already finished. This can only happen if the job ran on
    /// both sides of a network split.
    duplicate_executions: u32,
    /// Other outcomes recorded for the job, either before a retry or on the other side of a network split.
    endings: Vec<EndingView<'a>>,
    /// The job that this job duplicates. Set if both sides of a network split accepted a job with the same idempotency key, and
    /// the other job was accepted first.
    alias_of: Option<Id>,
    /// The job's completion webhook and its delivery status.
    notify: Option<NotifyView<'a>>,
    /// The job that took over this job's unique key, causing this job to be cancelled.
    replaced_by: Option<Id>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    deduplicated: Option<bool>,
    /// After a retry: the number of dependent jobs that were also retried. These had been cancelled because this job didn't
    /// succeed.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    retried_dependents: Option<usize>,
    /// Warnings about possible mistakes in the submission, or about work that a retry may repeat.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<Warning>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = ArrayPlace)]
struct ArrayView<'a> {
    index: u32,
    #[schema(value_type = Option<Value>)]
    input: Option<&'a RawValue>,
}

impl<'a> ArrayView<'a> {
    fn of(origin: &'a Origin) -> Option<Self> {
        match origin {
            Origin::Member { index, input } => Some(Self { index: *index, input: input.as_deref().map(stored_json) }),
            Origin::Completion { .. } => None,
        }
    }
}

/// A record that someone manually marked a step as done. The step itself didn't report success.
#[derive(Serialize, ToSchema)]
pub(crate) struct MarkedDone {
    /// The name of the token that marked the step.
    by: Option<String>,
    note: String,
}

impl MarkedDone {
    pub(crate) fn of(mark: &Mark) -> Self {
        Self { by: non_empty(&mark.by).map(str::to_owned), note: mark.note.clone() }
    }
}

/// The id of a job or group, and how it ended.
#[derive(Serialize, ToSchema)]
#[schema(as = Completes)]
struct CompletesView {
    id: Id,
    #[schema(value_type = schema::State)]
    state: &'static str,
    /// That job's error message, if this job has `only_on_failure`.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

impl CompletesView {
    fn of(spec: &JobSpec) -> Option<Self> {
        let Some(Origin::Completion { of, state }) = &spec.options().origin else { return None };
        let error = spec.fields.ended_with().map(|reason| reason.text().to_string());
        Some(Self { id: Id(*of), state: state.as_str(), error })
    }
}

#[derive(Serialize, ToSchema)]
#[schema(as = Dependency)]
struct DependencyView {
    id: Id,
    #[schema(value_type = schema::Condition)]
    on: &'static str,
}

#[derive(Serialize, ToSchema)]
#[schema(as = JobError)]
pub(crate) struct ErrorView<'a> {
    #[schema(value_type = schema::ErrorType)]
    #[serde(rename = "type")]
    kind: &'static str,
    #[schema(value_type = String)]
    message: Cow<'a, str>,
    /// The line of `message` that explains the most. Omitted if the message has only one line.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    line: Option<String>,
    /// Identifies the reason regardless of its wording. `null` if it is free text.
    code: Option<&'static str>,
    /// The values that the reason mentions, by name.
    #[schema(value_type = BTreeMap<String, String>)]
    details: Details,
}

#[derive(Serialize, ToSchema)]
#[schema(as = CancelRequested)]
struct CancelView<'a> {
    at: Time,
    #[schema(value_type = String)]
    reason: Cow<'a, str>,
    /// Identifies the reason regardless of its wording. `null` if it is free text.
    code: Option<&'static str>,
    /// The values that the reason mentions, by name.
    #[schema(value_type = BTreeMap<String, String>)]
    details: Details,
    /// The job's node, if the cancellation can't reach it. The job may still be running there. Otherwise omitted.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    unreachable_node: Option<String>,
}

impl<'a> CancelView<'a> {
    fn of(cancel: &'a Cancel, job: &Job, names: &NodeNames) -> Self {
        let unreachable_node = match job.state {
            JobState::Running { node, .. } => names.if_unreachable(node),
            _ => None,
        };
        let (code, details) = code_and_details(cancel.reason.decoded());
        Self { at: Time(cancel.at), reason: cancel.reason.text(), code, details, unreachable_node }
    }
}

#[derive(Serialize, ToSchema)]
#[schema(as = Ending)]
struct EndingView<'a> {
    #[schema(value_type = schema::State)]
    state: &'static str,
    finished_at: Time,
    fence: Option<u64>,
    error: Option<ErrorView<'a>>,
    #[schema(value_type = Option<Value>)]
    result: Option<&'a RawValue>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Attempt)]
struct AttemptView<'a> {
    number: u16,
    node: Option<String>,
    worker: Option<&'a str>,
    epoch: u64,
    fence: u64,
    started_at: Time,
    finished_at: Option<Time>,
    #[schema(value_type = Option<schema::Outcome>)]
    outcome: Option<&'static str>,
    exit_code: Option<i32>,
    signal: Option<i32>,
    error: Option<ErrorView<'a>>,
    progress: Option<&'a str>,
    /// The user and system CPU time of the attempt's processes. Only available once the process has exited on a node.
    cpu_ms: Option<u64>,
    /// The peak memory use of the attempt's cgroup or, failing that, of its largest process.
    peak_memory_bytes: Option<u64>,
    /// The first 200 bytes of the checkpoint that the attempt resumed from.
    resumed_from: Option<String>,
    output_tail: Option<Cow<'a, str>>,
}

/// Returns `None` for an empty string.
pub(crate) fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

/// Stored JSON text, which was checked when it was submitted.
pub(crate) fn stored_json(text: &str) -> &RawValue {
    serde_json::from_str(text).unwrap_or(RawValue::NULL)
}

pub(crate) fn error(error: &JobError) -> ErrorView<'_> {
    let (code, details) = code_and_details(match error.kind {
        ErrorKind::Worker | ErrorKind::WorkerFinal => error.message.decoded_report(),
        _ => error.message.decoded(),
    });
    let message = error.message.text();
    ErrorView { kind: error.kind.as_str(), line: crate::error_line::of_message(&message), message, code, details }
}

/// The name of the external worker that runs an attempt.
fn worker(attempt: &Attempt) -> Option<&str> {
    attempt.external_worker.as_ref().map(|outside| outside.worker.as_str())
}

fn attempt<'a>(attempt: &'a Attempt, names: &NodeNames) -> AttemptView<'a> {
    let end = attempt.end.as_ref();
    AttemptView {
        number: attempt.number,
        node: names.of_attempt(attempt.node),
        worker: worker(attempt),
        epoch: attempt.epoch.0,
        fence: attempt.fence.0,
        started_at: Time(attempt.started_at),
        finished_at: end.map(|end| Time(end.finished_at)),
        outcome: end.map(|end| end.outcome.as_str()),
        exit_code: end.and_then(|end| end.exit_code),
        signal: end.and_then(|end| end.signal),
        error: end.and_then(|end| end.error.as_ref()).map(error),
        progress: end.and_then(|end| end.progress.as_deref()),
        cpu_ms: attempt.fields.usage().map(|usage| usage.cpu_ms),
        peak_memory_bytes: attempt.fields.usage().map(|usage| usage.peak_memory_bytes),
        resumed_from: None,
        output_tail: end.map(|end| String::from_utf8_lossy(&end.output_tail)),
    }
}

fn failures(job: &Job) -> Option<u16> {
    (job.failures > 0).then_some(job.failures)
}

/// When a scheduled or retrying job is due.
pub(crate) fn due_at(job: &Job) -> Option<Time> {
    match job.state {
        JobState::Scheduled { at } | JobState::Retrying { at } => Some(Time(at)),
        _ => None,
    }
}

fn dependency(one: &Dependency) -> DependencyView {
    DependencyView { id: Id(one.job), on: one.on.as_str() }
}

fn ending(one: &Ending) -> EndingView<'_> {
    EndingView {
        state: one.state.as_str(),
        finished_at: Time(one.finished_at),
        fence: one.fence.map(|fence| fence.0),
        error: one.error.as_ref().map(error),
        result: one.result.as_deref().map(stored_json),
    }
}

impl<'a> JobView<'a> {
    /// The view of `job` in a response. The caller must not hold the ledger.
    pub(crate) fn shown(api: &Api, job: &'a Job, names: &NodeNames) -> Self {
        Self::of(job, names, api.backend.durability()).checkpoint(&api.backend.ledger())
    }

    /// The view of `job`. `durability` says how many disks hold it now.
    pub(crate) fn of(job: &'a Job, names: &NodeNames, durability: &'static str) -> Self {
        Self::with_spec(job, SpecView::of(&job.spec), names, durability)
    }

    fn with_spec(job: &'a Job, spec: SpecView<'a>, names: &NodeNames, durability: &'static str) -> Self {
        let options = job.spec.options();
        let last = job.attempts.last();
        Self {
            id: Id(job.id),
            spec,
            run_at: match options.start {
                StartTime::At(at) => Some(Time(at)),
                StartTime::Now | StartTime::After(_) => None,
            },
            expires_at: options.expires_at.map(Time),
            idempotency_key: options.idempotency_key.as_deref(),
            depends_on: options.depends_on.iter().map(dependency).collect(),
            alert: AlertRuleView::of(&job.spec.fields),
            run: job.workflow_run_id().map(Id),
            marked_done: job.spec.fields.mark().map(|mark| MarkedDone::of(mark)),
            step: job.role().step().map(|step| step.name.as_str()),
            trial: job.is_trial(),
            service: job.role().instance().map(|instance| instance.service.as_str()),
            instance: job.role().instance().map(|instance| instance.number),
            units: last.and_then(|last| last.fields.units()),
            schedule: if let JobRole::Plain(_) = job.role() { job.schedule() } else { None },
            scheduled_at: job.spec.run().map(|run| Time(run.time)),
            group: matches!(options.origin, Some(Origin::Member { .. })).then(|| Id(GroupId::of(job.id).as_job())),
            array: options.origin.as_ref().and_then(ArrayView::of),
            on_complete: options.on_complete.as_deref().map(|follows| Box::new(JobTemplateView::of(follows))),
            completes: CompletesView::of(&job.spec),
            state: job.state.name().as_str(),
            due_at: due_at(job),
            attempt: last.map_or(0, |last| last.number),
            failures: failures(job),
            created_at: Time(job.created_at),
            queued_at: job.queued_at.map(Time),
            started_at: last.map(|last| Time(last.started_at)),
            finished_at: job.finished_at.map(Time),
            node: last.and_then(|last| names.of_attempt(last.node)),
            worker: last.and_then(worker),
            fence: last.map(|last| last.fence.0),
            exit_code: last.and_then(|last| last.end.as_ref()).and_then(|end| end.exit_code),
            progress: last.and_then(|last| last.end.as_ref()?.progress.as_deref()).map(Cow::Borrowed),
            result: job.result.as_deref().map(stored_json),
            error: job.error.as_ref().map(error),
            cancel_requested: job.cancel.as_ref().map(|cancel| CancelView::of(cancel, job, names)),
            durability,
            submitted_by: non_empty(&job.submitted_by),
            attempts: job.attempts.iter().map(|one| attempt(one, names)).collect(),
            duplicate_executions: job.duplicate_executions(),
            endings: job.endings.iter().map(ending).collect(),
            alias_of: job.alias_of.map(Id),
            notify: options.notify.as_ref().map(|webhook| NotifyView::of(webhook, job.notice.as_deref())),
            replaced_by: job.replaced_by.map(Id),
            checkpoint: None,
            checkpoint_at: None,
            deduplicated: None,
            retried_dependents: None,
            warnings: Vec::new(),
        }
    }

    /// Sets the progress of the running attempt, or of the pending webhook if the job has ended.
    pub(crate) fn progress(mut self, progress: Option<Progress>) -> Self {
        match (progress, &mut self.notify) {
            (Some(Progress::Attempt(text)), _) => self.progress = Some(Cow::Owned(text)),
            (Some(Progress::Delivery(tries)), Some(notify)) => notify.add_tries(tries),
            _ => {}
        }
        self
    }

    /// Adds the job's checkpoint, and where its attempts began.
    pub(crate) fn checkpoint(mut self, ledger: &Ledger) -> Self {
        let Some(row) = ledger.job_checkpoint(self.id.0) else { return self };
        for attempt in &mut self.attempts {
            attempt.resumed_from =
                row.resumed.iter().find(|(fence, _)| fence.0 == attempt.fence).map(|(_, text)| text.clone());
        }
        self.checkpoint_at = row.text.is_some().then_some(Time(row.at));
        self.checkpoint = row.text;
        self
    }

    /// The view for the worker that runs the job, with the whole payload and the checkpoint.
    pub(crate) fn leased(
        job: &'a Job,
        input: &'a AttemptInput,
        names: &NodeNames,
        durability: &'static str,
        backend: &dyn Backend,
    ) -> Self {
        let payload = input.payload.as_ref().map_or(&job.spec.payload, |opened| &opened.0);
        let mut spec = SpecView::with_payload(&job.spec, Cow::Borrowed(stored_json(payload)));
        spec.secrets = spec::opened_secrets(&job.spec, input);

        let mut view = Self::with_spec(job, spec, names, durability).checkpoint(&backend.ledger());
        view.checkpoint.clone_from(&input.checkpoint);
        view
    }

    /// Sets whether the job already existed, for the response to a submit.
    pub(crate) fn deduplicated(mut self, was_there: bool) -> Self {
        self.deduplicated = Some(was_there);
        self
    }

    /// Sets how many jobs were retried with this one.
    pub(crate) fn retried_dependents(mut self, count: usize) -> Self {
        self.retried_dependents = (count > 0).then_some(count);
        self
    }

    /// Adds the warnings about a submit.
    pub(crate) fn warnings(mut self, warnings: Vec<Warning>) -> Self {
        self.warnings = warnings;
        self
    }
}
