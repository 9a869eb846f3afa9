//! Loads local files into a table, in one transaction.

mod fit;
mod receipt;

use crate::database::{Login, Session};
use crate::error::{Error, Result};
use crate::format;
use crate::row::{self, Column, Row};
use crate::tally::Tally;
use receipt::Receipt;
use relais_copy_spec::{Load, TableCopy};
use std::fs::File;
use std::sync::Arc;

const BATCH_BYTES: usize = 1 << 20;

/// One attempt of a load. If it is dropped before [`Loader::commit`], the table stays as it was.
pub struct Loader {
    session: Box<dyn Session>,
    spec: TableCopy,
    /// The quoted name of the table.
    table: String,
    columns: Vec<Column>,
    replaces: bool,
    /// A dry run has none, and writes nothing.
    receipt: Option<Receipt>,
    tally: Arc<Tally>,
}

/// What the rows of one file share.
struct Origin<'a> {
    name: &'a str,
    columns: &'a [Column],
    /// The table with the list of these columns.
    target: String,
}

impl Loader {
    /// Begins the load of a job. Returns `None` if an earlier attempt has committed it; `tally` then has its counts.
    ///
    /// # Errors
    /// If the database fails, or the table is missing or has no transactions.
    pub fn begin(
        login: &Login,
        spec: TableCopy,
        load: &Load,
        job: &str,
        dry_run: bool,
        tally: Arc<Tally>,
    ) -> Result<Option<Self>> {
        let mut session = login.connect()?;
        let (table, columns) = (session.quote_table(&load.table), session.describe_target(&load.table)?);
        let receipt = (!dry_run).then(|| Receipt::prepare(&mut *session, &load.table, job)).transpose()?;
        if let Some(receipt) = &receipt {
            session.begin_writing()?;
            if let Some((rows, bad_rows)) = receipt.claim(&mut *session)? {
                tally.add(rows, bad_rows);
                return Ok(None);
            }
            if load.replace {
                // TRUNCATE would commit in MySQL, and block the readers in PostgreSQL.
                session.execute(&format!("DELETE FROM {table}"))?;
            }
        }
        Ok(Some(Self { session, spec, table, columns, replaces: load.replace, receipt, tally }))
    }

    /// Tells the server that the load still runs. Call it at least once a minute between the other calls.
    ///
    /// # Errors
    /// If the connection is lost.
    pub fn keep_alive(&mut self) -> Result<()> {
        self.session.execute("SELECT 1")
    }

    /// Inserts the rows of a file.
    ///
    /// # Errors
    /// If the file does not fit its format or the table, the database fails, or a bad row may not be put aside.
    pub fn load(&mut self, name: &str, file: File) -> Result<()> {
        let mut reader =
            format::reader(&self.spec.format, &self.columns, file, &mut || self.session.execute("SELECT 1"))?;
        let columns = &reader.columns().to_vec();
        row::check_unique(columns)?;
        let names: Vec<String> = columns.iter().map(|column| self.session.quote(&column.name)).collect();
        let origin = Origin { name, columns, target: format!("{} ({})", self.table, names.join(", ")) };
        let (mut read, mut fitted) = (Row::default(), Row::default());
        let (mut rows, mut lines, mut bytes) = (Vec::new(), Vec::new(), 0);
        while let Some(line) = reader.read(&mut read)? {
            match fit::row(&read, columns, &self.spec, &mut fitted) {
                Ok(()) => {
                    rows.push(fitted.clone());
                    lines.push(line);
                }
                Err(why) => self.tally.reject(Some((name, line)), columns, &read, &why.to_string())?,
            }
            bytes += read.memory();
            if bytes >= BATCH_BYTES {
                self.insert(&origin, &rows, &lines)?;
                rows.clear();
                lines.clear();
                bytes = 0;
            }
        }
        self.insert(&origin, &rows, &lines)
    }

    /// Inserts a batch. If the database refuses it, its halves are tried until the bad rows are found.
    fn insert(&mut self, origin: &Origin, rows: &[Row], lines: &[u64]) -> Result<()> {
        match self.insert_all_or_none(origin, rows) {
            Err(Error::BadRow(why)) if rows.len() == 1 => {
                self.tally.reject(Some((origin.name, lines[0])), origin.columns, &rows[0], &why)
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
        let result = self.session.insert(&origin.target, origin.columns, rows);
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
        if self.replaces && self.tally.rows() == 0 {
            let why = self.tally.first_problem().map(|problem| format!(" ({problem})")).unwrap_or_default();
            return Err(Error::Fatal(format!(
                "the source has no good row{why}, so `replace` would empty the table; check the files"
            )));
        }
        let Some(receipt) = &self.receipt else { return Ok(()) };
        receipt.fill(&mut *self.session, self.tally.rows(), self.tally.bad_rows())?;
        self.session.execute("COMMIT")
    }
}
