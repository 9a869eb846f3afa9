//! A step with `wait`, for a time or for the run of another workflow.

use super::Kind;
use crate::definition::job::{Expressions, Work};
use crate::definition::links::WaitStepFields;
use crate::expression::template::Place;
use relais_formats::Record;
use relais_spec::description::Field;
use relais_spec::description::types::{either, plain};

pub(super) struct Wait;

impl Kind for Wait {
    fn field(&self) -> Field {
        Field::new(
            "wait",
            either(vec![plain("string"), plain("number"), WaitStepFields::describe()]),
            "Waits for a file, another workflow or a time, like an Airflow sensor. Waiting doesn't use a slot.",
        )
    }

    fn work(&self) -> Work {
        Work::Dispatcher("wait")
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
