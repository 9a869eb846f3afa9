//! Loads local files into a table, in one transaction.

mod delivery;
pub(crate) mod fit;
mod guessed_keys;
mod loaded_files;
mod mapping;
mod mark;
mod new_table;
mod own_table;
mod receipt;
mod replace;
mod stamp;

use crate::database::{Login, Savepoint, Session, Target};
use crate::error::{Error, Result};
use crate::format::{self, Reader};
use crate::row::{Column, Row};
use crate::tally::Tally;
pub use delivery::Delivery;
use jiff::tz::TimeZone;
use loaded_files::LoadedFiles;
pub use loaded_files::known_files;
pub(crate) use mapping::Mapping;
pub(crate) use mark::Mark;
pub use new_table::NewTable;
use receipt::Receipt;
use relais_formats::statement::Dialect;
use relais_formats::{Commit, FileType, Load, ReceiptCheck, TableCopy};
pub use stamp::StampCheck;
use std::collections::BTreeSet;
use std::fs::File;
use std::sync::Arc;

const BATCH_BYTES: usize = 1 << 20;

/// The job that a load belongs to.
pub struct LoadJob {
    /// The key of its receipt.
    pub receipt: String,
    /// How to check a receipt that exists.
    pub receipt_check: ReceiptCheck,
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
    tally: Arc<Tally>,
}

/// What the rows of one file share.
struct Origin<'a> {
    /// A temporary file has no name, and its lines mean nothing to the user.
    name: Option<&'a str>,
    target: Target,
    method: Method,
}

/// How the rows of a file get into the table.
enum Method {
    /// One statement inserts them, and in an upsert updates those with a known key.
    Insert,
    /// The rows with a known key are updated in `table`, and only the others are inserted. That is slower. But a database
    /// checks a row for `NOT NULL` and `CHECK` before it looks for the key, which a row with only some columns can fail.
    UpdateFirst { table: String },
}

impl Origin<'_> {
    fn place(&self, line: u64) -> Option<(&str, u64)> {
        self.name.map(|name| (name, line))
    }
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
        let is_staging = job.commit == Commit::Run || job.expects_no_rows;
        Ok(Some(Self {
            session,
            spec,
            zone,
            load,
            mapping,
            filled: BTreeSet::new(),
            receipt,
            loaded_files,
            is_staging,
            has_repairs: false,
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
        format::reader(&self.spec.format, &self.mapping.accepted, file, keep_alive)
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
        let of_folders =
            if columns.is_empty() { Vec::new() } else { self.mapping.add_partition(&mut columns, partition) };
        let columns = &columns;
        let mut origin = Origin { name, target: self.mapping.target(&*self.session, columns)?, method: Method::Insert };
        self.filled.extend(origin.target.columns.iter().map(|column| column.name.clone()));

        let good_before = self.tally.rows();
        let bad_before = self.tally.bad_rows();
        let (mut read, mut fitted) = (Row::default(), Row::default());
        let (mut rows, mut lines, mut bytes) = (Vec::new(), Vec::new(), 0);
        while let Some(line) = reader.read(&mut read)? {
            for value in &of_folders {
                match value {
                    Some(text) => read.push(text),
                    None => read.push_null(),
                }
            }
            let checked = fit::row(&read, columns, &self.spec, self.zone.as_ref(), &mut fitted)
                .and_then(|()| self.mapping.check_key(&origin.target, &fitted))
                .and_then(|()| self.check_guessed_key(&origin, columns, &read));
            match checked {
                Ok(()) => {
                    rows.push(fitted.clone());
                    lines.push(line);
                }
                Err(why) => self.tally.reject(origin.place(line), columns, &read, &why.to_string())?,
            }
            bytes += read.memory();
            if bytes >= BATCH_BYTES {
                self.insert(&mut origin, &rows, &lines)?;
                rows.clear();
                lines.clear();
                bytes = 0;
            }
        }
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
        self.insert(&mut origin, &rows, &lines)?;

        if name.is_some() && self.tally.rows() == good_before && self.tally.bad_rows() > bad_before {
            self.tally.warn("every row in one of the files is bad; see the bad rows file to find out which file");
        }
        Ok(())
    }

    fn check_guessed_key(&self, origin: &Origin, columns: &[Column], read: &Row) -> Result<()> {
        // Parquet and another database state their types.
        let is_guessed = self.load.create && origin.name.is_some() && self.spec.format.kind != FileType::Parquet;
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

    /// Inserts a batch. If the database refuses it, its halves are tried until the bad rows are found.
    fn insert(&mut self, origin: &mut Origin, rows: &[Row], lines: &[u64]) -> Result<()> {
        let inserts_first = matches!(origin.method, Method::Insert) && self.session.dialect() != Dialect::Mssql;
        let may_lack_columns = inserts_first && self.mapping.updates_some_columns(&origin.target);
        match self.insert_all_or_none(origin, rows) {
            Err(Error::BadRow(_)) if may_lack_columns => {
                origin.method = Method::UpdateFirst { table: self.session.own_rows(&self.load.table)? };
                self.insert(origin, rows, lines)
            }
            Err(Error::BadRow(why)) if rows.len() == 1 => {
                self.tally.reject(origin.place(lines[0]), &origin.target.columns, &rows[0], &why)
            }
            Err(Error::BadRow(_)) if rows.len() > 1 => {
                let half = rows.len() / 2;
                self.insert(origin, &rows[..half], &lines[..half])?;
                self.insert(origin, &rows[half..], &lines[half..])
            }
            result => result.map(|()| self.tally.add(rows.len() as u64, 0)),
        }
    }

    fn insert_all_or_none(&mut self, origin: &Origin, rows: &[Row]) -> Result<()> {
        if rows.is_empty() || self.receipt.is_none() {
            return self.keep_alive();
        }
        self.session.savepoint(Savepoint::Set, "batch")?;
        let result = self.write(origin, rows);
        match result {
            Ok(()) => {}
            Err(Error::BadRow(_)) => self.session.savepoint(Savepoint::RollBack, "batch")?,
            Err(_) => return result,
        }
        self.session.savepoint(Savepoint::Release, "batch").and(result)
    }

    fn write(&mut self, origin: &Origin, rows: &[Row]) -> Result<()> {
        let Method::UpdateFirst { table } = &origin.method else { return self.session.insert(&origin.target, rows) };

        let known = self.session.update_known(table, &origin.target, rows)?;
        let new = rows.iter().enumerate().filter(|(position, _)| !known.contains(position));
        let new: Vec<Row> = new.map(|(_, row)| row.clone()).collect();
        if new.is_empty() {
            return Ok(());
        }

        self.session.insert(&origin.target, &new).map_err(Error::of_new_key)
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
