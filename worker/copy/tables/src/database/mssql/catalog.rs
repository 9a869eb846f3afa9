//! Asks SQL Server about tables and queries. Each table is named with its quotes.

use super::client::Client;
use super::decode;
use super::types::Definition;
use crate::error::{Error, Result};
use crate::row::Row;
use std::collections::{BTreeMap, BTreeSet};

/// The values of a row of the catalog, by name. Older servers lack some of them.
struct Facts(BTreeMap<String, String>);

impl Facts {
    fn of(sent: &tiberius::Row) -> Self {
        let mut row = Row::default();
        decode::row(sent, &mut row);
        let named = sent.columns().iter().zip(row.values());
        Self(named.filter_map(|(column, value)| Some((column.name().to_owned(), value?.to_owned()))).collect())
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    fn is_any_set(&self, names: &[&str]) -> bool {
        names.iter().any(|name| !matches!(self.text(name), None | Some("0" | "false")))
    }

    fn number<T: std::str::FromStr>(&self, name: &str) -> Result<T> {
        let number = self.text(name).and_then(|text| text.parse().ok());
        number.ok_or_else(|| {
            Error::Fatal(format!("the server didn't report a column's {name}; cast the column in a query"))
        })
    }

    fn definition(&self, position: usize) -> Result<Definition> {
        let name = decode::column_name(self.text("name").unwrap_or_default(), position)?;
        let declared = self.text("system_type_name").or(self.text("user_type_name")).unwrap_or("an unknown type");
        let type_name = declared.split_once('(').map_or(declared, |(name, _)| name);

        let has_digits = matches!(type_name, "decimal" | "numeric" | "time" | "datetime2" | "datetimeoffset");
        let (precision, scale) = if has_digits { (self.number("precision")?, self.number("scale")?) } else { (0, 0) };

        let mut definition = Definition::new(&name, type_name, precision, scale);
        definition.collation = self.text("collation_name").map(str::to_owned);
        if matches!(type_name, "nchar" | "nvarchar" | "binary") && self.text("max_length").is_some() {
            // The length of `max` is -1.
            definition.max_bytes = self.number::<i32>("max_length")?.try_into().ok();
        }
        definition.is_identity = self.is_any_set(&["is_identity", "is_identity_column"]);
        definition.is_generated |=
            self.is_any_set(&["is_computed", "is_computed_column", "generated_always_type", "is_column_set"]);
        definition.is_masked = self.is_any_set(&["is_masked"]);
        Ok(definition)
    }
}

fn definitions(client: &mut Client, query: &str, subject: &str) -> Result<Vec<Definition>> {
    let rows = client.rows(query, &[&subject])?;
    rows.iter().zip(1..).map(|(row, position)| Facts::of(row).definition(position)).collect()
}

pub(super) fn of_query(client: &mut Client, query: &str) -> Result<Vec<Definition>> {
    definitions(client, "EXEC sp_describe_first_result_set @P1", query)
}

/// Also returns the columns that `*` leaves out, such as the hidden period of a temporal table.
pub(super) fn of_table(client: &mut Client, table: &str) -> Result<Vec<Definition>> {
    let query = "SELECT *, TYPE_NAME(system_type_id) AS system_type_name, TYPE_NAME(user_type_id) AS user_type_name \
        FROM sys.columns WHERE object_id = OBJECT_ID(@P1) ORDER BY column_id";
    let columns = definitions(client, query, table)?;
    if !columns.is_empty() {
        return Ok(columns);
    }

    // It is a synonym, or else the server says what is wrong.
    client.execute(&format!("SELECT TOP 0 * FROM {table}"))?;
    of_query(client, &format!("SELECT * FROM {table}"))
}

/// Rejects a table of which the server may hide data from this user. A query exports whatever the user can see.
pub(super) fn reject_hidden_data(client: &mut Client, table: &str, columns: &[Definition]) -> Result<()> {
    if columns.iter().any(|column| column.is_masked)
        && client.number::<u8>("SELECT HAS_PERMS_BY_NAME(QUOTENAME(DB_NAME()), 'DATABASE', 'UNMASK')")? == 0
    {
        let why = "the table has masked columns, so the export would contain masked values; grant the UNMASK permission, \
            or export a query if that is intended";
        return Err(Error::Fatal(why.to_owned()));
    }

    let filters = "IF OBJECT_ID('sys.security_predicates') IS NOT NULL \
        SELECT 1 FROM sys.security_predicates f JOIN sys.security_policies p ON p.object_id = f.object_id \
        WHERE f.target_object_id = OBJECT_ID(@P1) AND f.predicate_type = 0 AND p.is_enabled = 1";
    if !client.rows(filters, &[&table])?.is_empty() {
        let why = "row-level security filters this table, so rows may be missing; if that is intended, export a query instead";
        return Err(Error::Fatal(why.to_owned()));
    }
    Ok(())
}

pub(super) fn cascades(client: &mut Client, table: &str) -> Result<Vec<String>> {
    let query = "SELECT CONCAT(name, ' of ', OBJECT_NAME(parent_object_id)) FROM sys.foreign_keys \
        WHERE referenced_object_id = OBJECT_ID(@P1) AND parent_object_id <> referenced_object_id \
        AND delete_referential_action <> 0 AND is_disabled = 0";
    let keys: Vec<String> = client.values(query, &[&table])?.into_iter().flatten().collect();

    // The catalog hides the keys of tables on which the user has no right, but they cascade all the same.
    let may_hide_keys = "SELECT 1 WHERE OBJECT_ID(@P1, 'U') IS NULL \
        OR (OBJECTPROPERTY(OBJECT_ID(@P1), 'TableHasForeignRef') = 1 \
        AND HAS_PERMS_BY_NAME(QUOTENAME(DB_NAME()), 'DATABASE', 'VIEW DEFINITION') = 0)";
    if keys.is_empty() && !client.rows(may_hide_keys, &[&table])?.is_empty() {
        return Err(Error::Fatal(
            "`replace` can't tell whether its deletes would cascade to another table; specify a table rather than a \
             view or synonym, and grant the user VIEW DEFINITION on the database"
                .to_owned(),
        ));
    }
    Ok(keys)
}

pub(super) fn ignores_duplicates(client: &mut Client, table: &str) -> Result<bool> {
    let query = "SELECT 1 FROM sys.indexes WHERE object_id = OBJECT_ID(@P1) AND ignore_dup_key = 1";
    Ok(!client.rows(query, &[&table])?.is_empty())
}

/// Returns the columns of each unique index that covers all rows.
pub(super) fn unique_keys(client: &mut Client, table: &str) -> Result<Vec<BTreeSet<String>>> {
    let query = "SELECT i.index_id, c.name FROM sys.indexes i \
        JOIN sys.index_columns k ON k.object_id = i.object_id AND k.index_id = i.index_id \
        JOIN sys.columns c ON c.object_id = k.object_id AND c.column_id = k.column_id \
        WHERE i.object_id = OBJECT_ID(@P1) AND i.is_unique = 1 AND i.has_filter = 0 AND i.is_disabled = 0 \
        AND k.key_ordinal > 0";

    let mut indexes: BTreeMap<Option<String>, BTreeSet<String>> = BTreeMap::new();
    for [index, column] in client.values(query, &[&table])?.as_chunks().0 {
        indexes.entry(index.clone()).or_default().extend(column.clone());
    }
    Ok(indexes.into_values().collect())
}

pub(super) fn primary_key(client: &mut Client, table: &str) -> Result<Vec<String>> {
    let query = "SELECT COL_NAME(k.object_id, k.column_id) FROM sys.indexes i \
        JOIN sys.index_columns k ON k.object_id = i.object_id AND k.index_id = i.index_id \
        WHERE i.object_id = OBJECT_ID(@P1) AND i.is_primary_key = 1 AND k.key_ordinal > 0";
    Ok(client.values(query, &[&table])?.into_iter().flatten().collect())
}
