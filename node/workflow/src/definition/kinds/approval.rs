//! A step with `approval`: a question that a person answers.

use super::Kind;
use crate::definition::job::{Draft, Expressions, Work};
use crate::expression::template::Place;
use relais_protocol::workflow::APPROVAL;
use relais_spec::description::Field;
use relais_spec::description::types::{duration, either, flag, record, text, texts};
use relais_spec::json::Json;

pub(super) struct Approval;

impl Kind for Approval {
    fn field(&self) -> Field {
        let question = record(vec![
            Field::new("text", text(), "The question.").required(),
            Field::new("by", texts(), "The tokens, people or groups that may answer."),
            Field::new("exclude_starter", flag(), "Whoever has started the run can't approve."),
            Field::new("timeout", duration(), "Without an answer in this time, the step fails."),
        ]);
        Field::new("approval", either(vec![text(), question]), "Waits until a person has answered a question.")
    }

    fn work(&self) -> Work {
        Work::Dispatcher(APPROVAL)
    }

    fn payload(&self, job: &mut Draft<'_>) -> Json {
        job.fields.insert("timeout", job.work.get("timeout"));

        let always = ["text", "by"].map(|field| (field, job.work.get(field)));
        let if_given = job.work.given("exclude_starter").map(|value| ("exclude_starter", value));
        Json::map(always.into_iter().chain(if_given))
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
