//! Decides what counts as trouble of a schedule, a job, a group, a node or the cluster, and whose rule applies.

use super::Telling;
use crate::ledger::Ledger;
use crate::ledger::cluster::start_at;
use crate::ledger::jobs::JobFilter;
use relais_protocol::alert::{Alert, AlertEvent, Cause, Subject};
use relais_protocol::alert_rule::AlertRule;
use relais_protocol::feature::Feature;
use relais_protocol::group::GroupId;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::job::{ErrorKind, Job};
use relais_protocol::record::Outcome;
use relais_protocol::role::JobRole;
use relais_protocol::role::rules::Reporter;
use relais_protocol::run::Run;
use relais_protocol::schedule::{DefinitionKind, Schedule, ScheduleName};
use relais_protocol::spec::{JobSpec, Origin};
use relais_protocol::state::StateName;
use relais_protocol::time::{UnixMs, duration_text};

/// A message has so many lines of output, so many characters of them, and so many of the error.
const OUTPUT_LINES: usize = 15;
const OUTPUT_CHARS: usize = 1_500;
const ERROR_CHARS: usize = 500;
/// So many members of a group are read to find one that has failed.
const MEMBERS_SEARCHED: usize = 1_000;

fn cause_of(job: &Job) -> Cause {
    let error = job.error.as_ref().map_or("", |error| &error.message);
    let end = job.attempts.last().and_then(|last| last.end.as_ref());
    Cause {
        text: error.chars().take(ERROR_CHARS).collect(),
        output: end.map(|end| last_lines(&end.output_tail)).unwrap_or_default(),
        job: Some(job.id),
    }
}

/// Returns as much of the end of some output as fits in a message.
fn last_lines(output: &[u8]) -> String {
    let output = String::from_utf8_lossy(output);
    let lines: Vec<&str> = output.trim_end().lines().collect();
    let first_line = lines.len().saturating_sub(OUTPUT_LINES);
    let text = lines[first_line..].join("\n");

    let surplus = text.chars().count().saturating_sub(OUTPUT_CHARS);
    text.chars().skip(surplus).collect()
}

fn is_member(job: &Job) -> bool {
    matches!(job.spec.options().origin, Some(Origin::Member { .. }))
}

/// Returns whether a schedule, a workflow or a service reports the trouble of a job or group.
fn is_spoken_for(spec: &JobSpec) -> bool {
    spec.reporter() != Reporter::Itself
}

/// Returns the subject of a job or group that no schedule has made.
fn subject_of(spec: &JobSpec, id: JobId) -> Subject {
    let queue = spec.queue.to_string();
    if spec.fields.alert().is_none() {
        return Subject::Queue(queue);
    }

    let name = if spec.name.is_empty() { id.to_string() } else { spec.name.clone() };
    Subject::Job { queue, name }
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

    fn late_ms_for(&self, own: Option<&AlertRule>, spec: &JobSpec) -> Option<u64> {
        self.rules_for(own, spec).find_map(|rule| rule.late_ms).or(self.settings().alert_late_ms)
    }

    pub(in crate::ledger) fn late_ms_of(&self, schedule: &Schedule) -> Option<u64> {
        self.late_ms_for(schedule.fields.alert(), &schedule.job)
    }

    /// Gives a new job or group the time at which it becomes late. For the job of a run, its schedule watches that.
    pub(in crate::ledger) fn set_late_at(&self, spec: &mut JobSpec) {
        if let Some(ms) = self.late_ms_for(None, spec)
            && !is_spoken_for(spec)
        {
            let start = start_at(spec.options().start, self.now()).max(self.now());
            spec.set_late_at(start.plus(ms));
        }
    }

    pub(super) fn job_became_late(&mut self, id: JobId) {
        let Some(mut job) = self.take_job(id) else { return };

        let whole = if is_member(&job) { GroupId::of(id).as_job() } else { id };
        let text = if let JobRole::Instance(_) = job.role() {
            self.why_instance_is_down(&job)
        } else {
            format!("it has not succeeded in time, and is {}", job.state.name().as_str())
        };
        let cause = Cause { text, output: String::new(), job: Some(whole) };

        let owner = match job.spec.reporter() {
            Reporter::Definition(name) => ScheduleName::parse(name).ok(),
            Reporter::Itself | Reporter::Run => None,
        };
        match owner {
            Some(name) if self.is_deploy_stuck_at(&job) => self.fail_deploy(name.as_str(), cause),
            Some(name) => self.raise_for_schedule(&name, AlertEvent::Late, cause),
            None => {
                let to = self.channels_for(None, &job.spec);
                self.raise(subject_of(&job.spec, whole), to, AlertEvent::Late, cause);
            }
        }

        job.clear_late_at();
        job.changed = self.stamp();
        self.jobs.put(job);
    }

    /// Follows the end of a job. A group or a schedule speaks for its jobs.
    pub(in crate::ledger) fn alert_on_end(&mut self, job: &Job) {
        if is_spoken_for(&job.spec) || is_member(job) {
            return;
        }

        // The parent that has failed may have no rule, or other channels.
        let is_left_undone = || {
            job.spec.fields.alert().is_some()
                && job.error.as_ref().is_some_and(|error| error.kind == ErrorKind::Dependency)
                && self.failed_parent(job).is_some_and(|(_, state)| state != StateName::Succeeded)
        };
        match job.state.name() {
            StateName::Succeeded => self.work_succeeded(&job.spec, job.id),
            StateName::Cancelled if !is_left_undone() => {}
            _ => self.work_failed(&job.spec, job.id, |_| cause_of(job)),
        }
    }

    pub(in crate::ledger) fn alert_on_group_end(&mut self, spec: &JobSpec, id: JobId, state: StateName) {
        if is_spoken_for(spec) {
            return;
        }

        match state {
            StateName::Succeeded => self.work_succeeded(spec, id),
            StateName::Failed => self.work_failed(spec, id, |ledger| ledger.cause_of_failure(id)),
            _ => {}
        }
    }

    fn work_failed(&mut self, spec: &JobSpec, id: JobId, cause: impl FnOnce(&Self) -> Cause) {
        let to = self.channels_for(None, spec);
        if !to.is_empty() {
            let cause = cause(self);
            self.raise(subject_of(spec, id), to, AlertEvent::Failed, cause);
        }
    }

    fn work_succeeded(&mut self, spec: &JobSpec, id: JobId) {
        if self.alerts.incidents.is_empty() {
            return;
        }

        let subject = subject_of(spec, id);
        let late = self.incident(&subject).filter(|open| open.alert.event == AlertEvent::Late);
        let other = late.and_then(|late| late.alert.cause.job).filter(|late| *late != id);

        // The success of one job does not help another one that is late.
        if other.and_then(|late| self.state_of_work(late)).is_none_or(StateName::is_terminal) {
            self.resolve(&subject, Some(id));
        }
    }

    /// Says why a job or a group has failed.
    pub(in crate::ledger) fn cause_of_failure(&self, id: JobId) -> Cause {
        let Some(group) = self.group_with_id(id).and_then(|id| self.group(id)) else {
            return self.job(id).as_ref().map(cause_of).unwrap_or_default();
        };

        let states = vec![StateName::Failed, StateName::Expired];
        let failed: u64 = states.iter().map(|state| group.counts[*state as usize]).sum();
        let filter = JobFilter { states, group: Some(group.row.id), ..JobFilter::default() };

        let mut text = format!("{failed} of {} jobs have failed", group.row.count);
        let Some(member) = self.list(&filter, None, 1, MEMBERS_SEARCHED).0.pop() else {
            text.extend(group.row.halt.map(|halt| format!("; {}", halt.wish.reason)));
            return Cause { text, output: String::new(), job: Some(id) };
        };

        let one = cause_of(&member);
        Cause { text: format!("{text}; one of them: {}", one.text), ..one }
    }

    pub(in crate::ledger) fn raise_for_schedule(&mut self, name: &ScheduleName, event: AlertEvent, cause: Cause) {
        let Some((row, _)) = self.schedule(name) else { return };
        let to = self.channels_for(row.schedule.fields.alert(), &row.schedule.job);
        self.raise(self.subject_of_schedule(name), to, event, cause);
    }

    /// Tells of a failed deploy, also if its service was in trouble before.
    pub(in crate::ledger) fn raise_for_deploy(&mut self, name: &ScheduleName, cause: Cause) {
        self.raise_for_schedule(name, AlertEvent::Failed, cause);

        let incident = self.incident(&self.subject_of_schedule(name));
        if let Some(untold) = incident.filter(|incident| incident.alert.count > incident.told_count) {
            self.tell(untold, Telling::News);
        }
    }

    pub(in crate::ledger) fn resolve_for_schedule(&mut self, name: &ScheduleName, run: JobId) {
        self.resolve(&self.subject_of_schedule(name), Some(run));
    }

    /// Tells of a run that has failed after its schedule was deleted. No incident stays, since nothing could resolve it.
    pub(in crate::ledger) fn raise_for_deleted_schedule(&mut self, run: &Run, cause: Cause) {
        if !self.entry_has(Feature::OrderedRuns) {
            return;
        }
        let Some(job) = self.job(run.id) else { return };

        let name = run.schedule.clone();
        let subject = if let JobRole::Run(_) = job.role() { Subject::Workflow(name) } else { Subject::Schedule(name) };
        self.raise(subject, self.channels_for(None, &job.spec), AlertEvent::Failed, cause);
    }

    fn subject_of_schedule(&self, name: &ScheduleName) -> Subject {
        match self.schedule(name).map(|(row, _)| row.schedule.kind()) {
            Some(DefinitionKind::Workflow) => Subject::Workflow(name.to_string()),
            Some(DefinitionKind::Service) => Subject::Service(name.to_string()),
            Some(DefinitionKind::Schedule) | None => Subject::Schedule(name.to_string()),
        }
    }

    /// Follows a node that is lost, or that is back.
    pub(in crate::ledger) fn alert_on_node(&mut self, node: NodeId, is_lost: bool) {
        let Some(row) = self.nodes.row(node) else { return };
        let why = is_lost
            .then(|| "it has not answered for a lease; its jobs run again on other nodes, if any fit".to_owned());
        self.note_cluster_state(Subject::Node(row.name.clone()), why);
    }

    pub(in crate::ledger) fn note_backups(&mut self, why_overdue: Option<String>) -> Outcome {
        self.note_cluster_state(Subject::Backup, why_overdue);
        Outcome::Done
    }

    fn note_cluster_state(&mut self, subject: Subject, trouble: Option<String>) {
        let to = self.settings().alert_to.clone();
        match trouble {
            Some(text) => self.raise(subject, to, AlertEvent::Failed, Cause { text, ..Cause::default() }),
            None => self.resolve(&subject, None),
        }
    }

    /// Each voter that has seen the outage says so. Only the first one makes a message.
    pub(in crate::ledger) fn note_lost_majority(&mut self, ms: u64) -> Outcome {
        let now = self.now();
        let to = self.settings().alert_to.clone();
        let is_told = self.incident(&Subject::Majority).is_some_and(|known| now.since(known.told_at) < ms);
        if is_told || to.is_empty() || !self.entry_has(Feature::Alerts) {
            return Outcome::Done;
        }

        let whole_seconds = duration_text(ms / 1_000 * 1_000);
        let text = format!("for {whole_seconds}, it had no dispatcher, so it took no jobs and started none");
        let alert = Alert {
            subject: Subject::Majority,
            event: AlertEvent::Recovered,
            since: UnixMs(now.0.saturating_sub(ms)),
            count: 1,
            cause: Cause { text, ..Cause::default() },
        };
        self.tell(self.new_incident(alert, to), Telling::News);
        Outcome::Done
    }
}
