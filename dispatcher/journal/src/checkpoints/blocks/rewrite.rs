//! Distributes the rows of neighbouring blocks to new blocks.

use crate::checkpoints::blocks::{BLOCK_BYTES, LARGE_BLOCK_BYTES, PACKED, ROW_HEADER, WriteBatch, compress};
use crate::checkpoints::key_space::{CHUNK_BYTES, KeySpace};
use crate::checkpoints::kv_store::Change;
use std::borrow::Cow;

/// From this size on, a rewrite consists mostly of new rows, and may make large blocks.
const BULK_BYTES: usize = 4 * LARGE_BLOCK_BYTES;

/// A key and its row. Those of a change are borrowed, and those of a replaced block are owned.
type Row<'c> = (Cow<'c, [u8]>, Cow<'c, [u8]>);

/// Returns the uncompressed block of `rows`.
fn pack(rows: &[&Row<'_>]) -> Vec<u8> {
    let (mut block, mut last) = (Vec::with_capacity(LARGE_BLOCK_BYTES), [].as_slice());
    block.push(PACKED);
    for (key, row) in rows {
        let shared = key.iter().zip(last).take_while(|(a, b)| a == b).take(u8::MAX.into()).count();
        let [rest, length] = [key.len() - shared, row.len()].map(|length| (length as u16).to_le_bytes());
        block.extend_from_slice(&[shared as u8, rest[0], rest[1], length[0], length[1]]);
        block.extend_from_slice(&key[shared..]);
        block.extend_from_slice(row);
        last = key;
    }
    block
}

/// Returns the maximum space that a row takes in a block.
fn size_of_row(key: &[u8], row: &[u8]) -> usize {
    ROW_HEADER + key.len() + row.len()
}

fn is_small(key: &[u8], row: &[u8]) -> bool {
    size_of_row(key, row) < CHUNK_BYTES
}

/// Appends the blocks for `rows` to `written`. Returns whether all of them fit into one block.
fn write_blocks(rows: &[&Row<'_>], space: KeySpace, written: &mut Vec<Change>) -> bool {
    let Some(first) = rows.first() else { return true };
    let stored = compress(pack(rows));
    if stored.len() <= CHUNK_BYTES || rows.len() == 1 {
        written.push((space.key(&first.0), Some(stored)));
        return true;
    }
    let (one, other) = rows.split_at(rows.len() / 2);
    write_blocks(one, space, written);
    write_blocks(other, space, written);
    false
}

/// Returns the size of a full block for rows of which `bytes` were compressed to `blocks`. It leaves a margin, because a block
/// that is too long must be split and compressed again.
fn fitting_size(bytes: usize, blocks: &[Change]) -> usize {
    let stored: usize = blocks.iter().filter_map(|(_, block)| block.as_ref()).map(Vec::len).sum();
    (bytes * (CHUNK_BYTES * 4 / 5) / stored.max(1)).clamp(BLOCK_BYTES, LARGE_BLOCK_BYTES)
}

/// Some neighbouring blocks, and the rows that replace their content.
#[derive(Default)]
pub(crate) struct BlockRewrite<'c> {
    /// The keys of the replaced blocks in the store, with their number of chunks.
    pub(crate) replaced: Vec<(Vec<u8>, u32)>,
    /// The rows, each with whether it is already stored under its own key.
    pub(crate) rows: Vec<(Row<'c>, bool)>,
    /// The resulting batch.
    pub(crate) batch: WriteBatch,
}

impl BlockRewrite<'_> {
    pub(crate) fn bytes(&self) -> usize {
        self.rows.iter().map(|((key, row), _)| size_of_row(key, row)).sum()
    }

    /// Returns the batch that replaces the blocks.
    pub(crate) fn into_batch(mut self, space: KeySpace) -> WriteBatch {
        let bytes = self.bytes();
        let old = self.rows.iter().filter(|((key, row), _)| matches!(row, Cow::Owned(_)) && is_small(key, row));
        let splits_old_rows = old.map(|((key, row), _)| size_of_row(key, row)).sum::<usize>() >= BLOCK_BYTES;
        self.batch.is_append &= self.replaced.len() <= 1 && !splits_old_rows;
        // New rows at the end will probably be followed by more, so fill the blocks completely. Otherwise leave some
        // room in each block for rows in between.
        let mut full = if self.batch.is_append { BLOCK_BYTES } else { bytes / bytes.div_ceil(BLOCK_BYTES).max(1) + 1 };
        let mut written: Vec<Change> = Vec::new();
        let (mut block, mut filled, mut kept) = (Vec::new(), 1, Vec::new());
        for (row, has_own_key) in &self.rows {
            let (is_small, more) = (is_small(&row.0, &row.1), size_of_row(&row.0, &row.1));
            if !is_small || filled >= full || filled + more > full.max(BLOCK_BYTES) {
                let before = written.len();
                self.batch.is_append &= write_blocks(&block, space, &mut written);
                if bytes >= BULK_BYTES {
                    full = fitting_size(filled, &written[before..]);
                }
                block.clear();
                filled = 1;
            }
            if is_small {
                block.push(row);
                filled += more;
            } else if *has_own_key {
                kept.push(space.key(&row.0));
            } else {
                written.extend(space.write(&row.0, &row.1));
            }
        }
        self.batch.is_append &= write_blocks(&block, space, &mut written);
        for (key, chunks) in self.replaced.iter().filter(|(key, _)| !kept.contains(key)) {
            let keys = space.chunk_keys(&key[1..], *chunks).into_iter();
            let gone = keys.filter(|key| !written.iter().any(|(new, _)| new == key));
            self.batch.changes.extend(gone.map(|key| (key, None)));
        }
        self.batch.changes.extend(written);
        self.batch
    }
}
