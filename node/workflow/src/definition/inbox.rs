//! The fields `done` and `failed` of a file trigger. Each one adds a last step, which moves the run's file out of the inbox.
//!
//! Because these are steps, they get attempts, output and failover like any other work. They aren't part of the stored text.

use super::copy_step::CopyStep;
use super::graph::{self, Need};
use super::step_fields::{JobFields, StepFields};
use crate::expression::template::{OPEN, paths_in};
use relais_formats::Record;
use relais_spec::json::Json;
use serde_json::json;

/// The outcome of a run for which a step moves the run's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Filing {
    Done,
    Failed,
}

impl Filing {
    pub(crate) const ALL: [Self; 2] = [Self::Done, Self::Failed];

    pub(crate) fn field(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Failed => "failed",
        }
    }

    pub(crate) fn step_name(self) -> &'static str {
        match self {
            Self::Done => "move-to-done",
            Self::Failed => "move-to-failed",
        }
    }

    pub(crate) fn pointer(self) -> String {
        format!("/on/files/{}", self.field())
    }
}

/// A file trigger that has `done` or `failed`.
#[derive(Debug)]
pub(crate) struct Inbox {
    pub(crate) connection: String,
    /// The parameter that contains the file's path.
    pub(crate) param: String,
    /// The watched directory, which is empty or ends with a slash.
    folder: String,
    targets: Vec<(Filing, String)>,
}

impl Inbox {
    /// `trigger` is the field `on.files`.
    pub(super) fn read(trigger: &Json) -> Option<Self> {
        let text = |field: &str| Some(trigger.get(field).as_str()?.into_owned());
        let target = |filing: Filing| Some((filing, as_folder(&text(filing.field())?)));
        let targets: Vec<_> = Filing::ALL.into_iter().filter_map(target).collect();
        (!targets.is_empty()).then(|| Self {
            connection: text("connection").unwrap_or_default(),
            param: text("param").unwrap_or_else(|| "file".to_owned()),
            folder: as_folder(&text("path").unwrap_or_default()),
            targets,
        })
    }

    /// Returns the steps that follow the workflow's own.
    pub(super) fn steps(&self, own: &[(String, Json)], defaults: &Json) -> Vec<(Filing, Json)> {
        let names: Vec<&str> = own.iter().map(|(name, _)| name.as_str()).collect();
        let fields: Vec<StepFields> = own.iter().map(|(_, step)| StepFields::of(step.clone())).collect();
        let mut is_last = vec![true; own.len()];
        for step in &fields {
            for (need, _) in graph::read_needs(step.needs.json(), "", &names, &mut Vec::new()) {
                is_last[need] = false;
            }
        }
        let last = names.iter().zip(is_last).filter(|(_, is_last)| *is_last);
        let needs = Json::map(last.map(|(name, _)| (*name, Need::Finished.as_str().into())));

        // This is the queue of the scans, so it may use the connection.
        let of_first_step = || fields.first()?.job.queue.get().ok();
        let queue = JobFields::of(defaults.clone()).queue.get().ok().or_else(of_first_step);
        let step = |(filing, target): &(Filing, String)| {
            let copy = json!({
                "mode": "move",
                "from": {"connection": self.connection, "path": format!("${{{{ params.{} }}}}", self.param)},
                "to": {"connection": self.connection, "path": target},
            });
            let queue = queue.as_deref().unwrap_or("default");
            let step = json!({"copy": copy, "queue": queue, "retry": {"max_attempts": 3}, "without_approval": true});
            (*filing, Json::of(&step).with("needs", needs.clone()))
        };
        self.targets.iter().map(step).collect()
    }

    /// Returns whether a step is a copy or a load of the run's file.
    pub(crate) fn is_read_by(&self, copy: &CopyStep) -> bool {
        let source = &copy.source;
        let is_param = |path: &Vec<String>| *path == ["params", self.param.as_str()];
        let is_whole_path = source.path.starts_with(OPEN) && source.path.ends_with("}}");
        source.connection == self.connection
            && is_whole_path
            && paths_in(&source.path.as_str().into()).iter().any(is_param)
    }

    /// Returns the path that a file keeps below `done` or `failed`. A manual run can be for a file that is there already.
    pub(crate) fn name_of<'a>(&self, path: &'a str) -> &'a str {
        let folders = self.targets.iter().map(|(_, target)| target).chain([&self.folder]);
        let below = folders.filter_map(|folder| path.strip_prefix(folder)).min_by_key(|name| name.len());
        below.or_else(|| path.rsplit('/').next()).unwrap_or(path)
    }
}

/// Returns a path below a root with a slash at its end, unless it is the root.
pub(crate) fn as_folder(path: &str) -> String {
    format!("{}/", path.trim_end_matches('/')).trim_start_matches('/').to_owned()
}
