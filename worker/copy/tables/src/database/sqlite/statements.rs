//! Runs the statements of a job in SQLite.

use super::Sqlite;
use crate::answer::{self, Answer};
use crate::database::{Interrupt, Login, Statements, messages};
use crate::error::{Error, Result};
use relais_formats::statement::{Statement, text_of};
use rusqlite::types::{Value as Stored, ValueRef};
use serde_json::Value;

impl Statements for Sqlite {
    fn interrupter(&self, _: &Login) -> Interrupt {
        let handle = self.0.get_interrupt_handle();
        Box::new(move || {
            handle.interrupt();
            Ok(())
        })
    }

    fn begin_script(&mut self, is_transaction: bool, may_write: bool) -> Result<()> {
        self.0.execute_batch("PRAGMA foreign_keys = ON")?;
        if is_transaction {
            self.0.execute_batch(if may_write { "BEGIN IMMEDIATE" } else { "BEGIN" })?;
        }
        Ok(())
    }

    fn run(&mut self, statement: &Statement, _: bool, answer: &mut Answer) -> Result<u64> {
        let mut prepared = self.0.prepare(&statement.text(|_| "?".to_owned())).inspect_err(|error| {
            if let rusqlite::Error::SqlInputError { sql, offset, .. } = error {
                messages::tell_place(sql, offset.unsigned_abs() as usize, statement.line_of_text);
            }
        })?;
        // SQLite would take the others for NULL.
        if prepared.parameter_count() != statement.values.len() {
            return Err(Error::Fatal(
                "a parameter has no value; use the form :name, preceded by a space, for every \
                parameter"
                    .to_owned(),
            ));
        }
        for (index, value) in statement.values.iter().enumerate() {
            prepared.raw_bind_parameter(index + 1, stored(value))?;
        }

        let before = self.0.total_changes();
        let width = prepared.column_count();
        answer.begin(prepared.column_names().map(str::to_owned).collect());
        let mut rows = prepared.raw_query();
        while let Some(row) = rows.next()? {
            answer.push((0..width).map(|index| shown(row.get_ref(index)?)).collect::<Result<_>>()?)?;
        }

        // After any other statement, `changes` still has the count of an earlier one.
        let has_changed = self.0.total_changes() != before && !statement.begins_with(&["drop", "create"]);
        Ok(if has_changed { self.0.changes() } else { 0 })
    }

    fn end_script(&mut self) -> Result<()> {
        if !self.0.is_autocommit() {
            self.0.execute_batch("COMMIT")?;
        }
        Ok(())
    }
}

fn stored(value: &Value) -> Stored {
    match (value, value.as_i64(), value.as_f64()) {
        (Value::Null, ..) => Stored::Null,
        (Value::Bool(flag), ..) => Stored::Integer((*flag).into()),
        (_, Some(whole), _) => Stored::Integer(whole),
        (_, _, Some(real)) if value.is_f64() => Stored::Real(real),
        _ => Stored::Text(text_of(value)),
    }
}

fn shown(value: ValueRef<'_>) -> Result<Value> {
    Ok(match value {
        ValueRef::Null => Value::Null,
        ValueRef::Integer(whole) => whole.into(),
        ValueRef::Real(real) => answer::float(&answer::text_of(|row| row.push_float(real))?.unwrap_or_default()),
        ValueRef::Text(bytes) => answer::text_of(|row| row.push_utf8(bytes))?.into(),
        ValueRef::Blob(bytes) => answer::text_of(|row| row.push_bytes(bytes))?.into(),
    })
}
