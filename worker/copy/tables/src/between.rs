//! Copies rows from one database into another. It exports them to temporary files and loads those, so neither database
//! waits for the other, and both may be the same one.

use crate::database::Login;
use crate::error::{Error, Result};
use crate::export::{Exporter, PartFile};
use crate::load::{LoadJob, Loader, Mark, NewTable};
use crate::row::Column;
use crate::tally::Tally;
use parking_lot::Mutex;
use relais_copy_spec::{Export, Load, TableCopy};
use std::fs::File;
use std::sync::Arc;

/// One attempt of such a copy. Call its steps in their order.
pub struct Between {
    target: Login,
    spec: TableCopy,
    load: Load,
    job: LoadJob,
    tally: Arc<Tally>,
    /// The schedule's row in the target, and its value before this run.
    stored: Option<(Mark, Option<String>)>,
    files: Vec<PartFile>,
    columns: Vec<Column>,
    mark: Option<String>,
}

impl Between {
    /// Checks the target. `schedule` identifies the schedule of an incremental copy.
    ///
    /// # Errors
    /// If the target fails, or its table is missing and may not be created.
    pub fn begin(
        target: Login,
        spec: TableCopy,
        job: LoadJob,
        schedule: Option<&str>,
        tally: Arc<Tally>,
    ) -> Result<Self> {
        let (load, mut session) = (spec.load().expect("the target is a table").clone(), target.connect()?);
        let is_missing = match session.describe_target(&load.table) {
            Err(Error::Fatal(_)) if load.create => true,
            described => described.map(|_| false)?,
        };
        let mut stored = None;
        if let Some(key) = schedule
            && let Some(mark) = Mark::prepare(&mut *session, &load.table, key, !job.dry_run)?
        {
            // The rows below the mark were dropped with their table.
            if is_missing && !job.dry_run {
                mark.delete(&mut *session)?;
            }
            let value = mark.read(&mut *session)?;
            stored = Some((mark, value));
        }
        Ok(Self { target, spec, load, job, tally, stored, files: Vec::new(), columns: Vec::new(), mark: None })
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
        let stored = self.stored.as_ref().and_then(|(_, value)| value.clone());
        let export = &Export { after: stored.or_else(|| export.after.clone()), ..export.clone() };
        let files = Mutex::new(Vec::new());
        let deliver = &|file| {
            files.lock().push(file);
            Ok(())
        };
        let (spec, tally) = (&self.spec, &*self.tally);
        let exporter = Exporter { login: source, spec, export, now, memory: 0, tally, create, deliver };
        (self.mark, self.columns) = exporter.run_with_columns()?;
        self.files = files.into_inner();
        self.files.sort_by_key(|file| file.part);
        Ok(())
    }

    /// Returns the high-water mark of the rows that were read.
    #[must_use]
    pub fn mark(&self) -> Option<String> {
        self.mark.clone()
    }

    /// Creates the table if it is missing and the copy may do that. Returns the statement.
    ///
    /// # Errors
    /// If the database refuses the table.
    pub fn create_table(&self) -> Result<Option<String>> {
        let table = NewTable::of(&self.target, &self.load, !self.job.dry_run)?;
        table.map(|table| table.create(self.columns.clone())).transpose()
    }

    /// Inserts the rows, and leaves the commit to the caller. Returns `None` if an earlier attempt has committed them.
    ///
    /// # Errors
    /// Those of [`Loader::begin`] and [`Loader::load`].
    pub fn load(self) -> Result<Option<Loader>> {
        let read = self.tally.take_rows() + self.tally.bad_rows();
        if self.stored.is_some() && self.mark.is_none() && read > 0 && self.load.upsert.is_empty() {
            let why = "no row has a value in the column of `since` yet, so the next run would repeat these rows; use `upsert`";
            return Err(Error::Fatal(why.to_owned()));
        }
        let begun = Loader::begin(&self.target, self.spec, self.load, &self.job, self.tally.clone())?;
        let Some(mut loader) = begun else { return Ok(None) };
        if let Some((mark, before)) = &self.stored {
            loader.move_mark(mark, before.as_deref(), self.mark.as_deref())?;
        }
        self.files.into_iter().try_for_each(|part| loader.load(None, &[], part.file))?;
        match self.tally.rows() + self.tally.bad_rows() {
            arrived if arrived == read => Ok(Some(loader)),
            arrived => {
                Err(Error::Failed(format!("{read} rows were read, but {arrived} arrived; check the node's disk")))
            }
        }
    }
}
