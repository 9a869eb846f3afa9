//! The tables in which loads keep their own records, in the schema of the table that is loaded.

use crate::database::Session;
use crate::error::{Error, Result};
use relais_formats::statement::Dialect;

/// Creates such a table if it is missing, and returns its quoted name. In MySQL, that would commit a transaction.
pub(super) fn prepare(session: &mut dyn Session, beside: &[String], name: &str, columns: &str) -> Result<String> {
    let names = in_schema_of(beside, name);
    let table = session.quote_table(&names);
    if session.describe_target(&names).is_ok() {
        return Ok(table);
    }
    let statement = match session.dialect() {
        Dialect::Mssql => format!("CREATE TABLE {table} ({})", in_sql_server(columns)),
        _ => format!("CREATE TABLE IF NOT EXISTS {table} ({columns})"),
    };
    // Another job may create it at the same time.
    match (session.execute(&statement), session.describe_target(&names)) {
        (_, Ok(_)) => Ok(table),
        (Err(Error::Fatal(why)), _) => Err(Error::Fatal(format!(
            "the bookkeeping table {name} is required for loading data, but it couldn't be created: {why}. \
             A database administrator can create it with: {statement}"
        ))),
        (Err(error), _) | (_, Err(error)) => Err(error),
    }
}

/// Like [`prepare`], but a dry run creates nothing. It gets `None` if the table is missing.
pub(super) fn prepare_unless_dry(
    session: &mut dyn Session,
    beside: &[String],
    name: &str,
    columns: &str,
    writes: bool,
) -> Result<Option<String>> {
    if !writes && session.describe_target(&in_schema_of(beside, name)).is_err() {
        return Ok(None);
    }
    prepare(session, beside, name, columns).map(Some)
}

/// There, `file` is a reserved word, a `timestamp` is a counter, and `text` is obsolete.
fn in_sql_server(columns: &str) -> String {
    let translate = |word| match word {
        "file" => "[file]",
        "timestamp" => "datetime2",
        "text" => "nvarchar(max)",
        _ => word,
    };
    columns.split(' ').map(translate).collect::<Vec<_>>().join(" ")
}

fn in_schema_of(table: &[String], name: &str) -> Vec<String> {
    [&table[..table.len() - 1], &[name.to_owned()]].concat()
}

/// Returns a literal that each database reads alike.
pub(super) fn literal(text: &str) -> String {
    format!("'{}'", text.replace(|c: char| !c.is_ascii() || c.is_control() || matches!(c, '\'' | '\\'), "_"))
}
