//! A step with `workflow`: the run of another workflow.

use super::Kind;
use crate::definition::job::{Draft, Expressions, Work};
use crate::definition::links;
use crate::expression::template::Place;
use relais_spec::description::Field;
use relais_spec::description::types::{duration, either, json_object, plain, record, text};
use relais_spec::json::Json;

pub(super) struct Child;

impl Kind for Child {
    fn field(&self) -> Field {
        let call = record(vec![
            Field::new("name", text(), "The name of the workflow.").required(),
            Field::new("params", either(vec![json_object(), plain("string")]), "The sub-workflow's parameter values."),
            Field::new("timeout", duration(), "The time limit for the sub-workflow's run."),
        ]);
        Field::new(
            "workflow",
            either(vec![text(), call]),
            "Starts a stored workflow as a sub-workflow and waits for it to finish.",
        )
    }

    fn work(&self) -> Work {
        Work::Dispatcher("child")
    }

    fn payload(&self, job: &mut Draft<'_>) -> Json {
        links::payload(&job.work, "name")
    }

    fn expressions(&self, path: &[&str]) -> Expressions {
        match path {
            ["params", ..] => Expressions::Free(Place::Json),
            _ => Expressions::NONE,
        }
    }

    fn pointer(&self, _: &str) -> Option<String> {
        None
    }
}
