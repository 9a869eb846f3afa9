//! The payload of a job of kind `sql`, its task and its result.

mod expect;
mod row;

pub use expect::Expect;
pub use row::ResultRow;

use crate::connection::database::{NO_ZONE_IN_SQL_SERVER, NO_ZONE_IN_SQLITE, time_zone};
use crate::connection::{Connection, Service};
use crate::description::types::{self, json, json_object};
use crate::receipt::ReceiptCheck;
use crate::record;
use crate::statement::{self, Dialect, Statement};
use crate::written::syntax::{custom, flag, name, number, text};
use crate::written::{Input, Invalid, Record, Templated};
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

const STATEMENTS_MAX: usize = 10_000;
/// The statements of SQLite that stay within its file.
const OF_SQLITE: [&str; 20] = [
    "select",
    "values",
    "with",
    "insert",
    "replace",
    "update",
    "delete",
    "create",
    "alter",
    "drop",
    "analyze",
    "reindex",
    "vacuum",
    "pragma",
    "savepoint",
    "release",
    "rollback",
    "begin",
    "commit",
    "end",
];

record! {
    /// The payload of a job of kind `sql`, as it is written.
    pub struct SqlFields {
        /// The database connection.
        connection: Templated<String> = name().required(),
        /// The SQL statements. `:name` refers to a value in `params`.
        query: Templated<String> = text(),
        /// An SQL file to use instead of `query`, relative to the YAML file. Only available in YAML files.
        file: Templated<String> = text(),
        /// The values to bind.
        params: Templated<Map<String, Value>> = custom(json_object(), Input::object).or(Map::new()),
        /// The job fails unless the result meets this expectation, such as `empty` or `{rows: 1}`.
        expect: Templated<Expect> = custom(json(), Expect::parse).or(Expect::default()),
        /// The job fails if the result has more than this many rows.
        max_rows: Templated<u32> = number(0..=10_000).with_default(1_000),
        /// Whether all statements run in one transaction.
        transaction: Templated<bool> = flag().with_default(true),
        /// The session time zone. Defaults to the connection's time zone, or UTC.
        time_zone: Templated<TimeZone> = custom(types::text(), time_zone),
    }
}

/// What a job of kind `sql` does.
#[derive(Clone, Debug)]
pub struct SqlSpec {
    /// The name of the database's connection.
    pub connection: String,
    /// What the result must be like.
    pub expect: Expect,
    /// More rows than these are an error.
    pub max_rows: usize,
    /// Whether all statements are one transaction.
    pub transaction: bool,
    /// The time zone of the session, in place of that of the connection.
    pub time_zone: Option<TimeZone>,
    query: String,
    params: Map<String, Value>,
}

/// The result of such a job.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SqlResult {
    /// The rows of the last statement that has columns.
    pub rows: Vec<ResultRow>,
    /// How many rows all statements have inserted, updated or deleted.
    pub changed: u64,
}

/// One attempt of it.
#[derive(Clone, Serialize, Deserialize)]
pub struct SqlTask {
    /// The payload of the job.
    pub payload: String,
    /// The connection.
    pub connection: Value,
    /// The secrets that it names.
    pub secrets: BTreeMap<String, String>,
    /// The same for all attempts of which only one may commit. It begins with the time of the submit in ms, in 13 digits.
    pub receipt: String,
    /// How to check a receipt that exists.
    #[serde(default)]
    pub receipt_check: ReceiptCheck,
    /// Whether there was an attempt before this one. Nothing reads it, but an engine of 0.8.0 rejects a task without it.
    pub is_repeated: bool,
    /// Whether such an attempt has ended without saying how far it had come.
    pub follows_loss: bool,
}

impl SqlSpec {
    /// Reads the JSON text of a payload.
    ///
    /// # Errors
    /// If a field is unknown, missing or wrong.
    pub fn parse(json: &str) -> Result<Self, Invalid> {
        // The tree of such a text would take a hundred times its memory.
        if json.matches(['{', '[']).count() > 20_000 {
            return Err(Invalid::new("", "contains too many lists and maps; use a copy to load large amounts of data"));
        }

        let fields = SqlFields::of_text(json);
        fields.check_names()?;
        fields
            .file
            .forbid("is only supported in YAML files that define a workflow or schedule; put the SQL in `query`")?;

        Ok(Self {
            connection: fields.connection.get()?,
            query: fields.query.get()?,
            params: fields.params.get()?,
            expect: fields.expect.get()?,
            max_rows: fields.max_rows.get()? as usize,
            transaction: fields.transaction.get()?,
            time_zone: fields.time_zone.optional()?,
        })
    }

    /// Finds the mistakes that the query has in any database.
    ///
    /// # Errors
    /// If a quote is not closed, or a value is missing.
    pub fn check_query(&self) -> Result<(), Invalid> {
        let parse = |dialect| statement::parse(&self.query, dialect, &self.params).map(drop);
        let parsed = parse(Dialect::Sqlite)
            .or_else(|_| parse(Dialect::Mssql))
            .or_else(|_| parse(Dialect::Mysql))
            .or_else(|_| parse(Dialect::Postgres));
        parsed.map_err(|why| Invalid::new("/query", why))
    }

    /// Returns the statements to run.
    ///
    /// # Errors
    /// If the connection takes no SQL, or not this.
    pub fn statements(&self, connection: &Connection) -> Result<Vec<Statement>, Invalid> {
        let Service::Database(database) = &connection.service else {
            return Err(Invalid::new(
                "/connection",
                "this connection is not a database; use a postgres, mysql, mssql or sqlite connection",
            ));
        };
        if connection.sql == Some(false) {
            return Err(Invalid::new(
                "/connection",
                "this connection doesn't allow SQL jobs (`sql=false`); use another one, or ask an admin to change the setting",
            ));
        }

        let wrong = |why: String| Invalid::new("/query", why);
        let dialect = Dialect::of(database);
        if dialect == Dialect::Sqlite && self.time_zone.as_ref().is_some_and(|zone| zone.iana_name() != Some("UTC")) {
            return Err(Invalid::new("/time_zone", NO_ZONE_IN_SQLITE));
        }
        if dialect == Dialect::Mssql && self.time_zone.is_some() {
            return Err(Invalid::new("/time_zone", NO_ZONE_IN_SQL_SERVER));
        }

        let mut statements = statement::parse(&self.query, dialect, &self.params).map_err(wrong)?;
        // The transactions of SQL Server nest, so a script can keep its own.
        if self.transaction && dialect != Dialect::Mssql {
            // A file for another client often has these around it.
            statements
                .pop_if(|last| last.is(&["commit", "commit transaction", "commit work", "end", "end transaction"]));
            let openers = ["begin", "begin transaction", "begin work", "begin immediate", "start transaction"];
            if statements.first().is_some_and(|first| first.is(&openers)) {
                statements.remove(0);
            }
        }

        if !(1..=STATEMENTS_MAX).contains(&statements.len()) || self.query.contains('\0') {
            return Err(wrong(format!("must contain 1 to {STATEMENTS_MAX} statements and no NUL characters")));
        }
        for (index, statement) in statements.iter().enumerate() {
            let checked = match dialect {
                Dialect::Mssql => self.check_batch(statement, &statements[index + 1..]),
                _ => self.check(statement, dialect),
            };
            checked.map_err(|why| wrong(format!("the statement on line {} {why}", statement.line)))?;
        }
        Ok(statements)
    }

    fn check_batch(&self, batch: &Statement, later: &[Statement]) -> Result<(), &'static str> {
        if batch.loses_state_for(later) {
            return Err(
                "has parameters, so its temporary tables and the effect of any USE statement would be lost at the next \
                 GO; remove that GO",
            );
        }
        if self.expect.reads_changes() && batch.has(&["nocount on", "exec", "execute"]) {
            return Err(
                "may suppress row counts with SET NOCOUNT ON, so `expect` can't check `changed`; return the count \
                 with a SELECT and check that value instead",
            );
        }
        Ok(())
    }

    fn check(&self, statement: &Statement, dialect: Dialect) -> Result<(), &'static str> {
        let controls = statement.begins_with(&[
            "begin",
            "start transaction",
            "commit",
            "end",
            "abort",
            "prepare transaction",
            "xa",
        ]) || statement.begins_with(&["rollback"]) && !statement.has(&["to"])
            || statement.begins_with(&["set"]) && statement.has(&["autocommit"]);
        if controls && self.transaction {
            return Err("begins or ends a transaction; remove it, or set `transaction: false`");
        }
        if statement.begins_with(&["delimiter"]) {
            return Err(
                "works only in the mysql command-line client; remove it, and end each statement with a semicolon",
            );
        }
        if statement.begins_with(&["copy"]) && statement.has(&["stdin", "stdout"]) {
            return Err("requires a client-side file; use a copy instead");
        }
        if dialect != Dialect::Sqlite {
            return Ok(());
        }

        let names_file = statement.begins_with(&["vacuum"]) && statement.has(&["into"])
            || statement.begins_with(&["pragma"])
                && statement.text(|_| String::new()).to_lowercase().contains("_directory");
        if names_file || statement.begins_with(&["attach"]) {
            return Err(
                "would access a file other than the connection's database; use a `copy` step to move data between two \
                 connections instead",
            );
        }
        if !statement.begins_with(&OF_SQLITE) {
            return Err("is not supported in SQLite jobs; check its first keyword");
        }
        if self.transaction && statement.begins_with(&["pragma foreign_keys"]) && !statement.has(&["on"]) {
            return Err("has no effect in a transaction; set `transaction: false`");
        }
        Ok(())
    }
}
