//! Exports the rows that changed on one side of a split.

use super::tombstones;
use crate::ledger::Ledger;
use crate::rows::tables;
use relais_protocol::cluster::history::Stamp;
use relais_protocol::cluster::merge::{MERGE_BYTES_MAX, MERGE_ROWS_MAX, MergeChunk, MergeCursor, MergeRow};
use relais_protocol::codec;
use relais_protocol::ids::AuditId;
use relais_protocol::jobs::retention::{DeletedJob, RunSummary};
use serde::de::DeserializeOwned;

/// The order of the tables. Removed nodes come first, so that nothing is placed on them. Nodes come before the attempts
/// that run on them. Tombstones and keys come before jobs, so that no deleted job or alias is placed. Groups come before
/// their members, and files before the jobs that need them. The progress of a run comes before its steps.
pub(in crate::ledger) const TABLES: [u8; 21] = [
    tables::REMOVED_NODE,
    tables::NODE,
    tables::SETTING,
    tables::QUEUE,
    tables::TOKEN,
    tables::AUDIT_ENTRY,
    tables::DOCUMENT,
    tables::FAILOVER,
    tables::TOMBSTONE,
    tables::IDEMPOTENCY_KEY,
    tables::HASHED_KEY,
    tables::FILE,
    tables::MERGE_FINDINGS,
    tables::GROUP_SPEC,
    tables::GROUP_INPUTS,
    tables::GROUP,
    tables::JOB,
    tables::JOB_CHECKPOINT,
    tables::SCHEDULE,
    tables::DELETED_JOB,
    tables::RUN_SUMMARY,
];

/// A chunk under construction.
pub(in crate::ledger) struct ChunkBuilder {
    /// The maximum number of rows.
    max_rows: usize,
    rows: Vec<MergeRow>,
    bytes: usize,
    /// The key of the last added row.
    last_key: Vec<u8>,
}

impl ChunkBuilder {
    /// Adds a row. Returns `false` if the chunk is full.
    pub(in crate::ledger) fn push(&mut self, key: Vec<u8>, row: MergeRow) -> bool {
        let bytes = self.bytes + codec::encoded_len(&row);
        let is_full = self.rows.len() >= self.max_rows || bytes > MERGE_BYTES_MAX;
        if is_full && !self.rows.is_empty() {
            return false;
        }
        self.bytes = bytes;
        self.last_key = key;
        self.rows.push(row);
        true
    }
}

pub(in crate::ledger) fn parse_key<const N: usize>(after: Option<&[u8]>) -> Option<[u8; N]> {
    after?.try_into().ok()
}

impl Ledger {
    /// Returns the next chunk of the rows that changed after `since`, in the order in which they must be merged. To get
    /// the chunk after that, pass its `next` as `from`. The ledger must not change until the export is complete.
    #[must_use]
    pub fn export_since(&self, since: Stamp, from: Option<&MergeCursor>) -> MergeChunk {
        self.export_chunk(since, from, MERGE_ROWS_MAX)
    }

    /// Returns whether open work is exported although it has not changed. The other side may have failed it.
    pub(in crate::ledger) fn exports_open_work(&self, since: Stamp) -> bool {
        self.dispatcher_term().generation > since.0
    }

    /// Like [`Ledger::export_since`], with a maximum number of rows.
    pub(in crate::ledger) fn export_chunk(
        &self,
        since: Stamp,
        from: Option<&MergeCursor>,
        max_rows: usize,
    ) -> MergeChunk {
        let mut chunk = ChunkBuilder { max_rows, rows: Vec::new(), bytes: 0, last_key: Vec::new() };
        let first = from.map_or(0, |from| usize::from(from.table));
        for (number, table) in TABLES.iter().enumerate().skip(first) {
            let after = from.filter(|from| usize::from(from.table) == number && !from.after.is_empty());
            chunk.last_key = after.map_or_else(Vec::new, |from| from.after.clone());
            if !self.export_table(*table, since, after.map(|from| from.after.as_slice()), &mut chunk) {
                let next = MergeCursor { table: number as u8, after: chunk.last_key };
                return MergeChunk { rows: chunk.rows, next: Some(next) };
            }
        }
        MergeChunk { rows: chunk.rows, next: None }
    }

    /// Adds the rows of `table` after the key `after`. Returns `false` if the chunk is full.
    fn export_table(&self, table: u8, since: Stamp, after: Option<&[u8]>, chunk: &mut ChunkBuilder) -> bool {
        match table {
            tables::REMOVED_NODE => self.export_removed_nodes(since, after, chunk),
            tables::NODE => self.export_nodes(since, after, chunk),
            tables::SETTING => self.export_settings(since, after, chunk),
            tables::QUEUE => self.export_queues(since, after, chunk),
            tables::TOKEN => self.export_tokens(since, after, chunk),
            tables::AUDIT_ENTRY => {
                let after = parse_key(after).map(|bytes| AuditId(u128::from_be_bytes(bytes)));
                self.export_audit_rows(since, after, |key, row| chunk.push(key, MergeRow::AuditEntry(Box::new(row))))
            }
            tables::DOCUMENT => self.export_documents(since, after, chunk),
            tables::JOB_CHECKPOINT => self.export_job_checkpoints(since, after, chunk),
            tables::FAILOVER => self.export_failovers(after, chunk),
            tables::TOMBSTONE => {
                let mut rows = self
                    .tombstones
                    .after(after.and_then(tombstones::parse_tombstone_key))
                    .filter(|(_, tombstone)| tombstone.changed > since);
                rows.all(|(key, tombstone)| {
                    chunk.push(tombstones::tombstone_key_bytes(key), MergeRow::Tombstone(*tombstone))
                })
            }
            tables::IDEMPOTENCY_KEY => self.export_keys(since, after, chunk),
            tables::HASHED_KEY => self.export_hashed_keys(since, after, chunk),
            tables::FILE => {
                self.export_files(since, after, |key, piece| chunk.push(key, MergeRow::FilePiece(Box::new(piece))))
            }
            tables::MERGE_FINDINGS => self.export_progress(since, after, chunk),
            tables::SCHEDULE => self.export_schedules(since, after, chunk),
            tables::GROUP | tables::GROUP_SPEC | tables::GROUP_INPUTS => self.export_groups(table, since, after, chunk),
            tables::DELETED_JOB => self.export_rows(table, after, chunk, |row: Box<DeletedJob>| {
                (row.changed > since).then_some(MergeRow::DeletedJob(row))
            }),
            tables::RUN_SUMMARY => self.export_rows(table, after, chunk, |row: Box<RunSummary>| {
                (row.changed > since).then_some(MergeRow::RunSummary(row))
            }),
            _ => self.export_jobs(since, after, chunk),
        }
    }

    /// Like [`Ledger::export_table`], for a table that is not in memory.
    fn export_rows<T: DeserializeOwned>(
        &self,
        table: u8,
        after: Option<&[u8]>,
        chunk: &mut ChunkBuilder,
        if_changed: impl Fn(T) -> Option<MergeRow>,
    ) -> bool {
        let mut from = tables::key(table, after.unwrap_or_default());
        from.push(0);

        let mut is_complete = true;
        self.overlay.scan(&from, &[table + 1], false, |key, row| {
            if let Some(row) = tables::decode_row(key, row).ok().and_then(&if_changed) {
                is_complete = chunk.push(key[1..].to_vec(), row);
            }
            is_complete
        });
        is_complete
    }
}
