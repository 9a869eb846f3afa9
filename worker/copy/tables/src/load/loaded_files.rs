//! The table `relais_loaded_files`. It commits with each load, so that the runs of a schedule load each file once.

use super::own_table::{self, literal};
use crate::database::{Login, Session};
use crate::error::Result;
use relais_formats::Load;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

const NAME: &str = "relais_loaded_files";
const COLUMNS: &str = "file char(32) PRIMARY KEY, loaded_at timestamp DEFAULT CURRENT_TIMESTAMP";
/// SQL Server takes no more.
const ROWS_PER_INSERT: usize = 1_000;

pub(super) struct LoadedFiles {
    table: String,
    /// A dry run only reads.
    writes: bool,
}

impl LoadedFiles {
    /// Call it outside of a transaction. A dry run gets `None` if no run has created the table.
    pub(super) fn prepare(session: &mut dyn Session, target: &[String], writes: bool) -> Result<Option<Self>> {
        let table = own_table::prepare_unless_dry(session, target, NAME, COLUMNS, writes)?;
        Ok(table.map(|table| Self { table, writes }))
    }

    /// Returns those of the ids that it has.
    pub(super) fn known(&self, session: &mut dyn Session, ids: &BTreeSet<String>) -> Result<BTreeSet<String>> {
        if ids.is_empty() {
            return Ok(BTreeSet::new());
        }
        let file = session.quote("file");
        let query = format!("SELECT {file} FROM {} WHERE {file} IN ({})", self.table, list(ids.iter(), ","));
        Ok(session.values(&query)?.into_iter().flatten().collect())
    }

    /// Stores the ids that it does not have yet.
    pub(super) fn add(&self, session: &mut dyn Session, mut ids: BTreeSet<String>) -> Result<()> {
        let known = self.known(session, &ids)?;
        ids.retain(|id| !known.contains(id));
        self.insert(session, ids)
    }

    /// Returns the highest id of each range that has any.
    pub(super) fn highest(&self, session: &mut dyn Session, ranges: &[RangeInclusive<String>]) -> Result<Vec<String>> {
        let file = session.quote("file");
        let query = |range: &RangeInclusive<String>| {
            let (start, end) = (literal(range.start()), literal(range.end()));
            format!("SELECT MAX({file}) AS highest FROM {} WHERE {file} BETWEEN {start} AND {end}", self.table)
        };
        let queries: Vec<String> = ranges.iter().map(query).collect();
        Ok(session.values(&queries.join(" UNION ALL "))?.into_iter().flatten().collect())
    }

    /// Stores ids that are known to be new.
    pub(super) fn insert(&self, session: &mut dyn Session, ids: BTreeSet<String>) -> Result<()> {
        if !self.writes || ids.is_empty() {
            return Ok(());
        }

        let file = session.quote("file");
        for some in Vec::from_iter(ids).chunks(ROWS_PER_INSERT) {
            session.execute(&format!("INSERT INTO {} ({file}) VALUES ({})", self.table, list(some.iter(), "),(")))?;
        }
        Ok(())
    }
}

fn list<'a>(ids: impl Iterator<Item = &'a String>, between: &str) -> String {
    ids.map(|id| literal(id)).collect::<Vec<_>>().join(between)
}

/// Returns those ids of files that loads have committed.
///
/// # Errors
/// If the database fails.
pub fn known_files(login: &Login, load: &Load, ids: &BTreeSet<String>) -> Result<BTreeSet<String>> {
    let mut session = login.connect()?;
    let files = LoadedFiles::prepare(&mut *session, &load.table, false)?;
    files.map_or(Ok(BTreeSet::new()), |files| files.known(&mut *session, ids))
}
