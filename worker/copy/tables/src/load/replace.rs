//! Empties the table of a load with `replace`, and no other table.

use crate::database::{Heirs, Session};
use crate::error::{Error, Result};
use crate::tally::Tally;

/// Checks that the rows of the table can be replaced by themselves.
pub(super) fn check(session: &mut dyn Session, table: &[String], tally: &Tally) -> Result<()> {
    if let Some(key) = session.cascades(table)?.first() {
        return Err(Error::Fatal(format!(
            "`replace` would delete or change rows in another table through the foreign key {key}; update the rows with \
             `upsert` (--upsert KEY) instead"
        )));
    }

    match session.heirs(table)? {
        Heirs::None => {}
        Heirs::Separate => {
            tally.warn(
                "other tables inherit from this table; their rows are kept, and still appear in queries that don't use ONLY",
            );
        }
        Heirs::BehindTrigger(trigger) => {
            return Err(Error::Fatal(format!(
                "`replace` doesn't empty this table's child tables, and the trigger {trigger} may route the new rows \
                 to those tables; use `replace` on each child table separately, or empty the child tables yourself and \
                 load without `replace`"
            )));
        }
    }
    Ok(())
}

/// `TRUNCATE` would commit in MySQL, and block the readers in PostgreSQL.
pub(super) fn delete_rows(session: &mut dyn Session, table: &[String]) -> Result<()> {
    let own_rows = session.own_rows(table)?;
    session.execute(&format!("DELETE FROM {own_rows}"))
}
