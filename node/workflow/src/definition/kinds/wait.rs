//! A step with `wait`, for a time or for the run of another workflow.

use super::Kind;
use crate::definition::job::{Draft, Expressions, Work};
use crate::definition::links;
use crate::expression::template::Place;
use relais_spec::description::Field;
use relais_spec::description::types::{duration, either, json_object, plain, record, text};
use relais_spec::json::Json;

pub(super) struct Wait;

impl Kind for Wait {
    fn field(&self) -> Field {
        let awaited = record(vec![
            Field::new("duration", plain("string"), "How long to wait."),
            Field::new("until", plain("string"), "The time to wait until."),
            Field::new("workflow", text(), "The workflow that must succeed before the step continues."),
            Field::new(
                "time",
                plain("string"),
                "The scheduled time or date of the run to wait for; `run.time` by default.",
            ),
            Field::new("shift", plain("string"), "An offset to apply to `time`, such as `-1d`."),
            Field::new(
                "params",
                either(vec![json_object(), plain("string")]),
                "The parameters that the awaited run \
                must have, or `any`.",
            ),
            Field::new("timeout", duration(), "How long to wait before the step fails; 24h by default."),
        ]);
        Field::new(
            "wait",
            either(vec![plain("string"), plain("number"), awaited]),
            "Waits for a file, another workflow or a time, like an Airflow sensor. Waiting doesn't use a slot.",
        )
    }

    fn work(&self) -> Work {
        Work::Dispatcher("wait")
    }

    fn payload(&self, job: &mut Draft<'_>) -> Json {
        links::payload(&job.work, "duration")
    }

    fn expressions(&self, path: &[&str]) -> Expressions {
        match path {
            ["duration" | "until" | "time" | "shift"] => Expressions::Free(Place::Text),
            ["params", ..] => Expressions::Free(Place::Json),
            _ => Expressions::NONE,
        }
    }

    fn pointer(&self, _: &str) -> Option<String> {
        None
    }
}
