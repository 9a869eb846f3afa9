//! Finds the paths around an approval, by playing a run through with each answer.

use super::truth::Facts;
use crate::definition::{StepKind, Workflow};
use crate::expression::{Expr, Fuel};
use crate::run::rules::{Gate, gate};
use crate::run::state::Progress;
use relais_protocol::workflows::workflow::Skip;
use relais_spec::fields::{FieldErrors, push};
use std::collections::BTreeSet;

/// So many approvals are played through, which limits the time for a huge definition.
const APPROVALS_MAX: usize = 100;

pub(super) fn check(workflow: &Workflow, conditions: &[Option<Expr>], errors: &mut FieldErrors) {
    let fuel = Fuel::default();
    let mut bypassing = BTreeSet::new();

    let approvals = workflow.steps.iter().enumerate().filter(|(_, step)| step.kind() == StepKind::Approval);
    for (position, approval) in approvals.take(APPROVALS_MAX) {
        let answers = [Progress::Succeeded, Progress::Failed, Progress::Cancelled];
        let [approved, rejected, cancelled] = answers.map(|answer| play(workflow, conditions, position, answer, &fuel));

        for (at, step) in workflow.steps.iter().enumerate() {
            let is_meant = step.own.without_approval.literal() == Some(true);
            if !step.before[position] || approved[at] != Progress::Succeeded || is_meant {
                continue;
            }

            let name = &approval.name;
            let when = match (rejected[at], cancelled[at]) {
                (Progress::Succeeded, Progress::Succeeded) => {
                    "is rejected, or if the run is cancelled before anyone responds"
                }
                (Progress::Succeeded, _) => "is rejected",
                (_, Progress::Succeeded) => "is still pending when the run is cancelled",
                _ => continue,
            };
            let need = if approval.has_condition() { "not_failed" } else { "succeeded" };
            let detail = format!(
                "this step also starts if the approval `{name}` {when}; add `{name}: {need}` to its `needs`, or set \
                 `without_approval: true` if the step only cleans up or reports"
            );
            if bypassing.insert(at) {
                push(errors, &format!("/steps/{}/needs", step.name), &detail);
            }
        }
    }
}

/// Returns how all steps end if an approval ends with `answer`, and each other step that may start succeeds.
fn play(
    workflow: &Workflow,
    conditions: &[Option<Expr>],
    approval: usize,
    answer: Progress,
    fuel: &Fuel,
) -> Vec<Progress> {
    let mut all = vec![Progress::Pending; workflow.steps.len()];
    let mut facts = Facts::default();

    for &at in &workflow.order {
        let step = &workflow.steps[at];
        // The steps that don't wait for the approval have ended before the cancel.
        let cancels = u8::from(answer == Progress::Cancelled && step.before[approval]);
        let is_false = |condition: &Expr| facts.truth(condition, fuel) == Some(false);

        all[at] = match gate(workflow, step, &all, cancels) {
            _ if at == approval => answer,
            Gate::Skip(skip, _) => Progress::Skipped(skip),
            _ if conditions[at].as_ref().is_some_and(is_false) => Progress::Skipped(Skip::Condition),
            _ => Progress::Succeeded,
        };
        facts.set_state(&step.name, all[at].as_str().into());
    }
    all
}
