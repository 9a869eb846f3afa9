//! A step with `run`: a script, which becomes a command.

use super::Kind;
use super::command::Command;
use crate::definition::job::{Expressions, Work};
use relais_protocol::jobs::kind::JobKind;
use relais_spec::description::Field;
use relais_spec::description::types::text;

pub(super) struct Run;

impl Kind for Run {
    fn field(&self) -> Field {
        Field::new(
            "run",
            text(),
            "A script, run by `shell` or by the interpreter in its `#!` line. Pass values to the script through `env`.",
        )
    }

    fn work(&self) -> Work {
        Work::Worker(JobKind::Exec)
    }

    fn expressions(&self, path: &[&str]) -> Expressions {
        match path {
            ["command", ..] => Expressions::Refused(
                "a script can't contain an expression, because the expression's value would run as code; put the \
                 expression in `env` and use the variable in quotes",
            ),
            _ => Command.expressions(path),
        }
    }

    fn pointer(&self, in_job: &str) -> Option<String> {
        if in_job.starts_with("/payload/command") { Some("/run".to_owned()) } else { Command.pointer(in_job) }
    }
}
