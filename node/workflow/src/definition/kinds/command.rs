//! A step with `command`: a program and its arguments.

use super::Kind;
use crate::definition::job::{Expressions, Work};
use crate::expression::template::Place;
use relais_formats::{CommandFields, Record};
use relais_protocol::jobs::kind::JobKind;
use relais_spec::description::Field;

pub(super) struct Command;

impl Kind for Command {
    fn field(&self) -> Field {
        CommandFields::fields()[0].clone()
    }

    fn work(&self) -> Work {
        Work::Worker(JobKind::Exec)
    }

    fn expressions(&self, path: &[&str]) -> Expressions {
        match path {
            ["command", "0"] => Expressions::Refused("the program name can't contain an expression"),
            // Text can't become the reference to a secret, as a map could.
            ["command" | "env", _] | ["stdin"] => Expressions::Free(Place::Text),
            ["env" | "stdin", _, ..] => Expressions::IN_SECRET,
            ["image" | "shm_size"] => Expressions::Listed(Place::Text),
            _ => Expressions::NONE,
        }
    }

    fn pointer(&self, in_job: &str) -> Option<String> {
        in_job.strip_prefix("/payload").map(str::to_owned)
    }
}
