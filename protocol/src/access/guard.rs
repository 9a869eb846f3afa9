//! Guards: what must still be true when the records of a request are committed.
//!
//! A node decides on a request with its own ledger, which can be behind. For example, a node that is cut off accepts a token that
//! was revoked meanwhile. So the node names the premises of its decision, and the ledger checks them in the order of the journal.

use crate::access::document::DocumentId;
use crate::ids::{AuditId, JobId};
use crate::jobs::spec::QueueName;
use crate::queues::queue::{QueueConfig, QueuePattern};
use crate::schedules::schedule::ScheduleName;
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};

/// The premises of some records. If one is false, all of these records are refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guard {
    /// A guard without premises is not written to the journal.
    pub premises: Vec<Premise>,
    /// The entry of the request in the audit trail. A request that has made a change keeps its rights, because that change may
    /// have ended them: the first token of a cluster must reach its owner even if its record is sent twice.
    pub request: Option<AuditId>,
}

/// A fact on which a node has based its decision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Premise {
    /// The token or login with this id is neither revoked nor expired.
    TokenValid(u64),
    /// The cluster takes requests without a token.
    NoTokenNeeded,
    /// The text of a document that gives rights has this hash: the rules of sign-on, or the secret of a webhook.
    SameDocument(DocumentId, u64),
    /// If this schedule, workflow or service exists, it is within these queues.
    WithinQueues(ScheduleName, Vec<QueuePattern>),
    /// No other request has started or continued a run for these times.
    SameRuns(Box<SeenRuns>),
    /// If this secret, connection or channel exists, it is limited to queues among these.
    DocumentWithin(DocumentId, Vec<QueuePattern>),
    /// This is what the cluster's admin has set for the queue.
    SameQueueSettings(QueueName, Box<QueueConfig>),
}

/// The open and successful runs of a workflow, as a request has seen them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenRuns {
    /// The name of the workflow.
    pub workflow: String,
    /// The first time of a run that counts.
    pub first: UnixMs,
    /// The last time of a run that counts.
    pub last: UnixMs,
    /// The runs that the request itself starts or continues. They don't count, so its records can be sent twice, or in parts.
    pub own: Vec<JobId>,
    /// A hash of the ids of the other runs.
    pub hash: u64,
}
