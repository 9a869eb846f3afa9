//! Selects new rows by a `rowversion` of SQL Server. A mark is that counter as a decimal number.
//!
//! A row gets its version when it is written, and can commit after rows with higher ones. So a run stops below the lowest
//! version that is still uncommitted.

use super::since::{RowRange, Since};
use crate::database::Session;
use crate::error::{Error, Result};
use crate::selection::Selection;

impl Selection {
    /// Limits the selection to the new rows. `column` is quoted, and `first_open` is that lowest version.
    pub(super) fn keep_new_versions(
        &mut self,
        session: &mut dyn Session,
        column: &str,
        since: &Since,
        first_open: u64,
    ) -> Result<RowRange> {
        if since.lookback.is_some() {
            return Err(Error::Fatal(
                "a cursor on a rowversion column never misses rows that are committed late; remove `lookback`"
                    .to_owned(),
            ));
        }
        let after = since.after.map(parse).transpose()?;
        if after.is_some_and(|after| after >= first_open) {
            return Err(Error::Fatal(
                "the cursor is ahead of the database's latest row version, so new rows would be missed; if the \
                 database was restored or replaced, reset the cursor with `relais cursors reset`"
                    .to_owned(),
            ));
        }

        let number = format!("CAST({column} AS bigint)");
        if let Some(after) = after {
            self.require(format!("{column} > {}", literal(after)));
        }
        let highest_of_all = session.values(&self.select(&format!("max({number})"), None))?.pop().flatten();
        let highest_of_all = highest_of_all.as_deref().map(parse).transpose()?;
        let last_given = session.values("SELECT CAST(@@DBTS AS bigint)")?.pop().flatten();
        if highest_of_all > last_given.as_deref().map(parse).transpose()? {
            let why = "the row versions come from a different database; point the connection at that database";
            return Err(Error::Fatal(why.to_owned()));
        }

        let last_committed = first_open.saturating_sub(1);
        let to = highest_of_all.map(|highest| highest.min(last_committed)).or(after);
        // A row of an outer join can lack a version.
        self.require(format!("{column} <= {} OR {column} IS NULL", literal(to.unwrap_or(0))));
        Ok(RowRange { from: since.after.map(str::to_owned), to: to.map(|to| to.to_string()), ..RowRange::default() })
    }
}

/// Also takes the forms in which SQL Server's tools and an export show a version.
fn parse(mark: &str) -> Result<u64> {
    let version = match mark.strip_prefix("0x").or_else(|| mark.strip_prefix("\\x")) {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => mark.parse(),
    };
    version
        .map_err(|_| Error::Fatal(format!("\"{mark:.60}\" is not a valid row version; use a value like 2001 or 0x7D1")))
}

/// Compared with a number, the column would be converted, and its index would not be used.
fn literal(version: u64) -> String {
    format!("CAST(0x{version:016x} AS rowversion)")
}
