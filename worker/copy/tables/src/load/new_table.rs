//! Creates the table of a load from the columns of its source.

use super::{Mapping, added, guessed_keys};
use crate::database::{Login, Session};
use crate::error::{Error, Result};
use crate::format;
use crate::row::{self, Column, Type};
use crate::time::MICROSECOND_DIGITS;
use relais_formats::{DELETED_AT, Deleted, FileType, Format, Load};
use std::fs::File;

/// The table of a load, which does not exist yet.
pub struct NewTable {
    login: Login,
    load: Load,
    /// A dry run only makes the statement.
    writes: bool,
}

impl NewTable {
    /// Returns `None` unless the load may create its table, and that is missing.
    ///
    /// # Errors
    /// If the database fails.
    pub fn of(login: &Login, load: &Load, writes: bool) -> Result<Option<Self>> {
        if !load.create {
            return Ok(None);
        }
        let mut session = login.connect_for_load(writes)?;
        // Below, this error would pass for a missing table.
        session.check_table_name(&load.table)?;
        match session.describe_target(&load.table) {
            Err(Error::Fatal(_)) => Ok(Some(Self { login: login.clone(), load: load.clone(), writes })),
            described => described.map(|_| None),
        }
    }

    /// Creates the table for a file and the names in its folders like `country=DE`. Returns the statement, or `None` if the
    /// file has no columns.
    ///
    /// # Errors
    /// If the file does not fit its format, or the database refuses the table.
    pub fn create_for_file(&self, format: &Format, file: File, partition: Vec<String>) -> Result<Option<String>> {
        let mut columns = format::columns(format, file)?;
        if columns.is_empty() {
            return Ok(None);
        }
        for name in partition {
            if row::find(&columns, &name).is_err() {
                columns.push(Column { name, kind: Type::Text });
            }
        }

        let mut columns = self.in_table(columns)?;
        columns.extend(self.load.added.iter().map(|(name, value)| added::new_column(name, value)));
        row::check_unique(&columns)?;
        if format.kind != FileType::Parquet {
            guessed_keys::keep_apart(&mut columns, &self.load.upsert)?;
        }
        self.create_with(&columns).map(Some)
    }

    /// Creates the table for the columns of another database, or adds the new ones to it. Returns the statement.
    pub(crate) fn create_or_extend(
        login: &Login,
        load: &Load,
        writes: bool,
        mut columns: Vec<Column>,
    ) -> Result<Option<String>> {
        if load.deleted == Deleted::Mark {
            let kind = Type::Timestamp { digits: MICROSECOND_DIGITS, has_zone: true };
            columns.push(Column { name: DELETED_AT.to_owned(), kind });
        }
        let new = Self { login: login.clone(), load: load.clone(), writes };
        if Self::of(login, load, writes)?.is_some() {
            return new.create_with(&new.in_table(columns)?).map(Some);
        }
        if !load.create && load.deleted != Deleted::Mark {
            return Ok(None);
        }

        let mut session = login.connect()?;
        let mapping = Mapping::new(&mut *session, load)?;
        if !load.create && !mapping.accepts(DELETED_AT) {
            let why = format!(
                "`deleted: mark` needs the timestamp column {DELETED_AT}; add it to the table, or set `create`"
            );
            return Err(Error::Fatal(why));
        }

        // A table that mostly has other columns wasn't made from this source, and may be the wrong one altogether.
        let is_mirror = mapping.is_mostly_filled_by(&columns);
        let is_due = |name: &String| load.create && (is_mirror || name == DELETED_AT);
        columns.retain(|column| !mapping.accepts(&column.name) && is_due(&column.name));

        let table = session.quote_table(&load.table);
        let addition = |Column { name, kind }: Column| {
            format!("ALTER TABLE {table} ADD {} {}", session.quote(&name), session.type_name(&kind))
        };
        let statements: Vec<String> = columns.into_iter().map(addition).collect();
        statements.iter().filter(|_| writes).try_for_each(|statement| session.execute(statement))?;
        Ok((!statements.is_empty()).then(|| statements.join("; ")))
    }

    fn create_with(&self, columns: &[Column]) -> Result<String> {
        let mut session = self.login.connect()?;
        let statement = self.statement(&mut *session, columns)?;
        // Another job may create it at the same time.
        if self.writes
            && let Err(error) = session.execute(&statement)
            && session.describe_target(&self.load.table).is_err()
        {
            return Err(error);
        }
        Ok(statement)
    }

    /// Renames the columns, and leaves some out, as the load says.
    fn in_table(&self, of_source: Vec<Column>) -> Result<Vec<Column>> {
        let mut columns = Vec::new();
        for Column { name, kind } in of_source {
            let changed = self.load.columns.iter().find(|(old, _)| old.to_lowercase() == name.to_lowercase());
            let Some(name) = changed.map_or(Some(name), |(_, new)| new.clone()) else { continue };
            let problem = match kind {
                _ if name.is_empty() => "a column has no name; give it one in the header".to_owned(),
                Type::Unknown => format!("the column {name:?} has an unsupported type; exclude it with `columns`"),
                _ => {
                    columns.push(Column { name, kind });
                    continue;
                }
            };
            return Err(Error::Fatal(problem));
        }
        row::check_unique(&columns)?;
        Ok(columns)
    }

    fn statement(&self, session: &mut dyn Session, columns: &[Column]) -> Result<String> {
        let key = self.load.upsert.iter().map(|name| Ok(session.quote(&row::find(columns, name)?.name)));
        let key = key.collect::<Result<Vec<_>>>()?;

        let mut parts = Vec::new();
        for Column { name, kind } in columns {
            let name = session.quote(name);
            let type_name = if key.contains(&name) { session.key_type_name(kind)? } else { session.type_name(kind) };
            parts.push(format!("{name} {type_name}"));
        }
        parts.extend((!key.is_empty()).then(|| format!("PRIMARY KEY ({})", key.join(", "))));
        Ok(format!("CREATE TABLE {} ({})", session.quote_table(&self.load.table), parts.join(", ")))
    }
}
