//! Keeps an export from replacing the part files of another one.
//!
//! An empty file in the folder names the owner: `.relais-export-TYPE-SOURCE-WORK`. `SOURCE` is a hash of the table or query, and
//! `WORK` is a hash of the step or schedule. Files without such a marker belong to the next export.

use super::Attempt;
use crate::error::{Error, Kind, Result};
use crate::store::{EXPORT_MARKER, short_hash};
use relais_formats::Relation;
use serde_json::json;

pub(super) struct Owner {
    /// The beginning of all markers for this type of file.
    prefix: String,
    source: String,
    work: String,
    /// An edited query is still the same export, but another table isn't.
    is_known_by_work: bool,
}

impl Owner {
    /// Returns `None` for an export to artifacts, whose folder is private.
    pub(super) fn of(attempt: &Attempt<'_>) -> Option<Self> {
        let export = attempt.spec.export().filter(|export| !export.is_one_file && !attempt.spec.delivers())?;
        let rows = match &export.relation {
            Relation::Table(names) => json!(names),
            Relation::Query(query) => json!([query, export.params]),
        };
        let work = attempt.task.work.as_deref();
        Some(Self {
            prefix: format!("{EXPORT_MARKER}{}-", attempt.table.format.kind.name()),
            source: short_hash(&json!([attempt.spec.from.connection(), rows]).to_string()),
            work: short_hash(work.unwrap_or_default()),
            is_known_by_work: work.is_some() && matches!(export.relation, Relation::Query(_)),
        })
    }

    pub(super) fn marker(&self) -> String {
        format!("{}{}-{}", self.prefix, self.source, self.work)
    }

    /// Returns whether a marker is about the same type of file.
    pub(super) fn competes_with(&self, marker: &str) -> bool {
        marker.starts_with(&self.prefix) && marker != self.marker()
    }

    /// Fails if one of the competing markers belongs to another export.
    pub(super) fn check<'a>(&self, markers: impl IntoIterator<Item = &'a String>) -> Result<()> {
        let is_own = |marker: &str| {
            let hashes = marker.strip_prefix(&self.prefix).and_then(|rest| rest.split_once('-'));
            hashes.is_some_and(|(source, work)| source == self.source || (self.is_known_by_work && work == self.work))
        };
        markers.into_iter().find(|marker| !is_own(marker)).map_or(Ok(()), |marker| Err(conflict(marker)))
    }
}

fn conflict(marker: &str) -> Error {
    Kind::Conflict.because(format!(
        "the directory contains the export of another table or query, which this export would replace; use a separate \
         directory. To replace those files, delete {marker} first"
    ))
}
