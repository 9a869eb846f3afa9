//! An outbox: a table in which an application stores jobs within its own transactions.

use crate::task::TestTask;
use serde::{Deserialize, Serialize};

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
