//! The table `relais_loaded_files`. It commits with each load, so that the runs of a schedule load each file once.

use super::own_table::{self, literal};
use crate::database::Session;
use crate::error::Result;
use std::collections::BTreeSet;

const COLUMNS: &str = "file char(32) PRIMARY KEY, loaded_at timestamp DEFAULT CURRENT_TIMESTAMP";

pub(super) struct LoadedFiles {
    table: String,
    /// A dry run only reads.
    writes: bool,
}

impl LoadedFiles {
    /// Call it outside of a transaction. A dry run gets `None` if no run has created the table.
    pub(super) fn prepare(session: &mut dyn Session, target: &[String], writes: bool) -> Result<Option<Self>> {
        let table = own_table::prepare_unless_dry(session, target, "relais_loaded_files", COLUMNS, writes)?;
        Ok(table.map(|table| Self { table, writes }))
    }

    /// Stores the ids that it does not have yet, and returns those.
    pub(super) fn add(&self, session: &mut dyn Session, mut ids: BTreeSet<String>) -> Result<BTreeSet<String>> {
        let list = |ids: &BTreeSet<String>, between| ids.iter().map(|id| literal(id)).collect::<Vec<_>>().join(between);
        let query = format!("SELECT file FROM {} WHERE file IN ({})", self.table, list(&ids, ","));
        for known in session.values(&query)?.into_iter().flatten() {
            ids.remove(&known);
        }
        if self.writes && !ids.is_empty() {
            session.execute(&format!("INSERT INTO {} (file) VALUES ({})", self.table, list(&ids, "),(")))?;
        }
        Ok(ids)
    }
}
