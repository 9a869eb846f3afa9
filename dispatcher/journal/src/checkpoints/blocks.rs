//! Packs neighbouring rows of the ledger into blocks. A million small rows then need only some ten thousand values in
//! the key-value store.
//!
//! ```text
//!   key in the store          value
//!   main · first row's key    2 · (shared, rest of key, length, row)*    a block of small rows
//!                             3 · length · the same without the 2, in LZ4
//!   main · row's key          0 or 1 …                                   a single row, see `key_space`
//! ```
//!
//! A block covers all keys up to the key of the next block. Rows that were written by versions without blocks are read
//! as blocks of one row. They are packed when rows near them change.
//!
//! A change of one row can change several keys of the store, see [`WriteBatch`].

mod cache;
mod rewrite;

pub(crate) use cache::BlockCache;

use crate::checkpoints::key_space::{KeySpace, chunk_count};
use crate::checkpoints::kv_store::{Change, KvStore};
use crate::checkpoints::meta::CheckpointMeta;
use crate::checkpoints::row_list::RowList;
use crate::disk::StoreError;
use cache::CachedBlock;
use rewrite::BlockRewrite;
use std::iter::Peekable;

/// The first byte of a block.
pub(crate) const PACKED: u8 = 2;
/// The first byte of a compressed block.
const COMPRESSED: u8 = 3;
/// The bytes before the compressed data: the first byte and the length of the uncompressed block.
const COMPRESSED_HEADER: usize = 1 + 2;
/// The size of a full block before compression. Compressed, a block has at most
/// [`CHUNK_BYTES`](crate::checkpoints::key_space::CHUNK_BYTES).
pub(crate) const BLOCK_BYTES: usize = 8_000;
/// The same for many new rows that compress well, such as the jobs of a long queue. They then take fewer reads and writes of
/// the store. Larger blocks would slow down the read of a single row.
const LARGE_BLOCK_BYTES: usize = 16_000;
/// The bytes before the key of a row: the length of the prefix that it shares with the key before, the length of the
/// rest, and the length of the row.
pub(crate) const ROW_HEADER: usize = 1 + 2 + 2;
/// The maximum number of blocks that one batch merges if they have become nearly empty.
const BLOCKS_PER_BATCH: usize = 64;

/// A key and its row.
pub(crate) type Row = (Vec<u8>, Vec<u8>);

/// The changes of the key-value store that update some neighbouring rows. Other rows may move to another block, so a
/// reader must see all of the changes or none.
#[derive(Debug, Default)]
pub(crate) struct WriteBatch {
    /// The number of updated rows.
    pub(crate) rows: usize,
    /// Whether all rows are new and come after all others of their block. No other row moves then, and a reader may see
    /// a part of the changes.
    pub(crate) is_append: bool,
    /// The changes of the key-value store.
    pub(crate) changes: Vec<Change>,
}

fn damaged() -> StoreError {
    StoreError::Damaged("a block of rows is incomplete".to_owned())
}

fn is_block(stored: &[u8]) -> bool {
    matches!(stored.first(), Some(&(PACKED | COMPRESSED)))
}

/// Compresses a block, unless that makes it larger.
pub(crate) fn compress(mut block: Vec<u8>) -> Vec<u8> {
    let mut compressed = vec![0; COMPRESSED_HEADER + lz4_flex::block::get_maximum_output_size(block.len())];
    let Ok(length) = lz4_flex::block::compress_into(&block[1..], &mut compressed[COMPRESSED_HEADER..]) else {
        return block;
    };
    compressed.truncate(COMPRESSED_HEADER + length);
    compressed.shrink_to_fit();
    compressed[0] = COMPRESSED;
    compressed[1..COMPRESSED_HEADER].copy_from_slice(&(block.len() as u16).to_le_bytes());
    if compressed.len() < block.len() {
        return compressed;
    }
    block.shrink_to_fit();
    block
}

/// Returns the uncompressed block.
fn decompress(stored: Vec<u8>) -> Result<Vec<u8>, StoreError> {
    let Some((header, compressed)) =
        stored.split_first_chunk::<COMPRESSED_HEADER>().filter(|_| stored[0] == COMPRESSED)
    else {
        return Ok(stored);
    };
    let mut block = vec![0; usize::from(u16::from_le_bytes([header[1], header[2]])).max(1)];
    block[0] = PACKED;
    let length = lz4_flex::block::decompress_into(compressed, &mut block[1..]).map_err(|_| damaged())?;
    if length + 1 == block.len() { Ok(block) } else { Err(damaged()) }
}

/// Calls `visit` for each row of an uncompressed block.
fn each_row(stored: &[u8], mut visit: impl FnMut(&[u8], &[u8])) -> Result<(), StoreError> {
    let mut rest = stored.get(1..).unwrap_or_default();
    let mut key = Vec::new();
    while !rest.is_empty() {
        let (header, after) = rest.split_first_chunk::<ROW_HEADER>().ok_or_else(damaged)?;
        let length = |at: usize| usize::from(u16::from_le_bytes([header[at], header[at + 1]]));
        let (suffix, after) = after.split_at_checked(length(1)).ok_or_else(damaged)?;
        let (row, after) = after.split_at_checked(length(3)).ok_or_else(damaged)?;
        if usize::from(header[0]) > key.len() {
            return Err(damaged());
        }
        key.truncate(header[0].into());
        key.extend_from_slice(suffix);
        visit(&key, row);
        rest = after;
    }
    Ok(())
}

impl KeySpace {
    /// Returns the block that would contain `key`: its key in the store, and its value.
    fn find_block(self, kv: &KvStore, key: &[u8]) -> Result<Option<Row>, StoreError> {
        kv.last_up_to(&[self.main], &self.key(key))
    }

    /// Returns the first key of the store whose block can have rows from `from` on.
    pub(crate) fn first_block_key(self, kv: &KvStore, from: &[u8]) -> Result<Vec<u8>, StoreError> {
        Ok(self.find_block(kv, from)?.map_or_else(|| self.key(from), |(key, _)| key))
    }

    /// Replaces `rows` by those of the block that the store has under `kv_key`.
    pub(crate) fn read_block(
        self,
        kv: &KvStore,
        kv_key: &[u8],
        stored: &[u8],
        rows: &mut RowList,
    ) -> Result<(), StoreError> {
        let key = kv_key.get(1..).unwrap_or_default();
        rows.clear();
        if !is_block(stored) {
            rows.push(key, &self.assemble(kv, key, stored)?);
            return Ok(());
        }

        each_row(&decompress(stored.to_vec())?, |key, row| rows.push(key, row))?;
        let in_order = rows.iter().is_sorted_by(|(one, _), (next, _)| one < next);
        if rows.first_key() == Some(key) && in_order { Ok(()) } else { Err(damaged()) }
    }

    /// Like [`KeySpace::read_block`], for rows that outlive the block.
    pub(crate) fn decode_block(self, kv: &KvStore, kv_key: &[u8], stored: &[u8]) -> Result<Vec<Row>, StoreError> {
        let mut rows = RowList::default();
        self.read_block(kv, kv_key, stored, &mut rows)?;
        Ok(rows.iter().map(|(key, row)| (key.to_vec(), row.to_vec())).collect())
    }

    /// Reads the row of `key`, if possible from the cache.
    pub(crate) fn read_row_cached(
        self,
        block_cache: &mut BlockCache,
        kv: &KvStore,
        key: &[u8],
    ) -> Result<Option<Vec<u8>>, StoreError> {
        if let Some(row) = block_cache.following_row(key) {
            return Ok(Some(row));
        }
        if let Some(block) = block_cache.find(key) {
            return Ok(block.row(key));
        }
        let Some((kv_key, stored)) = self.find_block(kv, key)? else { return Ok(None) };
        if !is_block(&stored) {
            return if kv_key[1..] == *key { self.assemble(kv, key, &stored).map(Some) } else { Ok(None) };
        }
        let mut block = CachedBlock::of(decompress(stored)?)?;
        if !block.covers(key) {
            block.extend_to(kv.first_after(&kv_key, &self.end())?.map(|next| next[1..].to_vec()));
        }
        let found = block.row(key);
        block_cache.put(block);
        Ok(found)
    }

    /// Returns the batches that update the rows. `changes` must be sorted by key. Also updates the count and the hash
    /// in `meta`.
    pub(crate) fn write_batches<'c>(
        self,
        kv: &KvStore,
        changes: impl Iterator<Item = (&'c [u8], Option<&'c [u8]>)>,
        meta: &mut CheckpointMeta,
    ) -> Result<Vec<WriteBatch>, StoreError> {
        let mut changes = changes.peekable();
        let mut write_batches = Vec::new();
        while changes.peek().is_some() {
            write_batches.push(self.next_rewrite(kv, &mut changes, meta)?.into_batch(self));
        }
        Ok(write_batches)
    }

    fn next_rewrite<'c, I: Iterator<Item = (&'c [u8], Option<&'c [u8]>)>>(
        self,
        kv: &KvStore,
        changes: &mut Peekable<I>,
        meta: &mut CheckpointMeta,
    ) -> Result<BlockRewrite<'c>, StoreError> {
        let mut rewrite = BlockRewrite::default();
        rewrite.batch.is_append = true;
        let mut next: Option<Vec<u8>> = None;
        while let Some((key, _)) = changes.peek() {
            let block = self.find_block(kv, key)?;
            let is_next = next.is_none() || block.as_ref().map(|(kv_key, _)| kv_key) == next.as_ref();
            let is_long = rewrite.replaced.len() == BLOCKS_PER_BATCH || rewrite.bytes() > BLOCK_BYTES / 2;
            if !rewrite.replaced.is_empty() && (!is_next || is_long) {
                break;
            }
            let after = block.as_ref().map_or_else(|| self.key(key), |(kv_key, _)| kv_key.clone());
            next = kv.first_after(&after, &self.end())?;
            let end = next.as_ref().map(|kv_key| kv_key[1..].to_vec());
            self.take_block(kv, block, end.as_deref(), changes, &mut rewrite, meta)?;
            if next.is_none() || rewrite.replaced.is_empty() {
                break;
            }
        }
        Ok(rewrite)
    }

    /// Adds a block to a rewrite, together with the changes of its rows. `end` is the first key of the next block.
    fn take_block<'c, I: Iterator<Item = (&'c [u8], Option<&'c [u8]>)>>(
        self,
        kv: &KvStore,
        block: Option<Row>,
        end: Option<&[u8]>,
        changes: &mut Peekable<I>,
        rewrite: &mut BlockRewrite<'c>,
        meta: &mut CheckpointMeta,
    ) -> Result<(), StoreError> {
        let mut old = Vec::new().into_iter().peekable();
        let mut has_own_key = false;
        if let Some((kv_key, stored)) = block {
            old = self.decode_block(kv, &kv_key, &stored)?.into_iter().peekable();
            has_own_key = !is_block(&stored);
            rewrite.replaced.push((kv_key, chunk_count(&stored)));
        }
        let unchanged = |(key, row): Row| ((key.into(), row.into()), has_own_key);
        while let Some((key, row)) = changes.next_if(|(key, _)| end.is_none_or(|end| *key < end)) {
            rewrite.batch.rows += 1;
            while let Some(before) = old.next_if(|(old, _)| old.as_slice() < key) {
                rewrite.rows.push(unchanged(before));
            }
            rewrite.batch.is_append &= old.peek().is_none() && row.is_some();
            if let Some((_, old)) = old.next_if(|(old, _)| old.as_slice() == key) {
                meta.subtract(key, &old);
            }
            if let Some(row) = row {
                meta.add(key, row);
                rewrite.rows.push(((key.into(), row.into()), false));
            }
        }
        rewrite.rows.extend(old.map(unchanged));
        Ok(())
    }
}

#[cfg(test)]
mod tests;
