//! The payload and the result of a job that lists the new files of a folder.

use crate::complete::QUIET_MS;
use crate::connection::{Connection, Service};
use crate::description::types;
use crate::filter::{Filter, FilterFields, Moment};
use crate::written::syntax::{flattened, name, parsed};
use crate::written::{Invalid, Parsed, Record, Templated};
use crate::{path, record};
use relais_protocol::time::{UnixMs, parse_duration_ms};
use relais_protocol::workflows::watch::FileVersion;
use serde::{Deserialize, Serialize};

/// The longest time for which a file must stay unchanged.
pub const QUIET_MS_MAX: u64 = 600_000;

record! {
    /// The folder that a workflow watches.
    pub struct ScanFields {
        /// The storage connection.
        connection: Templated<String> = name().required(),
        /// The folder within the connection.
        path: Templated<String> = parsed(types::text(), folder).or(String::new()),
        /// How long a file must stay unchanged before it triggers a run: 30s by default, 10m at most.
        quiet: Templated<u64> = parsed(types::duration(), quiet).or(QUIET_MS),
        /// Which files count.
        filter: FilterFields = flattened::<FilterFields>(),
    }
}

fn folder(text: &str) -> Result<String, String> {
    if text.contains('{') {
        return Err("the path of a watched directory can't contain a placeholder; watch the parent directory instead"
            .to_owned());
    }
    path::relative(text)
}

fn quiet(text: &str) -> Result<u64, String> {
    Some(parse_duration_ms(text)?).filter(|ms| *ms <= QUIET_MS_MAX).ok_or_else(|| "must be 10m or less".to_owned())
}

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
    /// Checks the fields together.
    ///
    /// # Errors
    /// If a field is unknown, missing or wrong.
    pub fn read(fields: &ScanFields) -> Parsed<Self> {
        fields.check_names()?;
        let filter = Filter::read(&fields.filter)?;
        filter.compile(&fields.filter)?;
        let since = match (filter.since, filter.until) {
            (None, None) => UnixMs(0),
            (Some(Moment::At(time)), None) => time,
            _ => {
                let why = "accepts only `since` here, with a timestamp like 2026-12-31T00:00:00Z";
                return Err(fields.filter.modified.invalid(why));
            }
        };
        Ok(Self {
            connection: fields.connection.get()?,
            path: fields.path.get()?,
            quiet_ms: fields.quiet.get()?,
            is_quiet_explicit: fields.quiet.is_given(),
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
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NewFile {
    /// Its path below the root of the connection.
    pub path: String,
    /// The hash of its path, size and version, in hex. As a line after the list of taken files, it adds the file to that list.
    pub hash: String,
    /// The version in the form that a later step can compare with the file.
    #[serde(default)]
    pub version: FileVersion,
}
