//! Reads an outbox table, and records what became of its rows. Every statement is its own transaction, so the application never
//! waits for the cluster.

use crate::database::{Login, Session};
use crate::error::{Error, Result};
use relais_formats::statement::Dialect;
use relais_formats::{OutboxKey, OutboxPage};

const PAGE_ROWS_MAX: usize = 500;
const PAGE_BYTES_MAX: u64 = 4 << 20;
/// The API accepts no larger job, unless it has files.
const JOB_BYTES_MAX: u64 = 2 << 20;
const ID_BYTES_MAX: usize = 200;
const BAD_ID: &str = "`id` must be 1 to 200 characters from A-Z a-z 0-9 . _ : / -";

/// An open outbox.
pub struct OutboxTable {
    session: Box<dyn Session>,
    table: String,
}

impl OutboxTable {
    /// Connects, and creates the table if it is missing.
    ///
    /// # Errors
    /// If the database can't be reached, or the table can't be used as an outbox.
    pub fn open(login: &Login, name: &[String]) -> Result<Self> {
        let mut session = login.connect_for_load(true)?;
        session.check_table_name(name)?;
        if session.dialect() == Dialect::Mysql {
            // Otherwise the session could keep reading its first snapshot.
            session.execute("SET autocommit = 1")?;
        }

        let table = session.quote_table(name);
        let query = format!("SELECT seq, id, job, error FROM {table}");
        let columns = session.describe(&query).or_else(|unreadable| {
            let created = session.execute(&definition(session.dialect(), &table));
            created.and_then(|()| session.describe(&query)).map_err(|error| {
                Error::Fatal(format!(
                    "the table {table} must have the columns seq, id, job and error, but it can't be read ({unreadable}) or \
                     created ({error})"
                ))
            })
        })?;
        if columns.get(1).is_some_and(|id| id.kind.is_number()) {
            return Err(Error::Fatal(format!(
                "the column `id` of {table} is a number, which another database could use too; make it text or a UUID"
            )));
        }

        // A row that can't be deleted would be submitted again once its idempotency key has expired.
        session.execute(&format!("DELETE FROM {table} WHERE 1 = 0"))?;
        session.execute(&format!("UPDATE {table} SET error = NULL WHERE 1 = 0"))?;
        Ok(Self { session, table })
    }

    /// Deletes the rows whose jobs are stored.
    ///
    /// # Errors
    /// If the database fails.
    pub fn delete(&mut self, rows: &[OutboxKey]) -> Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        let table = &self.table;
        let target = match self.session.dialect() {
            // A scan would wait for the uncommitted rows of the application's open transactions.
            Dialect::Mysql => format!("outbox FROM {table} AS outbox FORCE INDEX (PRIMARY)"),
            _ => format!("FROM {table}"),
        };
        let numbers = listed(rows.iter().map(|row| row.seq));
        let ids = listed(rows.iter().map(|row| literal(&row.id)));
        self.session.execute(&format!("DELETE {target} WHERE seq IN ({numbers}) AND id IN ({ids})"))
    }

    /// Sets a row aside until somebody clears its `error`.
    ///
    /// # Errors
    /// If the database fails.
    pub fn reject(&mut self, seq: i64, why: &str) -> Result<()> {
        let why = literal(&format!("{why:.1000}"));
        self.session.execute(&format!("UPDATE {} SET error = {why} WHERE seq = {seq}", self.table))
    }

    /// Returns the oldest rows. It always starts from the beginning, because a row with a low `seq` can commit late.
    ///
    /// # Errors
    /// If the database fails.
    pub fn read(&mut self) -> Result<OutboxPage> {
        let mut page = OutboxPage::default();
        let sizes = self.sizes()?;
        page.has_more = sizes.len() == PAGE_ROWS_MAX;

        let (mut chosen, mut bytes) = (Vec::new(), 0);
        for (seq, size) in sizes {
            if size > JOB_BYTES_MAX {
                self.reject(seq, "the job is larger than 2 MiB; store its data elsewhere, and pass a reference")?;
            } else if bytes + size > PAGE_BYTES_MAX {
                page.has_more = true;
                break;
            } else {
                bytes += size;
                chosen.push(seq);
            }
        }

        if !chosen.is_empty() {
            page.rows = self.jobs(&chosen)?;
        }
        if !page.has_more {
            let query =
                format!("SELECT seq, error FROM {} WHERE error IS NOT NULL ORDER BY seq DESC LIMIT 1", self.table);
            if let [seq, Some(error)] = &self.session.values(&query)?[..] {
                page.newest_rejected = Some((number(seq.as_deref())?, format!("{error:.1000}")));
            }
        }
        Ok(page)
    }

    /// Sizes come first, so that a page of large jobs is never read only to be thrown away.
    fn sizes(&mut self) -> Result<Vec<(i64, u64)>> {
        let size = match self.session.dialect() {
            Dialect::Postgres => "octet_length(job::text)",
            Dialect::Sqlite => "length(CAST(job AS BLOB))",
            _ => "length(job)",
        };
        let query = format!(
            "SELECT seq, coalesce({size}, 0) FROM {} WHERE error IS NULL ORDER BY seq LIMIT {PAGE_ROWS_MAX}",
            self.table
        );
        let values = self.session.values(&query)?;
        let pair = |[seq, size]: &[Option<String>; 2]| Ok((number(seq.as_deref())?, number(size.as_deref())?));
        values.as_chunks().0.iter().map(pair).collect()
    }

    fn jobs(&mut self, numbers: &[i64]) -> Result<Vec<(OutboxKey, String)>> {
        let query = format!("SELECT seq, id, job FROM {} WHERE seq IN ({}) ORDER BY seq", self.table, listed(numbers));
        let columns = self.session.describe(&query)?;
        let (mut jobs, mut unreadable) = (Vec::new(), Vec::new());
        self.session.read(&query, &columns, &mut |row| {
            let seq = number(row.value(0))?;
            match (row.check(), row.value(1).filter(|id| is_valid_id(id))) {
                (Err(error), _) => unreadable.push((seq, error.to_string())),
                (Ok(()), None) => unreadable.push((seq, BAD_ID.to_owned())),
                (Ok(()), Some(id)) => {
                    jobs.push((OutboxKey { seq, id: id.to_owned() }, row.value(2).unwrap_or_default().to_owned()));
                }
            }
            Ok(())
        })?;

        unreadable.iter().try_for_each(|(seq, why)| self.reject(*seq, why))?;
        Ok(jobs)
    }
}

fn definition(dialect: Dialect, table: &str) -> String {
    let (seq, id, job) = match dialect {
        Dialect::Mysql => (
            "bigint AUTO_INCREMENT PRIMARY KEY",
            "varchar(200) CHARACTER SET ascii COLLATE ascii_bin NOT NULL DEFAULT (uuid())",
            "longtext CHARACTER SET utf8mb4",
        ),
        Dialect::Sqlite => {
            ("integer PRIMARY KEY AUTOINCREMENT", "text NOT NULL DEFAULT (lower(hex(randomblob(16))))", "text")
        }
        _ => ("bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY", "text NOT NULL DEFAULT gen_random_uuid()", "text"),
    };
    // The constraint is there for its index, with which an application deletes a row that it has submitted itself.
    format!("CREATE TABLE IF NOT EXISTS {table} (seq {seq}, id {id}, job {job} NOT NULL, error text, UNIQUE (id, seq))")
}

fn is_valid_id(id: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._:/-".contains(&byte);
    (1..=ID_BYTES_MAX).contains(&id.len()) && id.bytes().all(is_plain)
}

/// Keeps only characters that mean the same in every database, whatever its encoding and its rules for escapes.
fn literal(text: &str) -> String {
    let plain = text.replace(|c: char| !c.is_ascii() || c.is_control() || c == '\\', "_");
    format!("'{}'", plain.replace('\'', "''"))
}

fn listed(values: impl IntoIterator<Item: ToString>) -> String {
    values.into_iter().map(|value| value.to_string()).collect::<Vec<_>>().join(", ")
}

fn number<T: std::str::FromStr>(text: Option<&str>) -> Result<T> {
    let invalid =
        || Error::Fatal("the column `seq` of an outbox must be an integer primary key that counts up".to_owned());
    text.and_then(|text| text.parse().ok()).ok_or_else(invalid)
}
