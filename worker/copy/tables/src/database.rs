//! What a copy needs from a database.

#[cfg(feature = "mysql")]
mod mysql;
#[cfg(any(feature = "postgres", feature = "mysql"))]
mod network;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "sqlite")]
mod sqlite;
#[cfg(feature = "postgres")]
mod tls;

use crate::error::Result;
use crate::row::{Column, Row};
use relais_copy_spec::Database;
use std::time::Duration;

/// A server rolls back a load that is silent for so long. That frees the locks of an attempt whose node is lost.
const SILENCE_MAX_SECONDS: u32 = 120;

/// A database and the way into it. It holds a password, so it does not implement `Debug`.
pub struct Login {
    /// The database.
    pub database: Database,
    /// The value of its secret.
    pub password: Option<String>,
    /// How long it may take to connect, or to get the lock of SQLite.
    pub timeout: Duration,
}

impl Login {
    /// Checks that the database accepts the login and answers a query.
    ///
    /// # Errors
    /// If it does not, or the program was built without its feature.
    pub fn test(&self) -> Result<()> {
        self.connect()?.execute("SELECT 1")
    }

    pub(crate) fn connect(&self) -> Result<Box<dyn Session>> {
        match &self.database {
            #[cfg(feature = "postgres")]
            Database::Postgres(server) => Ok(Box::new(postgres::Postgres::connect(server, self)?)),
            #[cfg(not(feature = "postgres"))]
            Database::Postgres(_) => Err(crate::Error::not_built("postgres")),
            #[cfg(feature = "mysql")]
            Database::Mysql(server) => Ok(Box::new(mysql::Mysql::connect(server, self)?)),
            #[cfg(not(feature = "mysql"))]
            Database::Mysql(_) => Err(crate::Error::not_built("mysql")),
            #[cfg(feature = "sqlite")]
            Database::Sqlite(path) => Ok(Box::new(sqlite::Sqlite::open(path, self.timeout)?)),
            #[cfg(not(feature = "sqlite"))]
            Database::Sqlite(_) => Err(crate::Error::not_built("sqlite")),
        }
    }
}

/// One connection. Its time zone is UTC.
pub(crate) trait Session: Send {
    /// Runs a statement that holds no query of the user.
    fn execute(&mut self, sql: &str) -> Result<()>;
    /// Returns the columns of a query.
    fn describe(&mut self, query: &str) -> Result<Vec<Column>>;
    /// Begins a transaction that can only read, and sees one state of the database.
    fn begin_reading(&mut self) -> Result<()>;
    /// Returns the statement with which another reading transaction sees the same state, if there is one.
    fn share_snapshot(&mut self) -> Result<Option<String>> {
        Ok(None)
    }
    /// Streams the rows of a query that has these columns.
    fn read(&mut self, query: &str, columns: &[Column], each: &mut dyn FnMut(&Row) -> Result<()>) -> Result<()>;
    /// Returns the columns of a table, and checks that it can be loaded.
    fn describe_target(&mut self, table: &[String]) -> Result<Vec<Column>> {
        self.describe(&format!("SELECT * FROM {}", self.quote_table(table)))
    }
    fn begin_writing(&mut self) -> Result<()>;
    /// Inserts rows whose values fit their columns. `target` is the quoted table with its list of columns.
    fn insert(&mut self, target: &str, columns: &[Column], rows: &[Row]) -> Result<()>;

    fn quote(&self, name: &str) -> String {
        format!("\"{}\"", name.replace('"', "\"\""))
    }

    fn quote_table(&self, names: &[String]) -> String {
        names.iter().map(|name| self.quote(name)).collect::<Vec<_>>().join(".")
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
