//! A step with `sql`: statements in a database.

use super::Kind;
use crate::definition::job::{Expressions, Work};
use crate::expression::template::Place;
use relais_formats::kind::payload_field;
use relais_protocol::jobs::kind::JobKind;
use relais_spec::description::Field;

pub(super) struct Sql;

impl Kind for Sql {
    fn field(&self) -> Field {
        Field::new("sql", payload_field(JobKind::Sql).value, "Runs SQL statements in a database.")
    }

    fn work(&self) -> Work {
        Work::Worker(JobKind::Sql)
    }

    fn expressions(&self, path: &[&str]) -> Expressions {
        match path {
            ["connection"] => Expressions::Listed(Place::Text),
            ["params" | "expect", _, ..] => Expressions::Free(Place::Json),
            ["query"] => Expressions::Free(Place::Sql),
            _ => Expressions::NONE,
        }
    }

    fn pointer(&self, _: &str) -> Option<String> {
        None
    }
}
