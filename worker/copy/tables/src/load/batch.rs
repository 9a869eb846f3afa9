//! Inserts the rows of a file in batches, and finds the rows that the database rejects.
//!
//! A JSON object only sets the columns that it has keys for. Rows with different keys therefore need different statements.

use super::Loader;
use crate::database::{Savepoint, Target};
use crate::error::{Error, Result};
use crate::row::{Column, Row, Type};
use relais_formats::statement::Dialect;
use std::borrow::Cow;
use std::collections::HashMap;

const BATCH_BYTES: usize = 1 << 20;

/// The statement for the rows that set the same columns.
struct Shape {
    target: Target,
    method: Method,
}

enum Method {
    /// One statement inserts the rows, and in an upsert updates those with a known key.
    Insert,
    /// The rows with a known key are updated in `table`, and only the others are inserted. That is slower. But a database
    /// checks a row for `NOT NULL` and `CHECK` before it looks for the key, which a row with only some columns can fail.
    UpdateFirst { table: String },
}

/// Whether an upsert expects only new keys, because its table was empty. PostgreSQL inserts such rows much faster with `COPY`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NewKeys {
    Unexpected,
    /// The first batch is a real upsert, so that the database checks the key and the privileges, as it will in later runs.
    AfterFirstBatch,
    Expected,
}

#[derive(Clone, Copy)]
struct Origin {
    line: u64,
    shape: usize,
}

/// The rows of one file that wait to be inserted.
pub(super) struct Batch<'a> {
    /// A temporary file has no name, and its lines mean nothing to the user.
    name: Option<&'a str>,
    columns: &'a [Column],
    /// For each column, whether leaving it out differs from NULL. It is read when the first row omits a key.
    omission_matters: Option<Vec<bool>>,
    /// The first one has all columns.
    shapes: Vec<Shape>,
    /// The positions of the other shapes, by the columns that they omit.
    partial_shapes: HashMap<Vec<usize>, usize>,
    rows: Vec<Row>,
    origins: Vec<Origin>,
    bytes: usize,
}

impl<'a> Batch<'a> {
    pub(super) fn new(name: Option<&'a str>, columns: &'a [Column], target: Target) -> Self {
        Self {
            name,
            columns,
            omission_matters: None,
            shapes: vec![Shape { target, method: Method::Insert }],
            partial_shapes: HashMap::new(),
            rows: Vec::new(),
            origins: Vec::new(),
            bytes: 0,
        }
    }

    /// Returns the target of a row that has all columns.
    pub(super) fn target(&self) -> &Target {
        &self.shapes[0].target
    }

    pub(super) fn place(&self, line: u64) -> Option<(&'a str, u64)> {
        self.name.map(|name| (name, line))
    }

    /// Sorts rows into one list for each statement. Rows with the same key stay in their order.
    fn statements<'r>(&self, rows: &'r [Row], origins: &[Origin], key: &[String]) -> Vec<(usize, Cow<'r, [Row]>)> {
        if origins.iter().all(|origin| origin.shape == origins[0].shape) {
            return vec![(origins[0].shape, rows.into())];
        }

        let mut statements: Vec<(usize, Cow<'r, [Row]>)> = Vec::new();
        let mut statement_of_shape = HashMap::new();
        let mut shape_of_key = HashMap::new();
        for (row, &Origin { shape, .. }) in rows.iter().zip(origins) {
            let values = self.shapes[shape].target.columns.iter().zip(row.values());
            let key_values = values.filter(|(column, _)| key.contains(&column.name));
            // A collation may ignore case and trailing spaces.
            let own_key: Vec<_> =
                key_values.map(|(_, value)| value.unwrap_or_default().trim_end().to_lowercase()).collect();
            if !key.is_empty() && shape_of_key.insert(own_key, shape).is_some_and(|earlier| earlier != shape) {
                statement_of_shape.clear();
            }

            let position = *statement_of_shape.entry(shape).or_insert_with(|| {
                statements.push((shape, Vec::new().into()));
                statements.len() - 1
            });
            statements[position].1.to_mut().push(row.clone());
        }
        statements
    }
}

impl Loader {
    /// Adds a row to the batch. `fitted` has the converted values of `read`.
    pub(super) fn add_row(&mut self, batch: &mut Batch<'_>, line: u64, read: &Row, fitted: &Row) -> Result<()> {
        let omitted = self.relevant_omissions(batch, read)?;
        if omitted.is_empty() {
            batch.rows.push(fitted.clone());
            batch.origins.push(Origin { line, shape: 0 });
            return Ok(());
        }

        let loaded = (0..batch.columns.len()).filter(|at| batch.columns[*at].kind != Type::LeftOut);
        let mut row = Row::default();
        let mut present = Vec::new();
        for (at, value) in loaded.zip(fitted.values()).filter(|(at, _)| !omitted.contains(at)) {
            row.push_optional(value);
            present.push(at);
        }
        if present.is_empty() {
            return self.tally.reject(batch.place(line), batch.columns, read, "all of the object's keys are excluded");
        }

        let shape = *batch.partial_shapes.entry(omitted).or_insert(batch.shapes.len());
        if shape == batch.shapes.len() {
            let columns: Vec<Column> = present.into_iter().map(|at| batch.columns[at].clone()).collect();
            batch.shapes.push(Shape { target: self.mapping.target(&*self.session, &columns)?, method: Method::Insert });
        }
        batch.rows.push(row);
        batch.origins.push(Origin { line, shape });
        Ok(())
    }

    /// A new row gets NULL in a column without a default anyway. So even a sparse file usually needs only one statement.
    fn relevant_omissions(&mut self, batch: &mut Batch<'_>, read: &Row) -> Result<Vec<usize>> {
        if read.omitted.is_empty() {
            return Ok(Vec::new());
        }
        let matters = match &batch.omission_matters {
            Some(known) => known,
            None => {
                let appends = self.mapping.key.is_empty();
                let plain = if appends { self.session.columns_without_default(&self.load.table)? } else { Vec::new() };
                let matters =
                    |column: &Column| column.kind != Type::LeftOut && !plain.contains(self.mapping.in_table(column));
                batch.omission_matters.insert(batch.columns.iter().map(matters).collect())
            }
        };
        Ok(read.omitted.iter().copied().filter(|at| matters[*at]).collect())
    }

    /// Counts a row that was read, and inserts the batch if it is full. Bad rows count too, so that the connection stays alive.
    pub(super) fn flush_if_full(&mut self, batch: &mut Batch<'_>, read: &Row) -> Result<()> {
        batch.bytes += read.memory();
        if batch.bytes >= BATCH_BYTES { self.flush(batch) } else { Ok(()) }
    }

    pub(super) fn flush(&mut self, batch: &mut Batch<'_>) -> Result<()> {
        let rows = std::mem::take(&mut batch.rows);
        let origins = std::mem::take(&mut batch.origins);
        self.insert(batch, &rows, &origins)?;

        batch.bytes = 0;
        batch.shapes.truncate(1);
        batch.partial_shapes.clear();
        Ok(())
    }

    /// If the database rejects the rows, their halves are tried until the bad rows are found.
    fn insert(&mut self, batch: &mut Batch<'_>, rows: &[Row], origins: &[Origin]) -> Result<()> {
        match self.insert_all_or_none(batch, rows, origins) {
            Err(Error::BadRow(_)) if self.switch_to_updates(batch)? => self.insert(batch, rows, origins),
            Err(Error::BadRow(why)) if let [Origin { line, shape }] = *origins => {
                self.tally.reject(batch.place(line), &batch.shapes[shape].target.columns, &rows[0], &why)
            }
            Err(Error::BadRow(_)) if rows.len() > 1 => {
                let half = rows.len() / 2;
                self.insert(batch, &rows[..half], &origins[..half])?;
                self.insert(batch, &rows[half..], &origins[half..])
            }
            result => result.map(|()| self.tally.add(rows.len() as u64, 0)),
        }
    }

    /// Changes the method of each upsert that lacks some columns. Returns whether there was one.
    fn switch_to_updates(&mut self, batch: &mut Batch<'_>) -> Result<bool> {
        let may_lack_columns = |shape: &&mut Shape| {
            matches!(shape.method, Method::Insert) && self.mapping.updates_some_columns(&shape.target)
        };
        let shapes: Vec<&mut Shape> = batch.shapes.iter_mut().filter(may_lack_columns).collect();
        if shapes.is_empty() || self.session.dialect() == Dialect::Mssql {
            return Ok(false);
        }

        let table = self.session.own_rows(&self.load.table)?;
        for shape in shapes {
            shape.method = Method::UpdateFirst { table: table.clone() };
        }
        Ok(true)
    }

    fn insert_all_or_none(&mut self, batch: &Batch<'_>, rows: &[Row], origins: &[Origin]) -> Result<()> {
        if rows.is_empty() || self.receipt.is_none() {
            return self.keep_alive();
        }
        self.session.savepoint(Savepoint::Set, "batch")?;
        let statements = batch.statements(rows, origins, &self.mapping.key);
        if self.new_keys == NewKeys::Expected && self.try_to_append(batch, &statements)? {
            return self.session.savepoint(Savepoint::Release, "batch");
        }

        let result = statements.iter().try_for_each(|(shape, rows)| self.write(&batch.shapes[*shape], rows));
        match result {
            Ok(()) if self.new_keys == NewKeys::AfterFirstBatch => self.new_keys = NewKeys::Expected,
            Ok(()) => {}
            Err(Error::BadRow(_)) => self.session.savepoint(Savepoint::RollBack, "batch")?,
            Err(_) => return result,
        }
        self.session.savepoint(Savepoint::Release, "batch").and(result)
    }

    /// Inserts an upsert's rows as new ones. Returns `false`, with nothing changed, if a key is repeated or a row is bad.
    fn try_to_append(&mut self, batch: &Batch<'_>, statements: &[(usize, Cow<'_, [Row]>)]) -> Result<bool> {
        let appended = statements.iter().try_for_each(|(shape, rows)| {
            let target = Target { key: Vec::new(), ..batch.shapes[*shape].target.clone() };
            self.session.insert(&target, rows)
        });

        match appended {
            Err(Error::BadRow(_)) => {
                self.new_keys = NewKeys::Unexpected;
                self.session.savepoint(Savepoint::RollBack, "batch").map(|()| false)
            }
            other => other.map(|()| true),
        }
    }

    fn write(&mut self, shape: &Shape, rows: &[Row]) -> Result<()> {
        let Method::UpdateFirst { table } = &shape.method else { return self.session.insert(&shape.target, rows) };

        let known = self.session.update_known(table, &shape.target, rows)?;
        let new = rows.iter().enumerate().filter(|(position, _)| !known.contains(position));
        let new: Vec<Row> = new.map(|(_, row)| row.clone()).collect();
        if new.is_empty() {
            return Ok(());
        }

        self.session.insert(&shape.target, &new).map_err(Error::of_new_key)
    }
}
