//! Rejects placeholders in steps that nothing will expand.

use super::fields::ERRORS_MAX;
use super::other_tools;
use crate::definition::Step;
use crate::expression::template::replace_expressions;
use relais_spec::FieldError;
use relais_spec::fields::{FieldErrors, push};
use relais_spec::job::unexpanded::{self, Origin};
use relais_spec::json::Json;

pub(super) fn check(steps: &[Step], errors: &mut FieldErrors) {
    for step in steps {
        if let Some(why) = of_other_tool(&step.written_job().payload) {
            push(errors, &format!("/steps/{}", step.name), &why);
        } else if errors.len() < ERRORS_MAX {
            of_step(step).iter().for_each(|found| push(errors, &step.pointer(&found.pointer), &found.detail));
        }
    }
}

fn without_expressions(text: &str) -> String {
    replace_expressions(text, |_| String::new())
}

fn of_other_tool(value: &Json) -> Option<String> {
    if !value.text().contains(['{', '@', '$']) {
        return None;
    }
    let mut parts = value.items().chain(value.members().map(|(_, member)| member));
    let in_text = value.as_str().and_then(|text| other_tools::placeholder_in(&without_expressions(&text)));
    in_text.or_else(|| parts.find_map(|part| of_other_tool(&part)))
}

fn of_step(step: &Step) -> Vec<FieldError> {
    unexpanded::errors(step.kind().job_kind(), &step.written_job().payload, Origin::Step, &without_expressions)
}
