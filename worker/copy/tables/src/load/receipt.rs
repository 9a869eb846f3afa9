//! A row in the table `relais_loads` that commits with the load, so that no job or step loads twice.
//!
//! Each loaded table has a row there, too. An attempt updates it first, so it waits until the load before it has ended.
//!
//! The hash of the work is in `good_rows` of a second row, because the user may have no right to add a column.

use super::own_table::{self, literal};
use crate::database::Session;
use crate::error::{Error, Result};
use relais_formats::ReceiptCheck;

const COLUMNS: &str = "job varchar(255) PRIMARY KEY, good_rows bigint, bad_rows bigint, \
    loaded_at timestamp DEFAULT CURRENT_TIMESTAMP";

pub(super) struct Receipt {
    table: String,
    key: String,
    check: ReceiptCheck,
    /// The key of the loaded table's row, as a literal.
    lock: String,
    /// The loaded table, quoted.
    target: String,
}

impl Receipt {
    /// Creates what is missing. Call it outside of a transaction.
    pub(super) fn prepare(
        session: &mut dyn Session,
        target: &[String],
        key: &str,
        check: &ReceiptCheck,
    ) -> Result<Self> {
        let table = own_table::prepare(session, target, "relais_loads", COLUMNS)?;
        let lock = literal(&format!("table {:.200}", target[target.len() - 1].to_lowercase()));
        if session.values(&format!("SELECT job FROM {table} WHERE job = {lock}"))?.is_empty() {
            match session.execute(&format!("INSERT INTO {table} (job) VALUES ({lock})")) {
                // Another job was faster.
                Ok(()) | Err(Error::BadRow(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Self { table, key: key.to_owned(), check: check.clone(), lock, target: session.quote_table(target) })
    }

    /// Returns the quoted name of the table with the receipts.
    pub(super) fn table(&self) -> &str {
        &self.table
    }

    /// Waits for its turn, and inserts the row. If it exists, this ends the transaction and returns the numbers of good and bad rows.
    pub(super) fn claim(&self, session: &mut dyn Session) -> Result<Option<(u64, u64)>> {
        let Self { table, key, check, lock, .. } = self;
        session.execute(&format!("UPDATE {table} SET loaded_at = CURRENT_TIMESTAMP WHERE job = {lock}"))?;
        for former in &check.former_keys {
            if let Some(counts) = self.find(session, former)? {
                session.execute("ROLLBACK")?;
                return Ok(Some(counts));
            }
        }

        let refusal = match session.execute(&format!("INSERT INTO {table} (job) VALUES ({})", literal(key))) {
            Err(Error::BadRow(refusal)) => refusal,
            result => return result.map(|()| None),
        };
        session.execute("ROLLBACK")?;
        match self.find(session, key)? {
            Some(counts) => Ok(Some(counts)),
            None => Err(Error::Fatal(format!("{refusal}; make sure that {table} has the columns {COLUMNS}"))),
        }
    }

    /// Returns the counts of a receipt. Fails if the receipt is for other work, or if its rows are gone.
    fn find(&self, session: &mut dyn Session, key: &str) -> Result<Option<(u64, u64)>> {
        let job = literal(key);
        let Some(counts) = self.numbers(session, &job)? else { return Ok(None) };
        let work = self.numbers(session, &work_row(key))?.map(|(work, _)| work);
        let delete = format!("DELETE FROM {} WHERE job IN ({job}, {})", self.table, work_row(key));
        if !self.check.accepts(work) {
            return Err(Error::other_work(&delete));
        }

        // After a restore or a split, the script that empties a staging table can run a second time.
        let (rows, _) = counts;
        if rows > 0 && self.is_target_empty(session)? {
            return Err(Error::Fatal(format!(
                "an earlier attempt loaded {rows} rows, but {} has since been emptied. If the rows were already processed, \
                 mark the step as done. Otherwise, run `{delete}` and retry to load them again",
                self.target
            )));
        }
        Ok(Some(counts))
    }

    fn is_target_empty(&self, session: &mut dyn Session) -> Result<bool> {
        match session.has_rows(&self.target) {
            // The user of a load may have only the right to insert.
            Err(Error::Fatal(_)) => Ok(false),
            has_rows => Ok(!has_rows?),
        }
    }

    fn numbers(&self, session: &mut dyn Session, job: &str) -> Result<Option<(u64, u64)>> {
        let table = &self.table;
        let values = session.values(&format!("SELECT good_rows, bad_rows FROM {table} WHERE job = {job}"))?;
        let numbers: Vec<Option<u64>> = values.iter().map(|value| value.as_deref()?.parse().ok()).collect();
        match numbers[..] {
            [] => Ok(None),
            [Some(good), Some(bad)] => Ok(Some((good, bad))),
            _ => Err(Error::Fatal(format!(
                "the load record {job} can't be read; make sure that {table} has the columns \
                {COLUMNS}"
            ))),
        }
    }

    pub(super) fn fill(&self, session: &mut dyn Session, rows: u64, bad_rows: u64) -> Result<()> {
        let Self { table, key, check, .. } = self;
        if let Some(work) = check.work {
            let row = work_row(key);
            session.execute(&format!("INSERT INTO {table} (job, good_rows, bad_rows) VALUES ({row}, {work}, 0)"))?;
        }
        let job = literal(key);
        session.execute(&format!("UPDATE {table} SET good_rows = {rows}, bad_rows = {bad_rows} WHERE job = {job}"))
    }
}

/// Returns the key of the row with the hash of the work, as a literal.
fn work_row(key: &str) -> String {
    literal(&format!("{key} work"))
}
