//! An outbox: a table in which an application stores jobs within its own transactions.

use crate::connection::fields::ConnectionFields;
use crate::task::TestTask;
use crate::written::Parsed;
use relais_protocol::jobs::lease::EXTERNAL;
use serde::{Deserialize, Serialize};

/// The outbox of a database connection.
#[derive(Clone, Debug)]
pub struct Outbox {
    /// The table's name, after its schema if it has one.
    pub table: Vec<String>,
    /// The kinds of job that a row may contain.
    pub kinds: Vec<String>,
}

impl Outbox {
    pub(crate) fn read(fields: &ConnectionFields) -> Parsed<Option<Self>> {
        let Some(table) = fields.outbox.optional()? else {
            fields.outbox_kinds.forbid("`outbox_kinds` needs an outbox; add `outbox` with the name of its table")?;
            return Ok(None);
        };
        // Whoever can write to the database mustn't be able to run commands on the nodes, unless an admin says so.
        let kinds = fields.outbox_kinds.optional()?.unwrap_or_else(|| vec![EXTERNAL.to_owned()]);
        Ok(Some(Self { table, kinds }))
    }
}

/// Identifies a row. A database can reuse `seq` after a restore, so that alone isn't enough to delete it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutboxKey {
    /// The row's position in the order of insertion.
    pub seq: i64,
    /// The job's idempotency key.
    pub id: String,
}

/// Asks the engine to record what became of the last rows, and then to read the next ones.
#[derive(Serialize, Deserialize)]
pub struct OutboxTask {
    /// The connection with its secrets.
    pub store: TestTask,
    /// The rows to delete, because their jobs are stored.
    pub submitted: Vec<OutboxKey>,
    /// The `seq` of each row that can't be submitted, with the reason.
    pub rejected: Vec<(i64, String)>,
}

/// The oldest rows of an outbox.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct OutboxPage {
    /// Each row, with its job as JSON.
    pub rows: Vec<(OutboxKey, String)>,
    /// Whether further rows may be waiting.
    pub has_more: bool,
    /// The `seq` and the error of the newest rejected row. It is only looked up for the last page.
    pub newest_rejected: Option<(i64, String)>,
}
