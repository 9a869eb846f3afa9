//! The runs of workflows, their steps and their approvals. See [`relais_protocol::workflows::workflow`].
//!
//! The ledger evaluates no expression, because two releases could disagree. The dispatcher's node decides each step and
//! proposes a record. The first one for a step counts, because all of them give its job the same id.

mod backfills;
mod links;
mod merge;
mod progress;
mod scans;
mod steps;
mod summaries;
mod times;
mod trials;
mod waits;

pub(in crate::ledger) use steps::single_job_of;

use crate::ledger::{Event, Ledger, LoadError};
use crate::planted::is_planted;
use crate::rows::{Rows, tables};
use relais_protocol::feature::Feature;
use relais_protocol::fields::{Fields, field, of};
use relais_protocol::ids::{Fence, Incarnation, JobId, NodeId};
use relais_protocol::jobs::file::JobFile;
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::job::{Attempt, AttemptEnd, AttemptOutcome, ErrorKind, Job, JobError, JobPosition};
use relais_protocol::jobs::retention::RunSummary;
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::spec::Origin;
use relais_protocol::jobs::state::{JobState, StateName};
use relais_protocol::queues::queue::QueuePattern;
use relais_protocol::reason::why;
use relais_protocol::record::{Outcome, Refusal, Submit};
use relais_protocol::schedules::schedule::ScheduleName;
use relais_protocol::time::UnixMs;
use relais_protocol::workflows::link::Parent;
use relais_protocol::workflows::workflow::{Answer, CONTESTED, RunChange, RunRecord, Verdict};
use scans::Scans;
use std::collections::{BTreeMap, BTreeSet};
use steps::StepIndex;
use times::RunTimes;
use trials::ReusedRuns;

/// What memory holds of each run that is stored or has a summary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunEntry {
    /// The name of its workflow. In the index, this is the current one.
    pub workflow: String,
    /// The name that the run has stored, if its workflow was renamed since.
    stored_name: Option<String>,
    /// Whether its workflow was stored, and not only tried.
    pub is_stored: bool,
    /// Its own queue.
    pub queue: String,
    /// When it was created.
    pub created_at: UnixMs,
    /// The time for which it runs.
    pub time: UnixMs,
    /// Its state.
    pub state: StateName,
    /// When it has ended.
    pub finished_at: Option<UnixMs>,
    /// The step that has started it, if it is a child. A summary does not know that.
    pub parent: Option<Box<Parent>>,
}

impl RunEntry {
    /// Returns the entry of a job, if it is a run.
    #[must_use]
    pub fn of(job: &Job) -> Option<Self> {
        let run = job.role().workflow_run()?;
        Some(Self {
            workflow: run.version.workflow.clone(),
            stored_name: None,
            is_stored: run.scheduled().is_some(),
            queue: job.spec.queue.to_string(),
            created_at: job.created_at,
            time: run.time().unwrap_or(job.created_at),
            state: job.state.name(),
            finished_at: job.finished_at,
            parent: job.parent().cloned().map(Box::new),
        })
    }

    fn of_summary(mut summary: RunSummary) -> Self {
        Self {
            workflow: summary.workflow,
            stored_name: None,
            is_stored: !summary.is_tried,
            // The queues of the steps come first.
            queue: summary.queues.pop().unwrap_or_default(),
            created_at: summary.created_at,
            time: summary.time,
            state: summary.state,
            finished_at: summary.finished_at,
            parent: None,
        }
    }
}

/// The index of the runs, steps and scans of workflows. It follows from the rows.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::ledger) struct Workflows {
    runs: BTreeMap<JobId, RunEntry>,
    steps: StepIndex,
    scans: Scans,
    summaries: BTreeMap<JobId, RunEntry>,
    /// The deleted runs that may still have steps, each with the id at which their deletion goes on.
    deleted_runs: BTreeMap<JobId, JobId>,
    times: RunTimes,
    reused_runs: ReusedRuns,
    /// The waits that are running, each after the id of its run.
    open_waits: BTreeSet<(JobId, JobId)>,
    /// The runs whose followers are still to be started, each with the round in which it has ended.
    unfollowed: BTreeMap<JobId, u16>,
    /// The current name for each former name of a workflow.
    renames: BTreeMap<String, ScheduleName>,
}

impl Workflows {
    /// Returns the index before the jobs are added.
    pub(in crate::ledger) fn load(rows: &dyn Rows) -> Result<Self, LoadError> {
        let mut loaded = Self::default();
        tables::each_row(rows, tables::RUN_SUMMARY, |summary: RunSummary| {
            loaded.add_summary(summary.id, RunEntry::of_summary(summary));
        })?;
        tables::each_row(rows, tables::DELETED_RUN, |(run, next): (JobId, JobId)| {
            loaded.deleted_runs.insert(run, next);
        })?;
        tables::each_row(rows, tables::UNFOLLOWED_RUN, |(run, round): (JobId, u16)| {
            loaded.unfollowed.insert(run, round);
        })?;
        Ok(loaded)
    }

    fn add_summary(&mut self, id: JobId, entry: RunEntry) {
        self.change_entry(id, |index| index.summaries.insert(id, entry));
    }

    /// Adds a job in its new state, if it is a part of a workflow.
    pub(in crate::ledger) fn add_job(&mut self, job: &Job) {
        if let JobRole::Wait(step, _) = job.role()
            && job.state.name() == StateName::Running
        {
            self.open_waits.insert((step.run.id, job.id));
        }

        match job.role() {
            JobRole::Run(_) => {
                self.reused_runs.add(job);
                self.change_entry(job.id, |index| index.runs.extend(RunEntry::of(job).map(|entry| (job.id, entry))))
            }
            JobRole::Scan(watch) => self.scans.add(&watch.workflow, job),
            JobRole::Step(step) | JobRole::Approval(step) | JobRole::Wait(step, _) => {
                self.steps.count(step.run.id, job, 1)
            }
            JobRole::Plain(_) | JobRole::Instance(_) => {}
        }
    }

    /// Removes a job in its old state.
    pub(in crate::ledger) fn remove_job(&mut self, job: &Job) {
        self.reused_runs.remove(job);
        if let Some(run) = job.role().deleted_with() {
            self.steps.count(run, job, -1);
            self.open_waits.remove(&(run, job.id));
        }
    }

    pub(in crate::ledger) fn job_deleted(&mut self, id: JobId) {
        if self.runs.contains_key(&id) {
            self.change_entry(id, |index| index.runs.remove(&id));
        }
        self.scans.remove(id);
    }

    pub(in crate::ledger) fn check(&self, jobs: &[Job]) -> Option<String> {
        let mut expected =
            Self { unfollowed: self.unfollowed.clone(), deleted_runs: self.deleted_runs.clone(), ..Self::default() };
        expected.set_renames(&self.renames);
        self.summaries.iter().for_each(|(id, entry)| expected.add_summary(*id, entry.clone()));
        jobs.iter().for_each(|job| expected.add_job(job));
        (expected != *self).then(|| format!("the runs and scans are {expected:?}, but the index has {self:?}"))
    }
}

impl Ledger {
    /// Returns the runs with an id below `before`, newest first.
    pub fn runs(&self, before: Option<JobId>) -> impl Iterator<Item = (JobId, &RunEntry)> {
        self.workflows.runs.range(..before.unwrap_or(JobId(u128::MAX))).rev().map(|(id, entry)| (*id, entry))
    }

    pub(in crate::ledger) fn stored_run(&self, id: JobId) -> Option<&RunEntry> {
        self.workflows.runs.get(&id)
    }

    /// Returns the stored run that keeps a job from being deleted.
    #[must_use]
    pub fn retaining_run(&self, job: &Job) -> Option<JobId> {
        job.role().deleted_with().filter(|run| self.workflows.runs.contains_key(run))
    }

    /// Tells the dispatcher's node about a run that has changed, or about a step that has ended. A group speaks for its members.
    pub(in crate::ledger) fn note_step(&mut self, job: &Job) {
        let is_member = || matches!(job.spec.options().origin, Some(Origin::Member { .. }));
        let event = match job.role() {
            JobRole::Run(_) => Event::Run { run: job.id, step: None },
            JobRole::Step(_) if !job.state.is_terminal() || is_member() => return,
            JobRole::Step(step) | JobRole::Approval(step) | JobRole::Wait(step, _) => {
                Event::Run { run: step.run.id, step: Some(job.id) }
            }
            JobRole::Plain(_) | JobRole::Instance(_) | JobRole::Scan(_) => return,
        };
        self.events.push(event);
    }

    /// Returns `state`, but starts a run, a wait or an approval that would be queued.
    pub(in crate::ledger) fn start_without_slot(&self, job: &mut Job, state: JobState) -> JobState {
        if state != JobState::Queued || job.role().takes_slot() {
            return state;
        }

        job.attempts.sort_by_key(|attempt| attempt.fence);
        let number = job.attempts.last().map_or(1, |last| last.number.saturating_add(1));
        let node = NodeId::EXTERNAL_WORKER;
        let epoch = self.dispatcher_term().epoch;
        let started_at = self.now();
        let fence = Fence::new(epoch, number);

        job.attempts.push(Attempt {
            number,
            node,
            epoch,
            fence,
            started_at,
            end: None,
            external_worker: None,
            fields: Default::default(),
        });
        job.queued_at = Some(started_at);
        JobState::Running { node, incarnation: Incarnation(0), fence }
    }

    pub(in crate::ledger) fn change_workflow_run(&mut self, position: JobPosition, record: RunRecord) -> Outcome {
        let RunRecord { run, round, cancels, change } = record;
        if let RunChange::Continue(fields) = change {
            return self.continue_run(run, round, &fields);
        }

        let is_as_seen = |job: &Job| {
            let is_running = matches!(job.role(), JobRole::Run(_)) && job.state.name() == StateName::Running;
            is_running && job.rerun == round && (job.cancels() == cancels || change == RunChange::Abort)
        };
        // The end of the merge has the run looked at again.
        let is_held = self.waits_for_merge(run) && change != RunChange::Abort;
        if is_held || !self.jobs.in_memory(run).is_some_and(is_as_seen) {
            return Outcome::Refused(Refusal::RunChanged);
        }

        let is_behind = self.jobs.in_memory(run).and_then(|job| self.reopened_run_before(job)).is_some();
        if is_behind && self.entry_has(Feature::MergeKeepsWork) && change != RunChange::Abort {
            // The dispatcher's node takes its record as committed, so it must read the run again.
            self.events.push(Event::Run { run, step: None });
            return Outcome::Refused(Refusal::RunChanged);
        }

        match self.admit_children(run, change) {
            RunChange::Job(submit) if !self.is_decided(submit.id) => {
                let outcome = self.submit(position, submit.clone());
                self.fail_if_refused(position, submit, &outcome);
            }
            RunChange::Group(group) if !self.is_decided(group.id.as_job()) => {
                let single = Submit {
                    id: single_job_of(group.id),
                    spec: group.spec.clone(),
                    body_hash: group.body_hash,
                    submitted_by: group.submitted_by.clone(),
                };
                let outcome = self.submit_group(position, group);
                self.fail_if_refused(position, single, &outcome);
            }
            RunChange::NoWork(submit, verdict) if !self.is_decided(submit.id) => {
                self.end_without_work(position, submit, verdict);
            }
            RunChange::End(verdict) => {
                if let Some(job) = self.take_job(run) {
                    self.end_with(job, verdict);
                }
            }
            RunChange::Abort => self.abort_run(run),
            RunChange::Contest(step) => self.contest_step(run, step),
            RunChange::Discard(step, rerun) => self.discard_step(step, rerun),
            _ => {}
        }
        Outcome::Done
    }

    /// Returns whether the step with this id has a job or a group.
    fn is_decided(&self, id: JobId) -> bool {
        let group = GroupId::of(id);
        self.state_of_work(group.as_job()).is_some()
            || self.job(single_job_of(group)).is_some_and(|job| !job.is_discarded())
    }

    /// A step whose job was not created must still end, or its run would wait for ever.
    fn fail_if_refused(&mut self, position: JobPosition, submit: Submit, outcome: &Outcome) {
        if self.is_decided(submit.id) {
            return;
        }

        let reason = match outcome {
            Outcome::Refused(Refusal::NoNodeMatches) => why::no_online_node_matches(),
            Outcome::Refused(Refusal::FileMissing) => why::step_file_missing(),
            Outcome::Refused(Refusal::UniqueHeld(id)) | Outcome::Submitted { id, .. } => why::unique_key_held_by(id),
            _ => why::id_taken(),
        };
        let error = Some(self.job_error(ErrorKind::Spawn, reason));
        self.end_without_work(position, submit, Verdict { state: StateName::Failed, error, output_tail: Vec::new() });
    }

    fn end_without_work(&mut self, position: JobPosition, mut submit: Submit, verdict: Verdict) {
        if let Some(step) = submit.spec.role().step().cloned() {
            let alert = submit.spec.fields.alert().cloned();
            let mark = submit.spec.fields.mark().cloned();
            let in_trial = submit.spec.fields.in_trial().copied();
            submit.spec.fields = Fields::default().with_optional(submit.spec.fields.basis().cloned().map(field::Basis));
            if self.entry_has(Feature::AlertsByWork) {
                submit.spec.fields.extend(alert.map(field::Alert));
            }
            submit.spec.fields.extend(mark.map(field::Mark));
            submit.spec.fields.extend(in_trial.map(field::InTrial));
            submit.spec.make_step(step);
        }
        submit.spec.options = None;
        submit.body_hash = 0;

        let (state, _) = final_state(verdict.state);
        let result = submit.spec.fields.mark().and_then(|mark| mark.result.clone());
        let job = Job { error: verdict.error, result, ..self.new_job(position, submit) };
        let job = self.replace_discarded(job);
        self.metrics.job_created(self.now(), &job);
        self.enter_state(job, state);
    }

    /// Ends a run, a wait or an approval that is running.
    fn end_with(&mut self, mut job: Job, verdict: Verdict) {
        let Verdict { state, error, output_tail } = verdict;
        let (state, outcome) = final_state(state);

        if let Some(attempt) = job.attempts.last_mut() {
            attempt.end = Some(AttemptEnd {
                finished_at: self.now(),
                outcome,
                exit_code: None,
                signal: None,
                error: error.clone(),
                progress: None,
                output_tail,
            });
            job.ended_by = Some(attempt.fence);
        }

        job.error = error;
        self.change_state(job, state);
    }

    /// Follows the request to cancel a running job without a slot. A run ends when its steps have, and a wait when its child has.
    pub(in crate::ledger) fn cancel_without_slot(&mut self, id: JobId) -> Outcome {
        let Some(job) = self.take_job(id) else { return Outcome::Refused(Refusal::NoSuchJob) };
        if matches!(job.role(), JobRole::Run(_)) || job.child_id().is_some() {
            self.note_step(&job);
            self.jobs.put_back(job);
            return Outcome::Cancelled { now: false };
        }

        let error = Some(self.job_error(ErrorKind::Cancelled, why::cancelled(None::<&str>)));
        self.end_with(job, Verdict { state: StateName::Cancelled, error, output_tail: Vec::new() });
        Outcome::Cancelled { now: true }
    }

    fn contest_step(&mut self, run: JobId, step: JobId) {
        if let Some(group) = self.group_with_id(step) {
            self.groups.contest(group, self.stamp());
        } else if let Some(job) = self.take_job(step) {
            self.jobs.put(Job { body_hash: CONTESTED, changed: self.stamp(), ..job });
        }
        self.events.push(Event::Run { run, step: Some(step) });
    }

    fn abort_run(&mut self, id: JobId) {
        let Some(mut job) = self.take_job(id) else { return };
        job.set_aborted();
        job.changed = self.stamp();
        self.note_step(&job);
        self.jobs.put(job);
    }

    fn continue_run(&mut self, id: JobId, round: u16, fields: &Fields<of::NextRound>) -> Outcome {
        let Some(job) = self.jobs.read(&self.overlay, id).filter(|job| matches!(job.role(), JobRole::Run(_))) else {
            return Outcome::Refused(Refusal::NoSuchJob);
        };
        if job.rerun != round || !job.state.is_terminal() {
            let has_same_plan = job.rounds() == fields.rounds() && job.marks() == fields.marks();
            let is_repeated = job.rerun == round.saturating_add(1) && has_same_plan;
            return if is_repeated { Outcome::Done } else { Outcome::Refused(Refusal::RunChanged) };
        }

        let mut spec = job.spec_in(fields);
        if spec.fields.links().is_some() {
            // A child that is continued can keep its old version.
            spec.add_queues(job.spec.queues().filter_map(|queue| QueuePattern::parse(queue).ok()));
            self.add_reached_queues(&mut spec);
        }
        if self.lacks_file(&spec) {
            return Outcome::Refused(Refusal::FileMissing);
        }

        if let Err(refusal) = self.line_up_again(&spec) {
            return Outcome::Refused(refusal);
        }

        self.use_files(&spec);
        self.release_files(&job.spec);
        if is_planted("continued-run-forgets") {
            spec = job.spec_in(&fields.clone().with(field::Rounds(Default::default())));
        }

        if let Some(job) = self.take_job(id) {
            self.run_again(Job { spec: spec.into(), ..job });
        }
        Outcome::Done
    }

    pub(in crate::ledger) fn answer_approval(&mut self, answer: Answer) -> Outcome {
        let id = answer.job;
        let is_approval = |job: &Job| matches!(job.role(), JobRole::Approval(_));
        let Some(state) = self.jobs.read(&self.overlay, id).filter(is_approval).map(|job| job.state.name()) else {
            return Outcome::Refused(Refusal::NoSuchJob);
        };
        if state != StateName::Running {
            return Outcome::Refused(Refusal::JobEnded(state));
        }

        let Some(mut job) = self.take_job(id) else { return Outcome::Refused(Refusal::JobEnded(state)) };
        job.result = Some(answer.result());
        let rejection = if self.entry_has(Feature::JobRoles) { ErrorKind::Rejected } else { ErrorKind::WorkerFinal };
        self.end_with(job, verdict_of(&answer, rejection, self.rules_in_force()));
        Outcome::Done
    }

    pub(in crate::ledger) fn keep_files(&mut self, id: JobId, fence: Fence, files: Vec<JobFile>) -> Outcome {
        let lost = || self.job(id).filter(|job| self.is_not_yet_replaced(job, fence)).map(|job| job.spec.clone());
        let Some(before) = self.running_job(id, fence).map(|(job, _)| job.spec.clone()).or_else(lost) else {
            return Outcome::Refused(Refusal::StaleFence);
        };
        if !files.iter().all(|file| file.is_outside() || self.has_file(file.sha256, file.size)) {
            return Outcome::Refused(Refusal::FileMissing);
        }

        let Some(mut job) = self.take_job(id) else { return Outcome::Refused(Refusal::NoSuchJob) };
        job.set_kept_files(files);
        job.changed = self.stamp();

        self.use_files(&job.spec);
        self.release_files(&before);
        self.jobs.put(job);
        Outcome::Done
    }
}

fn final_state(name: StateName) -> (JobState, AttemptOutcome) {
    match name {
        StateName::Succeeded => (JobState::Succeeded, AttemptOutcome::Succeeded),
        StateName::Cancelled => (JobState::Cancelled, AttemptOutcome::Cancelled),
        _ => (JobState::Failed, AttemptOutcome::Failed),
    }
}

fn verdict_of(answer: &Answer, rejection: ErrorKind, rules: u16) -> Verdict {
    if answer.is_approved {
        return Verdict { state: StateName::Succeeded, error: None, output_tail: Vec::new() };
    }

    let [by, comment] = [&answer.by, &answer.comment].map(|text| Some(text).filter(|text| !text.is_empty()));
    let error = JobError { kind: rejection, message: why::rejected(by, comment).stored(rules) };
    Verdict { state: StateName::Failed, error: Some(error), output_tail: Vec::new() }
}
