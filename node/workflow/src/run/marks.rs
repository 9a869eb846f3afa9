//! Checks whether steps can be marked as done, and finds what the steps after them would miss.
//!
//! A mark comes with the next round of a run. The step is decided like any other, so its needs must hold, but it ends without work.

use crate::definition::{Step, StepKind, Workflow};
use crate::expression::Expr;
use crate::expression::template::Template;
use crate::run::rounds::{Plan, Reason};
use crate::run::state::Progress;

/// Checks a step that the next round has as marked.
///
/// # Errors
/// Says why it can't be marked, and what to do instead.
pub fn check(step: &Step, progress: Progress, plan: &Plan) -> Result<(), String> {
    let name = &step.name;
    if step.kind() == StepKind::Approval {
        return Err(format!(
            "`{name}` is an approval, so it can only be approved or rejected; retry the run to request \
            approval again"
        ));
    }

    match progress {
        Progress::Failed | Progress::Cancelled | Progress::Broken => {}
        Progress::Succeeded => return Err(format!("`{name}` is already done")),
        Progress::Open => return Err(format!("`{name}` hasn't finished; wait for it, or cancel it")),
        Progress::Pending | Progress::Skipped(_) => {
            return Err(format!("`{name}` hasn't started; mark the failed step as done instead, or retry the run"));
        }
    }

    match plan.repeated.iter().find(|repeated| repeated.step == *name).map(|repeated| &repeated.reason) {
        Some(Reason::After(need)) => {
            Err(format!("`{name}` depends on `{need}`, which isn't done; resolve that step first"))
        }
        _ => Ok(()),
    }
}

/// Says which outputs of the marked step at this position the steps after it would miss.
#[must_use]
pub fn missing_outputs(workflow: &Workflow, at: usize, has_result: bool) -> Vec<String> {
    let step = &workflow.steps[at];
    let name = &step.name;
    let later = || workflow.steps.iter().filter(|other| other.before[at]);

    let mut missing = Vec::new();
    if !has_result && let Some(reader) = later().find(|other| reads_result(other, name)) {
        let what = if step.has_items { "no results for the unsuccessful items of" } else { "null as the result of" };
        missing.push(format!("`{}` would receive {what} `{name}`", reader.name));
    }
    if step.keeps_files()
        && let Some(reader) = later().find(|other| other.has_folder())
    {
        missing.push(format!(
            "`{}` would be missing the artifacts from `{name}`, or would receive older versions from earlier steps",
            reader.name
        ));
    }
    missing
}

fn reads_result(reader: &Step, name: &str) -> bool {
    let written = reader.own.r#if.given_json().into_iter().chain(reader.own.for_each.given_json());
    let own: Vec<Template> = written.filter_map(|value| Template::of_json(value).ok()).collect();
    let job = reader.job_template(relais_protocol::feature::RULES).ok();
    let of_job = job.iter().flat_map(|job| job.expressions());

    let mut is_read = false;
    for expression in own.iter().flat_map(Template::expressions).chain(of_job) {
        expression.walk(&mut |inner| {
            is_read |= matches!(inner, Expr::Step(read) if read.step == name && read.field != "state");
        });
    }
    is_read
}
