//! Says which piece of work a job or a run is, and whose rule applies to it.

use crate::ledger::Ledger;
use crate::ledger::jobs::program::program_name;
use relais_protocol::alerts::alert::Subject;
use relais_protocol::alerts::alert_rule::AlertRule;
use relais_protocol::alerts::alert_state::{Facts, Work, WorkKind};
use relais_protocol::feature::Feature;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::spec::{JobSpec, Origin};
use relais_protocol::schedules::run::Run;
use relais_protocol::schedules::schedule::{DefinitionKind, Schedule, ScheduleName};
use serde_json::Value;
use std::collections::BTreeMap;

/// An alert has so many characters of one parameter or name, and of all parameters.
const VALUE_CHARS: usize = 200;
const PARAMS_CHARS: usize = 600;

/// A piece of work that has failed or succeeded, and who hears of it.
pub(super) struct Target {
    pub(super) subject: Subject,
    pub(super) work: Work,
    pub(super) facts: Facts,
    pub(super) to: Vec<String>,
    /// Whether it is a run that its schedule has started.
    pub(super) is_scheduled: bool,
    /// Whether it is a run with the parameters of a scheduled one, so that it can stand for the run of its time.
    pub(super) has_usual_input: bool,
    /// The job that the alert adds to [its list](super::jobs), with the hash of its input.
    pub(super) listed: Option<(JobId, Option<u64>)>,
    /// Whether somebody is following the job at a terminal.
    pub(super) is_followed: bool,
}

impl Target {
    pub(super) fn new(subject: Subject, work: Work, to: Vec<String>) -> Self {
        Self {
            subject,
            work,
            facts: Facts::default(),
            to,
            is_scheduled: false,
            has_usual_input: false,
            listed: None,
            is_followed: false,
        }
    }
}

pub(super) fn is_member(job: &Job) -> bool {
    matches!(job.spec.options().origin, Some(Origin::Member { .. }))
}

/// Returns the id of a job, or that of its group if it is a member.
pub(super) fn whole_of(job: &Job) -> JobId {
    if is_member(job) { GroupId::of(job.id).as_job() } else { job.id }
}

/// Returns the subject of a job or group that no schedule has made.
pub(super) fn subject_of(spec: &JobSpec, id: JobId) -> Subject {
    let queue = spec.queue.to_string();
    if spec.fields.alert().is_none() {
        return Subject::Queue(queue);
    }

    let name = if spec.name.is_empty() { id.to_string() } else { spec.name.clone() };
    Subject::Job { queue, name }
}

fn params_of(spec: &JobSpec) -> BTreeMap<String, Value> {
    let text = spec.role().workflow_run().and_then(|run| run.params());
    text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

fn in_words(params: &BTreeMap<String, Value>) -> Option<String> {
    let assignment = |(name, value): (&String, &Value)| {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        format!("{name}={text:.VALUE_CHARS$}")
    };
    let all = params.iter().map(assignment).collect::<Vec<_>>().join(", ");
    (!all.is_empty()).then(|| format!("{all:.PARAMS_CHARS$}"))
}

/// Like [`work_of_job`], but tells the shares apart, and takes the jobs of one debounce key as the same work.
pub(super) fn work_by_keys(spec: &JobSpec) -> (Work, String) {
    let (mut work, mut name) = work_of_job(spec);
    if let Some(debounce) = spec.fields.debounce() {
        work = Work::identified(WorkKind::Job, &format!("debounce\n{}", debounce.key));
        name = format!("{name} (key {:.VALUE_CHARS$})", debounce.key);
    }
    if let Some(share) = spec.fields.share() {
        work = Work::identified(WorkKind::Job, &format!("share\n{share}\n{}", work.identity));
        name = format!("{name} (share {share:.VALUE_CHARS$})");
    }
    if let Some(namespace) = spec.options().requires.fields.namespace() {
        work = Work::identified(WorkKind::Job, &format!("namespace\n{namespace}\n{}", work.identity));
        name = format!("{name} (namespace {namespace})");
    }
    (work, name)
}

/// Returns the work of a job that no definition has made, and its name for people.
pub(super) fn work_of_job(spec: &JobSpec) -> (Work, String) {
    let name = Some(&spec.name).filter(|name| !name.is_empty()).or(spec.options().requires.fields.task());
    if let Some(name) = name {
        return (Work::identified(WorkKind::Job, name), name.clone());
    }

    let payload: Value = serde_json::from_str(&spec.payload).unwrap_or_else(|_| spec.payload.as_str().into());
    if !spec.kind().runs_program() {
        return (Work::identified(WorkKind::Job, &format!("{}\n{payload}", spec.kind)), spec.kind.clone());
    }

    let Some(command) = payload.get("command") else {
        return (Work::identified(WorkKind::Job, &spec.payload), spec.kind.clone());
    };
    // Arguments can hold passwords, so the name has only the program and its script.
    let name = program_name(&payload);

    let identity = format!("{command}\n{}\n{}", payload["image"], payload["cwd"]);
    (Work::identified(WorkKind::Job, &identity), format!("`{name:.VALUE_CHARS$}`"))
}

impl Ledger {
    /// Returns the rules for a job, the most specific first. The default of the cluster follows them.
    fn rules_for<'a>(&'a self, own: Option<&'a AlertRule>, spec: &'a JobSpec) -> impl Iterator<Item = &'a AlertRule> {
        let of_queue = self.queues.alert_rule(&spec.queue);
        [own, spec.fields.alert(), of_queue].into_iter().flatten()
    }

    /// Returns the channels that hear of a job's trouble. `own` is the rule of its schedule.
    #[must_use]
    pub fn channels_for(&self, own: Option<&AlertRule>, spec: &JobSpec) -> Vec<String> {
        self.rules_for(own, spec).find_map(|rule| rule.to.clone()).unwrap_or_else(|| self.settings().alert_to.clone())
    }

    pub(super) fn late_ms_for(&self, own: Option<&AlertRule>, spec: &JobSpec) -> Option<u64> {
        self.rules_for(own, spec).find_map(|rule| rule.late_ms).or(self.settings().alert_late_ms)
    }

    /// Returns how long after its time a run of this schedule or workflow is late.
    #[must_use]
    pub fn late_ms_of(&self, schedule: &Schedule) -> Option<u64> {
        self.late_ms_for(schedule.fields.alert(), &schedule.job)
    }

    /// Returns the subject of the alerts of a schedule, a workflow or a service.
    #[must_use]
    pub fn subject_of_definition(schedule: &Schedule) -> Subject {
        let name = schedule.name.to_string();
        match schedule.kind() {
            DefinitionKind::Workflow => Subject::Workflow(name),
            DefinitionKind::Service => Subject::Service(name),
            DefinitionKind::Schedule => Subject::Schedule(name),
        }
    }

    pub(super) fn definition_named(&self, name: &str) -> Option<&Schedule> {
        Some(&self.schedule(&ScheduleName::parse(name).ok()?)?.0.schedule)
    }

    /// Returns the one work of this kind that a schedule, a workflow or a service has.
    pub(super) fn target_of_definition(&self, name: &str, kind: WorkKind) -> Option<Target> {
        let schedule = self.definition_named(name)?;
        let to = self.channels_for(schedule.fields.alert(), &schedule.job);

        let mut target = Target::new(Self::subject_of_definition(schedule), Work::only(kind), to);
        target.facts.queue = Some(schedule.job.queue.to_string());
        Some(target)
    }

    /// `job` is that of the run itself. A run that is an array has none.
    pub(super) fn target_of_run(&self, run: &Run, job: Option<&Job>) -> Target {
        let is_of_former_owner = self.is_of_former_owner(run);
        let stored = self.target_of_definition(&run.schedule, WorkKind::ScheduledRuns).filter(|_| !is_of_former_owner);
        let mut target = stored.unwrap_or_else(|| {
            let is_workflow = job.is_some_and(|job| job.role().workflow_run().is_some());
            let subject = if is_workflow { Subject::Workflow } else { Subject::Schedule };
            let to = job.map(|job| self.channels_for(None, &job.spec)).unwrap_or_default();
            Target::new(subject(run.schedule.clone()), Work::only(WorkKind::ScheduledRuns), to)
        });

        let params = job.map(|job| params_of(&job.spec)).unwrap_or_default();
        target.facts.whole = Some(run.id);
        target.facts.time = Some(run.time);
        target.facts.params = in_words(&params);
        target.facts.queue = job.map(|job| job.spec.queue.to_string()).or(target.facts.queue);

        let starter = job.and_then(|job| job.submitted_by.strip_suffix(run.schedule.as_str()));
        target.is_scheduled = if job.is_some() { starter == Some("schedule/") } else { run.id.unix_ms() == run.time.0 };
        let is_from_outside = matches!(starter, Some("hook/" | "files/"));
        let usual_params = self.definition_named(&run.schedule).map(|schedule| params_of(&schedule.job));
        target.has_usual_input = target.is_scheduled || (!is_from_outside && usual_params.as_ref() == Some(&params));

        let group = || self.group_with_id(run.id).and_then(|group| self.groups.row(group));
        let created_at = job.map(|job| job.created_at).or_else(|| group().map(|row| row.created_at));
        let has_own_time = !target.is_scheduled && !is_from_outside && created_at.is_some_and(|at| at != run.time);

        if is_of_former_owner {
            // It must neither open nor resolve the alerts of the definition that has its name now.
            (target.is_scheduled, target.has_usual_input) = (false, false);
            target.work = Work::identified(WorkKind::Run, &run.id.to_string());
        } else if is_from_outside && params.is_empty() {
            // Nothing says that another delivery is the same work.
            target.work = Work::identified(WorkKind::Run, &run.id.to_string());
        } else if has_own_time || !target.has_usual_input {
            let time = if has_own_time { run.time.0 } else { 0 };
            target.work = Work::identified(WorkKind::Run, &format!("{time} {}", Value::from_iter(params)));
        }
        target
    }

    /// Returns the work of a job, or of its group if it is a member.
    pub(super) fn target_of_job(&self, job: &Job) -> Target {
        let mut target = match job.role().scheduled() {
            Some(run) if run.id == job.id => self.target_of_run(run, Some(job)),
            _ => self.target_of_spec(&job.spec, whole_of(job)),
        };
        target.facts.node = self.node_name_of(job);
        target
    }

    pub(super) fn node_name_of(&self, job: &Job) -> Option<String> {
        let last = job.attempts.last()?;
        self.node(last.node).map(|row| row.name.clone())
    }

    pub(super) fn target_of_spec(&self, spec: &JobSpec, id: JobId) -> Target {
        let of_run = |run: &Run| self.target_of_run(run, self.job(run.id).as_ref());
        let of_definition = match spec.role() {
            JobRole::Plain(_) | JobRole::Run(_) => spec.role().scheduled().map(of_run),
            JobRole::Instance(instance) => self.target_of_definition(&instance.service, WorkKind::Subject),
            JobRole::Scan(watch) => self.target_of_definition(&watch.workflow, WorkKind::Scan),
            JobRole::Step(step) | JobRole::Approval(step) | JobRole::Wait(step, _) => {
                // A definition that is only tried must not touch the alerts of the stored workflow with its name.
                let mut target =
                    self.job(step.run.id).map_or_else(|| of_run(&step.run), |run| self.target_of_job(&run));
                target.work.step = Some(step.name.clone());
                target.to = spec.fields.alert().and_then(|rule| rule.to.clone()).unwrap_or(target.to);
                Some(target)
            }
        };

        of_definition.unwrap_or_else(|| {
            let (mut work, name) =
                if self.entry_has(Feature::WorkByKey) { work_by_keys(spec) } else { work_of_job(spec) };
            let debounced_task = spec.fields.debounce().and(spec.options().requires.fields.task());
            if let Some(task) = debounced_task.filter(|_| self.entry_has(Feature::IsolatedTasks)) {
                work = Work::identified(WorkKind::Job, &format!("task\n{task}\n{}", work.identity));
            }
            let facts =
                Facts { name: Some(name), queue: Some(spec.queue.to_string()), whole: Some(id), ..Facts::default() };
            let is_followed = spec.fields.followed().is_some();
            Target { facts, is_followed, ..Target::new(subject_of(spec, id), work, self.channels_for(None, spec)) }
        })
    }
}
