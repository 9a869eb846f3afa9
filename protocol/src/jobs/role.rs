//! What a job is. Runs, steps, approvals, waits, instances and scans are all stored as jobs, and optional fields tell them apart.
//!
//! Only this module reads and writes those fields. Other code matches on the [`JobRole`], or asks one of its [`rules`].
//!
//! ```
//! fn parameters(spec: &relais_protocol::jobs::spec::JobSpec) -> Option<&str> {
//!     spec.role().workflow_run()?.params()
//! }
//! ```
//!
//! ```compile_fail
//! fn parameters(spec: &relais_protocol::jobs::spec::JobSpec) -> Option<&String> {
//!     spec.fields.params()
//! }
//! ```

pub mod rules;

use crate::fields::{Fields, Holder, field, of};
use crate::ids::JobId;
use crate::jobs::job::Job;
use crate::jobs::spec::{JobSpec, OnLost, Origin};
use crate::queues::queue_name::QueuePattern;
use crate::schedules::run::Run;
use crate::services::service::Instance;
use crate::time::UnixMs;
use crate::workflows::link::{Parent, WaitFor};
use crate::workflows::step::{Step, Version};
use crate::workflows::watch::Watch;

/// The role of a job or a group.
#[derive(Clone, Copy, Debug)]
pub enum JobRole<'a> {
    /// Work that a client has submitted, or that belongs to this run of a schedule.
    Plain(Option<&'a Run>),
    /// The run of a workflow.
    Run(WorkflowRun<'a>),
    /// A step of a run, or an item of a step.
    Step(&'a Step),
    /// A step that a person answers.
    Approval(&'a Step),
    /// A step or an item that [waits](crate::workflows::link) without a slot.
    Wait(&'a Step, WaitFor),
    /// An instance of a service.
    Instance(&'a Instance),
    /// A search for new files in the folder that a workflow watches.
    Scan(&'a Watch),
}

/// The data of a job that is the run of a workflow.
#[derive(Clone, Copy, Debug)]
pub struct WorkflowRun<'a> {
    /// The version of its workflow.
    pub version: &'a Version,
    fields: &'a Fields<of::JobSpec>,
}

impl<'a> WorkflowRun<'a> {
    /// Returns its place among the runs of a stored workflow; `None` if its definition was only tried.
    #[must_use]
    pub fn scheduled(self) -> Option<&'a Run> {
        self.fields.hidden::<field::Run>()
    }

    /// Returns the time for which it runs. The job of a workflow's schedule has none yet.
    #[must_use]
    pub fn time(self) -> Option<UnixMs> {
        self.scheduled().map(|run| run.time).or(self.fields.hidden::<field::Time>().copied())
    }

    /// Returns its parameters, as a JSON object.
    #[must_use]
    pub fn params(self) -> Option<&'a str> {
        self.fields.hidden::<field::Params>().map(String::as_str)
    }

    /// Returns whether a backfill has started it.
    #[must_use]
    pub fn is_backfill(self) -> bool {
        self.fields.hidden::<field::Backfill>().is_some()
    }

    fn queues_of_steps(self) -> &'a [QueuePattern] {
        self.fields.hidden::<field::Queues>().map_or(&[], Vec::as_slice)
    }
}

impl<'a> JobRole<'a> {
    /// Returns the role of the job that an order starts.
    #[must_use]
    pub fn of_order(fields: &'a Fields<of::StartOrder>) -> Self {
        Self::other_than_run(fields)
    }

    #[inline]
    fn other_than_run(fields: &'a Fields<impl Holder>) -> Self {
        if let Some(step) = fields.hidden::<field::Step>() {
            if let Some(wait) = fields.hidden::<field::WaitFor>() {
                return Self::Wait(step, *wait);
            }
            return if step.is_approval { Self::Approval(step) } else { Self::Step(step) };
        }
        if let Some(instance) = fields.hidden::<field::Instance>() {
            return Self::Instance(instance);
        }
        if let Some(watch) = fields.hidden::<field::Watch>() {
            return Self::Scan(watch);
        }
        Self::Plain(fields.hidden::<field::Run>())
    }

    /// Returns the word for it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Plain(_) => "job",
            Self::Run(_) => "run",
            Self::Step(_) => "step",
            Self::Approval(_) => "approval",
            Self::Wait(..) => "wait",
            Self::Instance(_) => "instance",
            Self::Scan(_) => "scan",
        }
    }

    /// Returns the data of a workflow's run.
    #[must_use]
    pub fn workflow_run(self) -> Option<WorkflowRun<'a>> {
        if let Self::Run(run) = self { Some(run) } else { None }
    }

    /// Returns the data of an instance.
    #[must_use]
    pub fn instance(self) -> Option<&'a Instance> {
        if let Self::Instance(instance) = self { Some(instance) } else { None }
    }

    /// Returns the folder that a scan searches.
    #[must_use]
    pub fn watch(self) -> Option<&'a Watch> {
        if let Self::Scan(watch) = self { Some(watch) } else { None }
    }
}

impl JobSpec {
    /// Returns what this job is.
    #[must_use]
    #[inline]
    pub fn role(&self) -> JobRole<'_> {
        match self.fields.hidden::<field::Workflow>() {
            Some(version) => JobRole::Run(WorkflowRun { version, fields: &self.fields }),
            None => JobRole::other_than_run(&self.fields),
        }
    }

    /// Returns the run of a schedule or a workflow that it belongs to.
    #[must_use]
    pub fn run(&self) -> Option<&Run> {
        let role = self.role();
        role.scheduled().or(role.step().map(|step| &step.run))
    }

    /// Makes it a run of this version of a workflow.
    pub fn make_run(&mut self, version: Version, queues_of_steps: Vec<QueuePattern>) {
        self.fields.set_hidden(field::Workflow(Box::new(version)));
        self.fields.set_hidden(field::Queues(queues_of_steps));
    }

    /// Makes it a step, or an approval if the step is [one](Step::into_approval).
    pub fn make_step(&mut self, step: Step) {
        self.fields.set_hidden(field::Step(Box::new(step)));
    }

    /// Makes a step a wait.
    pub fn make_wait(&mut self, wait: WaitFor) {
        self.fields.set_hidden(field::WaitFor(wait));
    }

    /// Adds queues to those of a run's steps, so that only tokens that have them reach the run.
    pub fn add_queues(&mut self, further: impl IntoIterator<Item = QueuePattern>) {
        let mut queues = self.fields.hidden::<field::Queues>().cloned().unwrap_or_default();
        queues.extend(further);
        queues.sort_unstable();
        queues.dedup();
        self.fields.set_hidden(field::Queues(queues));
    }

    /// Makes it an instance of a service.
    pub fn make_instance(&mut self, instance: Instance) {
        self.fields.set_hidden(field::Instance(Box::new(instance)));
    }

    /// Makes it a scan.
    pub fn make_scan(&mut self, watch: Watch) {
        self.fields.set_hidden(field::Watch(Box::new(watch)));
    }

    /// Says for which run its schedule has made it.
    pub fn set_scheduled(&mut self, run: Run) {
        self.fields.set_hidden(field::Run(run));
    }

    /// Gives the run of a definition that is only tried the time and the parameters of its request.
    pub fn set_tried(&mut self, request: &Fields<of::Trigger>, now: UnixMs) {
        self.fields.set_hidden(field::Time(now));
        self.fields.inherit(request);
    }

    /// Sets the parameters of a run, as a JSON object.
    pub fn set_params(&mut self, params: String) {
        self.fields.set_hidden(field::Params(params));
    }

    /// Makes a run part of a backfill, in which it follows the run `after`.
    pub fn set_backfill(&mut self, after: Option<JobId>) {
        self.fields.set_hidden(field::Backfill(after));
    }
}

impl Job {
    /// Returns what this job is.
    #[must_use]
    #[inline]
    pub fn role(&self) -> JobRole<'_> {
        self.spec.role()
    }

    /// Returns whether its attempts count as time of execution. Those of an approval only wait, but a child does work.
    #[must_use]
    pub fn executes(&self) -> bool {
        self.role().takes_slot() || matches!(self.role(), JobRole::Wait(_, WaitFor::Child { .. }))
    }

    /// Returns whether the job has `on_lost: fail`. Service instances have that too, but their service replaces them.
    #[must_use]
    pub fn runs_at_most_once(&self) -> bool {
        self.spec.options().retry.on_lost == OnLost::Fail && self.role().starter() == rules::Starter::Queue
    }

    /// Returns whether it is a [trial](crate::workflows::trial), or the step of one. The steps that 0.7.0 has made don't know that.
    #[must_use]
    pub fn is_trial(&self) -> bool {
        match self.role().workflow_run() {
            Some(run) => run.scheduled().is_none(),
            None => self.spec.fields.in_trial().is_some(),
        }
    }

    /// Returns the step that has started this run, if it is a child.
    #[must_use]
    pub fn parent(&self) -> Option<&Parent> {
        self.spec.fields.started_by()?.parent.as_ref()
    }

    /// Returns the id of the child that this wait starts. Stored children have these ids, so the recipe must not change.
    ///
    /// The id is a millisecond older than that of the parent. So a list shows the parent first, and then its children.
    #[must_use]
    pub fn child_id(&self) -> Option<JobId> {
        let JobRole::Wait(step, WaitFor::Child { first_round }) = self.role() else { return None };
        self.child_id_in(step.run.id, first_round)
    }

    /// Returns the id of the child that the same call has in another run or round.
    #[must_use]
    pub fn child_id_in(&self, parent: JobId, first_round: u16) -> Option<JobId> {
        let step = self.role().step()?;
        let index = if let Some(Origin::Member { index, .. }) = self.spec.options().origin { index } else { 0 };

        let identity = format!("{parent} {} {first_round} {index} {}", step.name, self.spec.payload);
        Some(JobId::v7(parent.unix_ms().saturating_sub(1), xxhash_rust::xxh3::xxh3_128(identity.as_bytes())))
    }

    /// Returns the id of the workflow's run that this job is, or whose step it is.
    #[must_use]
    pub fn workflow_run_id(&self) -> Option<JobId> {
        match self.role() {
            JobRole::Run(_) => Some(self.id),
            role => role.step().map(|step| step.run.id),
        }
    }

    /// Returns the name of the schedule that has made the job. Earlier versions noted it only for scheduled times.
    #[must_use]
    pub fn schedule(&self) -> Option<&str> {
        let noted = self.role().scheduled().map(|run| run.schedule.as_str());
        noted.or_else(|| self.submitted_by.strip_prefix("schedule/"))
    }
}
