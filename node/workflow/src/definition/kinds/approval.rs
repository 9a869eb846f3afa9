//! A step with `approval`: a question that a person answers.

use super::Kind;
use crate::definition::job::{Draft, Expressions, Work};
use crate::expression::template::Place;
use relais_formats::{ApprovalFields, Input, Record};
use relais_protocol::workflows::workflow::APPROVAL;
use relais_spec::description::Field;
use relais_spec::description::types::{either, text};
use relais_spec::json::Json;

pub(super) struct Approval;

impl Kind for Approval {
    fn field(&self) -> Field {
        Field::new(
            "approval",
            either(vec![text(), ApprovalFields::describe()]),
            "Waits for a person to approve or reject.",
        )
    }

    fn work(&self) -> Work {
        Work::Dispatcher(APPROVAL)
    }

    fn expressions(&self, path: &[&str]) -> Expressions {
        match path {
            ["text"] => Expressions::Free(Place::Text),
            _ => Expressions::NONE,
        }
    }

    fn pointer(&self, in_job: &str) -> Option<String> {
        (in_job == "/timeout").then(|| "/approval/timeout".to_owned())
    }
}

pub(crate) fn payload(question: &ApprovalFields, job: &mut Draft<'_>) -> Json {
    job.fields.insert("timeout", question.timeout.json().clone());

    let always: [&Input; 2] = [&question.text, &question.by];
    let if_given = Some(&*question.exclude_starter).filter(|field| field.is_given());
    Json::map(always.into_iter().chain(if_given).map(|field| (field.name(), field.json().clone())))
}
