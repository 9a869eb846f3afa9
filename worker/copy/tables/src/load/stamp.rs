//! Checks that a load continues in the database that its cursor has fed so far.
//!
//! Each load counts up a row in `relais_loads`, and the cursor stores that count with its position. Another database lacks the
//! row, and a restored one has a lower count. A renamed connection, new credentials or a failover change neither.

use super::LoadJob;
use super::own_table::literal;
use crate::database::{Login, Session};
use crate::error::{Error, Result};
use relais_formats::{Commit, Database, Stamp};
use xxhash_rust::xxh3::xxh3_64;

/// The stamp that a load expects in its destination, and the one that it leaves there.
pub struct StampCheck {
    cursor_name: String,
    expected: Option<Stamp>,
    /// The stamp to store with the cursor's next position.
    pub next: Stamp,
    /// It is false if the load continues from a position that the destination itself has stored.
    pub(crate) is_checked: bool,
}

impl StampCheck {
    /// `last` comes from the cursor's position. It doesn't count if the cursor has got another key since.
    #[must_use]
    pub fn new(cursor_name: &str, key: &str, last: Option<Stamp>, destination: &Login) -> Self {
        let address = match &destination.database {
            Database::Postgres(server) | Database::Mysql(server) | Database::Mssql(server) => {
                format!("{}:{} {:?} {}", server.host, server.port, server.instance, server.database)
            }
            Database::Sqlite(path) => path.clone(),
        };
        let expected = last.filter(|last| last.cursor == key);
        let next = Stamp {
            cursor: key.to_owned(),
            database: format!("{:016x}", xxh3_64(address.as_bytes())),
            loads: expected.as_ref().map_or(0, |last| last.loads) + 1,
        };
        Self { cursor_name: cursor_name.to_owned(), expected, next, is_checked: true }
    }

    /// Call it in the load's transaction. `receipts` is the quoted name of `relais_loads`.
    pub(super) fn check_and_write(
        &self,
        session: &mut dyn Session,
        receipts: &str,
        table: &[String],
        job: &LoadJob,
    ) -> Result<()> {
        let row = literal(&format!("cursor {}", self.next.cursor));
        let found = session.values(&format!("SELECT good_rows FROM {receipts} WHERE job = {row}"))?.pop();
        let has_row = found.is_some();
        let found: Option<u64> = found.flatten().and_then(|text| text.parse().ok());

        if let Some(expected) = self.expected.as_ref().filter(|_| self.is_checked) {
            let quoted_table = session.quote_table(table);
            let cause = match found {
                Some(loads) if loads < expected.loads => Some(
                    "this database doesn't contain the most recent loads (it may have been restored from a backup)",
                ),
                None if expected.database != self.next.database => Some(
                    "the cursor was previously used with a different \
                    database",
                ),
                // At the same address, somebody has only pruned the receipts or recreated a staging database.
                None if job.commit == Commit::Step && !session.has_rows(&quoted_table)? => {
                    Some("this database doesn't contain any of the earlier loads")
                }
                _ => None,
            };
            cause.map_or(Ok(()), |cause| Err(self.mismatch(cause, job)))?;
        }

        // A cluster that was restored itself counts from a lower number.
        let loads = found.unwrap_or(0).max(self.next.loads);
        // In MySQL, changing a row that doesn't exist locks the gap where other loads insert their receipts.
        session.execute(&match has_row {
            true => {
                format!("UPDATE {receipts} SET good_rows = {loads}, loaded_at = CURRENT_TIMESTAMP WHERE job = {row}")
            }
            false => format!("INSERT INTO {receipts} (job, good_rows, bad_rows) VALUES ({row}, {loads}, 0)"),
        })
    }

    fn mismatch(&self, cause: &str, job: &LoadJob) -> Error {
        let value = if job.is_incremental {
            "TIME` with the modification time of the oldest missing file"
        } else {
            "VALUE` with the highest value in the destination"
        };
        let name = &self.cursor_name;
        Error::Fatal(format!(
            "the cursor `{name}` would skip data that this destination doesn't have, because {cause}. To load \
             everything, run `relais cursors reset {name}`. To load only what is missing, run `relais cursors set \
             {name} {value}. To load into both databases, give each database its own cursor"
        ))
    }
}
