//! Steps that may have done their work although they are recorded as failed, or that get their result late.
//!
//! A late success lets its run continue, as after a [merge](crate::run::merges). But unlike in a merge, the steps that handled the
//! failure ran in the same world as the step, and may have undone its work. Then the run keeps treating the step as failed.

use crate::definition::Step;
use crate::run::basis::Executions;
use crate::run::rules::{Gate, gate};
use crate::run::state::{Progress, Source, StepState};
use crate::run::versions::Versions;
use relais_core::ledger::Ledger;
use relais_protocol::ids::JobId;
use std::collections::BTreeMap;

/// Returns the at-most-once steps that open runs have yet to create, each after the id of its run.
#[must_use]
pub fn remaining_at_most_once_steps(ledger: &Ledger) -> Vec<(JobId, String)> {
    let versions = Versions::default();
    let open_runs = ledger.runs(None).filter(|(_, run)| !run.state.is_terminal()).filter_map(|(id, _)| ledger.job(id));

    let mut steps = Vec::new();
    for run in open_runs {
        // A run whose definition can't be read starts no step.
        let Ok(workflow) = versions.of(&|| ledger, &run.spec) else { continue };
        let is_pending = |step: &&Step| StepState::read(ledger, &run, step).progress == Progress::Pending;
        let remaining = workflow.steps.iter().filter(|step| step.runs_at_most_once()).filter(is_pending);
        steps.extend(remaining.map(|step| (run.id, step.name.clone())));
    }
    steps
}

impl<S: Source> Executions<'_, S> {
    /// Returns the positions of the late steps whose failure must stand, each with the position of a step that acted on the failure.
    pub(crate) fn handled_failures(&mut self) -> BTreeMap<usize, usize> {
        let (workflow, run) = (self.workflow, self.run);
        let late_steps = run.late_steps().iter().filter_map(|name| workflow.position(name).ok());
        let with_handler = |late: usize| {
            let handler = workflow.order.iter().copied().find(|at| self.has_acted_on_failure(*at, late))?;
            Some((late, handler))
        };
        late_steps.filter_map(with_handler).collect()
    }

    /// Returns whether a step started before the late result, and might not have started, or not yet, after a timely one.
    fn has_acted_on_failure(&mut self, at: usize, late: usize) -> bool {
        let steps = &self.workflow.steps;
        let step = &steps[at];
        let has_started = !matches!(self.all[at], Progress::Pending | Progress::Skipped(_));
        if !has_started || !step.comes_after(late) || step.kind().is_for_people() {
            return false;
        }

        let is_skipped_between = |other: usize| {
            step.comes_after(other) && steps[other].comes_after(late) && matches!(self.all[other], Progress::Skipped(_))
        };
        let relied_on_failure = step.has_condition()
            || gate(self.workflow, step, self.all, 0) != Gate::Start
            || (0..steps.len()).any(is_skipped_between);

        // Every step that starts after a late result notes its basis.
        let state = StepState::read(&self.source.ledger(), self.run, step);
        let spec = state.group.as_ref().map(|group| &group.spec.spec).or(state.job.as_ref().map(|job| &*job.spec));
        let has_basis = spec.is_some_and(|spec| spec.fields.basis().is_some());
        relied_on_failure && (!has_basis || self.is_outdated(step, &state))
    }
}
