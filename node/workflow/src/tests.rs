//! Tests of definitions, expressions and rules. Those of whole runs are in the simulator and on real nodes.

mod definitions;
mod expressions;
mod parameters;
mod rules;
mod safe_defaults;
mod step_data;
mod variables;
mod warnings;

use crate::{Workflow, check, sample_job};
use serde_json::{Value, json};

/// Reads a workflow with these steps and checks their jobs. Returns its mistakes, one in each line.
fn read(steps: &Value) -> Result<Workflow, String> {
    let params = json!({"region": {"type": "string", "default": "eu"}, "count": {"type": "integer", "default": 1}});
    let text = json!({"workflow": "w", "params": params, "steps": steps}).to_string();
    let lines = |error: relais_spec::SpecError| {
        error.errors_under("").iter().map(|one| format!("{}: {}\n", one.pointer, one.detail)).collect::<String>()
    };
    let workflow = check(text.as_bytes(), None).map_err(lines)?.definition;
    workflow.steps.iter().try_for_each(|step| sample_job(step).map(drop).map_err(|error| lines(step.locate(error))))?;
    Ok(workflow)
}
