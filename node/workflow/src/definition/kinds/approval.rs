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
            Field::new("text", text(), "The question to ask the approver.").required(),
            Field::new("by", texts(), "The tokens, people or groups that can approve or reject."),
            Field::new("exclude_starter", flag(), "Prevents whoever started the run from approving it."),
            Field::new("timeout", duration(), "The step fails if nobody responds within this time."),
        ]);
        Field::new("approval", either(vec![text(), question]), "Waits for a person to approve or reject.")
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
