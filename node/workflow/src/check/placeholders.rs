//! Warns about placeholders in steps that nothing will expand.

use super::fields::ERRORS_MAX;
use super::other_tools;
use crate::definition::Step;
use crate::expression::template::replace_expressions;
use relais_spec::Warning;
use relais_spec::job::unexpanded::{self, Origin};

pub(super) fn warnings(steps: &[Step]) -> Vec<Warning> {
    let mut warnings: Vec<Warning> = Vec::new();
    for warning in steps.iter().flat_map(of_step) {
        // A value in the defaults is found with each step.
        if warnings.len() < ERRORS_MAX && !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }
    warnings
}

fn of_step(step: &Step) -> Vec<Warning> {
    // For a known placeholder of another tool, there is more precise advice.
    if let Some(warning) = other_tools::warning(step) {
        return vec![warning];
    }

    let without_expressions = |text: &str| replace_expressions(text, |_| String::new());
    let payload = step.written_job().payload;
    let found = unexpanded::warnings(step.kind().job_kind(), &payload, Origin::Step, &without_expressions);
    found.into_iter().map(|warning| Warning::new(&step.pointer(&warning.pointer), warning.detail)).collect()
}
