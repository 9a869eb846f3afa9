//! What a copy needs from a database.

mod messages;
#[cfg(feature = "mssql")]
mod mssql;
#[cfg(feature = "mysql")]
mod mysql;
#[cfg(any(feature = "postgres", feature = "mysql", feature = "mssql"))]
mod network;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "sqlite")]
mod sqlite;
#[cfg(any(feature = "postgres", feature = "mssql"))]
mod tls;

use crate::answer::Answer;
use crate::error::{Error, Result};
use crate::row::{Column, Row, Type};
use crate::tally::Tally;
use jiff::tz::TimeZone;
use relais_formats::statement::{Dialect, Statement};
use relais_formats::{Database, Export, Relation};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A server rolls back a load that is silent for so long. That frees the locks of an attempt whose node is lost.
const SILENCE_MAX_SECONDS: u32 = 120;

/// A database and the way into it. It holds a password, so it does not implement `Debug`.
#[derive(Clone)]
pub struct Login {
    /// The database.
    pub database: Database,
    /// The value of its secret.
    pub password: Option<String>,
    /// How long it may take to connect, or to get the lock of SQLite.
    pub timeout: Duration,
}

impl Login {
    /// Checks that the database accepts the login and answers a query. Describes the types that it does not keep exactly.
    ///
    /// # Errors
    /// If it does not, or the program was built without its feature.
    pub fn test(&self) -> Result<Vec<String>> {
        self.connect()?.test()
    }

    /// Like [`Login::connect`], but fails in a way that a retry can outlast if the server is a standby.
    pub(crate) fn connect_for_load(&self, writes: bool) -> Result<Box<dyn Session>> {
        let mut session = self.connect()?;
        if writes && session.is_standby()? {
            let why =
                "the server is a read-only standby; retry once the switchover has finished, or connect to the primary";
            return Err(Error::Failed(why.to_owned()));
        }
        Ok(session)
    }

    pub(crate) fn connect(&self) -> Result<Box<dyn Session>> {
        match &self.database {
            #[cfg(feature = "postgres")]
            Database::Postgres(server) => Ok(Box::new(postgres::Postgres::connect(server, self)?)),
            #[cfg(not(feature = "postgres"))]
            Database::Postgres(_) => Err(Error::not_built("postgres")),
            #[cfg(feature = "mysql")]
            Database::Mysql(server) => Ok(Box::new(mysql::Mysql::connect(server, self)?)),
            #[cfg(not(feature = "mysql"))]
            Database::Mysql(_) => Err(Error::not_built("mysql")),
            #[cfg(feature = "mssql")]
            Database::Mssql(server) => Ok(Box::new(mssql::Mssql::connect(server, self)?)),
            #[cfg(not(feature = "mssql"))]
            Database::Mssql(_) => Err(Error::not_built("mssql")),
            #[cfg(feature = "sqlite")]
            Database::Sqlite(path) => Ok(Box::new(sqlite::Sqlite::open(path, self.timeout)?)),
            #[cfg(not(feature = "sqlite"))]
            Database::Sqlite(_) => Err(Error::not_built("sqlite")),
        }
    }
}

/// Where a batch of rows goes.
#[derive(Clone)]
pub(crate) struct Target {
    /// The quoted table.
    pub(crate) table: String,
    /// The quoted table with its list of columns.
    pub(crate) sql: String,
    pub(crate) columns: Vec<Column>,
    /// The quoted columns of the key of an upsert, or none.
    pub(crate) key: Vec<String>,
    /// The quoted columns that an upsert updates.
    pub(crate) updated: Vec<String>,
}

/// Describes the writing transactions of a server by their ids, which grow over time.
#[derive(Clone, Copy)]
pub(crate) struct OpenTransactions {
    /// The oldest one that has been open for a while.
    pub(crate) oldest: Option<u64>,
    /// All transactions that begin later have at least this id.
    pub(crate) horizon: u64,
}

/// Which other tables inherit from a table. Partitions don't count: their rows are the table's own.
pub(crate) enum Heirs {
    None,
    /// They get none of the rows that are inserted into the table.
    Separate,
    /// The table has this trigger, which may move new rows into them.
    BehindTrigger(String),
}

/// The things that can be done with a savepoint.
#[derive(Clone, Copy)]
pub(crate) enum Savepoint {
    Set,
    RollBack,
    Release,
}

impl Target {
    /// Returns the end of an `INSERT` that makes it an upsert in PostgreSQL and SQLite.
    fn on_conflict(&self) -> String {
        let changes: Vec<String> = self.updated.iter().map(|name| format!("{name} = excluded.{name}")).collect();
        match (self.key.join(", "), changes.join(", ")) {
            (key, _) if key.is_empty() => String::new(),
            (key, changes) if changes.is_empty() => format!(" ON CONFLICT ({key}) DO NOTHING"),
            (key, changes) => format!(" ON CONFLICT ({key}) DO UPDATE SET {changes}"),
        }
    }
}

/// Ends the running statement of a session from another thread.
pub(crate) type Interrupt = Box<dyn Fn() -> Result<()> + Send>;

/// What a job with SQL needs from a connection.
pub(crate) trait Statements {
    fn interrupter(&self, login: &Login) -> Interrupt;

    /// Prepares the session. `may_write` is what the text of the statements suggests.
    fn begin_script(&mut self, is_transaction: bool, may_write: bool) -> Result<()>;

    /// Runs a statement of the user, and returns how many rows it has changed.
    fn run(&mut self, statement: &Statement, is_transaction: bool, answer: &mut Answer) -> Result<u64>;

    /// Tells the warnings of the last statement, if the server sends them only on request.
    fn tell_warnings(&mut self, _next: Option<&Statement>) {}

    /// Commits, if a transaction is open.
    fn end_script(&mut self) -> Result<()>;
}

/// One connection. SQL runs in its time zone, but the instants in the rows that it reads and inserts are always in UTC.
pub(crate) trait Session: Statements + Send {
    fn dialect(&self) -> Dialect;
    /// See [`Login::test`].
    fn test(&mut self) -> Result<Vec<String>> {
        self.execute("SELECT 1").map(|()| Vec::new())
    }
    /// Returns the zone of times without an offset, or `None` if its rules are unknown. Call it outside of a transaction.
    fn zone(&mut self) -> Result<Option<TimeZone>> {
        Ok(Some(TimeZone::UTC))
    }
    /// Returns the end of a literal that keeps an instant in UTC from being read in the session's zone.
    fn utc_suffix(&self) -> &'static str {
        ""
    }
    /// Returns a query for the same rows with their instants in UTC, if the server would send those without an offset.
    fn with_instants_in_utc(&mut self, _query: &str, _columns: &[Column]) -> Result<Option<String>> {
        Ok(None)
    }
    /// Runs a statement that holds no query of the user.
    fn execute(&mut self, sql: &str) -> Result<()>;
    /// Returns the columns of a query.
    fn describe(&mut self, query: &str) -> Result<Vec<Column>>;
    /// Returns the types of a query's columns that only the same kind of database can keep.
    fn native_types(&mut self, _query: &str) -> Result<BTreeMap<String, String>> {
        Ok(BTreeMap::new())
    }
    /// Returns whether the server is a standby, if its errors wouldn't count as temporary anyway.
    fn is_standby(&mut self) -> Result<bool> {
        Ok(false)
    }
    /// Returns whether the server may lag behind another one.
    fn is_replica(&mut self) -> Result<bool> {
        self.is_standby()
    }
    /// Returns `None` if the server doesn't tell. Call it outside of a transaction.
    fn open_transactions(&mut self) -> Result<Option<OpenTransactions>> {
        Ok(None)
    }
    /// Begins a transaction that can only read, and sees one state of the database.
    fn begin_reading(&mut self, relation: &Relation) -> Result<()>;
    /// Returns the rows to export, with the values of `params` written so that this session can't misread them.
    fn relation_of(&mut self, export: &Export) -> Result<Relation> {
        Ok(export.relation.clone())
    }
    /// Returns the statement with which another reading transaction sees the same state, if there is one.
    fn share_snapshot(&mut self) -> Result<Option<String>> {
        Ok(None)
    }
    /// Like [`Session::read`], but fails unless the rows show one state of the database. With a snapshot, they always do.
    fn read_one_state(
        &mut self,
        query: &str,
        columns: &[Column],
        each: &mut dyn FnMut(&Row) -> Result<()>,
    ) -> Result<()> {
        self.read(query, columns, each)
    }
    /// Reports why the rows that were read may be altered. Call it after reading them.
    fn hand_over_warnings(&self, _tally: &Tally) {}
    /// If a column of the described query is a `rowversion`, returns the lowest value that the reading can't rely on.
    fn first_open_version(&mut self, _column: &str) -> Result<Option<u64>> {
        Ok(None)
    }
    /// Streams the rows of a query that has these columns.
    fn read(&mut self, query: &str, columns: &[Column], each: &mut dyn FnMut(&Row) -> Result<()>) -> Result<()>;
    /// Returns the list after `SELECT` that exports the whole table. Fails if rows would be missing.
    fn all_of(&mut self, _table: &[String]) -> Result<String> {
        Ok("*".to_owned())
    }
    /// Returns the columns of a table's primary key. A view has none.
    fn primary_key(&mut self, table: &[String]) -> Result<Vec<String>>;
    /// Returns columns that an insert fills with NULL if it doesn't name them. The list may be incomplete.
    fn columns_without_default(&mut self, _table: &[String]) -> Result<Vec<String>> {
        Ok(Vec::new())
    }
    /// Rejects a table name that the database would silently truncate.
    fn check_table_name(&mut self, _table: &[String]) -> Result<()> {
        Ok(())
    }
    /// Returns the columns of a table, and checks that it can be loaded. Those that it computes are left out.
    fn describe_target(&mut self, table: &[String]) -> Result<Vec<Column>>;
    /// Returns whether an index of the table drops a row with a known key without an error.
    fn drops_duplicates(&mut self, _table: &[String]) -> Result<bool> {
        Ok(false)
    }
    /// Describes the foreign keys by which deleting the rows of a table would change another one.
    fn cascades(&mut self, table: &[String]) -> Result<Vec<String>>;
    /// Looks for tables that inherit from this one.
    fn heirs(&mut self, _table: &[String]) -> Result<Heirs> {
        Ok(Heirs::None)
    }
    /// Returns the name under which a statement reaches the rows of a table, but not those of its heirs.
    fn own_rows(&mut self, table: &[String]) -> Result<String> {
        let quoted = self.quote_table(table);
        match self.heirs(table)? {
            Heirs::None => Ok(quoted),
            Heirs::Separate | Heirs::BehindTrigger(_) => Ok(format!("ONLY {quoted}")),
        }
    }
    /// Checks that an upsert finds its rows by these columns, if the database does not check that.
    fn check_key(&mut self, _table: &[String], _key: &[String]) -> Result<()> {
        Ok(())
    }
    /// Returns the type that a new table gets for such values.
    fn type_name(&self, kind: &Type) -> String;
    /// The same for a column of its key.
    fn key_type_name(&mut self, kind: &Type) -> Result<String> {
        Ok(self.type_name(kind))
    }
    fn begin_writing(&mut self) -> Result<()>;
    /// Inserts or updates rows whose values fit their columns.
    fn insert(&mut self, target: &Target, rows: &[Row]) -> Result<()>;
    /// Returns whether a plain insert into this table is faster than an upsert, and has the same effect for new keys.
    fn appends_faster(&mut self, _table: &[String]) -> Result<bool> {
        Ok(false)
    }
    /// Updates the rows whose key the table has, and returns their positions. `table` is from [`Session::own_rows`].
    /// A database whose upsert begins with that update leaves all rows to it.
    fn update_known(&mut self, _table: &str, _target: &Target, _rows: &[Row]) -> Result<BTreeSet<usize>> {
        Ok(BTreeSet::new())
    }
    /// Lets the sequences of these columns continue after the values that were loaded, if the database does not do that.
    fn advance_sequences(&mut self, _table: &[String], _columns: &BTreeSet<String>) -> Result<()> {
        Ok(())
    }

    fn quote(&self, name: &str) -> String {
        format!("\"{}\"", name.replace('"', "\"\""))
    }

    fn quote_table(&self, names: &[String]) -> String {
        names.iter().map(|name| self.quote(name)).collect::<Vec<_>>().join(".")
    }

    fn savepoint(&mut self, action: Savepoint, name: &str) -> Result<()> {
        let verb = match action {
            Savepoint::Set => "SAVEPOINT",
            Savepoint::RollBack => "ROLLBACK TO SAVEPOINT",
            Savepoint::Release => "RELEASE SAVEPOINT",
        };
        self.execute(&format!("{verb} {name}"))
    }

    /// `source` is the part of a query after `FROM`.
    fn has_rows(&mut self, source: &str) -> Result<bool> {
        Ok(!self.values(&format!("SELECT 1 FROM {source} LIMIT 1"))?.is_empty())
    }

    /// Returns all values of a small answer.
    fn values(&mut self, query: &str) -> Result<Vec<Option<String>>> {
        let (columns, mut values) = (self.describe(query)?, Vec::new());
        self.read(query, &columns, &mut |row| {
            values.extend(row.values().map(|value| value.map(str::to_owned)));
            Ok(())
        })?;
        Ok(values)
    }
}
