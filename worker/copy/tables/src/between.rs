//! Copies rows from one database into another. It exports them to temporary files and loads those, so neither database
//! waits for the other, and both may be the same one.

use crate::database::{Login, Session};
use crate::error::{Error, Result};
use crate::export::{Exporter, PartFile, RowRange};
use crate::load::{LoadJob, Loader, Mark, NewTable};
use crate::row::Column;
use crate::tally::Tally;
use parking_lot::Mutex;
use relais_formats::{Batch, Commit, Export, Leftover, Load, TableCopy, ambiguous_loss};
use std::fs::File;
use std::sync::Arc;

/// The stored mark of a cursor that begins anew, although the cluster knows a later one.
const AT_START: &str = "";

/// The cursor of such a copy.
pub struct RowCursor {
    /// The key of its mark in the target.
    pub key: String,
    /// The key of the range that its last load has read.
    pub key_of_range: String,
    /// The mark that the cluster knows. It counts if the target has none.
    pub mark: Option<String>,
    /// The boundary that the cluster has for that mark, if it can store one.
    pub boundary: Option<String>,
    /// The cursor's name, for errors.
    pub name: String,
    /// Set if the rows are tracked until later steps have processed them.
    pub batch: Option<Batch>,
}

/// The rows that a cursor has in the target.
struct Stored {
    mark: Mark,
    /// The value of the mark before this run.
    before: Option<String>,
    last_range: Mark,
    /// The boundary of the mark. If the cursor waits for later steps, this is the boundary of the last range instead.
    boundary: Mark,
    boundary_before: Option<String>,
}

/// The rows that record the mark at which a batch began, and its boundary.
struct BatchStart {
    row: Mark,
    boundary_row: Mark,
    batch_key: String,
}

/// One attempt of such a copy. Call its steps in their order.
pub struct Between {
    target: Login,
    spec: TableCopy,
    load: Load,
    job: LoadJob,
    tally: Arc<Tally>,
    stored: Option<Stored>,
    /// Set if this load would add the first rows to its batch.
    new_batch: Option<BatchStart>,
    /// The mark at which this run begins.
    start: Option<String>,
    /// The boundary of that mark. It is `None` if this run can't store one.
    boundary: Option<String>,
    files: Vec<PartFile>,
    columns: Vec<Column>,
    range: RowRange,
}

impl Between {
    /// Checks the target.
    ///
    /// # Errors
    /// If the target fails, or its table is missing and may not be created.
    pub fn begin(
        target: Login,
        spec: TableCopy,
        mut job: LoadJob,
        cursor: Option<RowCursor>,
        tally: Arc<Tally>,
    ) -> Result<Self> {
        let (load, mut session) = (spec.load().expect("the target is a table").clone(), target.connect()?);
        let is_missing = match session.describe_target(&load.table) {
            Err(Error::Fatal(_)) if load.create => true,
            described => described.map(|_| false)?,
        };

        let mut stored = None;
        if let Some(cursor) = &cursor
            && let Some(mark) = Mark::prepare(&mut *session, &load.table, &cursor.key, !job.dry_run)?
        {
            // The rows below the mark were dropped with their table. Those of a staging table were merged before.
            if is_missing && !job.dry_run && job.commit == Commit::Step && mark.read(&mut *session)?.is_some() {
                if cursor.mark.is_some() {
                    session.begin_writing()?;
                    mark.write(&mut *session, AT_START)?;
                    session.execute("COMMIT")?;
                } else {
                    mark.delete(&mut *session)?;
                }
            }
            let before = mark.read(&mut *session)?;
            let owner = if job.commit == Commit::Step { &cursor.key } else { &cursor.key_of_range };
            let boundary = mark.with_key(&boundary_key(owner));
            let boundary_before = boundary.read(&mut *session)?;
            stored = Some(Stored {
                last_range: mark.with_key(&cursor.key_of_range),
                mark,
                before,
                boundary,
                boundary_before,
            });
        }

        let (mut start, mut boundary) =
            cursor.as_ref().map(|cursor| (cursor.mark.clone(), cursor.boundary.clone())).unwrap_or_default();
        if let (Some(stored), Some(cursor)) = (&stored, &cursor) {
            if job.commit == Commit::Step {
                boundary.get_or_insert_default();
            }
            // The destination commits its position with its rows, so that position is right even after a restore.
            if let Some(mark) = &stored.before {
                start = Some(mark.clone()).filter(|mark| mark != AT_START);
                let in_target = stored.mark.with_key(&boundary_key(&cursor.key)).read(&mut *session)?;
                boundary = boundary.map(|_| in_target.unwrap_or_default());
                job.stamp.iter_mut().for_each(|stamp| stamp.is_checked = false);
            }
        }

        let (files, columns, range) = (Vec::new(), Vec::new(), RowRange::default());
        let mut copy =
            Self { target, spec, load, job, tally, stored, new_batch: None, start, boundary, files, columns, range };
        if let Some(cursor) = cursor {
            copy.join_batch(&mut *session, cursor, is_missing)?;
        }
        Ok(copy)
    }

    /// Goes back to the start of the batch if its rows were removed before any step had processed them.
    fn join_batch(&mut self, session: &mut dyn Session, cursor: RowCursor, is_table_missing: bool) -> Result<()> {
        let (Some(batch), Some(stored)) = (cursor.batch, &self.stored) else { return Ok(()) };
        let row = stored.mark.with_key(&format!("{} of batch", cursor.key_of_range));
        let boundary_row = stored.mark.with_key(&boundary_key(&format!("{} of batch", cursor.key_of_range)));
        let parse = |text: String| serde_json::from_str(&text).map_err(|_| unreadable(&text));
        let recorded: Option<(String, Option<String>)> = row.read(session)?.map(parse).transpose()?;

        let Some((_, batch_start)) = recorded.filter(|(key, _)| *key == batch.key) else {
            self.new_batch = Some(BatchStart { row, boundary_row, batch_key: batch.key });
            return Ok(());
        };
        // Without a position, as after the table was dropped, the load reads everything anyway.
        let (Some(leftover), Some(position)) = (batch.leftover, &self.start) else { return Ok(()) };

        let table = session.quote_table(&self.load.table);
        if !is_table_missing && !self.load.replace && session.has_rows(&table)? {
            leftover.warning_if_kept().into_iter().for_each(|warning| self.tally.warn(warning));
        } else if let Some(used_by) = leftover.used_by {
            return Err(Error::Fatal(ambiguous_loss(&cursor.name, &used_by, batch_start.as_deref(), position)));
        } else {
            self.tally.warn(Leftover::RELOADED);
            self.start = batch_start;
            self.boundary = Some(boundary_row.read(session)?.unwrap_or_default());
        }
        Ok(())
    }

    /// Reads the source. `now` is in seconds since 1970, and `create` makes an empty temporary file.
    ///
    /// # Errors
    /// Those of [`Exporter::run`].
    pub fn export(
        &mut self,
        source: &Login,
        export: &Export,
        now: i64,
        create: &(dyn Fn() -> Result<File> + Sync),
    ) -> Result<()> {
        let export = &export.clone().continued_at(self.start.clone());
        let files = Mutex::new(Vec::new());
        let deliver = &|file| {
            files.lock().push(file);
            Ok(())
        };
        let (spec, tally) = (&self.spec, &*self.tally);
        let boundary = self.boundary.as_deref();
        let exporter = Exporter {
            login: source,
            spec,
            export,
            boundary,
            needs_file: false,
            now,
            memory: 0,
            tally,
            create,
            deliver,
        };
        (self.range, self.columns) = exporter.run_with_columns()?;
        self.files = files.into_inner();
        self.files.sort_by_key(|file| file.part);
        Ok(())
    }

    /// Returns the range of the rows that were read.
    #[must_use]
    pub fn range(&self) -> RowRange {
        self.range.clone()
    }

    /// Creates the table if it is missing and the copy may do that. Returns the statement.
    ///
    /// # Errors
    /// If the database refuses the table.
    pub fn create_table(&self) -> Result<Option<String>> {
        let table = NewTable::of(&self.target, &self.load, !self.job.dry_run)?;
        table.map(|table| table.create(self.columns.clone())).transpose()
    }

    /// Inserts the rows, and leaves the commit to the caller. If an earlier attempt has committed, this returns no
    /// loader, and the range of that attempt.
    ///
    /// # Errors
    /// Those of [`Loader::begin`] and [`Loader::load`].
    pub fn load(self) -> Result<(Option<Loader>, RowRange)> {
        let read = self.tally.take_rows() + self.tally.bad_rows();
        if self.stored.is_some() && self.range.to.is_none() && read > 0 && self.load.upsert.is_empty() {
            let why = "no row has a value in the `since` column yet, so the next run would copy these rows again; use `upsert`";
            return Err(Error::Fatal(why.to_owned()));
        }
        let begun = Loader::begin(&self.target, self.spec.clone(), self.load.clone(), &self.job, self.tally.clone())?;
        let Some(mut loader) = begun else { return Ok((None, self.committed_range()?)) };

        if let Some(Stored { mark, before, last_range, boundary, boundary_before }) = &self.stored {
            let RowRange { from, to, .. } = &self.range;
            loader.check_mark(mark, before.as_deref())?;
            loader.check_mark(boundary, boundary_before.as_deref())?;
            if self.range.boundary != *boundary_before {
                loader.write_mark(boundary, self.range.boundary.as_deref().unwrap_or_default())?;
            }
            loader.write_mark(last_range, &serde_json::json!([self.job.receipt, from, to]).to_string())?;
            if let (Commit::Step, Some(to)) = (self.job.commit, to) {
                loader.write_mark(mark, to)?;
            }
        }
        if let Some(BatchStart { row, boundary_row, batch_key }) = self.new_batch.as_ref().filter(|_| read > 0) {
            loader.write_mark(boundary_row, self.boundary.as_deref().unwrap_or_default())?;
            loader.write_mark(row, &serde_json::json!([batch_key, self.start]).to_string())?;
        }

        self.files.into_iter().try_for_each(|part| loader.load(None, &[], part.file))?;
        match self.tally.rows() + self.tally.bad_rows() {
            arrived if arrived == read => Ok((Some(loader), self.range)),
            arrived => Err(Error::Failed(format!(
                "{read} rows were read, but {arrived} reached the destination; check the node's disk"
            ))),
        }
    }

    /// The attempt that has left the receipt may have read fewer rows than this one. If its range is gone, the cursor stays.
    fn committed_range(&self) -> Result<RowRange> {
        let unmoved = RowRange { from: self.start.clone(), to: self.start.clone(), ..RowRange::default() };
        let Some(stored) = &self.stored else { return Ok(unmoved) };
        let session = &mut *self.target.connect()?;
        let Some(text) = stored.last_range.read(session)? else { return Ok(unmoved) };

        let (receipt, from, to): (String, _, _) = serde_json::from_str(&text).map_err(|_| unreadable(&text))?;
        if receipt != self.job.receipt {
            return Ok(unmoved);
        }
        Ok(RowRange { from, to, boundary: stored.boundary.read(session)?, warnings: self.range.warnings.clone() })
    }
}

fn boundary_key(owner: &str) -> String {
    format!("{owner} boundary")
}

fn unreadable(text: &str) -> Error {
    Error::Fatal(format!("\"{text:.100}\" in relais_marks can't be read; delete that row"))
}
