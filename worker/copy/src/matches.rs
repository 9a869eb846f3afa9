//! Finds the files of a store that a path names. The path can have wildcards.

use crate::error::{Kind, Result};
use crate::store::{Entry, Source, Type, Visitor, is_export_marker, split};
use relais_formats::PathPattern;
use relais_protocol::time::UnixMs;
use serde_json::json;
use std::ops::Range;

/// The paths may have so many bytes in the result of a job.
pub(crate) const RESULT_PATHS_BYTES_MAX: usize = 56 << 10;

pub(crate) struct Search<'a> {
    pub(crate) path: &'a str,
    pub(crate) pattern: Option<&'a PathPattern>,
    /// With a window, a file without a time does not count.
    pub(crate) window: Option<Range<UnixMs>>,
    pub(crate) paths_bytes_max: usize,
    /// Each file takes so many of those bytes beyond its path.
    pub(crate) bytes_beside_path: usize,
    /// Whether a folder that may not be listed is an error.
    pub(crate) needs_all: bool,
}

impl Search<'_> {
    /// An error of the kind `Missing` says that the file or the folder is not there.
    pub(crate) async fn in_store(&self, source: &dyn Source) -> Result<Vec<Entry>> {
        if let Some(pattern) = self.pattern {
            let mut matches = Matches { search: self, pattern, files: Vec::new(), bytes: 0 };
            source.list(&pattern.folder, &mut matches).await?;
            return Ok(matches.files);
        }

        let file = source.stat(self.path).await?;
        if file.kind != Type::File {
            return Err(Kind::Fatal.because(
                "this is not a regular file; to match the files in a directory, end the path \
                with /**",
            ));
        }
        Ok(if self.is_in_window(&file) { vec![file] } else { Vec::new() })
    }

    fn is_in_window(&self, file: &Entry) -> bool {
        self.window.as_ref().is_none_or(|window| file.modified.is_some_and(|time| window.contains(&time)))
    }
}

struct Matches<'a> {
    search: &'a Search<'a>,
    pattern: &'a PathPattern,
    files: Vec<Entry>,
    bytes: usize,
}

impl Visitor for Matches<'_> {
    fn enters(&self, folder: &str) -> bool {
        let below = folder.strip_prefix(&self.pattern.folder);
        below.is_some_and(|name| name.trim_end_matches('/').matches('/').count() < self.pattern.depth)
    }

    fn visit(&mut self, entry: Entry) -> Result<()> {
        if entry.kind == Type::Unreadable && self.search.needs_all && self.enters(&entry.name) {
            let why = format!("no permission to list the directory \"{:.200}\"; grant access to it", entry.name);
            return Err(Kind::Fatal.because(why));
        }

        let (_, name) = split(&entry.name);
        let is_of_running_copy = name.contains(".relais-") && name.ends_with(".partial");
        let is_wanted = self.pattern.takes(&entry.name) && self.search.is_in_window(&entry);
        if entry.kind != Type::File || is_of_running_copy || is_export_marker(name) || !is_wanted {
            return Ok(());
        }

        self.bytes += json!(entry.name).to_string().len() + ",".len() + self.search.bytes_beside_path;
        if self.bytes > self.search.paths_bytes_max {
            let why =
                format!("too many files match (only {} fit in one step); use a narrower pattern", self.files.len());
            return Err(Kind::Fatal.because(why));
        }
        self.files.push(entry);
        Ok(())
    }
}
