//! The steps that [wait](relais_protocol::workflows::link) without a slot, their children, and the timeouts of waits and runs.

use crate::ledger::Ledger;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::{GroupId, GroupSize};
use relais_protocol::jobs::job::{ErrorKind, Job, JobPosition};
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::state::StateName;
use relais_protocol::reason::{Reason, why};
use relais_protocol::record::{Outcome, Refusal, Submit};
use relais_protocol::workflows::link::{DEPTH_MAX, DESCENDANTS_MAX, WaitFor};
use relais_protocol::workflows::workflow::{RunChange, Verdict, WaitChange};

impl Ledger {
    fn failure_to_start(&self, reason: Reason) -> Verdict {
        let error = self.job_error(ErrorKind::Spawn, reason);
        Verdict { state: StateName::Failed, error: Some(error), output_tail: Vec::new() }
    }

    /// Returns all waits that are running, each after the id of its run.
    pub fn open_waits(&self) -> impl Iterator<Item = (JobId, JobId)> {
        self.workflows.open_waits.iter().copied()
    }

    /// Returns the waits of a run that are running. With `step`, only the items of that step, in their order.
    pub fn open_waits_of(&self, run: JobId, step: Option<GroupId>) -> impl Iterator<Item = JobId> {
        let first = step.map_or(JobId(0), |step| step.as_job());
        let last = step.map_or(JobId(u128::MAX), |step| step.last());
        self.workflows.open_waits.range((run, first)..=(run, last)).map(|(_, wait)| *wait)
    }

    /// Returns a wait, if it is running.
    #[must_use]
    pub fn open_wait(&self, id: JobId) -> Option<&Job> {
        let job = self.jobs.in_memory(id)?;
        (matches!(job.role(), JobRole::Wait(..)) && job.state.name() == StateName::Running).then_some(job)
    }

    /// Returns the stored runs above a child, its parent first.
    pub fn ancestors(&self, child: &Job) -> impl Iterator<Item = Job> {
        let parent_of = |run: &Job| self.job(run.parent()?.run);
        std::iter::successors(parent_of(child), parent_of).take(DEPTH_MAX)
    }

    /// Returns the stored parent of a child. A continued parent needs its children, so they stay as long as it does.
    pub(in crate::ledger) fn retaining_parent(&self, job: &Job) -> Option<JobId> {
        let parent = job.parent()?.run;
        self.stored_run(parent).map(|_| parent)
    }

    pub(in crate::ledger) fn change_wait(&mut self, position: JobPosition, id: JobId, change: WaitChange) -> Outcome {
        let Some(wait) = self.open_wait(id) else { return Outcome::Refused(Refusal::RunChanged) };
        let is_cancelled = wait.cancel.is_some();
        let child = wait.child_id();

        let started = match (change, child) {
            (WaitChange::End(verdict, result), _) => return self.end_wait(id, verdict, result),
            (WaitChange::StartChild(run), _) if !is_cancelled => self.start_linked_run(position, run),
            (WaitChange::StartTrial(run), _) if !is_cancelled => self.start_trial_child(position, *run),
            (WaitChange::ContinueChild(round, fields), Some(child)) if !is_cancelled => {
                match self.continue_run(child, round, &fields) {
                    Outcome::Done | Outcome::Refused(Refusal::RunChanged) => Ok(()),
                    _ => Err(why::child_not_retried(child)),
                }
            }
            _ => return Outcome::Refused(Refusal::RunChanged),
        };
        started.map_or_else(|reason| self.end_wait(id, self.failure_to_start(reason), None), |()| Outcome::Done)
    }

    fn end_wait(&mut self, id: JobId, verdict: Verdict, result: Option<String>) -> Outcome {
        if let Some(wait) = self.take_job(id) {
            self.end_with(Job { result, ..wait }, verdict);
        }
        Outcome::Done
    }

    /// Counts the children that a step asks for. If they are too many, it returns the failure of the step in its place.
    pub(super) fn admit_children(&mut self, run: JobId, change: RunChange) -> RunChange {
        let (id, spec, count) = match &change {
            RunChange::Job(job) => (job.id, &job.spec, 1),
            RunChange::Group(group) => {
                let GroupSize::Inputs(lines) = &group.size else { return change };
                (super::steps::single_job_of(group.id), &group.spec, lines.lines().count() as u32)
            }
            _ => return change,
        };
        if !matches!(spec.role(), JobRole::Wait(_, WaitFor::Child { .. })) || self.is_decided(id) {
            return change;
        }

        let Some(parent) = self.job(run) else { return change };
        let highest_open = self.ancestors(&parent).take_while(|above| !above.state.is_terminal()).last();
        let root = highest_open.as_ref().unwrap_or(&parent);
        let total = root.descendants().saturating_add(count);
        if total > DESCENDANTS_MAX {
            let submit = Submit { id, spec: spec.clone(), body_hash: 0, submitted_by: parent.submitted_by.clone() };
            return RunChange::NoWork(submit, self.failure_to_start(why::too_many_children(root.id, DESCENDANTS_MAX)));
        }

        if let Some(mut root) = self.take_job(root.id) {
            root.set_descendants(total);
            root.changed = self.stamp();
            self.jobs.put(root);
        }
        change
    }

    /// A run stops its steps as after a cancel, and then fails. The dispatcher's node ends a wait, and says what was missing.
    pub(in crate::ledger) fn time_out_without_slot(&mut self, id: JobId) {
        let Some(mut job) = self.take_job(id) else { return };
        let is_run = job.role().workflow_run().is_some();
        job.set_timed_out();
        job.changed = self.stamp();
        self.note_step(&job);
        self.jobs.put(job);

        if is_run {
            self.cancel(id, why::run_timed_out());
        }
    }
}
