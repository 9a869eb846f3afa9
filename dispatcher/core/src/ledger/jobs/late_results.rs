//! Results that arrive after their job ended without one, because its attempt was lost.
//!
//! The result replaces the failure, however late it is. Everything that followed from the failure then goes through the same
//! [review](crate::ledger::merge) as after a merge. A late failure is final, because a person may have done the work by now.

use crate::ledger::Ledger;
use relais_protocol::feature::Feature;
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::job::{AttemptOutcome, Job};
use relais_protocol::jobs::state::JobState;
use relais_protocol::record::Finish;
use relais_protocol::workflows::workflow::step_ids;
use std::collections::BTreeSet;

/// The jobs [whose outcome is unknown](Job::has_unknown_outcome).
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct UnknownOutcomes {
    jobs: BTreeSet<JobId>,
    /// Those that are steps, each after the id of its run.
    steps: BTreeSet<(JobId, JobId)>,
}

impl UnknownOutcomes {
    pub(super) fn add(&mut self, job: &Job) {
        if job.has_unknown_outcome() {
            self.jobs.insert(job.id);
            self.steps.extend(job.role().step().map(|step| (step.run.id, job.id)));
        }
    }

    pub(super) fn remove(&mut self, job: &Job) {
        if self.jobs.remove(&job.id)
            && let Some(step) = job.role().step()
        {
            self.steps.remove(&(step.run.id, job.id));
        }
    }

    pub(super) fn check(&self, jobs: &[Job]) -> Option<String> {
        let mut expected = Self::default();
        jobs.iter().for_each(|job| expected.add(job));
        (expected != *self).then(|| format!("the unknown outcomes are {expected:?}, but the index has {self:?}"))
    }
}

impl Ledger {
    /// Returns a job whose outcome is unknown: this job, a member of this group, or a step of this run or of its children.
    #[must_use]
    pub fn unknown_outcome_in(&self, id: JobId) -> Option<JobId> {
        let unknown = &self.jobs.unknown_outcomes;
        let last = self.group_with_id(id).map_or(id, |group| group.last());
        if let Some(job) = unknown.jobs.range(id..=last).next() {
            return Some(*job);
        }

        self.stored_run(id)?;
        let parent_of = |run: &JobId| Some(self.stored_run(*run)?.parent.as_ref()?.run);
        let is_below = |run: JobId| std::iter::successors(Some(run), parent_of).any(|above| above == id);
        let mut steps = unknown.steps.iter().filter(|(run, _)| is_below(*run)).map(|(_, step)| *step);
        steps.find(|step| self.job(*step).is_some_and(|job| !self.is_superseded_step(&job)))
    }

    /// Returns the job or an item of a step whose outcome is unknown. The step is given by the id that it has as a group.
    pub(in crate::ledger) fn unknown_outcome_of_step(&self, step: GroupId) -> Option<JobId> {
        let mut following = self.jobs.unknown_outcomes.jobs.range(step.as_job()..);
        following.next().copied().filter(|job| GroupId::of(*job) == step)
    }

    /// Returns whether this is the job of a step that a continued run has repeated or marked as done.
    fn is_superseded_step(&self, job: &Job) -> bool {
        let Some(step) = job.role().step() else { return false };
        let current = self.job(step.run.id).map(|run| step_ids(run.id, run.round_of(&step.name), &step.name).0);
        current != Some(GroupId::of(job.id))
    }

    /// Returns whether `finish` is the real result of the attempt whose loss ended the job.
    pub(super) fn is_late_result(&self, job: &Job, finish: &Finish) -> bool {
        let changes_outcome = match finish.outcome {
            AttemptOutcome::Succeeded => true,
            // A cancelled job stays cancelled when its attempt fails, whether the report is late or not.
            AttemptOutcome::Failed | AttemptOutcome::TimedOut => job.state == JobState::Failed,
            AttemptOutcome::Lost | AttemptOutcome::Cancelled => false,
        };
        self.entry_has(Feature::AtMostOnce) && changes_outcome && self.lacks_result_of(job, finish.fence)
    }

    /// Returns whether this attempt was lost, and the job is still waiting for the next one.
    pub(crate) fn is_not_yet_replaced(&self, job: &Job, fence: Fence) -> bool {
        self.entry_has(Feature::UndisturbedAttempts)
            && job.state == JobState::Queued
            && job.lost_attempt() == Some(fence)
    }

    /// Returns whether the job ended only because this attempt was lost, and nobody has retried it since.
    pub(super) fn lacks_result_of(&self, job: &Job, fence: Fence) -> bool {
        job.has_unknown_outcome() && job.lost_attempt() == Some(fence) && !self.is_superseded_step(job)
    }

    pub(super) fn accept_late_result(&mut self, mut job: Job, finish: Finish) {
        job.endings.extend(job.ending());
        job.losses = job.losses.saturating_sub(1);
        job.ended_by = Some(finish.fence);
        self.end_attempt(&mut job, &finish);
        job.result = finish.result;

        let state = if finish.outcome == AttemptOutcome::Succeeded {
            job.error = None;
            JobState::Succeeded
        } else {
            job.failures += 1;
            job.error = Some(self.final_error(finish.error));
            self.uncount_failure(&job);
            JobState::Failed
        };

        self.note_late_step(&job);
        self.review_overruled_failure(&job);
        self.change_state(job, state);
    }

    /// The job is about to fail again with its real error. It mustn't look as if it had run twice.
    fn uncount_failure(&mut self, job: &Job) {
        self.uncount_failure_in_alert(job);
        if let Some(run) = job.role().scheduled().filter(|run| run.id == job.id) {
            self.uncount_failure_of_run(run);
        }
    }

    /// Tells the driver of a step's run, and of the runs that called it, which steps it must decide again.
    fn note_late_step(&mut self, job: &Job) {
        let mut next = job.role().step().map(|step| (step.run.id, step.name.clone()));
        while let Some((id, step)) = next
            && let Some(mut run) = self.take_job(id)
        {
            next = run.parent().map(|parent| (parent.run, parent.step.clone()));
            run.add_late_step(&step);
            run.changed = self.stamp();
            self.jobs.put(run);
        }
    }
}
