//! Loads local files into a table, in one transaction.

mod added;
mod batch;
mod delivery;
pub(crate) mod fit;
mod guessed_keys;
mod loaded_files;
mod mapping;
mod mark;
mod new_table;
mod own_table;
mod read_ahead;
mod receipt;
mod replace;
mod stamp;

use crate::database::{Login, Savepoint, Session};
use crate::error::{Error, Result};
use crate::format::{self, Reader};
use crate::row::{Column, Row};
use crate::tally::Tally;
use batch::{Batch, NewKeys};
pub use delivery::Delivery;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use loaded_files::LoadedFiles;
pub use loaded_files::known_files;
pub(crate) use mapping::Mapping;
pub(crate) use mark::Mark;
pub use new_table::NewTable;
use read_ahead::Prepared;
use receipt::Receipt;
use relais_formats::{Commit, FileType, Load, ReceiptCheck, TableCopy};
pub use stamp::StampCheck;
use std::collections::BTreeSet;
use std::fs::File;
use std::sync::Arc;

/// The job that a load belongs to.
pub struct LoadJob {
    /// The key of its receipt.
    pub receipt: String,
    /// How to check a receipt that exists.
    pub receipt_check: ReceiptCheck,
    /// When the attempt began, in seconds since 1970.
    pub now: i64,
    /// Whether it writes nothing.
    pub dry_run: bool,
    /// Whether it takes only the files that its schedule has not loaded yet.
    pub is_incremental: bool,
    /// The success with which its cursor moves.
    pub commit: Commit,
    /// Whether it reads rows that an earlier run has already staged.
    pub reads_again: bool,
    /// Whether the earlier steps that provide its files found no new data.
    pub expects_no_rows: bool,
    /// Set if the cluster stores the position of its cursor.
    pub stamp: Option<StampCheck>,
}

/// One attempt of a load. If it is dropped before [`Loader::commit`], the table stays as it was.
pub struct Loader {
    session: Box<dyn Session>,
    spec: TableCopy,
    /// The zone of times without an offset, if it is known.
    zone: Option<TimeZone>,
    began_at: Timestamp,
    load: Load,
    mapping: Mapping,
    /// The columns of the table that have got values.
    filled: BTreeSet<String>,
    /// A dry run has none, and writes nothing.
    receipt: Option<Receipt>,
    loaded_files: Option<LoadedFiles>,
    /// A staging table must become empty if nothing is new, or its old rows would be merged again.
    is_staging: bool,
    /// Set if the rows include repairs. An earlier run may have put those aside, so they can all be bad.
    pub(crate) has_repairs: bool,
    new_keys: NewKeys,
    tally: Arc<Tally>,
}

impl Loader {
    /// Begins the load of a job. Returns `None` if an earlier attempt has committed it; `tally` then has its counts.
    ///
    /// # Errors
    /// If the database fails, the table is missing or has no transactions, or the load would change another table.
    pub fn begin(login: &Login, spec: TableCopy, load: Load, job: &LoadJob, tally: Arc<Tally>) -> Result<Option<Self>> {
        let (mut session, table, writes) = (login.connect_for_load(!job.dry_run)?, &load.table, !job.dry_run);
        let zone = session.zone()?;
        let mapping = Mapping::new(&mut *session, &load)?;
        if !mapping.key.is_empty() {
            session.check_key(table, &mapping.key)?;
        }
        if session.drops_duplicates(table)? {
            tally.warn(
                "the table has an index with IGNORE_DUP_KEY, so duplicate rows are dropped but still counted as loaded",
            );
        }
        let receipt =
            writes.then(|| Receipt::prepare(&mut *session, table, &job.receipt, &job.receipt_check)).transpose()?;
        let loaded_files = if job.is_incremental { LoadedFiles::prepare(&mut *session, table, writes)? } else { None };
        if let Some(receipt) = &receipt {
            session.begin_writing()?;
            if let Some((rows, bad_rows)) = receipt.claim(&mut *session)? {
                tally.add(rows, bad_rows);
                return Ok(None);
            }
            if let Some(stamp) = &job.stamp {
                stamp.check_and_write(&mut *session, receipt.table(), table, job)?;
            }
        }
        if load.replace {
            replace::check(&mut *session, table, &tally)?;
            if writes {
                replace::delete_rows(&mut *session, table)?;
            }
        }
        let appends_again = job.reads_again && !load.replace && mapping.key.is_empty();
        let quoted_table = session.quote_table(table);
        if appends_again && session.has_rows(&quoted_table)? {
            tally.warn(
                "the table may now contain duplicates, because it wasn't empty and an earlier run staged some of the same rows",
            );
        }
        let may_append = writes && !mapping.key.is_empty() && session.appends_faster(table)?;
        let fills_empty_table = may_append && (load.replace || !session.has_rows(&quoted_table)?);
        let new_keys = if fills_empty_table { NewKeys::AfterFirstBatch } else { NewKeys::Unexpected };

        let is_staging = job.commit == Commit::Run || job.expects_no_rows;
        Ok(Some(Self {
            session,
            spec,
            zone,
            began_at: Timestamp::from_second(job.now).unwrap_or_default(),
            load,
            mapping,
            filled: BTreeSet::new(),
            receipt,
            loaded_files,
            is_staging,
            has_repairs: false,
            new_keys,
            tally,
        }))
    }

    /// Returns those ids of files that an earlier run has stored. A load that is not incremental knows none.
    ///
    /// # Errors
    /// If the database fails.
    pub fn known_files(&mut self, ids: &BTreeSet<String>) -> Result<BTreeSet<String>> {
        self.loaded_files.as_ref().map_or(Ok(BTreeSet::new()), |files| files.known(&mut *self.session, ids))
    }

    /// Stores ids of files. Each has 32 hexadecimal digits.
    ///
    /// # Errors
    /// If the database fails.
    pub fn add_files(&mut self, ids: BTreeSet<String>) -> Result<()> {
        self.loaded_files.as_ref().map_or(Ok(()), |files| files.add(&mut *self.session, ids))
    }

    /// Returns whether the table is empty, which it always is at the start of a load with `replace`.
    ///
    /// # Errors
    /// If the database fails.
    pub fn is_table_empty(&mut self) -> Result<bool> {
        let table = self.session.quote_table(&self.load.table);
        Ok(self.load.replace || !self.session.has_rows(&table)?)
    }

    pub(crate) fn session(&mut self) -> &mut dyn Session {
        &mut *self.session
    }

    /// Fails if another run has moved a mark since it was `before`.
    pub(crate) fn check_mark(&mut self, mark: &Mark, before: Option<&str>) -> Result<()> {
        if mark.read(&mut *self.session)?.as_deref() != before {
            return Err(Error::Failed("another run copied these rows in the meantime; retry the job".to_owned()));
        }
        Ok(())
    }

    pub(crate) fn write_mark(&mut self, mark: &Mark, value: &str) -> Result<()> {
        if self.receipt.is_some() { mark.write(&mut *self.session, value) } else { Ok(()) }
    }

    /// Tells the server that the load still runs. Call it at least once a minute between the other calls.
    ///
    /// # Errors
    /// If the connection is lost.
    pub fn keep_alive(&mut self) -> Result<()> {
        self.session.execute("SELECT 1")
    }

    /// Inserts the rows of a file. `partition` has the names and values of its folders like `country=DE`.
    ///
    /// # Errors
    /// If the file does not fit its format or the table, the database fails, or a bad row may not be put aside.
    pub fn load(&mut self, name: Option<&str>, partition: &[(String, Option<String>)], file: File) -> Result<()> {
        self.load_after(name, partition, file, None)
    }

    fn open(&mut self, file: File) -> Result<Box<dyn Reader>> {
        let keep_alive = &mut || self.session.execute("SELECT 1");
        // The columns of a file without a header are matched by position.
        let is_expected = |column: &&Column| self.spec.format.header || !self.mapping.adds(column);
        let columns: Vec<Column> = self.mapping.accepted.iter().filter(is_expected).cloned().collect();
        format::reader(&self.spec.format, &columns, file, keep_alive)
    }

    /// `loaded_part` is the beginning of the file, if an earlier run has inserted its rows.
    fn load_after(
        &mut self,
        name: Option<&str>,
        partition: &[(String, Option<String>)],
        file: File,
        loaded_part: Option<File>,
    ) -> Result<()> {
        let mut reader = self.open(file)?;
        if let Some(part) = loaded_part {
            let mut earlier = self.open(part)?;
            self.skip_loaded_rows(&mut *reader, &mut *earlier)?;
        }
        let mut columns: Vec<Column> = reader.columns().to_vec();
        let extra_values = self.extend_columns(&mut columns, name.unwrap_or_default(), partition)?;
        let columns = &columns;
        let mut batch = Batch::new(name, columns, self.mapping.target(&*self.session, columns)?);
        self.filled.extend(batch.target().columns.iter().map(|column| column.name.clone()));

        let good_before = self.tally.rows();
        let bad_before = self.tally.bad_rows();
        let (spec, zone) = (self.spec.clone(), self.zone.clone());
        let convert = |read: &mut Row, fitted: &mut Row| {
            extra_values.iter().for_each(|value| read.push_optional(value.as_deref()));
            fit::row(read, columns, &spec, zone.as_ref(), fitted)
        };
        read_ahead::for_each_row(&mut *reader, convert, |Prepared { line, read, fitted, fit }| {
            let checked = fit
                .clone()
                .and_then(|()| self.mapping.check_key(batch.target(), fitted))
                .and_then(|()| self.check_guessed_key(name, columns, read));
            match checked {
                Ok(()) => self.add_row(&mut batch, *line, read, fitted)?,
                Err(why) => self.tally.reject(batch.place(*line), columns, read, &why.to_string())?,
            }
            self.flush_if_full(&mut batch, read)
        })?;

        if let Some(doubt) = reader.doubts().first().filter(|_| !self.spec.allow_inexact) {
            let file = name.map(|name| format!("{name}: ")).unwrap_or_default();
            return Err(Error::Fatal(format!("{file}{doubt}. To load the file as it is, set `allow_inexact`")));
        }
        for warning in reader.warnings() {
            self.tally.warn(warning);
        }
        if reader.has_left_out_rows() {
            self.tally.warn("empty rows were skipped; set `format.keep_empty_rows` to load them");
        }
        self.flush(&mut batch)?;

        if name.is_some() && self.tally.rows() == good_before && self.tally.bad_rows() > bad_before {
            self.tally.warn("every row in one of the files is bad; see the bad rows file to find out which file");
        }
        Ok(())
    }

    /// Adds the columns whose values come from the load, or from the file's folders. Returns those values.
    fn extend_columns(
        &self,
        columns: &mut Vec<Column>,
        path: &str,
        partition: &[(String, Option<String>)],
    ) -> Result<Vec<Option<String>>> {
        if columns.is_empty() {
            return Ok(Vec::new());
        }
        if let Some(Column { name, .. }) = columns.iter().find(|column| self.mapping.adds(column)) {
            return Err(Error::Fatal(format!(
                "the file has its own column {name:?}; exclude it with `columns`, or remove it from `add_columns`"
            )));
        }

        let context =
            added::Context { path, format: &self.spec.format, began_at: self.began_at, zone: self.zone.as_ref() };
        let mut values = Vec::new();
        for (column, value) in &self.mapping.added {
            columns.push(column.clone());
            values.push(Some(context.text_of(value, &column.kind)));
        }
        values.extend(self.mapping.add_partition(columns, partition).into_iter().map(|value| value.map(str::to_owned)));
        Ok(values)
    }

    fn check_guessed_key(&self, file_name: Option<&str>, columns: &[Column], read: &Row) -> Result<()> {
        // Parquet and another database state their types.
        let is_guessed = self.load.create && file_name.is_some() && self.spec.format.kind != FileType::Parquet;
        if !is_guessed || self.spec.allow_inexact || self.mapping.key.is_empty() {
            return Ok(());
        }

        for (column, value) in columns.iter().zip(read.values()) {
            if self.mapping.is_key(column) {
                guessed_keys::check(column, value.unwrap_or_default())?;
            }
        }
        Ok(())
    }

    /// Makes the rows visible.
    ///
    /// # Errors
    /// If the database fails, all rows are bad, or the load would replace the table's rows with none.
    pub fn commit(&mut self) -> Result<()> {
        if self.load.replace && !self.is_staging && !self.load.allow_empty && self.tally.rows() == 0 {
            let why = self.tally.first_problem().map(|problem| format!(" ({problem})")).unwrap_or_default();
            return Err(Error::Fatal(format!(
                "the source has no valid rows{why}, so `replace` would empty the table; check the source, or set \
                 `allow_empty` if it can be empty"
            )));
        }
        if !self.has_repairs {
            self.tally.check_any_good()?;
        }

        let Some(receipt) = &self.receipt else { return Ok(()) };
        receipt.fill(&mut *self.session, self.tally.rows(), self.tally.bad_rows())?;
        self.session.savepoint(Savepoint::Set, "sequences")?;
        match self.session.advance_sequences(&self.load.table, &self.filled) {
            Err(Error::Fatal(_) | Error::BadRow(_)) => {
                self.session.savepoint(Savepoint::RollBack, "sequences")?;
                self.tally.warn(
                    "one of the table's sequences could not be advanced, so later inserts may fail; grant \
                    SELECT and UPDATE on the sequence",
                );
            }
            advanced => advanced?,
        }
        self.session.execute("COMMIT")
    }
}
