//! A step with `workflow`: the run of another workflow.

use super::Kind;
use crate::definition::job::{Expressions, Work};
use crate::definition::links::ChildFields;
use crate::expression::template::Place;
use relais_formats::Record;
use relais_spec::description::Field;
use relais_spec::description::types::{either, text};

pub(super) struct Child;

impl Kind for Child {
    fn field(&self) -> Field {
        Field::new(
            "workflow",
            either(vec![text(), ChildFields::describe()]),
            "Starts a stored workflow as a sub-workflow and waits for it to finish.",
        )
    }

    fn work(&self) -> Work {
        Work::Dispatcher("child")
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
