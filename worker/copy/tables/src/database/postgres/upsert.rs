//! The statements of an upsert. They hold the rows as literals: `COPY` can't update, and a temporary table would need
//! another privilege.

use super::{Postgres, literal};
use crate::database::{Session, Target};
use crate::error::{Error, Result};
use crate::row::Row;
use std::collections::BTreeSet;
use tokio_postgres::error::SqlState;

pub(super) fn insert_or_update(session: &mut Postgres, target: &Target, rows: &[Row]) -> Result<()> {
    let values = rows.iter().map(literals).collect::<Result<Vec<_>>>()?.join("),(");
    let sql = format!("INSERT INTO {} OVERRIDING SYSTEM VALUE VALUES ({values}){}", target.sql, target.on_conflict());

    match session.driver.run(session.client.batch_execute(&sql)) {
        // Two rows have one key. The halves of the batch then go in one after the other, and the later row wins.
        Err(error) if error.code() == Some(&SqlState::CARDINALITY_VIOLATION) => {
            Err(Error::BadRow(Error::from(error).to_string()))
        }
        result => Ok(result?),
    }
}

/// See [`Session::update_known`].
pub(super) fn update_known(
    session: &mut Postgres,
    table: &str,
    target: &Target,
    rows: &[Row],
) -> Result<BTreeSet<usize>> {
    let names: Vec<String> = target.columns.iter().map(|column| session.quote(&column.name)).collect();
    let columns = names.join(", ");
    let key = target.key.join(", ");

    // An update alone would accept a key without a unique index. The plan of an upsert does not.
    session.execute(&format!(
        "EXPLAIN INSERT INTO {} OVERRIDING SYSTEM VALUE SELECT {columns} FROM {table} ON CONFLICT ({key}) DO NOTHING",
        target.sql
    ))?;

    // A first row of NULLs gives the literals the types of their columns.
    let typed_nulls = joined(&names, ", ", |name| format!("(SELECT {name} FROM {table} WHERE false)"));
    let mut values = format!("(NULL, {typed_nulls})");
    for (position, row) in rows.iter().enumerate() {
        values += &format!(",({position},{})", literals(row)?);
    }

    let known_keys = if target.updated.is_empty() {
        format!("SELECT {key} FROM {table} JOIN relais_batch USING ({key})")
    } else {
        let changes = joined(&target.updated, ", ", |name| format!("{name} = latest.{name}"));
        let has_key = joined(&target.key, " AND ", |name| format!("stored.{name} = latest.{name}"));
        let returned = joined(&target.key, ", ", |name| format!("latest.{name}"));
        format!(
            "UPDATE {table} AS stored SET {changes} \
             FROM (SELECT DISTINCT ON ({key}) * FROM relais_batch ORDER BY {key}, relais_position DESC) AS latest \
             WHERE {has_key} RETURNING {returned}"
        )
    };

    // This `IN` uses a hash table. A join would be a nested loop whenever the planner expects few known keys.
    let positions = session.texts(&format!(
        "WITH relais_batch (relais_position, {columns}) AS (VALUES {values}), relais_known AS ({known_keys}) \
         SELECT CASE WHEN ({key}) IN (TABLE relais_known) THEN relais_position END FROM relais_batch"
    ))?;
    Ok(positions.iter().filter_map(|position| position.parse().ok()).collect())
}

fn joined(names: &[String], separator: &str, write: impl Fn(&String) -> String) -> String {
    names.iter().map(write).collect::<Vec<_>>().join(separator)
}

/// Returns the values of a row, with commas between them.
fn literals(row: &Row) -> Result<String> {
    let value = |value: Option<&str>| value.map_or_else(|| "NULL".to_owned(), literal);
    let values = row.values().map(value).collect::<Vec<_>>().join(",");
    if values.contains('\0') {
        return Err(Error::BadRow("a text value contains a NUL character, which PostgreSQL can't store".to_owned()));
    }
    Ok(values)
}
