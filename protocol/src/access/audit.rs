//! The audit trail: who changed what, and which requests were refused.
//!
//! The entry of a request is in the same journal entry as its changes, so none is lost and none is invented. A request
//! that needs several journal entries still has one entry in the trail, which counts the changes of all of them.

use crate::cluster::history::Stamp;
use crate::fields::{Fields, of};
use crate::ids::AuditId;
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};

/// A request that changed something or was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry {
    /// Its id.
    pub id: AuditId,
    /// The name of its token; empty if it had none.
    pub token: String,
    /// The id of its token.
    pub token_id: Option<u64>,
    /// The IP address of the client.
    pub address: String,
    /// The operation, by its id in the description of the API.
    pub action: String,
    /// What it changed: the name or id of an object, a filter, or settings with their new values.
    pub target: String,
    /// The result.
    pub result: AuditResult,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::AuditEntry>,
}

/// The result of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuditResult {
    /// The change was made.
    Done,
    /// The token does not allow the request.
    Refused,
}

impl AuditResult {
    /// Returns the name in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Refused => "refused",
        }
    }
}

/// Adds a request to the audit trail, or more changes to its entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    /// The entry.
    pub entry: AuditEntry,
    /// A random number. If the record is repeated, it has the same one and is counted once.
    pub part: u64,
    /// The number of records before this one that make the changes. If all of them are refused, there is no entry.
    pub records: u32,
    /// The number of changes, or of refused requests, without such a record.
    pub others: u64,
}

/// An entry of the audit trail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRow {
    /// The request.
    pub entry: AuditEntry,
    /// When its first change was committed, in ledger time.
    pub at: UnixMs,
    /// The number of changes, or of refused requests.
    pub count: u64,
    /// The last part that was counted.
    pub part: u64,
    /// The last change.
    pub changed: Stamp,
}
