//! A step with `sql`: statements in a database.

use super::Kind;
use crate::definition::job::{Draft, Expressions, Work};
use crate::expression::template::Place;
use relais_protocol::kind::JobKind;
use relais_spec::description::{Field, payload};
use relais_spec::json::Json;

pub(super) struct Sql;

impl Kind for Sql {
    fn field(&self) -> Field {
        Field::new("sql", payload::field(JobKind::Sql).value, "Runs SQL statements in a database.")
    }

    fn work(&self) -> Work {
        Work::Worker(JobKind::Sql)
    }

    fn payload(&self, job: &mut Draft<'_>) -> Json {
        job.work.clone()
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
