//! One attempt of a job with SQL: runs its statements, checks the result, and commits it with a [`receipt`].
//!
//! After any error, the end of the connection rolls the transaction back.

mod receipt;

use crate::answer::Answer;
use crate::database::{Interrupt, Login, Session};
use crate::error::{Error, Result};
use parking_lot::Mutex;
use receipt::{Receipt, Written};
use relais_formats::statement::{Dialect, Statement};
use relais_formats::{SqlResult, SqlSpec, SqlTask};
use std::sync::atomic::{AtomicBool, Ordering};

const READING: [&str; 8] = ["select", "with", "values", "table", "show", "explain", "describe", "desc"];
/// Beside those that read, only these statements of MySQL never commit by themselves.
const ATOMIC_IN_MYSQL: [&str; 11] = [
    "insert",
    "replace",
    "update",
    "delete",
    "set",
    "do",
    "savepoint",
    "release",
    "rollback",
    "create temporary",
    "drop temporary",
];
/// With these words, the servers refuse a statement because of the job's transaction.
const NEEDS_NO_TRANSACTION: [&str; 7] = [
    "inside a transaction",
    "within a transaction",
    "transaction termination",
    "READ ONLY transaction",
    "inside a user transaction",
    "multi-statement transaction",
    "mismatching number of BEGIN",
];

/// Stops an attempt from another thread.
#[derive(Default)]
pub struct Stopper {
    is_stopped: AtomicBool,
    interrupt: Mutex<Option<Interrupt>>,
}

impl Stopper {
    /// Ends the running statement on the server, and lets no other begin.
    ///
    /// # Errors
    /// If the server can't be reached.
    pub fn stop(&self) -> Result<()> {
        self.is_stopped.store(true, Ordering::SeqCst);
        self.interrupt.lock().as_ref().map_or(Ok(()), |interrupt| interrupt())
    }

    fn check(&self) -> Result<()> {
        if self.is_stopped.load(Ordering::SeqCst) {
            Err(Error::Failed("the job was stopped".to_owned()))
        } else {
            Ok(())
        }
    }
}

/// The attempt.
pub struct Script {
    /// The database.
    pub login: Login,
    /// What is known of earlier attempts.
    pub task: SqlTask,
    /// The payload.
    pub spec: SqlSpec,
    /// Its statements.
    pub statements: Vec<Statement>,
    /// The time, in ms since 1970.
    pub now_ms: u64,
}

impl Script {
    /// Runs it. `result` is also set if `expect` fails. `tell` gets the lines for the job's output.
    ///
    /// # Errors
    /// If the database refuses a statement, the result is not as expected, or the changes might be made twice.
    pub fn run(&self, stopper: &Stopper, result: &mut Option<SqlResult>, tell: &dyn Fn(String)) -> Result<()> {
        let mut session = self.login.connect()?;
        *stopper.interrupt.lock() = Some(session.interrupter(&self.login));
        let receipt = Receipt::new(&mut *session, self.dialect(), &self.task, self.now_ms)?;

        // After a restore or in a split, even a first attempt can follow a commit.
        let mut earlier = receipt.find(&mut *session)?;
        if earlier.is_none() {
            let Err(error) = self.apply(&mut *session, &receipt, stopper, result, tell) else { return Ok(()) };
            // Without a whole rollback, this attempt may have spoiled what another one has committed.
            if stopper.check().is_err() || !self.is_atomic(&self.statements) {
                return Err(error);
            }
            drop(session);
            earlier = Some(self.find_after(error, &receipt)?);
        }

        tell("these statements were already committed; returning their stored result".to_owned());
        *result = earlier;
        Ok(())
    }

    /// Another attempt may have committed while this one has waited for its locks, or only the answer to the commit was lost.
    fn find_after(&self, error: Error, receipt: &Receipt) -> Result<SqlResult> {
        let Ok(mut session) = self.login.connect() else { return Err(error) };
        match receipt.find(&mut *session) {
            Ok(Some(result)) => Ok(result),
            Err(refusal @ Error::Fatal(_)) => Err(refusal),
            Ok(None) | Err(_) => Err(error),
        }
    }

    fn dialect(&self) -> Dialect {
        Dialect::of(&self.login.database)
    }

    fn may_write(&self) -> bool {
        if self.dialect() == Dialect::Mssql {
            return !self.statements.iter().all(Statement::is_query_batch);
        }
        let writes = |one: &Statement| !one.begins_with(&READING) || one.has(&["insert", "update", "delete", "into"]);
        self.statements.iter().any(writes)
    }

    /// Returns whether a rollback undoes all that these statements do.
    fn is_atomic(&self, statements: &[Statement]) -> bool {
        let stays_open = |one: &Statement| one.begins_with(&READING) || one.begins_with(&ATOMIC_IN_MYSQL);
        self.spec.transaction && (self.dialect() != Dialect::Mysql || statements.iter().all(stays_open))
    }

    fn apply(
        &self,
        session: &mut dyn Session,
        receipt: &Receipt,
        stopper: &Stopper,
        result: &mut Option<SqlResult>,
        tell: &dyn Fn(String),
    ) -> Result<()> {
        if self.task.follows_loss && !self.is_atomic(&self.statements) {
            return Err(maybe_done("these statements don't run as a single transaction"));
        }
        if receipt.is_created_first() && self.spec.transaction && self.may_write() {
            // If the table is missing after this, the receipt is refused.
            drop(session.execute(&receipt.create_table()));
        }

        session.begin_script(self.spec.transaction, self.may_write())?;
        let result = result.insert(self.execute(session, stopper, tell)?);
        let of_all = |error| self.after(&self.statements, error);
        let unexpected = |why| Error::Failed(format!("`expect` failed: {why}; see the job's result for the rows"));
        self.spec.expect.check(result).map_err(unexpected).map_err(of_all)?;

        let has_receipt = self.sign(session, receipt, result).map_err(of_all)?;
        stopper.check()?;
        session.end_script().map_err(|error| {
            let Error::Failed(why) = error else { return error };
            if has_receipt {
                return Error::Failed(format!(
                    "the commit was not confirmed, but it is safe to retry because the changes \
                    won't be applied twice: {why}"
                ));
            }
            Error::Fatal(format!("the commit was not confirmed, so check the data before you retry: {why}"))
        })?;

        if has_receipt || self.may_write() {
            tell("committed".to_owned());
        }
        if has_receipt {
            // The next job tries it again.
            drop(receipt.delete_old(session));
        }
        Ok(())
    }

    fn execute(&self, session: &mut dyn Session, stopper: &Stopper, tell: &dyn Fn(String)) -> Result<SqlResult> {
        let mut answer = Answer::new(self.spec.max_rows);
        let mut changed = 0;

        for (index, statement) in self.statements.iter().enumerate() {
            stopper.check()?;
            answer.is_last = index + 1 == self.statements.len();
            let count = session
                .run(statement, self.spec.transaction, &mut answer)
                .map_err(|error| self.after(&self.statements[..=index], in_line(statement.line, error)))?;
            session.tell_warnings(self.statements.get(index + 1));
            tell(format!("line {}: done, {count} changed", statement.line));
            changed += count;
        }

        if answer.has_replaced && self.spec.expect.reads_rows() {
            let why = "several statements return rows, but `expect` would check only the last result; put each check in a \
                 separate step";
            return Err(self.after(&self.statements, Error::Fatal(why.to_owned())));
        }
        let rows = answer.into_rows().map_err(|error| self.after(&self.statements, error))?;
        Ok(SqlResult { rows, changed })
    }

    /// Forbids a retry by itself if some of these statements may be committed.
    fn after(&self, begun: &[Statement], error: Error) -> Error {
        if self.is_atomic(begun) {
            return error;
        }
        Error::Fatal(format!(
            "{error}. The statements didn't run as a single transaction, so earlier changes may have been \
            committed"
        ))
    }

    /// Writes the receipt if the transaction needs one. Returns whether it has one now.
    fn sign(&self, session: &mut dyn Session, receipt: &Receipt, result: &SqlResult) -> Result<bool> {
        let has_written = match self.dialect() {
            _ if !self.spec.transaction => false,
            // A query can call a function that writes. A standby refuses this question in some versions.
            Dialect::Postgres => {
                let query = "RESET ROLE; SELECT CASE WHEN NOT pg_is_in_recovery() THEN txid_current_if_assigned() END";
                session.values(query)?.pop().flatten().is_some()
            }
            Dialect::Mysql | Dialect::Mssql | Dialect::Sqlite => self.may_write(),
        };
        if !has_written {
            return Ok(false);
        }

        match receipt.write(session, result)? {
            Written::Yes => Ok(true),
            Written::Taken => Err(Error::Failed(
                "another attempt already committed these statements; retry the job to get the result".to_owned(),
            )),
            Written::Forbidden if self.task.follows_loss => {
                Err(maybe_done("the database user isn't allowed to write to the table relais_sql"))
            }
            Written::Forbidden => Ok(false),
        }
    }
}

fn maybe_done(cause: &str) -> Error {
    Error::Fatal(format!(
        "an earlier attempt was interrupted. Because {cause}, Relais can't tell whether its changes were applied; check \
         the data, then retry the job or its run"
    ))
}

fn in_line(line: usize, error: Error) -> Error {
    let mut message = format!("line {line}: {error}");
    if NEEDS_NO_TRANSACTION.iter().any(|words| message.contains(words)) {
        message += ", or set `transaction: false`";
    }
    match error {
        Error::BadRow(_) => Error::BadRow(message),
        Error::Failed(_) => Error::Failed(message),
        Error::Fatal(_) => Error::Fatal(message),
    }
}
