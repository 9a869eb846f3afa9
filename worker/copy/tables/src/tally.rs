//! Counts the rows of a copy, puts the bad ones aside, and collects its warnings.

use crate::error::{Error, Result};
use crate::row::{Column, Row};
use parking_lot::Mutex;
use relais_formats::TableCopy;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The counts of a copy. Other threads can read them while it runs.
pub struct Tally {
    rows: AtomicU64,
    bad_rows: AtomicU64,
    max_bad_rows: u64,
    file: Option<Mutex<File>>,
    first_problem: Mutex<Option<String>>,
    warnings: Mutex<BTreeSet<&'static str>>,
}

impl Tally {
    /// `file` gets a line of JSON for each bad row, if the copy allows any.
    #[must_use]
    pub fn new(spec: &TableCopy, file: File) -> Self {
        Self {
            rows: AtomicU64::new(0),
            bad_rows: AtomicU64::new(0),
            max_bad_rows: spec.max_bad_rows.map_or(u64::MAX, u64::from),
            file: spec.bad_rows.is_some().then(|| Mutex::new(file)),
            first_problem: Mutex::new(None),
            warnings: Mutex::default(),
        }
    }

    /// Returns the number of rows that were copied.
    pub fn rows(&self) -> u64 {
        self.rows.load(Relaxed)
    }

    /// Returns the number of rows that were put aside.
    pub fn bad_rows(&self) -> u64 {
        self.bad_rows.load(Relaxed)
    }

    /// Returns what the user should know about a copy that has succeeded.
    pub fn warnings(&self) -> BTreeSet<&'static str> {
        self.warnings.lock().clone()
    }

    /// Checks that the copy has done some of its work. A source without rows passes.
    ///
    /// # Errors
    /// If each row was put aside.
    pub fn check_any_good(&self) -> Result<()> {
        match self.first_problem() {
            Some(problem) if self.rows() == 0 => Err(Error::Fatal(format!(
                "all rows are bad, so none were copied ({problem}); correct the source or the destination"
            ))),
            _ => Ok(()),
        }
    }

    pub(crate) fn warn(&self, warning: &'static str) {
        self.warnings.lock().insert(warning);
    }

    pub(crate) fn add(&self, rows: u64, bad_rows: u64) {
        self.rows.fetch_add(rows, Relaxed);
        self.bad_rows.fetch_add(bad_rows, Relaxed);
    }

    /// Returns the number of good rows, and begins to count them again.
    pub(crate) fn take_rows(&self) -> u64 {
        self.rows.swap(0, Relaxed)
    }

    pub(crate) fn first_problem(&self) -> Option<String> {
        self.first_problem.lock().clone()
    }

    /// Puts a row aside, or fails if that is not allowed. `place` has its file and line.
    pub(crate) fn reject(&self, place: Option<(&str, u64)>, columns: &[Column], row: &Row, why: &str) -> Result<()> {
        let problem = place.map_or_else(|| why.to_owned(), |(_, line)| format!("line {line}: {why}"));
        let Some(file) = &self.file else {
            return Err(Error::Fatal(format!("{problem}; correct the row, or set `bad_rows` to a directory")));
        };
        if self.bad_rows.fetch_add(1, Relaxed) >= self.max_bad_rows {
            let max = self.max_bad_rows;
            return Err(Error::Fatal(format!(
                "{problem}; more than {max} rows are bad, so correct them or raise `max_bad_rows`"
            )));
        }
        self.first_problem.lock().get_or_insert(problem);
        let values: Value = match row.values().len() == columns.len() {
            true => columns.iter().map(|column| column.name.as_str()).zip(row.values()).collect(),
            false => row.values().collect(),
        };
        let mut record = json!({"error": why, "row": values});
        if let Some((name, line)) = place {
            (record["file"], record["line"]) = (name.into(), line.into());
        }
        Ok(file.lock().write_all(format!("{record}\n").as_bytes())?)
    }
}
