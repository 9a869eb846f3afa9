//! Writes the rows of a table or a query to local files. Each part has a connection and a thread of its own.

mod boundary;
mod columns;
mod digest;
mod earlier;
mod fingerprint;
mod late_rows;
mod reach;
mod row_versions;
mod since;
mod window;

use crate::database::{Login, OpenTransactions, Session};
use crate::error::{Error, Result};
use crate::format::{self, Writer};
use crate::row::{Column, Row};
use crate::selection::Selection;
use crate::tally::Tally;
use crate::time::Moment;
use crate::verify::{Findings, Progress, Verifier};
pub use boundary::position_name;
use relais_formats::{Database, Direction, Export, FileType, Relation, TableCopy};
pub use since::RowRange;
use since::{Increment, Since};
use std::collections::BTreeMap;
use std::fs::File;
use std::sync::OnceLock;
use window::Window;

const LOSES_OFFSET: &str = "would lose its time zone offset in Parquet (set `allow_inexact` to write the time in UTC, \
     or cast the column to varchar to keep the offset)";
/// A part reports its rows in steps, so that the threads don't compete for the counter.
const TALLY_STEP: u64 = 1_024;

type Parts = (Vec<Box<dyn Session>>, Vec<String>);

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
    /// The cursor's name, for errors.
    pub cursor: &'a str,
    /// Whether somebody has set the cursor since its last run.
    pub accepts_changes: bool,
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

/// What a copy into a database needs to know about its export.
#[derive(Default)]
pub(crate) struct Exported {
    pub(crate) range: RowRange,
    pub(crate) columns: Vec<Column>,
    /// The lowest value of the `since` column, if the run has read all rows for a verified load.
    pub(crate) lowest: Option<String>,
    /// The types that the same kind of database can keep, by column.
    pub(crate) native_types: BTreeMap<String, String>,
    /// Set if the destination was compared with the source.
    pub(crate) findings: Option<Findings>,
}

/// What the parts of an export have in common.
struct Shared<'a> {
    columns: &'a [Column],
    window: Option<&'a Window>,
    findings: Option<&'a Findings>,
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
        self.run_with(None).map(|exported| exported.range)
    }

    /// With a verifier, the export includes the rows that the destination lacks.
    pub(crate) fn run_with(&self, verifier: Option<&Verifier>) -> Result<Exported> {
        let mut first = self.login.connect()?;
        let has_window = self.export.since.is_some() && self.boundary.is_some();
        let is_verified = verifier.is_some_and(Verifier::compares_versions);
        let open = if has_window && !is_verified { first.open_transactions()? } else { None };

        first.begin_reading(&self.export.relation)?;
        let relation = first.relation_of(self.export)?;
        let mut selection = Selection::of(&mut *first, &relation)?;
        let columns = &selection.columns.clone();
        // This refuses types before the database does any work.
        let empty = self.begin_file(columns, 1)?;
        let may_create = self.spec.load().is_some_and(|load| load.create);
        let native_types = if may_create { first.native_types(&selection.query(None))? } else { BTreeMap::new() };

        let since = self.since(&mut *first, is_verified, open)?;
        let increment = since.as_ref().map(|since| since.plan(&mut selection, &mut *first)).transpose()?;
        let Increment { mut range, window, is_source_behind } = increment.unwrap_or_default();
        let is_first_load =
            window.is_some() && range.from.is_none() && since.as_ref().is_some_and(|since| since.upserts);
        let lowest = since.as_ref().filter(|_| is_first_load).map(|since| selection.lowest(&mut *first, since.column));
        let lowest = lowest.transpose()?.flatten();

        let progress = Progress {
            start: range.from.as_deref().filter(|_| window.is_some()),
            mark: range.to.as_deref(),
            has_new_columns: window.as_ref().is_some_and(|window| window.has_new_columns),
            may_be_outdated: is_source_behind && window.as_ref().is_some_and(|window| window.has_late_rows),
        };
        let findings = verifier.map(|verifier| verifier.run(&mut *first, &selection, &progress, self.create));
        let findings = findings.transpose()?.flatten();

        // A repair can be anywhere in the table.
        let lower_bound = window.as_ref().and_then(|window| window.lower_bound.as_deref());
        if let Some((since, lower)) =
            since.zip(lower_bound).filter(|_| !findings.as_ref().is_some_and(Findings::has_repairs))
        {
            selection.require(since.range(&selection, &*first, Some(lower), None)?);
        }

        let (sessions, queries) = self.parts(first, &selection)?;
        let failure = OnceLock::new();
        let shared = &Shared {
            columns,
            window: window.as_ref(),
            findings: findings.as_ref(),
            parts: queries.len(),
            failure: &failure,
        };
        std::thread::scope(|scope| {
            for (part, (mut session, query)) in sessions.into_iter().zip(queries).enumerate() {
                scope.spawn(move || {
                    if let Err(error) = self.write_part(&mut *session, &query, part, shared) {
                        let _ = shared.failure.set(error);
                    }
                });
            }
        });
        failure.get().cloned().map_or(Ok(()), Err)?;
        range.boundary = window.map(Window::into_boundary).transpose()?;

        // If all rows are bad, the job fails. An empty file must not replace the last export then.
        if self.tally.rows() == 0 && self.tally.bad_rows() == 0 && (self.export.after.is_none() || self.needs_file) {
            (self.deliver)(PartFile { part: 0, number: 0, file: empty.finish()? })?;
        }
        Ok(Exported { range, columns: selection.columns, lowest, native_types, findings })
    }

    fn is_sqlite(&self) -> bool {
        matches!(self.login.database, Database::Sqlite(_))
    }

    fn since(
        &self,
        session: &mut dyn Session,
        is_verified: bool,
        open: Option<OpenTransactions>,
    ) -> Result<Option<Since<'_>>> {
        let Some(column) = &self.export.since else { return Ok(None) };
        let key = match &self.export.relation {
            Relation::Table(table) => session.primary_key(table)?,
            Relation::Query(_) => Vec::new(),
        };

        // `self.export` has the values of this run.
        let (Direction::Export(written) | Direction::Between(written, _)) = &self.spec.direction else {
            return Ok(None);
        };
        let renamed = self.spec.load().into_iter().flat_map(|load| &load.columns);
        Ok(Some(Since {
            column,
            after: self.export.after.as_deref(),
            first_after: written.after.as_deref(),
            lookback: self.export.lookback,
            now: self.now,
            takes_text: self.is_sqlite(),
            boundary: self.boundary,
            cursor: self.cursor,
            accepts_changes: self.accepts_changes,
            written_query: if let Relation::Query(query) = &written.relation { query } else { "" },
            key,
            left_out: renamed.filter(|(_, new)| new.is_none()).map(|(name, _)| name.to_lowercase()).collect(),
            upserts: self.spec.load().is_some_and(|load| !load.upsert.is_empty()),
            is_verified,
            open,
        }))
    }

    /// Returns a session and a query for each part.
    fn parts(&self, mut first: Box<dyn Session>, selection: &Selection) -> Result<Parts> {
        let snapshot = if self.export.split.is_some() { first.share_snapshot()? } else { None };
        // Parts with separate snapshots would miss or repeat a row that moves between them.
        let can_split = snapshot.is_some() || (self.spec.allow_inexact && !self.is_sqlite());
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

        others.insert(0, first);
        Ok((others, queries))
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

    fn write_part(&self, session: &mut dyn Session, query: &str, part: usize, shared: &Shared<'_>) -> Result<()> {
        let Shared { columns, window, findings, parts, failure } = *shared;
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
        let mut take = |row: &Row| {
            failure.get().cloned().map_or(Ok(()), Err)?;
            // The window must see every row, also one that the comparison decides on.
            let is_new = window.is_none_or(|window| window.admits(row));
            if findings.map_or(is_new, |findings| findings.admits(row, is_new)) { write(row) } else { Ok(()) }
        };
        // With a cursor, a row that changes meanwhile belongs to the next run.
        if self.export.since.is_some() || self.spec.allow_inexact {
            session.read(query, columns, &mut take)?;
        } else {
            session.read_one_state(query, columns, &mut take)?;
        }
        session.hand_over_warnings(self.tally);
        if rows > 0 { finish(writer, number, rows) } else { Ok(()) }
    }
}
