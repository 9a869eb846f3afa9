//! Ends the round of a run whose [locks](super::locks) another run also held, as after the merge of a split.
//!
//! Its staging table may be empty by now, or hold the other run's rows. So it starts no further step and moves no cursor. It
//! continues in a new round, as if a person had retried it.

use crate::definition::Workflow;
use crate::run::failure;
use crate::run::rounds::{self, Plan, Wish};
use crate::run::state::{Progress, Source, StepState, each_job_of};
use relais_core::ledger::has_used_its_only_start;
use relais_protocol::fields::Fields;
use relais_protocol::jobs::job::{ErrorKind, Job};
use relais_protocol::jobs::state::StateName;
use relais_protocol::workflows::workflow::{RunChange, Verdict};

const CAUSE: &str =
    "another run used the same table or cursor at the same time, which can happen during a cluster split";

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
    // The plan must see the run as it will be stored: failed by the driver, and not by one of its steps.
    let ended = Job { error: failure::verdict(CAUSE.to_owned()).error, ..run.clone() };
    Some(match rounds::next(source, &ended, workflow, workflow, Wish::default()) {
        Ok(plan) if !is_stopped && is_safe_unasked(source, workflow, run, &plan) => {
            vec![fail("this run will reload its data"), RunChange::Continue(plan.add_to(Fields::default()))]
        }
        _ => vec![fail("check the destination, then retry this run to reload its data")],
    })
}

/// Only a person may accept a warning, or repeat a step that runs at most once.
fn is_safe_unasked(source: &impl Source, workflow: &Workflow, run: &Job, plan: &Plan) -> bool {
    plan.warnings.is_empty()
        && plan.repeated.iter().all(|repetition| {
            let Ok(at) = workflow.position(&repetition.step) else { return false };

            let state = StepState::read(&source.ledger(), run, &workflow.steps[at]);
            let mut may_start_again =
                !state.failed_job(&source.ledger()).is_some_and(|job| has_used_its_only_start(&job));
            let read = each_job_of(source, run, &workflow.steps[at], |job| {
                may_start_again &= !has_used_its_only_start(&job);
                Ok(())
            });
            read.is_ok() && may_start_again
        })
}
