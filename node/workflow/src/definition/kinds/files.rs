//! A step with `list` or `delete`: an action for the files of a connection.

use super::Kind;
use crate::definition::job::{Expressions, Work};
use crate::expression::template::Place;
use relais_formats::{FileAction, FilesFields, Record};
use relais_protocol::jobs::kind::JobKind;
use relais_spec::description::Field;

pub(super) struct Files(pub(super) FileAction);

impl Kind for Files {
    fn field(&self) -> Field {
        let purpose = match self.0 {
            FileAction::List => "Lists files.",
            FileAction::Delete => "Deletes files.",
        };
        Field::new(self.0.name(), FilesFields::describe(), purpose)
    }

    fn work(&self) -> Work {
        Work::Worker(JobKind::Copy)
    }

    fn expressions(&self, path: &[&str]) -> Expressions {
        match path {
            [_, "connection"] => Expressions::Listed(Place::Text),
            [_, "path"] => Expressions::Free(Place::PathPattern),
            [_, "modified", "since" | "until"] => Expressions::Free(Place::Text),
            _ => Expressions::NONE,
        }
    }

    fn pointer(&self, in_job: &str) -> Option<String> {
        in_job.strip_prefix("/payload").map(str::to_owned)
    }
}
