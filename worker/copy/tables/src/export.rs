//! Writes the rows of a table or a query to local files. Each part has a connection and a thread of its own.

mod boundary;
mod selection;

use crate::database::{Login, Session};
use crate::error::{Error, Result};
use crate::format::{self, Writer};
use crate::row::{Column, Row};
use crate::tally::Tally;
use crate::time::Moment;
pub use boundary::position_name;
use relais_formats::{Database, Direction, Export, FileType, Relation, TableCopy};
pub use selection::RowRange;
use selection::{Overlap, Selection, Since, Slice};
use std::fs::File;
use std::sync::OnceLock;

const LOSES_OFFSET: &str = "would lose its time zone offset in Parquet (set `allow_inexact` to write the time in UTC, \
     or cast the column to varchar to keep the offset)";
/// A part reports its rows in steps, so that the threads don't compete for the counter.
const TALLY_STEP: u64 = 1_024;

/// One attempt of an export.
pub struct Exporter<'a> {
    /// The database.
    pub login: &'a Login,
    /// The fields of the copy.
    pub spec: &'a TableCopy,
    /// What to read. `after` is the high-water mark of the last run, if there was one.
    pub export: &'a Export,
    /// The boundary that the last run returned, or an empty text. It is `None` if the caller can't store one.
    pub boundary: Option<&'a str>,
    /// Whether a run without rows delivers an empty file, so that readers find the columns.
    pub needs_file: bool,
    /// The seconds since 1970.
    pub now: i64,
    /// The bytes of rows that all parts together may hold.
    pub memory: usize,
    /// Receives the counts and the bad rows.
    pub tally: &'a Tally,
    /// Creates an empty temporary file.
    pub create: &'a (dyn Fn() -> Result<File> + Sync),
    /// Takes a finished file. Its part waits until this returns.
    pub deliver: &'a (dyn Fn(PartFile) -> Result<()> + Sync),
}

/// A finished file.
pub struct PartFile {
    /// The number of the part, from 0.
    pub part: usize,
    /// The number of the file in its part, from 0.
    pub number: u32,
    /// The content.
    pub file: File,
}

/// What the parts of an export have in common.
struct Shared<'a> {
    columns: &'a [Column],
    overlap: &'a Overlap,
    parts: usize,
    /// The first error, which stops the other parts.
    failure: &'a OnceLock<Error>,
}

impl Exporter<'_> {
    /// Runs the export. Returns the values of the column `since` that it has covered.
    ///
    /// # Errors
    /// If the database or a file fails, a type does not fit the format, or a bad row may not be put aside.
    pub fn run(&self) -> Result<RowRange> {
        self.run_with_columns().map(|(range, _)| range)
    }

    pub(crate) fn run_with_columns(&self) -> Result<(RowRange, Vec<Column>)> {
        let mut first = self.login.connect()?;
        first.begin_reading(&self.export.relation)?;
        let relation = first.relation_of(self.export)?;
        let mut selection = Selection::of(&mut *first, &relation)?;
        let columns = &selection.columns.clone();
        // This refuses types before the database does any work.
        let empty = self.begin_file(columns, 1)?;
        let is_sqlite = matches!(self.login.database, Database::Sqlite(_));
        let (mut range, mut overlap) = match &self.export.since {
            Some(column) => {
                let key = match &self.export.relation {
                    Relation::Table(table) => first.primary_key(table)?,
                    Relation::Query(_) => Vec::new(),
                };
                let since = Since {
                    column,
                    after: self.export.after.as_deref(),
                    lookback: self.export.lookback,
                    now: self.now,
                    takes_text: is_sqlite,
                    boundary: self.boundary,
                    written_query: self.written_query(),
                    key,
                    upserts: self.spec.load().is_some_and(|load| !load.upsert.is_empty()),
                };
                selection.keep_new(&mut *first, &since, self.tally)?
            }
            None => Default::default(),
        };
        let snapshot = if self.export.split.is_some() { first.share_snapshot()? } else { None };
        // Parts with separate snapshots would miss or repeat a row that moves between them.
        let can_split = snapshot.is_some() || (self.spec.allow_inexact && !is_sqlite);
        let queries = match &self.export.split {
            Some((column, parts)) if can_split => selection.split(&mut *first, column, *parts)?,
            Some(_) => {
                self.tally
                    .warn("`split` was ignored, because this database can't share a snapshot between connections");
                vec![selection.query(None)]
            }
            None => vec![selection.query(None)],
        };
        let mut others = Vec::new();
        for _ in 1..queries.len() {
            let mut session = self.login.connect()?;
            session.begin_reading(&self.export.relation)?;
            snapshot.iter().try_for_each(|statement| session.execute(statement))?;
            others.push(session);
        }

        let mut parts: Vec<Vec<Slice>> = queries.into_iter().map(|query| vec![Slice::whole(query)]).collect();
        let count = parts.len();
        parts[0].splice(..0, overlap.older.drain(..));
        parts[count - 1].append(&mut overlap.newer);

        let failure = OnceLock::new();
        let shared = &Shared { columns, overlap: &overlap, parts: count, failure: &failure };
        std::thread::scope(|scope| {
            for (part, (mut session, slices)) in [first].into_iter().chain(others).zip(parts).enumerate() {
                scope.spawn(move || {
                    if let Err(error) = self.write_part(&mut *session, slices, part, shared) {
                        let _ = shared.failure.set(error);
                    }
                });
            }
        });
        failure.get().cloned().map_or(Ok(()), Err)?;
        // If all rows are bad, the job fails. An empty file must not replace the last export then.
        if self.tally.rows() == 0 && self.tally.bad_rows() == 0 && (self.export.after.is_none() || self.needs_file) {
            (self.deliver)(PartFile { part: 0, number: 0, file: empty.finish()? })?;
        }
        range.warnings.append(&mut overlap.warnings);
        range.boundary = overlap.into_boundary();
        Ok((range, selection.columns))
    }

    fn written_query(&self) -> &str {
        match &self.spec.direction {
            Direction::Export(Export { relation: Relation::Query(query), .. })
            | Direction::Between(Export { relation: Relation::Query(query), .. }, _) => query,
            _ => "",
        }
    }

    /// Refuses a row that can't be written as it is. Only SQL Server stores an offset, and Parquet has no place for it.
    fn check_row(&self, columns: &[Column], row: &Row) -> Result<()> {
        row.check()?;

        let has_offsets = matches!(self.login.database, Database::Mssql(_));
        if !has_offsets || self.spec.format.kind != FileType::Parquet || self.spec.allow_inexact {
            return Ok(());
        }
        for (column, value) in columns.iter().zip(row.values()) {
            if column.kind.is_instant()
                && let Some(text) = value
                && Moment::parse(text).is_some_and(|moment| moment.offset != 0)
            {
                return Err(Error::bad_value(&column.name, text, LOSES_OFFSET));
            }
        }
        Ok(())
    }

    fn begin_file(&self, columns: &[Column], parts: usize) -> Result<Box<dyn Writer>> {
        format::writer(self.spec, columns, (self.create)()?, self.memory / parts)
    }

    fn write_part(
        &self,
        session: &mut dyn Session,
        slices: Vec<Slice>,
        part: usize,
        shared: &Shared<'_>,
    ) -> Result<()> {
        let Shared { columns, overlap, parts, failure } = *shared;
        let rows_max = self.spec.format.rows_per_file.map_or(u64::MAX, u64::from);
        let (mut writer, mut number, mut rows) = (self.begin_file(columns, parts)?, 0, 0);
        let finish = |writer: Box<dyn Writer>, number, rows: u64| {
            self.tally.add(rows % TALLY_STEP, 0);
            if let Some(loss) = writer.loss() {
                return Err(Error::Fatal(loss.to_owned()));
            }
            (self.deliver)(PartFile { part, number, file: writer.finish()? })
        };
        let mut write = |row: &Row| {
            match self.check_row(columns, row).and_then(|()| writer.write(row)) {
                Err(Error::BadRow(why)) => return self.tally.reject(None, columns, row, &why),
                written => written?,
            }
            rows += 1;
            if rows % TALLY_STEP == 0 {
                self.tally.add(TALLY_STEP, 0);
            }
            if !self.export.is_one_file && (rows == rows_max || writer.is_full()) {
                finish(std::mem::replace(&mut writer, self.begin_file(columns, parts)?), number, rows)?;
                (number, rows) = (number + 1, 0);
            }
            Ok(())
        };
        for mut slice in slices {
            session.read(&slice.query.clone(), columns, &mut |row| {
                failure.get().cloned().map_or(Ok(()), Err)?;
                if overlap.admits(&mut slice, row) { write(row) } else { Ok(()) }
            })?;
        }
        session.hand_over_warnings(self.tally);
        if rows > 0 { finish(writer, number, rows) } else { Ok(()) }
    }
}
