//! Loads a batch of rows: in bulk into a temporary table, and from there by an ordinary `UPDATE` and `INSERT`.
//!
//! So constraints, triggers and defaults work as they do for an application. Each statement is a request of its own,
//! because the server goes on with a batch after most errors.

use super::client::Client;
use super::types::{Definition, SqlType};
use super::{encode, quote};
use crate::database::Target;
use crate::error::{Error, Result};
use crate::row::Row;
use tiberius::{ColumnData, TokenRow};

/// The driver's bulk insert takes 65,535 bytes in a value, and a text can double its size in UTF-16.
const BULK_VALUE_BYTES_MAX: usize = 32_000;

/// The columns of each temporary table of the session. The files of one load can have different ones.
#[derive(Default)]
pub(super) struct Stages(Vec<String>);

impl Stages {
    /// Returns the name of an empty one.
    fn prepare(&mut self, client: &mut Client, fields: &[Field]) -> Result<String> {
        let columns =
            joined(fields, ", ", |field| format!("{} {} NULL", field.staged, encode::staged_type(&field.column.kind)));
        let number = self.0.iter().position(|known| *known == columns).unwrap_or(self.0.len());
        let name = format!("#relais_rows{number}");

        // A rollback to a savepoint may have removed the table.
        client.execute(&format!(
            "IF OBJECT_ID('tempdb..{name}') IS NULL CREATE TABLE {name} (ordinal bigint NULL, {columns})"
        ))?;
        client.execute(&format!("TRUNCATE TABLE {name}"))?;
        if number == self.0.len() {
            self.0.push(columns);
        }
        Ok(name)
    }
}

/// A column that gets values.
struct Field<'a> {
    column: &'a Definition,
    quoted: String,
    /// Its name in the temporary table.
    staged: String,
    is_key: bool,
}

impl Field<'_> {
    fn value(&self) -> String {
        encode::converted(self.column, &format!("staged.{}", self.staged))
    }

    fn equation(&self) -> String {
        format!("known.{} = {}", self.quoted, self.value())
    }

    fn encode<'a>(&self, text: Option<&'a str>) -> Result<ColumnData<'a>> {
        let Definition { name, kind, type_name, collation, .. } = self.column;
        let Some(text) = text else { return Ok(encode::null(kind)) };

        // The key of a created table promises to keep different texts apart.
        let is_exact_key = self.is_key && collation.as_ref().is_some_and(|name| name.to_lowercase().ends_with("_bin2"));
        if is_exact_key && type_name == "nvarchar" && text.ends_with(' ') {
            return Err(Error::bad_value(
                name,
                text,
                "ends in a space, so SQL Server would treat it as equal to the same \
                key without the space",
            ));
        }
        encode::value(text, kind).and_then(|value| encode::sized(value, self.column.max_bytes)).ok_or_else(|| {
            Error::bad_value(name, text, &format!("is out of range or too long for the type {type_name}"))
        })
    }
}

fn joined<T>(items: impl IntoIterator<Item = T>, between: &str, text: impl Fn(T) -> String) -> String {
    items.into_iter().map(text).collect::<Vec<_>>().join(between)
}

fn fields<'a>(definitions: &'a [Definition], target: &Target) -> Result<Vec<Field<'a>>> {
    let mut fields = Vec::new();
    for (index, wanted) in target.columns.iter().enumerate() {
        let quoted = quote(&wanted.name);
        let Some(column) = definitions.iter().find(|column| column.name == wanted.name) else {
            return Err(Error::Fatal(format!("{} has no column {quoted}; add it", target.table)));
        };

        if column.kind == SqlType::Unsupported {
            return Err(column.unsupported("exclude it with `columns`"));
        }
        let is_key = target.key.contains(&quoted);
        if column.is_identity && !target.key.is_empty() && !is_key {
            return Err(Error::Fatal(format!(
                "SQL Server can't update the identity column {quoted}; exclude it with `columns`, or make it the key"
            )));
        }
        fields.push(Field { column, quoted, staged: format!("c{index}"), is_key });
    }
    Ok(fields)
}

/// Inserts or updates rows. Call it in a transaction.
pub(super) fn rows(
    client: &mut Client,
    stages: &mut Stages,
    definitions: &[Definition],
    target: &Target,
    rows: &[Row],
) -> Result<()> {
    let fields = fields(definitions, target)?;
    let encode_row = |row| Row::values(row).zip(&fields).map(|(text, field)| field.encode(text)).collect();
    let values: Vec<Vec<ColumnData>> = rows.iter().map(encode_row).collect::<Result<_>>()?;

    let stage = stages.prepare(client, &fields)?;
    let mut batch = Batch { client, target, fields: &fields, stage };
    let written = batch.send(values).and_then(|()| batch.check_texts(rows)).and_then(|()| batch.write());

    // Without its transaction, the rest of the load would be committed row by row.
    match written {
        Err(Error::BadRow(why)) if client.number::<i8>("SELECT XACT_STATE()")? != 1 => Err(Error::Fatal(format!(
            "{why}; this error aborted the transaction (as errors in triggers do), so the row can't be skipped as a \
             bad row, and nothing was loaded; correct the row"
        ))),
        written => written,
    }
}

struct Batch<'a> {
    client: &'a mut Client,
    target: &'a Target,
    fields: &'a [Field<'a>],
    stage: String,
}

impl Batch<'_> {
    fn send(&mut self, values: Vec<Vec<ColumnData>>) -> Result<()> {
        let mut rows = Vec::with_capacity(values.len());
        let mut long_values = Vec::new();
        for (ordinal, of_row) in (0..).zip(values) {
            let mut row = TokenRow::with_capacity(1 + of_row.len());
            row.push(ColumnData::I64(Some(ordinal)));
            for (field, value) in self.fields.iter().zip(of_row) {
                if length_of(&value) > BULK_VALUE_BYTES_MAX {
                    row.push(encode::null(&field.column.kind));
                    long_values.push((ordinal, field, value));
                } else {
                    row.push(value);
                }
            }
            rows.push(row);
        }

        self.client.bulk_insert(&self.stage, rows)?;
        for (ordinal, field, value) in long_values {
            let update = format!("UPDATE {} SET {} = @P1 WHERE ordinal = @P2", self.stage, field.staged);
            self.client.rows(&update, &[&value, &ordinal])?;
        }
        Ok(())
    }

    fn check_texts(&mut self, rows: &[Row]) -> Result<()> {
        for (index, field) in self.fields.iter().enumerate() {
            let texts = || rows.iter().map(|row| row.value(index));
            match field.column.kind {
                SqlType::Text { is_unicode: false } if !texts().flatten().all(str::is_ascii) => {
                    self.check_code_page(field, texts())?;
                }
                SqlType::Xml => self.check_xml(field)?,
                _ => {}
            }
        }
        Ok(())
    }

    /// The server would store `?` or a similar letter for a character that a code page lacks.
    fn check_code_page<'a>(&mut self, field: &Field, texts: impl Iterator<Item = Option<&'a str>>) -> Result<()> {
        let converted = field.column.readable(field.value());
        let query = format!("SELECT {converted} FROM {} AS staged ORDER BY staged.ordinal", self.stage);

        for (text, stored) in texts.zip(self.client.values(&query, &[])?) {
            if text != stored.as_deref() {
                let problem =
                    "contains a character that isn't in the column's code page (change the column to nvarchar)";
                return Err(Error::bad_value(&field.column.name, text.unwrap_or_default(), problem));
            }
        }
        Ok(())
    }

    /// Broken XML would end the transaction.
    fn check_xml(&mut self, field: &Field) -> Result<()> {
        let (text, stage) = (&field.staged, &self.stage);
        let query =
            format!("SELECT TOP 1 {text} FROM {stage} WHERE {text} IS NOT NULL AND TRY_CAST({text} AS xml) IS NULL");
        match self.client.values(&query, &[])?.pop().flatten() {
            Some(broken) => Err(Error::bad_value(&field.column.name, &broken, "is not valid XML")),
            None => Ok(()),
        }
    }

    fn write(&mut self) -> Result<()> {
        let Self { stage, target: Target { table, .. }, .. } = self;
        let (key, others): (Vec<&Field>, Vec<&Field>) = self.fields.iter().partition(|field| field.is_key);
        if key.is_empty() {
            let all = format!("{stage} AS staged");
            return self.insert(&all);
        }

        // Of several rows with one key, the last counts.
        let key_values = joined(key.iter().copied(), ", ", Field::value);
        let last_rows = format!("SELECT max(ordinal) FROM {stage} AS staged GROUP BY {key_values}");
        let latest = format!("(SELECT * FROM {stage} WHERE ordinal IN ({last_rows})) AS staged");
        let has_key = joined(key, " AND ", Field::equation);
        let new_rows = format!("{latest} WHERE NOT EXISTS (SELECT 1 FROM {table} AS known WHERE {has_key})");

        if !others.is_empty() {
            let changes = joined(others, ", ", |field| format!("{} = {}", field.quoted, field.value()));
            let update = format!("UPDATE known SET {changes} FROM {table} AS known JOIN {latest} ON {has_key}");
            self.client.query_aloud(&update, &[], |_| Ok(()))?;
        }
        self.insert(&new_rows).map_err(Error::of_new_key)
    }

    fn insert(&mut self, source: &str) -> Result<()> {
        let Target { table, sql: table_with_columns, .. } = self.target;
        let values = joined(self.fields, ", ", Field::value);
        // The order gives the rows their identities as they stand in the file.
        let insert = format!("INSERT INTO {table_with_columns} SELECT {values} FROM {source} ORDER BY staged.ordinal");
        let Some(identity) = self.fields.iter().find(|field| field.column.is_identity) else {
            return self.client.query_aloud(&insert, &[], |_| Ok(()));
        };

        // The file's values stay, because other tables refer to them. The server then continues after the highest.
        self.client.execute(&format!("SET IDENTITY_INSERT {table} ON")).map_err(|error| match error {
            Error::Fatal(why) => Error::Fatal(format!(
                "{why}; loading the identity column {} requires the ALTER permission, so grant that or exclude the column \
                 with `columns`",
                identity.quoted
            )),
            other => other,
        })?;
        let inserted = self.client.query_aloud(&insert, &[], |_| Ok(()));
        inserted.and(self.client.execute(&format!("SET IDENTITY_INSERT {table} OFF")))
    }
}

fn length_of(value: &ColumnData) -> usize {
    match value {
        ColumnData::String(Some(text)) => text.len(),
        ColumnData::Binary(Some(bytes)) => bytes.len(),
        _ => 0,
    }
}
