//! The statements of an upsert. They hold the rows as arrays or literals: `COPY` can't update, and a temporary table would
//! need another privilege.

use super::{Postgres, literal};
use crate::database::{Session, Target};
use crate::error::{Error, Result};
use crate::row::Row;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};

/// What decides which statement can be used for a table.
pub(super) struct Table {
    /// For each column that has one, a type to which a cast from text works exactly like a literal.
    casts: BTreeMap<String, String>,
    /// Whether a trigger could notice an update that changes nothing. Partitions and the tables behind a view may have one.
    may_have_triggers: bool,
}

impl Table {
    fn of(session: &mut Postgres, quoted: &str) -> Result<Arc<Self>> {
        if let Some(known) = session.upsert_tables.get(quoted) {
            return Ok(known.clone());
        }
        let class = format!("{}::regclass", literal(quoted));

        // A cast to `varchar(3)`, or to a domain over it, would truncate. So the cast is to the base type without its
        // modifier, and the insert checks the rest. An interval is the exception: its modifier decides what `1` means.
        let types = session.texts(&format!(
            "WITH RECURSIVE columns(name, id, modifier) AS ( \
                 SELECT attname, atttypid, atttypmod FROM pg_attribute WHERE attrelid = {class} AND attnum > 0 \
                 UNION ALL SELECT name, typbasetype, typtypmod FROM columns JOIN pg_type ON pg_type.oid = id AND typtype = 'd') \
             SELECT name, format_type(id, -1) FROM columns JOIN pg_type ON pg_type.oid = id \
             WHERE typtype <> 'd' AND (typname NOT IN ('interval', '_interval') OR modifier < 0) \
                 AND (typnamespace = 'pg_catalog'::regnamespace OR typtype = 'e' AND has_schema_privilege(typnamespace, 'USAGE'))"
        ))?;
        let casts = types.as_chunks().0.iter().map(|[name, cast]| (name.clone(), cast.clone())).collect();

        let may_have_triggers = session.has_rows(&format!(
            "pg_class WHERE oid = {class} \
             AND (relkind <> 'r' OR EXISTS (SELECT 1 FROM pg_trigger WHERE tgrelid = {class} AND NOT tgisinternal))"
        ))?;

        let table = Arc::new(Self { casts, may_have_triggers });
        session.upsert_tables.insert(quoted.to_owned(), table.clone());
        Ok(table)
    }

    /// Returns a query whose parameters are one array for each column. The server reads these several times faster than
    /// literals.
    fn query_of_arrays(&self, target: &Target) -> Option<String> {
        let (mut values, mut parameters) = (Vec::new(), Vec::new());
        for (number, column) in (1..).zip(&target.columns) {
            values.push(format!("c{number}::{}", self.casts.get(&column.name)?));
            parameters.push(format!("unnest(${number}) AS c{number}"));
        }
        Some(format!("SELECT {} FROM (SELECT {}) AS relais_batch", values.join(", "), parameters.join(", ")))
    }

    /// Returns a condition that skips unchanged rows. It compares bytes, because `=` takes `1.0` for `1.00`.
    fn only_changes(&self, target: &Target) -> String {
        if self.may_have_triggers || target.updated.is_empty() {
            return String::new();
        }
        let row_of = |alias: &str| joined(&target.updated, ", ", |name| format!("{alias}.{name}"));
        format!(" WHERE record_image_ne(ROW({}), ROW({}))", row_of("relais_stored"), row_of("excluded"))
    }
}

pub(super) fn insert_or_update(session: &mut Postgres, target: &Target, rows: &[Row]) -> Result<()> {
    let table = Table::of(session, &target.table)?;
    let names: Vec<String> = target.columns.iter().map(|column| session.quote(&column.name)).collect();
    let statement = |source: &str| {
        let (columns, on_conflict, condition) = (names.join(", "), target.on_conflict(), table.only_changes(target));
        format!(
            "INSERT INTO {} AS relais_stored ({columns}) OVERRIDING SYSTEM VALUE {source}{on_conflict}{condition}",
            target.table
        )
    };

    let result = if let Some(query) = table.query_of_arrays(target) {
        rows.iter().try_for_each(check_text)?;
        let array = |at: usize| rows.iter().map(|row| row.value(at)).collect::<Vec<_>>();
        let arrays: Vec<_> = (0..names.len()).map(array).collect();
        let parameters: Vec<_> = arrays.iter().map(|array| (array as &(dyn ToSql + Sync), Type::TEXT_ARRAY)).collect();
        session.driver.run(session.client.query_typed(&statement(&query), &parameters)).map(drop)
    } else {
        let values = rows.iter().map(literals).collect::<Result<Vec<_>>>()?.join("),(");
        session.driver.run(session.client.batch_execute(&statement(&format!("VALUES ({values})"))))
    };

    match result {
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
    check_text(row)?;
    let value = |value: Option<&str>| value.map_or_else(|| "NULL".to_owned(), literal);
    Ok(row.values().map(value).collect::<Vec<_>>().join(","))
}

fn check_text(row: &Row) -> Result<()> {
    if row.values().flatten().any(|value| value.contains('\0')) {
        return Err(Error::BadRow("a text value contains a NUL character, which PostgreSQL can't store".to_owned()));
    }
    Ok(())
}
