//! The messages that heal a split pair: the rows that one side changed since the split.

use crate::access::audit::AuditRow;
use crate::access::document::DocumentRow;
use crate::access::token::{LimitedTokenRow, TokenRow};
use crate::cluster::failover::Failover;
use crate::cluster::history::Stamp;
use crate::cluster::settings::SettingRow;
use crate::ids::{DispatcherTerm, JobId, NodeId};
use crate::jobs::file::FilePiece;
use crate::jobs::group::{GroupInputs, GroupRow, GroupSpec};
use crate::jobs::idempotency::HashedKey;
use crate::jobs::job::{Job, KeyRow};
use crate::jobs::job_checkpoint::JobCheckpointRow;
use crate::jobs::retention::{DeletedJob, RunSummary};
use crate::nodes::node::{NodeRow, RemovedNode};
use crate::queues::queue::QueueRow;
use crate::schedules::schedule::{FiringLog, ScheduleRow};
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};

/// The most rows in a chunk.
pub const MERGE_ROWS_MAX: usize = 512;
/// The approximate encoded size of a chunk, in bytes. It fits into a batch and into a control message. A larger row
/// gets a chunk of its own.
pub const MERGE_BYTES_MAX: usize = 768 << 10;

/// A chunk of rows to merge from the other side. The dispatcher of the side with the higher generation proposes the
/// chunks in the order of the export, in its own term. The first chunk whose epoch is not below the ledger's starts an
/// epoch above both. Applying a chunk twice has no further effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Merge {
    /// The highest dispatcher term of the other side.
    pub from: DispatcherTerm,
    /// The last point at which both histories were the same: see [`crate::cluster::history::common_point`].
    pub since: Stamp,
    /// The rows.
    pub rows: Vec<MergeRow>,
    /// Whether this is the last chunk. After it the split is healed.
    pub last: bool,
    /// The ledger time of the other side. If its clock was ahead, the times in its rows are corrected by the
    /// difference; otherwise jobs would wait too long.
    pub now: UnixMs,
}

/// A row of the other side.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MergeRow {
    /// A node.
    Node(Box<NodeRow>),
    /// A setting of the cluster.
    Setting(SettingRow),
    /// A token.
    Token(TokenRow),
    /// A failover.
    Failover(Box<Failover>),
    /// A deleted row.
    #[serde(rename = "Gone")]
    Tombstone(Tombstone),
    /// An idempotency key.
    Key(String, KeyRow),
    /// A job.
    Job(Box<Job>),
    /// A queue.
    Queue(Box<QueueRow>),
    /// A schedule and its firing log.
    Schedule(Box<ScheduleRow>, Box<FiringLog>),
    /// The spec of a group's members.
    GroupSpec(Box<GroupSpec>),
    /// A part of a group's inputs.
    GroupInputs(GroupInputs),
    /// A group.
    Group(Box<GroupRow>),
    /// A piece of a file.
    FilePiece(Box<FilePiece>),
    /// A node that was removed.
    RemovedNode(RemovedNode),
    /// An entry of the audit trail.
    AuditEntry(Box<AuditRow>),
    /// A token that is limited to queues.
    LimitedToken(LimitedTokenRow),
    /// A document.
    #[serde(rename = "Definition")]
    Document(Box<DocumentRow>),
    /// The checkpoint of a job.
    JobCheckpoint(Box<JobCheckpointRow>),
    /// What is left of a job with an idempotency key.
    DeletedJob(Box<DeletedJob>),
    /// What is left of a run.
    RunSummary(Box<RunSummary>),
    /// The progress of a run. It comes before the rows of its steps.
    RunProgress(JobId, RunProgress),
    /// The idempotency key of a job.
    HashedKey(JobId, Box<HashedKey>),
}

/// How far one side has taken a run since the split.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunProgress {
    /// The number of steps that have succeeded before the first failure.
    pub succeeded: u32,
    /// The number of steps with a failure.
    pub failed: u32,
}

/// The id of a deleted row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TombstoneId {
    /// A job, up to a given run.
    Job {
        /// The job.
        job: JobId,
        /// The last run that is deleted, see [`Job::rerun`].
        #[serde(rename = "life")]
        rerun: u16,
    },
    /// A token.
    Token(u64),
    /// A schedule, up to a given definition.
    Schedule {
        /// Its number, see [`crate::schedules::schedule::ScheduleName::number`].
        #[serde(with = "crate::ids::u128_as_text")]
        number: u128,
        /// The deletion. Older definitions are deleted too.
        up_to: Stamp,
    },
}

/// Marks a row as deleted, so that it does not come back when a side that still has it is merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tombstone {
    /// The deleted row.
    pub id: TombstoneId,
    /// When it was deleted, in ledger time.
    pub at: UnixMs,
    /// The deletion.
    pub changed: Stamp,
}

/// Counts of what a merge changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Merged {
    /// Jobs that are new or changed.
    pub jobs: u32,
    /// Duplicate executions: attempts that ended a job that another attempt had already ended.
    pub duplicates: u32,
    /// Jobs that became an alias of another job with the same idempotency key.
    pub aliases: u32,
    /// Settings, queues, nodes, tokens, schedules, secrets and connections that both sides had changed. The later change wins.
    pub conflicts: u32,
}

/// Where the next chunk of an export begins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MergeCursor {
    /// The table, by its position in the order of the export.
    pub table: u8,
    /// The encoded key of the last row that was exported.
    pub after: Vec<u8>,
}

/// One chunk of an export.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MergeChunk {
    /// Its rows.
    pub rows: Vec<MergeRow>,
    /// Where the next chunk begins; `None` if this is the last one.
    pub next: Option<MergeCursor>,
}

/// Returns the new name of a node whose name was taken on both sides of a split.
#[must_use]
pub fn renamed(name: &str, id: NodeId) -> String {
    format!("{name}-{id}")
}
