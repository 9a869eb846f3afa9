//! A step with `list` or `delete`: an action for the files of a connection.

use super::Kind;
use crate::definition::job::{Draft, Expressions, Work};
use crate::expression::template::Place;
use relais_copy_spec::FileAction;
use relais_protocol::kind::JobKind;
use relais_spec::description::Field;
use relais_spec::description::types::{duration, plain, record, text};
use relais_spec::json::Json;

pub(super) struct Files(pub(super) FileAction);

impl Kind for Files {
    fn field(&self) -> Field {
        let window = ["since", "until"].map(|end| {
            Field::new(
                end,
                plain("string"),
                "A timestamp, a date, or an age \
            such as `24h`.",
            )
        });
        let files = record(vec![
            Field::new("connection", text(), "The storage connection.").required(),
            Field::new("path", text(), "A path or pattern.").required(),
            Field::new("modified", record(window.into()), "Includes only files modified within this time window."),
            Field::new(
                "quiet",
                duration(),
                "How long a new file must stay unchanged before it is included; 30s by default.",
            ),
        ]);
        let purpose = match self.0 {
            FileAction::List => "Lists files.",
            FileAction::Delete => "Deletes files.",
        };
        Field::new(self.0.name(), files, purpose)
    }

    fn work(&self) -> Work {
        Work::Worker(JobKind::Copy)
    }

    fn payload(&self, job: &mut Draft<'_>) -> Json {
        Json::map([(self.0.name(), job.work.clone())])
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
