//! Exports the rows that changed on one side of a split.

use super::super::{Ledger, tables, tombstones};
use relais_protocol::codec;
use relais_protocol::group::{GroupInputs, GroupSpec};
use relais_protocol::history::Stamp;
use relais_protocol::ids::{AuditId, Epoch, JobId, NodeId};
use relais_protocol::job::KeyRow;
use relais_protocol::merge::{MERGE_BYTES_MAX, MERGE_ROWS_MAX, MergeChunk, MergeCursor, MergeRow};
use std::ops::Bound::{Excluded, Unbounded};

/// The order of the tables. Removed nodes come first, so that nothing is placed on them. Nodes come before the attempts
/// that run on them. Tombstones and keys come before jobs, so that no deleted job or alias is placed. Groups come before
/// their members, and files before the jobs that need them.
pub(in crate::ledger) const TABLES: [u8; 17] = [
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
    tables::FILE,
    tables::GROUP_SPEC,
    tables::GROUP_INPUTS,
    tables::GROUP,
    tables::JOB,
    tables::JOB_CHECKPOINT,
    tables::SCHEDULE,
];

/// A chunk under construction.
struct ChunkBuilder {
    /// The maximum number of rows.
    max_rows: usize,
    rows: Vec<MergeRow>,
    bytes: usize,
    /// The key of the last added row.
    last_key: Vec<u8>,
}

impl ChunkBuilder {
    /// Adds a row. Returns `false` if the chunk is full.
    fn push(&mut self, key: Vec<u8>, row: MergeRow) -> bool {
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

fn parse_key<const N: usize>(after: Option<&[u8]>) -> Option<[u8; N]> {
    after?.try_into().ok()
}

impl Ledger {
    /// Returns the next chunk of the rows that changed after `since`, in the order in which they must be merged. To get
    /// the chunk after that, pass its `next` as `from`. The ledger must not change until the export is complete.
    #[must_use]
    pub fn export_since(&self, since: Stamp, from: Option<&MergeCursor>) -> MergeChunk {
        self.export_chunk(since, from, MERGE_ROWS_MAX)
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
            tables::REMOVED_NODE => {
                let after = parse_key(after).map(|bytes| NodeId(u32::from_be_bytes(bytes)));
                let mut rows = self.removed_nodes.values().filter(|row| Some(row.id) > after && row.changed > since);
                rows.all(|row| chunk.push(row.id.0.to_be_bytes().to_vec(), MergeRow::RemovedNode(row.clone())))
            }
            tables::NODE => {
                let after = parse_key(after).map(|bytes| NodeId(u32::from_be_bytes(bytes)));
                let rows = self.nodes.rows().filter(|row| Some(row.id) > after && row.changed > since);
                rows.into_iter()
                    .all(|row| chunk.push(row.id.0.to_be_bytes().to_vec(), MergeRow::Node(Box::new(row.clone()))))
            }
            tables::SETTING => {
                let rows =
                    self.settings.iter().filter(|(key, row)| Some(key.as_bytes()) > after && row.changed > since);
                rows.into_iter().all(|(key, row)| chunk.push(key.as_bytes().to_vec(), MergeRow::Setting(row.clone())))
            }
            tables::QUEUE => {
                let mut rows = self.queue_rows().filter(|row| Some(row.name.as_str().as_bytes()) > after);
                rows.all(|row| {
                    row.changed <= since
                        || chunk.push(row.name.as_str().as_bytes().to_vec(), MergeRow::Queue(Box::new(row.clone())))
                })
            }
            tables::TOKEN => {
                let from = parse_key(after).map_or(Unbounded, |bytes| Excluded(u64::from_be_bytes(bytes)));
                let rows = self.tokens.range((from, Unbounded)).filter(|(_, row)| row.changed > since);
                rows.into_iter().all(|(id, row)| chunk.push(id.to_be_bytes().to_vec(), MergeRow::Token(row.clone())))
            }
            tables::AUDIT_ENTRY => {
                let after = parse_key(after).map(|bytes| AuditId(u128::from_be_bytes(bytes)));
                self.export_audit_rows(since, after, |key, row| chunk.push(key, MergeRow::AuditEntry(Box::new(row))))
            }
            tables::DOCUMENT => {
                let mut rows = self.changed_documents(since).filter(|(key, _)| Some(key.as_slice()) > after);
                rows.all(|(key, row)| chunk.push(key, MergeRow::Document(Box::new(row.clone()))))
            }
            tables::JOB_CHECKPOINT => {
                let from = parse_key(after).map_or(Unbounded, |bytes| Excluded(JobId(u128::from_be_bytes(bytes))));
                let rows = self.job_checkpoints.range((from, Unbounded)).filter_map(|job| self.job_checkpoint(*job));
                rows.filter(|row| row.changed > since)
                    .all(|row| chunk.push(row.job.0.to_be_bytes().to_vec(), MergeRow::JobCheckpoint(Box::new(row))))
            }
            tables::FAILOVER => {
                let from = parse_key(after).map_or(Unbounded, |bytes| Excluded(Epoch(u64::from_be_bytes(bytes))));
                let mut rows = self.failovers.range((from, Unbounded));
                rows.all(|(epoch, row)| {
                    chunk.push(epoch.0.to_be_bytes().to_vec(), MergeRow::Failover(Box::new(row.clone())))
                })
            }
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
            tables::FILE => {
                self.export_files(since, after, |key, piece| chunk.push(key, MergeRow::FilePiece(Box::new(piece))))
            }
            tables::SCHEDULE => self.export_schedules(since, after, chunk),
            tables::GROUP | tables::GROUP_SPEC | tables::GROUP_INPUTS => self.export_groups(table, since, after, chunk),
            _ => self.export_jobs(since, after, chunk),
        }
    }

    fn export_schedules(&self, since: Stamp, after: Option<&[u8]>, chunk: &mut ChunkBuilder) -> bool {
        let rest = self.schedules.all().filter(|(row, _)| Some(row.schedule.name.as_str().as_bytes()) > after);
        let mut rows = rest.filter(|(row, log)| row.changed > since || log.changed > since);
        rows.all(|(row, log)| {
            let key = row.schedule.name.as_str().as_bytes().to_vec();
            chunk.push(key, MergeRow::Schedule(Box::new(row.clone()), Box::new(log.clone())))
        })
    }

    fn export_groups(&self, table: u8, since: Stamp, after: Option<&[u8]>, chunk: &mut ChunkBuilder) -> bool {
        let mut is_complete = true;
        let mut from = tables::key(table, after.unwrap_or_default());
        if after.is_some() {
            from.push(0);
        }
        let mut push = |key: &[u8], row: Option<MergeRow>| {
            is_complete = row.is_none_or(|row| chunk.push(key.to_vec(), row));
            is_complete
        };
        if table == tables::GROUP {
            // Use the rows in memory: the stored ones may be outdated.
            let rows = self.groups.rows().filter(|row| row.changed > since);
            for row in rows {
                let key = row.id.as_job().0.to_be_bytes();
                let is_next = after.is_none_or(|after| key.as_slice() > after);
                if is_next && !push(&key, Some(MergeRow::Group(Box::new(row.clone())))) {
                    break;
                }
            }
            return is_complete;
        }
        // The other side may have removed a group that has changed here, so it gets the old template, too.
        let is_needed = |id, submit_stamp| submit_stamp > since || self.groups.has_changed_since(id, since);
        self.overlay.scan(&from, &[table + 1], false, |full_key, row| {
            let row = if table == tables::GROUP_SPEC {
                let row = tables::decode_row::<GroupSpec>(full_key, row)
                    .ok()
                    .filter(|row| is_needed(row.id, row.submit_stamp));
                row.map(|row| MergeRow::GroupSpec(Box::new(row)))
            } else {
                let row = tables::decode_row::<GroupInputs>(full_key, row)
                    .ok()
                    .filter(|row| is_needed(row.id, row.submit_stamp));
                row.map(MergeRow::GroupInputs)
            };
            push(&full_key[1..], row)
        });
        is_complete
    }

    fn export_keys(&self, since: Stamp, after: Option<&[u8]>, chunk: &mut ChunkBuilder) -> bool {
        let mut is_complete = true;
        let mut from = tables::key(tables::IDEMPOTENCY_KEY, after.unwrap_or_default());
        if after.is_some() {
            from.push(0);
        }
        self.overlay.scan(&from, &[tables::IDEMPOTENCY_KEY + 1], false, |full_key, row| {
            let Ok(row) = tables::decode_row::<KeyRow>(full_key, row) else { return true };
            let Ok(key) = std::str::from_utf8(&full_key[1..]) else { return true };
            if row.changed > since && row.ends_at > self.head.now {
                is_complete = chunk.push(full_key[1..].to_vec(), MergeRow::Key(key.to_owned(), row));
            }
            is_complete
        });
        is_complete
    }

    fn export_jobs(&self, since: Stamp, after: Option<&[u8]>, chunk: &mut ChunkBuilder) -> bool {
        let mut is_complete = true;
        // Jobs are exported newest first.
        let to = match parse_key(after).map(u128::from_be_bytes) {
            Some(0) => return true,
            Some(last) => JobId(last - 1),
            None => JobId(u128::MAX),
        };
        self.jobs.newest_first(&self.overlay, JobId(0), to, |job| {
            if job.changed > since {
                is_complete = chunk.push(job.id.0.to_be_bytes().to_vec(), MergeRow::Job(Box::new(job.clone())));
            }
            is_complete
        });
        is_complete
    }
}
