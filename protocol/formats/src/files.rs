//! The payload of a job that lists or deletes the files of a connection.

use crate::complete::QUIET_MS;
use crate::connection::{Connection, Service};
use crate::description::{Type, types};
use crate::filter::{Moment, WindowFields};
use crate::record;
use crate::scan::ScanSpec;
use crate::wait::{PathFields, PathPattern};
use crate::written::syntax::{duration, flattened, nested};
use crate::written::{Invalid, Parsed, Record, Templated};
use relais_protocol::time::UnixMs;
use std::ops::Range;

record! {
    /// The files to list or delete.
    pub struct FilesFields {
        /// Where they are.
        files: PathFields = flattened::<PathFields>(),
        /// Includes only files modified within this time window.
        modified: WindowFields = nested::<WindowFields>().described_as(window_without_last_success()),
        /// How long a new file must stay unchanged before it is included; 30s by default.
        quiet: Templated<u64> = duration().or(QUIET_MS),
    }
}

fn window_without_last_success() -> Type {
    let mut ends = WindowFields::visible_fields();
    ends[0].about = ends[1].about;
    types::record(ends)
}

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
    pub(crate) fn read(action: FileAction, fields: &FilesFields) -> Parsed<Self> {
        fields.check_names()?;
        let (connection, path, pattern) = fields.files.read()?;

        // A value can end with a slash, but only the author can write a wildcard.
        if action == FileAction::Delete && (path.is_empty() || path.ends_with('/')) {
            return Err(fields.files.path.invalid("is a directory; to delete all files in it, end the path with /**"));
        }
        let (since, until) = fields.modified.read()?;
        if since == Some(Moment::LastSuccess) {
            return Err(fields.modified.invalid(
                "last_success is only supported in copies; use a timestamp, a date or \
                an age",
            ));
        }

        let quiet_ms = fields.quiet.get()?;
        Ok(Self {
            action,
            connection,
            path,
            pattern,
            quiet_ms,
            is_quiet_explicit: fields.quiet.is_given(),
            since,
            until,
        })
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
