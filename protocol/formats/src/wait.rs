//! The payload of a job that waits for a file. Each of its attempts looks once.

use crate::complete::QUIET_MS;
use crate::connection::Connection;
use crate::description::types;
use crate::filter::Filter;
use crate::scan::ScanSpec;
use crate::written::syntax::{duration, flattened, name, parsed};
use crate::written::{Invalid, Parsed, Record, Templated};
use crate::{path, record};
use relais_protocol::time::parse_duration_ms;

const PLACEHOLDERS: [&str; 5] = ["{date}", "{year}", "{month}", "{day}", "{time}"];

record! {
    /// Some files of a connection.
    pub struct PathFields {
        /// The storage connection.
        connection: Templated<String> = name().required(),
        /// A path or pattern.
        path: Templated<String> = parsed(types::text(), path::relative).required(),
    }
}

impl PathFields {
    /// Returns the connection, the path, and the path as a pattern.
    pub(crate) fn read(&self) -> Parsed<(String, String, Option<PathPattern>)> {
        let (connection, path) = (self.connection.get()?, self.path.get()?);
        let pattern = PathPattern::of(&path).map_err(|why| self.path.invalid(why))?;
        Ok((connection, path, pattern))
    }
}

record! {
    /// The durations of a wait for a file.
    pub struct PollingFields {
        /// The polling interval. By default, it grows from 1s to 1m.
        every: Templated<u64> = parsed(types::duration(), pause),
        /// How long to wait before the step fails; 24h by default.
        timeout: Templated<u64> = parsed(types::duration(), pause),
        /// How long the file must stay unchanged. Defaults to 30s, or to `every` if that is shorter.
        quiet: Templated<u64> = duration(),
    }
}

record! {
    /// The job of a wait for a file.
    pub struct WaitFields {
        /// The file.
        file: PathFields = flattened::<PathFields>(),
        /// The durations.
        polling: PollingFields = flattened::<PollingFields>(),
    }
}

/// The file to wait for.
#[derive(Clone, Debug)]
pub struct WaitSpec {
    /// The name of its connection.
    pub connection: String,
    /// Its path below the root, as it is written.
    pub path: String,
    /// `None` if the path names one file.
    pub pattern: Option<PathPattern>,
    /// How long the job waits in all, in ms.
    pub timeout_ms: u64,
    /// For how long the files must stay unchanged, in ms.
    pub quiet_ms: u64,
    /// Whether the user set `quiet`. It then applies even to objects that appear whole, which a sender may rewrite.
    pub is_quiet_explicit: bool,
}

/// A path that can match several files.
#[derive(Clone, Debug)]
pub struct PathPattern {
    /// The folder before its first wildcard. It is empty or ends with a slash.
    pub folder: String,
    /// Which files below that folder count.
    pub filter: Filter,
    /// How many folders can lie between that folder and a file.
    pub depth: usize,
}

impl WaitSpec {
    pub(crate) fn read(fields: &WaitFields) -> Parsed<Self> {
        fields.check_names()?;
        let (connection, path, pattern) = fields.file.read()?;

        let every_ms = fields.polling.every.optional()?;
        let quiet_ms = fields.polling.quiet.optional()?;
        Ok(Self {
            connection,
            path,
            pattern,
            timeout_ms: fields.polling.timeout.get()?,
            quiet_ms: quiet_ms.unwrap_or(every_ms.unwrap_or(QUIET_MS).min(QUIET_MS)),
            is_quiet_explicit: quiet_ms.is_some(),
        })
    }

    /// Checks that a connection has files.
    ///
    /// # Errors
    /// If it is a database.
    pub fn check_connection(connection: &Connection) -> Result<(), Invalid> {
        ScanSpec::check_connection(connection).map_err(|wrong| Invalid::new("/wait/connection", wrong.detail))
    }
}

fn pause(text: &str) -> Result<u64, String> {
    let ms = parse_duration_ms(text)?;
    if ms < 1_000 { Err("must be 1s or more".to_owned()) } else { Ok(ms) }
}

impl PathPattern {
    pub(crate) fn of(path: &str) -> Result<Option<Self>, String> {
        if PLACEHOLDERS.iter().any(|one| path.contains(one)) {
            return Err("can't contain a placeholder; use an expression like ${{ run.date }}".to_owned());
        }

        let is_folder = path.is_empty() || path.ends_with('/');
        let path = if is_folder { format!("{path}**") } else { path.to_owned() };
        let Some(wildcard) = path.find(['*', '?', '[', '{']) else { return Ok(None) };
        let (folder, rest) = path.split_at(path[..wildcard].rfind('/').map_or(0, |slash| slash + 1));

        let filter = Filter::including(&format!("/{rest}"))?;
        let depth = if rest.contains("**") { usize::MAX } else { rest.matches('/').count() };
        Ok(Some(Self { folder: folder.to_owned(), filter, depth }))
    }

    /// Returns whether it matches the file with this path below the root.
    #[must_use]
    pub fn takes(&self, path: &str) -> bool {
        path.strip_prefix(&self.folder)
            .is_some_and(|name| name.matches('/').count() <= self.depth && self.filter.takes(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_at_its_own_depth() {
        for (pattern, path, is_taken) in [
            ("in/*.csv", "in/a.csv", true),
            ("in/*.csv", "in/done/a.csv", false),
            ("in/*", "in/done/a.csv", false),
            ("*/day=1/_SUCCESS", "eu/day=1/_SUCCESS", true),
            ("in/**/*.csv", "in/a/b/c.csv", true),
            ("in/", "in/a/b", true),
            ("in/", "inner/b", false),
            ("in/a[*]", "in/ab", false),
        ] {
            assert_eq!(PathPattern::of(pattern).unwrap().unwrap().takes(path), is_taken, "{pattern} {path}");
        }
    }
}
