//! The tables of the ledger: keys of rows, and functions to read rows. The first byte of a key identifies the table.

use crate::rows::Rows;
use relais_protocol::codec::{self, CodecError};
use relais_protocol::ids::JobId;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

/// The head row.
pub(crate) const HEAD: &[u8] = b"h";
/// The clock correction.
pub(crate) const CLOCK: &[u8] = b"o";
/// Jobs, by id.
pub(crate) const JOB: u8 = b'j';
/// The newer states of jobs that have waited, by id.
pub(crate) const JOB_STATE: u8 = b'S';
/// Idempotency keys, by job.
pub(crate) const HASHED_KEY: u8 = b'I';
/// Idempotency keys of the rules up to 7, by key.
pub(crate) const IDEMPOTENCY_KEY: u8 = b'k';
/// The same, by expiry.
pub(crate) const IDEMPOTENCY_KEY_EXPIRY: u8 = b'x';
/// Nodes, by id.
pub(crate) const NODE: u8 = b'n';
/// Nodes that were removed, by id.
pub(crate) const REMOVED_NODE: u8 = b'N';
/// Tokens, by id.
pub(crate) const TOKEN: u8 = b't';
/// Settings, by name.
pub(crate) const SETTING: u8 = b's';
/// Failovers, by epoch.
pub(crate) const FAILOVER: u8 = b'f';
/// Reports of the newest failovers, by epoch.
pub(crate) const FAILOVER_REPORT: u8 = b'g';

/// Generations, by number.
pub(crate) const LINEAGE: u8 = b'l';
/// Tombstones, by table and id.
pub(crate) const TOMBSTONE: u8 = b'd';
/// Queue configurations, by name. Queue flows, by name. The virtual time of the fair queueing.
pub(crate) const QUEUE: u8 = b'q';
pub(crate) const QUEUE_FLOW: u8 = b'p';
pub(crate) const VIRTUAL_TIME: &[u8] = b"v";
/// Unique keys, by key. Unique keys, by expiry. Unique keys that both sides of a split gave to different jobs, by job
/// and key.
pub(crate) const UNIQUE_KEY: u8 = b'u';
pub(crate) const UNIQUE_KEY_EXPIRY: u8 = b'e';
pub(crate) const CONTESTED_UNIQUE_KEY: u8 = b'w';
/// Schedules, by name.
pub(crate) const SCHEDULE: u8 = b'c';
/// Logs of schedules, by name.
pub(crate) const FIRINGS: u8 = b'r';
/// Groups, by id. Templates of their members, by group id. Inputs of their members, by group id and first member.
pub(crate) const GROUP: u8 = b'a';
pub(crate) const GROUP_SPEC: u8 = b'b';
pub(crate) const GROUP_INPUTS: u8 = b'i';
/// Files of jobs, by hash. Their pieces, by hash and number. Files that no job needs, by expiry.
pub(crate) const FILE: u8 = b'm';
pub(crate) const FILE_PIECE: u8 = b'y';
pub(crate) const FILE_EXPIRY: u8 = b'z';
/// Sets of files that are in use, by the hash of their list.
pub(crate) const FILE_SET: u8 = b'F';
/// Entries of the audit trail, by id. Tokens that are limited to queues, in their old form, by id.
pub(crate) const AUDIT_ENTRY: u8 = b'A';
pub(crate) const LIMITED_TOKEN: u8 = b'T';
/// Documents, by kind and name.
pub(crate) const DOCUMENT: u8 = b'D';
/// Checkpoints of jobs, by job.
pub(crate) const JOB_CHECKPOINT: u8 = b'C';
/// Deleted jobs whose idempotency key is still valid, but has no row in [`HASHED_KEY`], by id.
pub(crate) const DELETED_JOB: u8 = b'K';
/// Summaries of runs that retention has deleted, by id.
pub(crate) const RUN_SUMMARY: u8 = b'R';
/// Deleted runs whose steps are not all deleted yet, by id.
pub(crate) const DELETED_RUN: u8 = b'X';
/// Runs that have ended, and whose followers the dispatcher has yet to look at, by id.
pub(crate) const UNFOLLOWED_RUN: u8 = b'Y';
/// The last turns and recent starts of the shares in queues.
pub(crate) const SHARE_USAGE: u8 = b'H';
/// The phase of the current merge. The groups and jobs that it has yet to review.
pub(crate) const MERGE_PHASE: u8 = b'P';
pub(crate) const MERGE_FINDINGS: u8 = b'M';

/// The maximum size of a row, in bytes. A job with its payload, result and messages is always smaller.
const ROW_BYTES_MAX: usize = 16 << 20;

/// Returns the key of the row `id` in `table`.
pub(crate) fn key(table: u8, id: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + id.len());
    key.push(table);
    key.extend_from_slice(id);
    key
}

/// Returns the key of the row of a job or a run in `table`.
pub(crate) fn key_of_job(table: u8, id: JobId) -> Vec<u8> {
    key(table, &id.0.to_be_bytes())
}

/// Decodes the row under `key`.
pub(crate) fn decode_row<T: DeserializeOwned>(key: &[u8], row: &[u8]) -> Result<T, LoadError> {
    codec::decode(codec::FORMAT, row, ROW_BYTES_MAX)
        .map_err(|source| LoadError { key: key.escape_ascii().to_string(), source })
}

/// Calls `visit` for each row of `table`.
pub(crate) fn each_row<T: DeserializeOwned>(
    rows: &dyn Rows,
    table: u8,
    mut visit: impl FnMut(T),
) -> Result<(), LoadError> {
    let mut failed = None;
    rows.scan(&[table], &[table + 1], false, &mut |key, row| match decode_row(key, row) {
        Ok(value) => {
            visit(value);
            true
        }
        Err(error) => {
            failed = Some(error);
            false
        }
    });
    failed.map_or(Ok(()), Err)
}

/// Loads a small table. `id` returns the key of each row in the map.
pub(crate) fn load_table<T: DeserializeOwned, K: Ord>(
    rows: &dyn Rows,
    table: u8,
    id: impl Fn(&T) -> K,
) -> Result<BTreeMap<K, T>, LoadError> {
    let mut loaded = BTreeMap::new();
    each_row(rows, table, |value: T| {
        loaded.insert(id(&value), value);
    })?;
    Ok(loaded)
}

/// A stored row could not be read.
#[derive(Debug, thiserror::Error)]
#[error("can't decode the stored row {key}: {source}")]
pub struct LoadError {
    key: String,
    source: CodecError,
}
