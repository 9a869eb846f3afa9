//! A row in the table `relais_sql` that commits with the changes of a job, so that no later attempt repeats them.
//!
//! The hash of the work is a member of the stored result, because the user may have no right to add a column.

use crate::database::{Savepoint, Session};
use crate::error::{Error, Result};
use relais_formats::statement::Dialect;
use relais_formats::{ReceiptCheck, SQL_RECEIPT_DAYS, SqlResult, SqlTask};
use serde_json::{Value, json};

const KEPT_MS: u64 = SQL_RECEIPT_DAYS * 86_400_000;

pub(super) struct Receipt {
    dialect: Dialect,
    /// With its schema, because the statements can choose another one.
    table: String,
    key: String,
    check: ReceiptCheck,
    now_ms: u64,
}

pub(super) enum Written {
    Yes,
    /// Another attempt has committed meanwhile.
    Taken,
    /// The user may not create or write the table.
    Forbidden,
}

impl Receipt {
    pub(super) fn new(session: &mut dyn Session, dialect: Dialect, task: &SqlTask, now_ms: u64) -> Result<Self> {
        let schema = match dialect {
            Dialect::Postgres => "SELECT current_schema()",
            Dialect::Mysql => "SELECT DATABASE()",
            Dialect::Mssql => "SELECT DB_NAME(), COALESCE(SCHEMA_NAME(), 'dbo')",
            Dialect::Sqlite => "SELECT 'main'",
        };
        let names: Vec<String> =
            session.values(schema)?.into_iter().flatten().chain(["relais_sql".to_owned()]).collect();
        let table = session.quote_table(&names);
        Ok(Self { dialect, table, key: task.receipt.clone(), check: task.receipt_check.clone(), now_ms })
    }

    /// Returns the result of the attempt that has committed, and fails if that had other work. Call it outside of a transaction.
    pub(super) fn find(&self, session: &mut dyn Session) -> Result<Option<SqlResult>> {
        for key in std::iter::once(&self.key).chain(&self.check.former_keys) {
            let text = match self.stored(session, key) {
                Ok(Some(text)) => text,
                Ok(None) => continue,
                // There is no such table yet, or the user may not read it.
                Err(Error::Fatal(_)) => return Ok(None),
                Err(error) => return Err(error),
            };

            let delete = format!("DELETE FROM {} WHERE job = '{key}'", self.table);
            let unreadable = |error: serde_json::Error| {
                Error::Fatal(format!(
                    "an earlier attempt already committed its changes, but its result can't be read: {error}; to \
                     apply the changes again, run `{delete}` and retry the job"
                ))
            };
            let stored: Value = serde_json::from_str(&text).map_err(unreadable)?;
            if !self.check.accepts(stored["work"].as_u64()) {
                return Err(Error::other_work(&delete));
            }
            return serde_json::from_str(&text).map(Some).map_err(unreadable);
        }
        Ok(None)
    }

    fn stored(&self, session: &mut dyn Session, key: &str) -> Result<Option<String>> {
        let literal = |text: &str| self.dialect.literal(&text.into());
        // PostgreSQL logs each failed query, and a database that jobs only read never gets the table.
        if self.dialect == Dialect::Postgres {
            let query =
                format!("SELECT 1 WHERE has_table_privilege(to_regclass({})::oid, 'SELECT')", literal(&self.table));
            // A server that only speaks the same protocol may lack these functions.
            if session.values(&query).is_ok_and(|found| found.is_empty()) {
                return Ok(None);
            }
        }
        Ok(session.values(&format!("SELECT result FROM {} WHERE job = {}", self.table, literal(key)))?.pop().flatten())
    }

    pub(super) fn create_table(&self) -> String {
        let table = &self.table;
        let with_types = |key, text| format!("{table} (job {key}(100) PRIMARY KEY, done_at bigint, result {text})");
        let text = match self.dialect {
            Dialect::Mssql => {
                let name = self.dialect.literal(&json!(table));
                return format!(
                    "IF OBJECT_ID({name}) IS NULL CREATE TABLE {}",
                    with_types("nvarchar", "nvarchar(max)")
                );
            }
            Dialect::Mysql => "mediumtext CHARACTER SET utf8mb4",
            Dialect::Postgres | Dialect::Sqlite => "text",
        };
        format!("CREATE TABLE IF NOT EXISTS {}", with_types("varchar", text))
    }

    /// In a transaction, creating the table would commit in MySQL, and its failure could end the transaction in SQL Server.
    pub(super) fn is_created_first(&self) -> bool {
        matches!(self.dialect, Dialect::Mysql | Dialect::Mssql)
    }

    pub(super) fn write(&self, session: &mut dyn Session, result: &SqlResult) -> Result<Written> {
        let Self { dialect, table, key, check, now_ms } = self;
        // A `Value` would sort the columns of the rows.
        let rows = serde_json::to_string(&result.rows).map_err(|error| Error::Fatal(error.to_string()))?;
        let stored = format!(r#"{{"changed":{},"rows":{rows},"work":{}}}"#, result.changed, json!(check.work));
        let job = dialect.literal(&json!(key));
        let result = dialect.literal(&stored.into());
        let insert = format!("INSERT INTO {table} (job, done_at, result) VALUES ({job}, {now_ms}, {result})");

        if *dialect == Dialect::Mssql {
            // If the script has left this setting on, a refused receipt would end the transaction.
            session.execute("SET XACT_ABORT OFF")?;
        }
        let written = attempt(session, &insert)?;
        if matches!(written, Written::Forbidden) && !self.is_created_first() {
            attempt(session, &self.create_table())?;
            return attempt(session, &insert);
        }
        Ok(written)
    }

    /// The first condition lets the index find the rows.
    pub(super) fn delete_old(&self, session: &mut dyn Session) -> Result<()> {
        let limit = self.now_ms.saturating_sub(KEPT_MS);
        let old = format!("{} WHERE job < '{limit:013}' AND done_at < {limit}", self.table);
        // A deletion can wait for locks even if it finds nothing.
        if !session.has_rows(&old)? {
            return Ok(());
        }

        session.execute(&format!("DELETE FROM {old}"))?;
        session.end_script()
    }
}

/// Runs a statement whose refusal must not end the transaction.
fn attempt(session: &mut dyn Session, sql: &str) -> Result<Written> {
    // SQL Server undoes only the statement, and has no savepoints once a linked server takes part. Its commit checks that
    // the transaction is still open.
    let needs_savepoint = session.dialect() != Dialect::Mssql;
    if needs_savepoint {
        session.savepoint(Savepoint::Set, "relais_receipt")?;
    }
    let refusal = match session.execute(sql) {
        Ok(()) => return Ok(Written::Yes),
        Err(Error::BadRow(_)) => Written::Taken,
        Err(Error::Fatal(_)) => Written::Forbidden,
        Err(error) => return Err(error),
    };
    if needs_savepoint {
        session.savepoint(Savepoint::RollBack, "relais_receipt")?;
    }
    Ok(refusal)
}
