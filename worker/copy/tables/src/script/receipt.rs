//! A row in the table `relais_sql` that commits with the changes of a job, so that no later attempt repeats them.

use crate::database::Session;
use crate::error::{Error, Result};
use relais_copy_spec::SqlResult;
use relais_copy_spec::statement::Dialect;
use serde_json::json;

const KEPT_MS: u64 = 30 * 86_400_000;

pub(super) struct Receipt {
    dialect: Dialect,
    /// With its schema, because the statements can choose another one.
    table: String,
    job: String,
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
    pub(super) fn new(session: &mut dyn Session, dialect: Dialect, job: &str, now_ms: u64) -> Result<Self> {
        let schema = match dialect {
            Dialect::Postgres => "SELECT current_schema()",
            Dialect::Mysql => "SELECT DATABASE()",
            Dialect::Sqlite => "SELECT 'main'",
        };
        let names: Vec<String> =
            session.values(schema)?.into_iter().flatten().chain(["relais_sql".to_owned()]).collect();
        Ok(Self { dialect, table: session.quote_table(&names), job: dialect.literal(&job.into()), now_ms })
    }

    /// Returns the result of the attempt that has committed. Call it outside of a transaction.
    pub(super) fn find(&self, session: &mut dyn Session) -> Result<Option<SqlResult>> {
        match session.values(&format!("SELECT result FROM {} WHERE job = {}", self.table, self.job)) {
            Ok(found) => Ok(found.into_iter().flatten().find_map(|text| serde_json::from_str(&text).ok())),
            // There is no such table yet.
            Err(Error::Fatal(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(super) fn create_table(&self) -> String {
        let text = if self.dialect == Dialect::Mysql { "mediumtext CHARACTER SET utf8mb4" } else { "text" };
        format!(
            "CREATE TABLE IF NOT EXISTS {} (job varchar(100) PRIMARY KEY, done_at bigint, result {text})",
            self.table
        )
    }

    pub(super) fn write(&self, session: &mut dyn Session, result: &SqlResult) -> Result<Written> {
        let Self { dialect, table, job, now_ms } = self;
        let result = dialect.literal(&json!(result));
        let insert = format!("INSERT INTO {table} (job, done_at, result) VALUES ({job}, {now_ms}, {result})");

        let written = attempt(session, &insert)?;
        // In MySQL, this would commit. There the table is created before the transaction.
        if matches!(written, Written::Forbidden) && *dialect != Dialect::Mysql {
            attempt(session, &self.create_table())?;
            return attempt(session, &insert);
        }
        Ok(written)
    }

    /// The first condition lets the index find the rows.
    pub(super) fn delete_old(&self, session: &mut dyn Session) -> Result<()> {
        let limit = self.now_ms.saturating_sub(KEPT_MS);
        let old = format!("FROM {} WHERE job < '{limit:013}' AND done_at < {limit}", self.table);
        // A deletion can wait for locks even if it finds nothing.
        if session.values(&format!("SELECT job {old} LIMIT 1"))?.is_empty() {
            return Ok(());
        }

        session.execute(&format!("DELETE {old}"))?;
        session.end_script()
    }
}

/// Runs a statement whose refusal must not end the transaction.
fn attempt(session: &mut dyn Session, sql: &str) -> Result<Written> {
    session.execute("SAVEPOINT relais_receipt")?;
    let refusal = match session.execute(sql) {
        Ok(()) => return Ok(Written::Yes),
        Err(Error::BadRow(_)) => Written::Taken,
        Err(Error::Fatal(_)) => Written::Forbidden,
        Err(error) => return Err(error),
    };
    session.execute("ROLLBACK TO SAVEPOINT relais_receipt")?;
    Ok(refusal)
}
