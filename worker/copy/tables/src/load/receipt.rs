//! A row in the table `relais_loads` that commits with the load, so that no job loads twice.
//!
//! An attempt inserts the row first. Its key makes a second attempt wait until the first one commits or rolls back.

use crate::database::Session;
use crate::error::{Error, Result};

const COLUMNS: &str = "job varchar(255) PRIMARY KEY, good_rows bigint, bad_rows bigint, \
    loaded_at timestamp DEFAULT CURRENT_TIMESTAMP";

pub(super) struct Receipt {
    table: String,
    /// The id of the job, as a literal.
    job: String,
}

impl Receipt {
    /// Creates the table in the schema of `target` if it is missing. In MySQL, that would commit a transaction.
    pub(super) fn prepare(session: &mut dyn Session, target: &[String], job: &str) -> Result<Self> {
        let names = [&target[..target.len() - 1], &["relais_loads".to_owned()]].concat();
        let table = session.quote_table(&names);
        if session.describe_target(&names).is_err() {
            let statement = format!("CREATE TABLE IF NOT EXISTS {table} ({COLUMNS})");
            // Another job may create it at the same time.
            match (session.execute(&statement), session.describe_target(&names)) {
                (_, Ok(_)) => {}
                (Err(Error::Fatal(why)), _) => {
                    return Err(Error::Fatal(format!(
                        "a load needs a table for its receipt, but {why}, or let an administrator run: {statement}"
                    )));
                }
                (Err(error), _) | (_, Err(error)) => return Err(error),
            }
        }
        Ok(Self { table, job: format!("'{}'", job.replace(['\'', '\\'], "_")) })
    }

    /// Inserts the row. If it exists, this ends the transaction and returns the numbers of good and bad rows.
    pub(super) fn claim(&self, session: &mut dyn Session) -> Result<Option<(u64, u64)>> {
        let Self { table, job } = self;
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
        let Self { table, job } = self;
        session.execute(&format!("UPDATE {table} SET good_rows = {rows}, bad_rows = {bad_rows} WHERE job = {job}"))
    }
}
