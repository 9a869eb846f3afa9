//! The payload of a job that lists or deletes the files of a connection.

use crate::complete::QUIET_MS;
use crate::connection::{self, Connection, Service};
use crate::filter::{Filter, Moment};
use crate::json::{Field, Invalid, Parsed};
use crate::path;
use crate::scan::ScanSpec;
use crate::wait::PathPattern;
use relais_protocol::time::{UnixMs, parse_duration_ms};
use std::ops::Range;

/// The action of such a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileAction {
    /// Its result names the files.
    List,
    /// It deletes them.
    Delete,
}

impl FileAction {
    /// Returns the name of its field, in a step and in a payload.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::List => "list",
            Self::Delete => "delete",
        }
    }
}

/// Some files, and the action for them.
#[derive(Clone, Debug)]
pub struct FilesSpec {
    /// The action.
    pub action: FileAction,
    /// The name of their connection.
    pub connection: String,
    /// Their path below the root, as it is written.
    pub path: String,
    /// `None` if the path names one file.
    pub pattern: Option<PathPattern>,
    /// For how long a file must stay unchanged, in ms.
    pub quiet_ms: u64,
    /// Whether the user set `quiet`. It then applies even to objects that appear whole, which a sender may rewrite.
    pub is_quiet_explicit: bool,
    since: Option<Moment>,
    until: Option<Moment>,
}

impl FilesSpec {
    pub(crate) fn parse(action: FileAction, field: &Field) -> Parsed<Self> {
        field.only(&["connection", "path", "modified", "quiet"])?;
        let connection = field.required("connection", connection::name)?;
        let path = field.required("path", |f| f.parsed(path::relative))?;
        let pattern = PathPattern::of(&path).map_err(|why| field.get("path").invalid(why))?;

        // A value can end with a slash, but only the author can write a wildcard.
        if action == FileAction::Delete && (path.is_empty() || path.ends_with('/')) {
            return Err(field.get("path").invalid("is a directory; to delete all files in it, end the path with /**"));
        }
        let Filter { since, until, .. } = Filter::parse(field)?;
        if since == Some(Moment::LastSuccess) {
            return Err(field.get("modified").invalid(
                "last_success is only supported in copies; use a timestamp, a date or \
                an age",
            ));
        }

        let quiet_ms = field.optional("quiet", |f| f.parsed(parse_duration_ms))?.unwrap_or(QUIET_MS);
        Ok(Self { action, connection, path, pattern, quiet_ms, is_quiet_explicit: field.has("quiet"), since, until })
    }

    /// Returns whether its path names this file.
    #[must_use]
    pub fn takes(&self, file: &str) -> bool {
        self.pattern.as_ref().map_or(file == self.path, |pattern| pattern.takes(file))
    }

    /// Returns the times of the files that count, unless all do. Ages count from `origin`.
    #[must_use]
    pub fn window(&self, origin: UnixMs) -> Option<Range<UnixMs>> {
        let time = |moment| match moment {
            Moment::At(time) => Some(time),
            Moment::Ago(ms) => Some(UnixMs(origin.0.saturating_sub(ms))),
            Moment::LastSuccess => None,
        };

        self.since.or(self.until)?;
        Some(self.since.and_then(time).unwrap_or(UnixMs(0))..self.until.and_then(time).unwrap_or(UnixMs(u64::MAX)))
    }

    /// Checks that a connection allows the action.
    ///
    /// # Errors
    /// If it is a database, or a web server whose files would be deleted.
    pub fn check_connection(&self, connection: &Connection) -> Result<(), Invalid> {
        let pointer = format!("/{}/connection", self.action.name());
        if self.action == FileAction::Delete && matches!(connection.service, Service::Http(_)) {
            return Err(Invalid::new(&pointer, "files on a web server are read-only; use an `http` step instead"));
        }
        ScanSpec::check_connection(connection).map_err(|wrong| Invalid::new(&pointer, wrong.detail))
    }
}
