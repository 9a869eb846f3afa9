//! The payload and the result of a job that lists the new files of a folder.

use crate::complete::QUIET_MS;
use crate::connection::{self, Connection, Service};
use crate::filter::{Filter, Moment};
use crate::json::{Field, Invalid, Parsed};
use crate::path;
use relais_protocol::time::{UnixMs, parse_duration_ms};
use serde::{Deserialize, Serialize};

/// The longest time for which a file must stay unchanged.
pub const QUIET_MS_MAX: u64 = 600_000;

/// The folder to list.
#[derive(Clone, Debug)]
pub struct ScanSpec {
    /// The name of its connection.
    pub connection: String,
    /// Its path below the root.
    pub path: String,
    /// Which files count.
    pub filter: Filter,
    /// Older files are left out.
    pub since: UnixMs,
    /// For how long a file must stay unchanged, in ms.
    pub quiet_ms: u64,
    /// Whether the user set `quiet`. It then applies even to objects that appear whole, which a sender may rewrite.
    pub is_quiet_explicit: bool,
}

impl ScanSpec {
    pub(crate) fn parse(field: &Field) -> Parsed<Self> {
        field.only(&["connection", "path", "include", "exclude", "modified", "quiet"])?;
        let filter = Filter::parse(field)?;
        filter.compile(field)?;
        let since = match (filter.since, filter.until) {
            (None, None) => UnixMs(0),
            (Some(Moment::At(time)), None) => time,
            _ => {
                return Err(field
                    .get("modified")
                    .invalid("accepts only `since` here, with a timestamp like 2026-12-31T00:00:00Z"));
            }
        };
        let folder = |text: &str| match text.contains('{') {
            true => {
                Err("the path of a watched directory can't contain a placeholder; watch the parent directory instead"
                    .to_owned())
            }
            false => path::relative(text),
        };
        let quiet = |text: &str| {
            Some(parse_duration_ms(text)?)
                .filter(|ms| *ms <= QUIET_MS_MAX)
                .ok_or_else(|| "must be 10m or less".to_owned())
        };
        Ok(Self {
            connection: field.required("connection", connection::name)?,
            path: field.optional("path", |f| f.parsed(folder))?.unwrap_or_default(),
            quiet_ms: field.optional("quiet", |f| f.parsed(quiet))?.unwrap_or(QUIET_MS),
            is_quiet_explicit: field.has("quiet"),
            filter,
            since,
        })
    }

    /// Checks that a connection has files.
    ///
    /// # Errors
    /// If it is a database.
    pub fn check_connection(connection: &Connection) -> Result<(), Invalid> {
        match connection.service {
            Service::Database(_) => {
                Err(Invalid::new("/scan/connection", "a database has no files; choose a connection that stores files"))
            }
            _ => Ok(()),
        }
    }
}

/// The result of a scan.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ScanResult {
    /// The new files that have stopped changing, oldest first.
    pub files: Vec<NewFile>,
    /// Whether there are more than one result can hold.
    pub has_more: bool,
}

/// One version of a file.
#[derive(Debug, Serialize, Deserialize)]
pub struct NewFile {
    /// Its path below the root of the connection.
    pub path: String,
    /// The hash of its path, size and version, in hex. As a line after the list of taken files, it adds the file to that list.
    pub hash: String,
}
