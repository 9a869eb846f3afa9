//! Copies rows from one database into another. It exports them to temporary files and loads those, so neither database
//! waits for the other, and both may be the same one.

use crate::database::{Login, Session};
use crate::error::{Error, Result};
use crate::export::{Exported, Exporter, PartFile, RowRange};
use crate::load::{LoadJob, Loader, Mark, NewTable};
use crate::row::Type;
use crate::tally::Tally;
use crate::verify::{Findings, History, Verification, Verifier};
use parking_lot::Mutex;
use relais_formats::{Batch, Commit, DELETED_AT, Database, Deleted, Export, Leftover, Load, TableCopy, ambiguous_loss};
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
    /// Whether a later step of the run could read the table, and so could also empty it.
    pub has_consumers: bool,
    /// Whether somebody has set the cursor since its last run.
    pub was_set: bool,
    /// Its key in the target before that.
    pub former_key: Option<String>,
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
    cursor_name: String,
    accepts_changes: bool,
    /// Whether the table is meant to keep its rows, so that an empty one needs all of them again.
    may_reload: bool,
    /// Set for a direct upsert with a cursor: its row, and what that has.
    history: Option<(Mark, History)>,
    /// Whether the table has rows to compare.
    has_rows: bool,
    /// When the source was read, in seconds since 1970.
    now: i64,
    files: Vec<PartFile>,
    exported: Exported,
}

/// What a copy has done.
#[derive(Default)]
pub struct Outcome {
    /// The rows that it has read.
    pub range: RowRange,
    /// Set if it has compared the table with the source.
    pub verification: Option<Verification>,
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
        let (load, mut session) =
            (spec.load().expect("the target is a table").clone(), target.connect_for_load(!job.dry_run)?);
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
                session.begin_writing()?;
                mark.write(&mut *session, AT_START)?;
                session.execute("COMMIT")?;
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
            } else if let Some(former) = &cursor.former_key
                && stored.mark.with_key(former).read(&mut *session)? == start
            {
                // A cursor that was set to its own position keeps its window.
                boundary = stored.mark.with_key(&boundary_key(former)).read(&mut *session)?.or(boundary);
            }
        }

        let table = session.quote_table(&load.table);
        let may_compare = !load.upsert.is_empty() && (cursor.is_some() || load.deleted != Deleted::Keep);
        let mut copy = Self {
            has_rows: may_compare && !is_missing && session.has_rows(&table)?,
            cursor_name: cursor.as_ref().map(|cursor| cursor.name.clone()).unwrap_or_default(),
            target,
            spec,
            load,
            job,
            tally,
            stored,
            new_batch: None,
            start,
            boundary,
            accepts_changes: cursor.as_ref().is_some_and(|cursor| cursor.was_set),
            may_reload: false,
            history: None,
            now: 0,
            files: Vec::new(),
            exported: Exported::default(),
        };
        if let Some(cursor) = cursor {
            copy.read_history(&mut *session, &cursor)?;
            copy.join_batch(&mut *session, cursor, is_missing)?;
        }
        Ok(copy)
    }

    /// Starts over if somebody has emptied the table of a direct upsert.
    fn read_history(&mut self, session: &mut dyn Session, cursor: &RowCursor) -> Result<()> {
        let is_direct = !self.load.upsert.is_empty() && self.job.commit == Commit::Step;
        let Some(stored) = self.stored.as_ref().filter(|_| is_direct) else { return Ok(()) };
        let row = stored.mark.with_key(&format!("{} verified", cursor.key));
        let parse = |text: String| serde_json::from_str::<History>(&text).map_err(|_| unreadable(&text));
        let known = row.read(session)?.map(parse).transpose()?;

        let has_loaded_rows = stored.before.is_some() && known.as_ref().is_none_or(|known| known.rows > 0);
        let mut history = known.unwrap_or_default();
        // A procedure may empty a staging table after each merge. Only rows that outlast a successful run rule that out.
        let was_consumed = cursor.batch.as_ref().is_some_and(|batch| batch.leftover.is_none());
        history.keeps_rows |= self.has_rows && has_loaded_rows && was_consumed;

        self.may_reload = has_loaded_rows && (history.keeps_rows || !cursor.has_consumers);
        if !self.has_rows && self.may_reload {
            (self.start, self.boundary) = (None, Some(String::new()));
            history = History::default();
        }
        self.history = Some((row, history));
        Ok(())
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
        let history = self.history.as_ref().map(|(_, history)| history);
        let mut verifier = match self.has_rows {
            true => Verifier::new(&mut *self.target.connect()?, &self.target, (export, &self.load), history, now)?,
            false => None,
        };
        verifier.iter_mut().for_each(|verifier| verifier.may_reload = self.may_reload);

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
            cursor: &self.cursor_name,
            accepts_changes: self.accepts_changes,
            needs_file: false,
            now,
            memory: 0,
            tally,
            create,
            deliver,
        };
        self.exported = exporter.run_with(verifier.as_ref())?;
        self.now = now;
        self.files = files.into_inner();
        self.files.sort_by_key(|file| file.part);
        Ok(())
    }

    /// Returns what the export has found.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        let verification = self.exported.findings.as_ref().map(Findings::report);
        Outcome { range: self.exported.range.clone(), verification }
    }

    /// Creates the table or its new columns, if they are missing and the copy may do that. Returns the statement.
    ///
    /// # Errors
    /// If the database refuses the statement.
    pub fn create_table(&self) -> Result<Option<String>> {
        let Exported { columns, native_types, .. } = &self.exported;
        let mut columns = columns.clone();
        for column in columns.iter_mut().filter(|_| matches!(self.target.database, Database::Postgres(_))) {
            if let Some(name) = native_types.get(&column.name) {
                column.kind = Type::Native(name.clone());
            }
        }
        NewTable::create_or_extend(&self.target, &self.load, !self.job.dry_run, columns)
    }

    /// Inserts the rows, and leaves the commit to the caller. If an earlier attempt has committed, this returns no
    /// loader, and the range of that attempt.
    ///
    /// # Errors
    /// Those of [`Loader::begin`] and [`Loader::load`].
    pub fn load(mut self) -> Result<(Option<Loader>, Outcome)> {
        let range = &self.exported.range;
        let read = self.tally.take_rows() + self.tally.bad_rows();
        if self.stored.is_some() && range.to.is_none() && read > 0 && self.load.upsert.is_empty() {
            let why = "no row has a value in the `since` column yet, so the next run would copy these rows again; use `upsert`";
            return Err(Error::Fatal(why.to_owned()));
        }
        let begun = Loader::begin(&self.target, self.spec.clone(), self.load.clone(), &self.job, self.tally.clone())?;
        let Some(mut loader) = begun else {
            return Ok((None, Outcome { range: self.committed_range()?, verification: None }));
        };

        if let Some(Stored { mark, before, last_range, boundary, boundary_before }) = &self.stored {
            let RowRange { from, to, .. } = range;
            loader.check_mark(mark, before.as_deref())?;
            loader.check_mark(boundary, boundary_before.as_deref())?;
            if range.boundary != *boundary_before {
                loader.write_mark(boundary, range.boundary.as_deref().unwrap_or_default())?;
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

        let findings = self.exported.findings.as_ref();
        if let Some(removal) = findings.and_then(|findings| findings.removal.as_ref()).filter(|_| !self.job.dry_run) {
            removal.run(loader.session(), &self.load)?;
        }
        loader.has_repairs = findings.is_some_and(Findings::has_repairs);

        // A row that returns to the source is no longer deleted.
        let unmarked = Vec::from_iter((self.load.deleted == Deleted::Mark).then(|| (DELETED_AT.to_owned(), None)));
        std::mem::take(&mut self.files).into_iter().try_for_each(|part| loader.load(None, &unmarked, part.file))?;
        self.write_history(&mut loader)?;
        match self.tally.rows() + self.tally.bad_rows() {
            arrived if arrived == read => Ok((Some(loader), self.outcome())),
            arrived => Err(Error::Failed(format!(
                "{read} rows were read, but {arrived} reached the destination; check the node's disk"
            ))),
        }
    }

    fn write_history(&self, loader: &mut Loader) -> Result<()> {
        let Some((row, before)) = &self.history else { return Ok(()) };
        let mut history = History { rows: before.rows + self.tally.rows(), ..before.clone() };
        if let Some(findings) = &self.exported.findings {
            (history.compared_at, history.rows) = (self.now, findings.rows);
            history.lowest.clone_from(&findings.lowest);
            history.tried.clone_from(&findings.set_aside);
            history.tried.extend(findings.attempts.iter().filter(|_| self.tally.bad_rows() > 0));
        } else if !self.has_rows {
            // An empty table has just got all its rows.
            (history.compared_at, history.lowest) = (self.now, self.exported.lowest.clone());
        }
        loader.write_mark(row, &serde_json::json!(history).to_string())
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
        Ok(RowRange { from, to, boundary: stored.boundary.read(session)?, warning: None })
    }
}

fn boundary_key(owner: &str) -> String {
    format!("{owner} boundary")
}

fn unreadable(text: &str) -> Error {
    Error::Fatal(format!("\"{text:.100}\" in relais_marks can't be read; delete that row"))
}
