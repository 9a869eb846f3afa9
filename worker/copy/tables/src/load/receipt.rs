//! A row in the table `relais_loads` that commits with the load, so that no job loads twice.
//!
//! Each loaded table has a row there, too. An attempt updates it first, so it waits until the load before it has ended.

use super::own_table::{self, literal};
use crate::database::Session;
use crate::error::{Error, Result};

const COLUMNS: &str = "job varchar(255) PRIMARY KEY, good_rows bigint, bad_rows bigint, \
    loaded_at timestamp DEFAULT CURRENT_TIMESTAMP";

pub(super) struct Receipt {
    table: String,
    /// The id of the job, as a literal.
    job: String,
    /// The key of the loaded table's row, as a literal.
    lock: String,
}

impl Receipt {
    /// Creates what is missing. Call it outside of a transaction.
    pub(super) fn prepare(session: &mut dyn Session, target: &[String], job: &str) -> Result<Self> {
        let table = own_table::prepare(session, target, "relais_loads", COLUMNS)?;
        let lock = literal(&format!("table {:.200}", target[target.len() - 1].to_lowercase()));
        if session.values(&format!("SELECT job FROM {table} WHERE job = {lock}"))?.is_empty() {
            match session.execute(&format!("INSERT INTO {table} (job) VALUES ({lock})")) {
                // Another job was faster.
                Ok(()) | Err(Error::BadRow(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Self { table, job: literal(job), lock })
    }

    /// Waits for its turn, and inserts the row. If it exists, this ends the transaction and returns the numbers of good and bad rows.
    pub(super) fn claim(&self, session: &mut dyn Session) -> Result<Option<(u64, u64)>> {
        let Self { table, job, lock } = self;
        session.execute(&format!("UPDATE {table} SET loaded_at = CURRENT_TIMESTAMP WHERE job = {lock}"))?;
        let refusal = match session.execute(&format!("INSERT INTO {table} (job) VALUES ({job})")) {
            Err(Error::BadRow(refusal)) => refusal,
            result => return result.map(|()| None),
        };
        session.execute("ROLLBACK")?;
        let counts = session.values(&format!("SELECT good_rows, bad_rows FROM {table} WHERE job = {job}"))?;
        match counts.iter().flatten().filter_map(|count| count.parse().ok()).collect::<Vec<_>>()[..] {
            [rows, bad_rows] => Ok(Some((rows, bad_rows))),
            _ => Err(Error::Fatal(format!("{refusal}; give {table} the columns {COLUMNS}"))),
        }
    }

    pub(super) fn fill(&self, session: &mut dyn Session, rows: u64, bad_rows: u64) -> Result<()> {
        let Self { table, job, .. } = self;
        session.execute(&format!("UPDATE {table} SET good_rows = {rows}, bad_rows = {bad_rows} WHERE job = {job}"))
    }
}
