//! Loads local files into a table, in one transaction.

mod fit;
mod loaded_files;
mod mapping;
mod mark;
mod new_table;
mod own_table;
mod receipt;

use crate::database::{Login, Session, Target};
use crate::error::{Error, Result};
use crate::format;
use crate::row::{Column, Row};
use crate::tally::Tally;
use loaded_files::LoadedFiles;
use mapping::Mapping;
pub(crate) use mark::Mark;
pub use new_table::NewTable;
use receipt::Receipt;
use relais_copy_spec::{Load, TableCopy};
use std::collections::BTreeSet;
use std::fs::File;
use std::sync::Arc;

const BATCH_BYTES: usize = 1 << 20;

/// The job that a load belongs to.
pub struct LoadJob {
    /// Its id.
    pub id: String,
    /// Whether it writes nothing.
    pub dry_run: bool,
    /// Whether it takes only the files that its schedule has not loaded yet.
    pub is_incremental: bool,
}

/// One attempt of a load. If it is dropped before [`Loader::commit`], the table stays as it was.
pub struct Loader {
    session: Box<dyn Session>,
    spec: TableCopy,
    load: Load,
    mapping: Mapping,
    /// The columns of the table that have got values.
    filled: BTreeSet<String>,
    /// A dry run has none, and writes nothing.
    receipt: Option<Receipt>,
    loaded_files: Option<LoadedFiles>,
    tally: Arc<Tally>,
}

/// What the rows of one file share.
struct Origin<'a> {
    /// A temporary file has no name, and its lines mean nothing to the user.
    name: Option<&'a str>,
    target: Target,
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
        let (mut session, table, writes) = (login.connect()?, &load.table, !job.dry_run);
        let mapping = Mapping::new(&mut *session, &load)?;
        if !mapping.key.is_empty() {
            session.check_key(table, &mapping.key)?;
        }
        let receipt = writes.then(|| Receipt::prepare(&mut *session, table, &job.id)).transpose()?;
        let loaded_files = if job.is_incremental { LoadedFiles::prepare(&mut *session, table, writes)? } else { None };
        if let Some(receipt) = &receipt {
            session.begin_writing()?;
            if let Some((rows, bad_rows)) = receipt.claim(&mut *session)? {
                tally.add(rows, bad_rows);
                return Ok(None);
            }
        }
        if load.replace
            && let Some(key) = session.cascades(table)?.first()
        {
            return Err(Error::Fatal(format!(
                "`replace` would delete or change rows of another table through the foreign key {key}; update the rows \
                 with `upsert` (--upsert KEY)"
            )));
        }
        if load.replace && writes {
            // TRUNCATE would commit in MySQL, and block the readers in PostgreSQL.
            session.execute(&format!("DELETE FROM {}", session.quote_table(table)))?;
        }
        Ok(Some(Self { session, spec, load, mapping, filled: BTreeSet::new(), receipt, loaded_files, tally }))
    }

    /// Returns those of the ids that no earlier run has stored, and stores them. Each has 32 hexadecimal digits, and
    /// there is at least one. A load that is not incremental returns all.
    ///
    /// # Errors
    /// If the database fails.
    pub fn keep_new_files(&mut self, ids: BTreeSet<String>) -> Result<BTreeSet<String>> {
        match &self.loaded_files {
            Some(files) => files.add(&mut *self.session, ids),
            None => Ok(ids),
        }
    }

    /// Moves a schedule's mark. It fails if another run has moved it since it was `before`.
    pub(crate) fn move_mark(&mut self, mark: &Mark, before: Option<&str>, after: Option<&str>) -> Result<()> {
        if mark.read(&mut *self.session)?.as_deref() != before {
            return Err(Error::Failed("another run has copied these rows meanwhile; retry the job".to_owned()));
        }
        after.filter(|_| self.receipt.is_some()).map_or(Ok(()), |after| mark.write(&mut *self.session, after))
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
        let keep_alive = &mut || self.session.execute("SELECT 1");
        let mut reader = format::reader(&self.spec.format, &self.mapping.accepted, file, keep_alive)?;
        let mut columns: Vec<Column> = reader.columns().to_vec();
        let of_folders =
            if columns.is_empty() { Vec::new() } else { self.mapping.add_partition(&mut columns, partition) };
        let (origin, columns) = (Origin { name, target: self.mapping.target(&*self.session, &columns)? }, &columns);
        self.filled.extend(origin.target.columns.iter().map(|column| column.name.clone()));
        let (mut read, mut fitted) = (Row::default(), Row::default());
        let (mut rows, mut lines, mut bytes) = (Vec::new(), Vec::new(), 0);
        while let Some(line) = reader.read(&mut read)? {
            for value in &of_folders {
                match value {
                    Some(text) => read.push(text),
                    None => read.push_null(),
                }
            }
            let fit = fit::row(&read, columns, &self.spec, &mut fitted);
            match fit.and_then(|()| self.mapping.check_key(&origin.target, &fitted)) {
                Ok(()) => {
                    rows.push(fitted.clone());
                    lines.push(line);
                }
                Err(why) => self.tally.reject(origin.place(line), columns, &read, &why.to_string())?,
            }
            bytes += read.memory();
            if bytes >= BATCH_BYTES {
                self.insert(&origin, &rows, &lines)?;
                rows.clear();
                lines.clear();
                bytes = 0;
            }
        }
        if reader.has_left_out_rows() {
            self.tally.warn("rows without any value were left out; `format.keep_empty_rows` loads them");
        }
        self.insert(&origin, &rows, &lines)
    }

    /// Inserts a batch. If the database refuses it, its halves are tried until the bad rows are found.
    fn insert(&mut self, origin: &Origin, rows: &[Row], lines: &[u64]) -> Result<()> {
        match self.insert_all_or_none(origin, rows) {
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
        self.session.execute("SAVEPOINT batch")?;
        let result = self.session.insert(&origin.target, rows);
        match result {
            Ok(()) => {}
            Err(Error::BadRow(_)) => self.session.execute("ROLLBACK TO SAVEPOINT batch")?,
            Err(_) => return result,
        }
        self.session.execute("RELEASE SAVEPOINT batch").and(result)
    }

    /// Makes the rows visible.
    ///
    /// # Errors
    /// If the database fails, or the load would replace the table's rows with none.
    pub fn commit(&mut self) -> Result<()> {
        if self.load.replace && self.tally.rows() == 0 {
            let why = self.tally.first_problem().map(|problem| format!(" ({problem})")).unwrap_or_default();
            return Err(Error::Fatal(format!(
                "the source has no good row{why}, so `replace` would empty the table; check the source"
            )));
        }
        let Some(receipt) = &self.receipt else { return Ok(()) };
        receipt.fill(&mut *self.session, self.tally.rows(), self.tally.bad_rows())?;
        self.session.execute("SAVEPOINT sequences")?;
        match self.session.advance_sequences(&self.load.table, &self.filled) {
            Err(Error::Fatal(_) | Error::BadRow(_)) => {
                self.session.execute("ROLLBACK TO SAVEPOINT sequences")?;
                self.tally.warn("a sequence of the table could not be advanced, so later inserts may fail; grant SELECT and UPDATE on it");
            }
            advanced => advanced?,
        }
        self.session.execute("COMMIT")
    }
}
