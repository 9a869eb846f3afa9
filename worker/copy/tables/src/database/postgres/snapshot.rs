//! Takes the snapshot of an export, and finds out which transactions it won't include.

use super::Postgres;
use crate::database::{OpenTransactions, Session};
use crate::error::{Error, Result};
use relais_formats::Relation;
use std::time::Duration;

/// A transaction that outlasts all of these pauses may be an old one.
const PAUSES_MS: [u64; 6] = [10, 20, 50, 120, 300, 500];

/// The tables and views that this session has locked and may lock explicitly.
const LOCKED: &str = "SELECT format('%I.%I', nspname, relname) FROM pg_locks \
    JOIN pg_class ON pg_class.oid = relation JOIN pg_namespace ON pg_namespace.oid = relnamespace \
    WHERE pid = pg_backend_pid() AND relkind IN ('r', 'p', 'v') AND nspname NOT IN ('pg_catalog', 'information_schema') \
    AND has_schema_privilege(relnamespace, 'USAGE') AND has_table_privilege(pg_class.oid, 'SELECT') ORDER BY relation";

/// Begins a transaction that takes its locks before its snapshot.
///
/// A query does the opposite. If it then waits for a `TRUNCATE` and the inserts that follow it, its snapshot shows neither the old
/// rows nor the new ones.
pub(super) fn begin(session: &mut Postgres, relation: &Relation) -> Result<()> {
    let begin = format!("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; {}", session.settings());
    let query = match relation {
        Relation::Table(table) => format!("SELECT * FROM {}", session.quote_table(table)),
        Relation::Query(query) => query.clone(),
    };

    // Preparing a query locks all that it reads. If it is invalid, the export reports that.
    session.execute(&begin)?;
    let is_valid = session.driver.run(session.client.prepare(&query)).is_ok();
    let tables = if is_valid { session.texts(LOCKED)? } else { Vec::new() };
    session.execute(&format!("ROLLBACK; {begin}"))?;
    if tables.is_empty() {
        return Ok(());
    }
    session.execute(&format!("LOCK TABLE {} IN ACCESS SHARE MODE", tables.join(", ")))
}

/// Other users' start times are hidden, so this waits a moment to see which transactions stay open.
pub(super) fn open_transactions(session: &mut Postgres) -> Result<OpenTransactions> {
    let (mut oldest, horizon) = bounds(session)?;
    for pause in PAUSES_MS {
        if oldest < horizon {
            std::thread::sleep(Duration::from_millis(pause));
            (oldest, _) = bounds(session)?;
        }
    }
    Ok(OpenTransactions { oldest: (oldest < horizon).then_some(oldest), horizon })
}

/// Returns the id of the oldest open transaction, and the id after that of the newest finished one.
fn bounds(session: &mut Postgres) -> Result<(u64, u64)> {
    let query = "SELECT txid_snapshot_xmin(now), txid_snapshot_xmax(now) FROM txid_current_snapshot() AS now";
    match session.texts(query)?.iter().filter_map(|id| id.parse().ok()).collect::<Vec<u64>>()[..] {
        [oldest, horizon] => Ok((oldest, horizon)),
        _ => Err(Error::Failed("the server didn't describe its snapshot; retry the job".to_owned())),
    }
}
