//! SQLite. Any column can hold any value, so the values decide where the declared type says too little.

mod statements;

use super::{Session, Target};
use crate::error::{Error, Result};
use crate::row::{self, Column, Guard, Row, Type};
use relais_formats::Relation;
use relais_formats::statement::Dialect;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, ErrorCode, OpenFlags, Statement};
use std::collections::BTreeSet;
use std::time::Duration;

/// A float holds each whole number up to this one.
const EXACT_MAX: i64 = 1 << 53;

pub(super) struct Sqlite(Connection);

impl Sqlite {
    pub(super) fn open(path: &str, timeout: Duration) -> Result<Self> {
        // A reader may have to roll back the journal of a lost writer. A protected file is opened for reading.
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let connection = Connection::open_with_flags(path, flags)?;
        connection.busy_timeout(timeout)?;
        let mut session = Self(connection);
        session.execute("SELECT count(*) FROM sqlite_schema")?;
        Ok(session)
    }

    /// Runs a query about a table. Its parameters are the name and the schema.
    fn names(&self, query: &str, table: &[String]) -> Result<Vec<String>> {
        let (mut statement, schema) =
            (self.0.prepare(query)?, table.iter().rev().nth(1).map_or("main", String::as_str));
        let names = statement.query_map((table.last(), schema), |row| row.get(0))?;
        Ok(names.collect::<rusqlite::Result<_>>()?)
    }

    fn declared(&self, query: &str) -> Result<Vec<Column>> {
        let column = |column: rusqlite::Column| Column {
            name: column.name().to_owned(),
            kind: affinity(column.decl_type().unwrap_or_default()),
        };
        Ok(self.0.prepare(query)?.columns().map(column).collect())
    }
}

impl Session for Sqlite {
    fn dialect(&self) -> Dialect {
        Dialect::Sqlite
    }

    fn execute(&mut self, sql: &str) -> Result<()> {
        self.0.prepare(sql)?.raw_query().next()?;
        Ok(())
    }

    fn describe(&mut self, query: &str) -> Result<Vec<Column>> {
        let mut columns = self.declared(query)?;
        let is_open = |index: &usize| matches!(columns[*index].kind, Type::Other(_) | Type::Bytes);
        let mut open: Vec<_> = (0..columns.len()).filter(is_open).map(|index| (index, Seen::default())).collect();
        if !open.is_empty() {
            let mut statement = self.0.prepare(query)?;
            let mut rows = statement.raw_query();
            while let Some(values) = rows.next()? {
                for (index, seen) in &mut open {
                    seen.add(values.get_ref(*index)?);
                }
            }
        }
        for (index, seen) in open {
            columns[index].kind = seen.kind(&columns[index].kind);
        }
        Ok(columns)
    }

    fn begin_reading(&mut self, _: &Relation) -> Result<()> {
        Ok(self.0.execute_batch("PRAGMA query_only = ON; BEGIN")?)
    }

    fn read(&mut self, query: &str, columns: &[Column], each: &mut dyn FnMut(&Row) -> Result<()>) -> Result<()> {
        let mut statement = self.0.prepare(query)?;
        let (mut rows, mut row) = (statement.raw_query(), Row::default());
        while let Some(values) = rows.next()? {
            row.clear();
            for (index, column) in columns.iter().enumerate() {
                match values.get_ref(index)? {
                    ValueRef::Null => row.push_null(),
                    ValueRef::Integer(number) => row.push_display(number),
                    ValueRef::Real(number) => row.push_float(number),
                    ValueRef::Blob(bytes) if column.kind != Type::Text => row.push_bytes(bytes),
                    ValueRef::Text(bytes) | ValueRef::Blob(bytes) => row.push_utf8(bytes),
                }
            }
            each(&row)?;
        }
        Ok(())
    }

    fn describe_target(&mut self, table: &[String]) -> Result<Vec<Column>> {
        let mut columns = self.declared(&format!("SELECT * FROM {}", self.quote_table(table)))?;
        let query = "SELECT name FROM pragma_table_xinfo(?1, ?2) WHERE hidden IN (2, 3)";
        let generated = self.names(query, table)?;
        for Column { name, kind } in &mut columns {
            match kind {
                _ if generated.contains(name) => *kind = Type::LeftOut,
                Type::Other(name) if name.starts_with("BOOL") => *kind = Type::Bool,
                // `CREATE TABLE AS` declares dates as `NUM`, so that name says nothing.
                Type::Other(name) if name.starts_with("DEC") || name.starts_with("NUMERIC") => {
                    *kind = Type::IntegerOrFloat
                }
                Type::Other(name) if name.starts_with("DATE") || name.starts_with("TIMESTAMP") => {
                    *kind = Type::Guarded(Guard::DateText);
                }
                // Only a column without a type keeps each text.
                Type::Other(name) if !name.is_empty() => *kind = Type::Guarded(Guard::TextOrNumber),
                _ => {}
            }
        }
        Ok(columns)
    }

    fn primary_key(&mut self, table: &[String]) -> Result<Vec<String>> {
        self.names("SELECT name FROM pragma_table_info(?1, ?2) WHERE pk > 0", table)
    }

    fn columns_without_default(&mut self, table: &[String]) -> Result<Vec<String>> {
        self.names("SELECT name FROM pragma_table_info(?1, ?2) WHERE dflt_value IS NULL", table)
    }

    fn cascades(&mut self, table: &[String]) -> Result<Vec<String>> {
        let query = "SELECT other.name || '.' || link.\"from\" \
            FROM sqlite_schema AS other, pragma_foreign_key_list(other.name, ?2) AS link \
            WHERE other.type = 'table' AND link.\"table\" = ?1 COLLATE NOCASE AND other.name <> ?1 COLLATE NOCASE \
            AND link.on_delete IN ('CASCADE', 'SET NULL', 'SET DEFAULT')";
        self.names(query, table)
    }

    fn type_name(&self, kind: &Type) -> String {
        match kind {
            Type::Bool => "BOOLEAN",
            Type::Int32 | Type::Int64 | Type::Uint64 => "INTEGER",
            Type::Float32 | Type::Float64 => "REAL",
            Type::Decimal { .. } | Type::Numeric => "NUMERIC",
            Type::Date => "DATE",
            Type::Timestamp { .. } => "TIMESTAMP",
            Type::Bytes => "BLOB",
            _ => "TEXT",
        }
        .to_owned()
    }

    fn begin_writing(&mut self) -> Result<()> {
        Ok(self.0.execute_batch("PRAGMA foreign_keys = ON; BEGIN IMMEDIATE")?)
    }

    fn insert(&mut self, target: &Target, rows: &[Row]) -> Result<()> {
        let Target { sql, columns, .. } = target;
        let places = vec!["?"; columns.len()].join(",");
        let mut statement = self.0.prepare(&format!("INSERT INTO {sql} VALUES ({places}){}", target.on_conflict()))?;
        for row in rows {
            for (index, (column, value)) in columns.iter().zip(row.values()).enumerate() {
                bind(&mut statement, index + 1, column, value)?;
            }
            statement.raw_execute()?;
        }
        Ok(())
    }

    fn update_known(&mut self, table: &str, target: &Target, rows: &[Row]) -> Result<BTreeSet<usize>> {
        let mut conditions = Vec::new();
        let mut changes = Vec::new();
        for (index, column) in target.columns.iter().enumerate() {
            let name = self.quote(&column.name);
            let list = if target.key.contains(&name) { &mut conditions } else { &mut changes };
            list.push(format!("{name} = ?{}", index + 1));
        }

        let has_key = conditions.join(" AND ");
        let sql = if changes.is_empty() {
            format!("SELECT 1 FROM {table} WHERE {has_key}")
        } else {
            format!("UPDATE {table} SET {} WHERE {has_key}", changes.join(", "))
        };

        let mut statement = self.0.prepare(&sql)?;
        let mut known = BTreeSet::new();
        for (position, row) in rows.iter().enumerate() {
            for (index, (column, value)) in target.columns.iter().zip(row.values()).enumerate() {
                bind(&mut statement, index + 1, column, value)?;
            }
            let is_known =
                if changes.is_empty() { statement.raw_query().next()?.is_some() } else { statement.raw_execute()? > 0 };
            if is_known {
                known.insert(position);
            }
        }
        Ok(known)
    }
}

/// Applies the rules of SQLite to a declared type.
fn affinity(declared: &str) -> Type {
    let name = declared.to_uppercase();
    let rules: [(&[&str], Type); 4] = [
        (&["INT"], Type::Int64),
        (&["CHAR", "CLOB", "TEXT"], Type::Text),
        (&["BLOB"], Type::Bytes),
        (&["REAL", "FLOA", "DOUB"], Type::Float64),
    ];
    let rule = rules.into_iter().find(|(words, _)| words.iter().any(|word| name.contains(word)));
    rule.map_or(Type::Other(name), |(_, kind)| kind)
}

/// The kinds of values in a column.
#[derive(Default)]
struct Seen {
    integer: bool,
    large_integer: bool,
    real: bool,
    text: bool,
    blob: bool,
}

impl Seen {
    fn add(&mut self, value: ValueRef) {
        match value {
            ValueRef::Null => {}
            ValueRef::Integer(number) if (-EXACT_MAX..=EXACT_MAX).contains(&number) => self.integer = true,
            ValueRef::Integer(_) => self.large_integer = true,
            ValueRef::Real(_) => self.real = true,
            ValueRef::Text(_) => self.text = true,
            ValueRef::Blob(_) => self.blob = true,
        }
    }

    fn kind(&self, declared: &Type) -> Type {
        match (self.integer || self.large_integer || self.real, self.text, self.blob) {
            (true, false, false) if !self.real => Type::Int64,
            (true, false, false) if !self.large_integer => Type::Float64,
            (true, false, false) => Type::Numeric,
            (false, false, _) if self.blob || *declared == Type::Bytes => Type::Bytes,
            (false, _, false) => Type::Text,
            _ => Type::Other("mixed values".to_owned()),
        }
    }
}

fn bind(statement: &mut Statement, place: usize, column: &Column, value: Option<&str>) -> Result<()> {
    let unfit = |text| Error::bad_value(&column.name, text, "is a value that SQLite can't store");
    match (value, &column.kind) {
        (None, _) | (_, Type::Text | Type::Other(_) | Type::Guarded(_)) => {
            statement.raw_bind_parameter(place, value)?
        }
        (Some(text), Type::Bytes) => {
            statement.raw_bind_parameter(place, row::bytes(text).ok_or_else(|| unfit(text))?.collect::<Vec<_>>())?;
        }
        (Some(text), kind) => match (text.parse::<i64>(), text.parse::<f64>()) {
            (Ok(number), _) => statement.raw_bind_parameter(place, number)?,
            (_, Ok(number)) if !kind.is_integer() && !number.is_nan() => statement.raw_bind_parameter(place, number)?,
            _ => return Err(unfit(text)),
        },
    }
    Ok(())
}

impl From<rusqlite::Error> for Error {
    fn from(error: rusqlite::Error) -> Self {
        let says = format!("the database says: {:.1000}", error.to_string());
        match error.sqlite_error_code() {
            Some(ErrorCode::ConstraintViolation | ErrorCode::TypeMismatch | ErrorCode::TooBig) => Self::BadRow(says),
            Some(ErrorCode::DatabaseBusy) => {
                Self::Failed(format!("{says}; retry, or raise the connection's `timeout`"))
            }
            Some(ErrorCode::Unknown) | None => Self::Fatal(format!("{says}; check the names and the query")),
            Some(ErrorCode::NotADatabase) => Self::Fatal(format!("{says}; check the connection's `path`")),
            Some(ErrorCode::ReadOnly) => Self::Fatal(format!(
                "{says}; a query must be read-only, and loading data requires write access to the database file \
                    and its directory"
            )),
            Some(_) => Self::Failed(format!("{says}; check the path, the disk, and the permissions of the job's user")),
        }
    }
}
