//! The places in a job that may have an expression. A value must not choose what runs, where, or with which rights.

use super::choices;
use crate::definition::action::Action;
use crate::definition::job::Expressions;
use crate::definition::{Step, StepKind};
use crate::expression::template::{Place, Text};
use relais_formats::{CommandFields, Record};
use relais_spec::job::code::{TAKE_ANY_CODE, code_positions};
use relais_spec::json::Json;

const AS_CODE: &str =
    "a value inserted here would run as code; put the expression in `env`, and quote the variable where you use it";

/// The job of a step, as far as it decides where expressions may stand.
pub(super) struct JobPlaces {
    kind: StepKind,
    /// For each position in the command and for the one after it: whether an argument there would be a program or code.
    is_code_at: Vec<bool>,
    has_json_text: bool,
    /// Whether the body is text whose type depends on an expression.
    has_text_of_unknown_type: bool,
}

impl JobPlaces {
    pub(super) fn of(step: &Step, payload: &Json) -> Self {
        let words = CommandFields::of(payload.clone()).command;
        let command: Vec<String> = words.json().items().map(|word| word.as_str().unwrap_or_default().into()).collect();
        let has_json_text = matches!(&step.action, Action::Http(request)
            if request.body.as_str().is_some_and(|text| text.trim_start().starts_with(['{', '['])));
        let has_text_of_unknown_type = matches!(&step.action, Action::Http(request)
            if request.content_type().is_some_and(|header| header.has_expression())
                && request.body.as_str().is_some_and(|text| Text::parse(&text, Place::Json).is_ok_and(|text| !text.keeps_type())));

        // The host of `ssh` or `psql` is such an argument.
        let mut is_code_at = code_positions(&command);
        if command.first().is_some_and(|program| TAKE_ANY_CODE.contains(&program.as_str())) {
            for (is_code, word) in is_code_at.iter_mut().zip(&command) {
                *is_code &= !choices::is_one_choice(word, step);
            }
        }
        Self { kind: step.kind(), is_code_at, has_json_text, has_text_of_unknown_type }
    }

    /// Returns the kind of a place in the job, or why it can't have an expression.
    pub(super) fn allow(&self, path: &[&str]) -> Result<Place, &'static str> {
        let is_code_at = |position: &str| {
            position.parse().map_or(true, |position: usize| self.is_code_at.get(position) != Some(&false))
        };
        let place = match self.kind.expressions(path) {
            // `Variants` refuses free values where only listed ones may stand, and in the host of a URL.
            Expressions::Free(place) | Expressions::Listed(place) => place,
            Expressions::Refused(why) => return Err(why),
        };

        // In these places, the rest of the step decides whether a value stays data.
        match (self.kind, path) {
            (StepKind::Command, ["payload", "command", position]) if is_code_at(position) => Err(AS_CODE),
            (StepKind::Command, ["payload", "stdin"]) if self.is_code_at.last() == Some(&true) => Err(AS_CODE),
            (StepKind::Http, ["payload", "body"]) if self.has_json_text => {
                Err("a value inserted here could break out of this JSON text; write the body as a map")
            }
            (StepKind::Http, ["payload", "body"]) if self.has_text_of_unknown_type => Err(
                "a value can't be escaped here, because `Content-Type` has an expression; write that header literally",
            ),
            _ => Ok(place),
        }
    }
}
