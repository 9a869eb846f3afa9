//! The result of a run that has succeeded. A step that has called it or has waited for it gets that.

use crate::definition::params;
use crate::definition::{Need, Step, Workflow, summary};
use crate::run::state::{Progress, Source, StepState, result_of, results_of};
use crate::run::work::Decision;
use relais_protocol::jobs::job::Job;
use relais_spec::json::Json;
use std::cell::Cell;

const BYTES_MAX: usize = 512 << 10;

/// Returns the value of the workflow's `result`. Without that, it is the result of its last step, or a map if there are several.
pub(crate) fn of(source: &impl Source, workflow: &Workflow, run: &Job) -> Result<Json, String> {
    let result =
        if workflow.result.is_null() { of_last_steps(source, workflow, run)? } else { render(source, workflow, run)? };

    if result.text().len() > BYTES_MAX {
        return Err("it exceeds 512 KiB; use `result` to return only the fields that you need".to_owned());
    }
    Ok(result)
}

fn render(source: &impl Source, workflow: &Workflow, run: &Job) -> Result<Json, String> {
    let params = &params::complete(&workflow.params, &params::stored(&run.spec)).map_err(summary)?;
    let all: Vec<Progress> =
        workflow.steps.iter().map(|step| StepState::read(&source.ledger(), run, step).progress).collect();

    let step = workflow.steps.last().ok_or("the workflow has no steps")?;
    let decision = Decision { source, workflow, run, params, all: &all, step, basis: None, effort: &Cell::new(0) };
    decision.evaluate(&workflow.result)
}

/// Steps that clean up or handle a failure don't count, so adding one does not change the result.
fn of_last_steps(source: &impl Source, workflow: &Workflow, run: &Job) -> Result<Json, String> {
    let is_work = |step: &Step| step.needs.iter().all(|(_, need)| !matches!(need, Need::Failed | Need::Finished));

    let mut results = Vec::new();
    for (at, step) in workflow.steps.iter().enumerate() {
        if !is_work(step) || workflow.steps.iter().any(|later| later.before[at] && is_work(later)) {
            continue;
        }

        let result = if step.has_items { results_of(source, run, step)? } else { result_of(source, run, step)? };
        if result.text().len() > BYTES_MAX {
            return Ok(result);
        }
        results.push((step.name.as_str(), result));
    }
    Ok(if let [(_, only)] = &results[..] { only.clone() } else { Json::map(results) })
}
