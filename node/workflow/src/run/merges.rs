//! Finds the steps that are decided again, because the merge of a split pair or a late result has changed the steps before them.
//!
//! The side without a network fails a step. It then skips the next ones, and starts those that handle the failure. If the merge
//! keeps the work of the other side, none of these decisions holds.

use crate::definition::Step;
use crate::run::basis::Executions;
use crate::run::rules::{Gate, gate};
use crate::run::state::{Progress, Source, StepState};
use relais_core::ledger::has_used_its_only_start;
use relais_protocol::ids::Generation;
use relais_protocol::jobs::job::Job;
use relais_protocol::workflows::workflow::{RunChange, Skip};

impl<S: Source> Executions<'_, S> {
    /// Returns the change that discards a step, if its decision no longer holds.
    pub(crate) fn discard(&mut self, step: &Step, state: &StepState) -> Option<RunChange> {
        let job = state.job.as_ref().filter(|job| self.may_discard(step, job) && !state.is_rejected())?;
        let gate = gate(self.workflow, step, self.all, 0);
        let may_start_again = !has_used_its_only_start(job);

        let is_void = match (state.progress, gate) {
            (Progress::Pending, _) => false,
            (Progress::Skipped(skip), Gate::Skip(right, _)) => skip != right,
            // Only a step whose needs were met has a basis, so it was skipped by its own `if`.
            (Progress::Skipped(Skip::Condition), _) if job.spec.fields.basis().is_some() => {
                self.is_outdated(step, state)
            }
            (Progress::Skipped(_), _) | (_, Gate::Skip(..)) => true,
            // A success is not repeated unasked, but a clean-up or a report must come after the real work.
            (Progress::Succeeded | Progress::Broken, _) if !self.may_follow_failure(step) => false,
            _ => may_start_again && self.is_outdated(step, state),
        };
        is_void.then_some(RunChange::Discard(job.id, job.rerun))
    }

    fn may_follow_failure(&self, step: &Step) -> bool {
        let mut earlier = self.workflow.steps.iter().enumerate().filter(|(at, _)| step.before[*at]);
        step.cleans_up() || earlier.any(|(_, other)| other.tolerates_failure())
    }

    fn may_discard(&self, step: &Step, job: &Job) -> bool {
        // The needs of such steps have not decided them.
        if self.run.only_step().is_some() || self.run.reused_from(&step.name).is_some() {
            return false;
        }

        let is_merged = !self.source.ledger().is_half_merged(self.run.id);
        let may_be_overruled = job.submit_stamp.0 > Generation(0) || !self.run.late_steps().is_empty();
        let is_of_this_round = self.run.round_of(&step.name) == self.run.rerun && self.run.cancel.is_none();
        let is_decided_by_person = job.is_marked_done() || job.is_cancelled_on_purpose();

        // A new wait would find the old child.
        is_merged && may_be_overruled && is_of_this_round && !is_decided_by_person && job.child_id().is_none()
    }
}
