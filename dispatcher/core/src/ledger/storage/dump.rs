//! Decodes stored rows for display, such as in an export of the journal.

use super::check::Violation;
use crate::ledger::cluster::{ClockRow, Head};
use crate::ledger::documents::{FileRow, SetRow};
use crate::ledger::jobs::{UniqueRow, decode_hashed_key, decode_stored_job};
use crate::ledger::{Ledger, LoadError};
use crate::rows::{Rows, tables};
use relais_protocol::access::audit::AuditRow;
use relais_protocol::access::document::DocumentRow;
use relais_protocol::access::token::{LimitedTokenRow, TokenRow};
use relais_protocol::cluster::failover::Failover;
use relais_protocol::cluster::history::Lineage;
use relais_protocol::cluster::merge::Tombstone;
use relais_protocol::cluster::settings::SettingRow;
use relais_protocol::ids::{Index, JobId};
use relais_protocol::jobs::file::FileHash;
use relais_protocol::jobs::group::{GroupInputs, GroupRow, GroupSpec};
use relais_protocol::jobs::idempotency::HashedKey;
use relais_protocol::jobs::job::{Job, KeyRow};
use relais_protocol::jobs::job_checkpoint::JobCheckpointRow;
use relais_protocol::jobs::retention::{DeletedJob, RunSummary};
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::nodes::node::{NodeRow, RemovedNode};
use relais_protocol::queues::queue::{QueueRow, QueueUsage};
use relais_protocol::schedules::schedule::{FiringLog, ScheduleRow};
use serde::Serialize;
use std::sync::Arc;

/// A decoded row. Its only use is to be serialized.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub struct DumpRow(Typed);

#[derive(Debug, Serialize)]
#[serde(tag = "table", content = "row", rename_all = "snake_case")]
enum Typed {
    Head(Head),
    Clock(ClockRow),
    Node(Box<NodeRow>),
    RemovedNode(RemovedNode),
    Job(Box<Job>),
    Key(String, KeyRow),
    HashedKey((JobId, HashedKey)),
    Token(TokenRow),
    Setting(SettingRow),
    Failover(Box<Failover>),
    Lineage(Lineage),
    #[serde(rename = "gone")]
    Tombstone(Tombstone),
    Queue(Box<QueueRow>),
    QueueUsage(QueueName, QueueUsage),
    Unique(String, UniqueRow),
    Schedule(Box<ScheduleRow>),
    Firings(FiringLog),
    Group(Box<GroupRow>),
    GroupSpec(Box<GroupSpec>),
    GroupInputs(GroupInputs),
    File(FileHash, FileRow),
    FileSet(FileHash, SetRow),
    AuditEntry(Box<AuditRow>),
    LimitedToken(LimitedTokenRow),
    #[serde(rename = "definition")]
    Document(Box<DocumentRow>),
    JobCheckpoint(JobCheckpointRow),
    DeletedJob(DeletedJob),
    RunSummary(Box<RunSummary>),
}

/// Decodes the row under `key`, which is one of `rows`. Returns `None` for rows of an index, for the contents of files, and
/// for the state of a job, which is shown with the job.
///
/// # Errors
/// If the row can't be decoded.
pub fn dump(rows: &dyn Rows, key: &[u8], row: &[u8]) -> Result<Option<DumpRow>, LoadError> {
    let typed = match key.first() {
        Some(&tables::JOB) => Typed::Job(decode_stored_job(rows, key, row)?),
        Some(&tables::NODE) => Typed::Node(tables::decode_row(key, row)?),
        Some(&tables::REMOVED_NODE) => Typed::RemovedNode(tables::decode_row(key, row)?),
        Some(&tables::IDEMPOTENCY_KEY) => {
            Typed::Key(String::from_utf8_lossy(&key[1..]).into_owned(), tables::decode_row(key, row)?)
        }
        Some(&tables::HASHED_KEY) => Typed::HashedKey(decode_hashed_key(key, row)?),
        Some(&tables::TOKEN) => Typed::Token(tables::decode_row(key, row)?),
        Some(&tables::SETTING) => Typed::Setting(tables::decode_row(key, row)?),
        Some(&tables::FAILOVER) => Typed::Failover(tables::decode_row(key, row)?),
        Some(&tables::LINEAGE) => Typed::Lineage(tables::decode_row(key, row)?),
        Some(&tables::TOMBSTONE) => Typed::Tombstone(tables::decode_row(key, row)?),
        Some(&tables::QUEUE) => Typed::Queue(tables::decode_row(key, row)?),
        Some(&tables::QUEUE_FLOW) => {
            let (name, flow) = tables::decode_row(key, row)?;
            Typed::QueueUsage(name, flow)
        }
        Some(&tables::UNIQUE_KEY) => {
            Typed::Unique(String::from_utf8_lossy(&key[1..]).into_owned(), tables::decode_row(key, row)?)
        }
        Some(&tables::SCHEDULE) => Typed::Schedule(tables::decode_row(key, row)?),
        Some(&tables::FIRINGS) => Typed::Firings(tables::decode_row(key, row)?),
        Some(&tables::GROUP) => Typed::Group(tables::decode_row(key, row)?),
        Some(&tables::GROUP_SPEC) => Typed::GroupSpec(tables::decode_row(key, row)?),
        Some(&tables::GROUP_INPUTS) => Typed::GroupInputs(tables::decode_row(key, row)?),
        Some(&tables::FILE) => {
            let hash = <[u8; 32]>::try_from(&key[1..]).unwrap_or_default();
            Typed::File(FileHash(hash), tables::decode_row(key, row)?)
        }
        Some(&tables::FILE_SET) => {
            let Some(hash) = key.last_chunk() else { return Ok(None) };
            Typed::FileSet(FileHash(*hash), tables::decode_row(key, row)?)
        }
        Some(&tables::AUDIT_ENTRY) => Typed::AuditEntry(tables::decode_row(key, row)?),
        Some(&tables::LIMITED_TOKEN) => Typed::LimitedToken(tables::decode_row(key, row)?),
        Some(&tables::DOCUMENT) => Typed::Document(tables::decode_row(key, row)?),
        Some(&tables::JOB_CHECKPOINT) => Typed::JobCheckpoint(tables::decode_row(key, row)?),
        Some(&tables::DELETED_JOB) => Typed::DeletedJob(tables::decode_row(key, row)?),
        Some(&tables::RUN_SUMMARY) => Typed::RunSummary(tables::decode_row(key, row)?),
        _ if key == tables::HEAD => Typed::Head(tables::decode_row(key, row)?),
        _ if key == tables::CLOCK => Typed::Clock(tables::decode_row(key, row)?),
        _ => return Ok(None),
    };
    Ok(Some(DumpRow(typed)))
}

/// Loads a ledger from `rows` and runs the consistency check.
///
/// # Errors
/// A description of the first problem.
pub fn check(rows: Arc<dyn Rows>) -> Result<(), String> {
    let ledger = Ledger::load(rows, Index(0)).map_err(|e| e.to_string())?;
    ledger.check_invariants().map_err(|Violation(what)| what)
}
