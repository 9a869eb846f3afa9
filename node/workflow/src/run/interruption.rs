//! Ends the round of a run whose [turn](crate::run::locks) the merge of a split has interrupted.
//!
//! Its staging table may have no rows by now, or those of another run. So it starts no further step, and moves no cursor. It goes
//! on in a new round, as if a person had continued it.

use crate::definition::Workflow;
use crate::run::failure;
use crate::run::rounds::{self, Plan, Wish};
use crate::run::state::{Progress, Source, StepState, each_job_of};
use relais_core::ledger::has_used_its_only_start;
use relais_protocol::fields::Fields;
use relais_protocol::job::{ErrorKind, Job};
use relais_protocol::state::StateName;
use relais_protocol::workflow::{RunChange, Verdict};

const CAUSE: &str = "another run has used its cursor or its target during a split";

/// Returns the changes that end the round, or `None` while a step is open.
pub(crate) fn end(source: &impl Source, workflow: &Workflow, run: &Job) -> Option<Vec<RunChange>> {
    let states: Vec<_> = workflow.steps.iter().map(|step| StepState::read(&source.ledger(), run, step)).collect();
    if states.iter().any(|state| state.progress == Progress::Open) {
        return None;
    }

    if run.cancel.is_some() && !run.has_timed_out() {
        let error = Some(failure::error(ErrorKind::Cancelled, format!("cancelled after {CAUSE}")));
        return Some(vec![RunChange::End(Verdict { state: StateName::Cancelled, error, output_tail: Vec::new() })]);
    }

    let is_stopped = run.has_timed_out() || states.iter().any(StepState::is_rejected);
    let fail = |next_step: &str| RunChange::End(failure::verdict(format!("{CAUSE}; {next_step}")));
    Some(match rounds::next(source, run, workflow, workflow, Wish::default()) {
        Ok(plan) if !is_stopped && is_safe_unasked(source, workflow, run, &plan) => {
            vec![fail("it reads its data anew"), RunChange::Continue(plan.add_to(Fields::default()))]
        }
        _ => vec![fail("check its target, then continue it, and it reads its data anew")],
    })
}

/// Only a person may repeat a merge, a step after it, or a step that runs at most once.
fn is_safe_unasked(source: &impl Source, workflow: &Workflow, run: &Job, plan: &Plan) -> bool {
    plan.repeated.iter().all(|repetition| {
        let Ok(at) = workflow.position(&repetition.step) else { return false };

        let state = StepState::read(&source.ledger(), run, &workflow.steps[at]);
        let mut may_start_again = !state.failed_job(&source.ledger()).is_some_and(|job| has_used_its_only_start(&job));
        let read = each_job_of(source, run, &workflow.steps[at], |job| {
            may_start_again &= !has_used_its_only_start(&job);
            Ok(())
        });
        read.is_ok() && may_start_again && (!repetition.repeats_success || only_prepares_merge(workflow, at))
    })
}

fn only_prepares_merge(workflow: &Workflow, at: usize) -> bool {
    let copies = [workflow.copies_with_turns(), workflow.staging_steps()].concat();
    let is_merge = |at: usize| copies.iter().any(|copy| workflow.steps[at].merges_target_of(&workflow.steps[*copy]));

    let mut later = (0..workflow.steps.len()).filter(|other| workflow.steps[*other].before[at]);
    let leads_to_merge = copies.contains(&at) || later.any(|other| copies.contains(&other) || is_merge(other));
    leads_to_merge && !is_merge(at)
}
