//! The tables of the ledger: keys of rows, and functions to read rows. The first byte of a key identifies the table.

use super::LoadError;
use crate::rows::Rows;
use relais_protocol::codec;
use relais_protocol::ids::JobId;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

/// The head row.
pub(super) const HEAD: &[u8] = b"h";
/// The clock correction.
pub(super) const CLOCK: &[u8] = b"o";
/// Jobs, by id.
pub(super) const JOB: u8 = b'j';
/// The [newer states](super::job_rows) of jobs that have waited, by id.
pub(super) const JOB_STATE: u8 = b'S';
/// Idempotency keys, by key.
pub(super) const IDEMPOTENCY_KEY: u8 = b'k';
/// Idempotency keys, by expiry.
pub(super) const IDEMPOTENCY_KEY_EXPIRY: u8 = b'x';
/// Nodes, by id.
pub(super) const NODE: u8 = b'n';
/// Nodes that were removed, by id.
pub(super) const REMOVED_NODE: u8 = b'N';
/// Tokens, by id.
pub(super) const TOKEN: u8 = b't';
/// Settings, by name.
pub(super) const SETTING: u8 = b's';
/// Failovers, by epoch.
pub(super) const FAILOVER: u8 = b'f';
/// Reports of the newest failovers, by epoch.
pub(super) const FAILOVER_REPORT: u8 = b'g';

/// Generations, by number.
pub(super) const LINEAGE: u8 = b'l';
/// Tombstones, by table and id.
pub(super) const TOMBSTONE: u8 = b'd';
/// Queue configurations, by name. Queue flows, by name. The virtual time of the fair queueing.
pub(super) const QUEUE: u8 = b'q';
pub(super) const QUEUE_FLOW: u8 = b'p';
pub(super) const VIRTUAL_TIME: &[u8] = b"v";
/// Unique keys, by key. Unique keys, by expiry. Unique keys that both sides of a split gave to different jobs, by job
/// and key.
pub(super) const UNIQUE_KEY: u8 = b'u';
pub(super) const UNIQUE_KEY_EXPIRY: u8 = b'e';
pub(super) const CONTESTED_UNIQUE_KEY: u8 = b'w';
/// Schedules, by name.
pub(super) const SCHEDULE: u8 = b'c';
/// Logs of schedules, by name.
pub(super) const FIRINGS: u8 = b'r';
/// Groups, by id. Templates of their members, by group id. Inputs of their members, by group id and first member.
pub(super) const GROUP: u8 = b'a';
pub(super) const GROUP_SPEC: u8 = b'b';
pub(super) const GROUP_INPUTS: u8 = b'i';
/// Files of jobs, by hash. Their pieces, by hash and number. Files that no job needs, by expiry.
pub(super) const FILE: u8 = b'm';
pub(super) const FILE_PIECE: u8 = b'y';
pub(super) const FILE_EXPIRY: u8 = b'z';
/// Entries of the audit trail, by id. Tokens that are limited to queues, in their old form, by id.
pub(super) const AUDIT_ENTRY: u8 = b'A';
pub(super) const LIMITED_TOKEN: u8 = b'T';
/// Documents, by kind and name.
pub(super) const DOCUMENT: u8 = b'D';
/// Checkpoints of jobs, by job.
pub(super) const JOB_CHECKPOINT: u8 = b'C';

/// The maximum size of a row, in bytes. A job with its payload, result and messages is always smaller.
const ROW_BYTES_MAX: usize = 16 << 20;

/// Returns the key of the row `id` in `table`.
pub(super) fn key(table: u8, id: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + id.len());
    key.push(table);
    key.extend_from_slice(id);
    key
}

/// Returns the key of a job's row in `table`.
pub(super) fn job_key(table: u8, id: JobId) -> [u8; 17] {
    let mut key = [table; 17];
    key[1..].copy_from_slice(&id.0.to_be_bytes());
    key
}

/// Returns the id of the job in a row's key.
pub(super) fn job_of(key: &[u8]) -> Option<JobId> {
    let bytes: [u8; 16] = key.get(1..)?.try_into().ok()?;
    Some(JobId(u128::from_be_bytes(bytes)))
}

/// Decodes the row under `key`.
pub(super) fn decode_row<T: DeserializeOwned>(key: &[u8], row: &[u8]) -> Result<T, LoadError> {
    codec::decode(codec::FORMAT, row, ROW_BYTES_MAX)
        .map_err(|source| LoadError { key: key.escape_ascii().to_string(), source })
}

/// Calls `visit` for each row of `table`.
pub(super) fn each_row<T: DeserializeOwned>(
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
pub(super) fn load_table<T: DeserializeOwned, K: Ord>(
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
