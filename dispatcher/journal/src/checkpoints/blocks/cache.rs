//! Keeps the blocks that were read last. Reads of neighbouring rows, for example from a queue, then decompress each block
//! only once.

use super::each_row;
use crate::disk::StoreError;
use std::collections::VecDeque;
use std::ops::Range;

/// The number of blocks in the cache. They hold the jobs of a batch of 1,000, whose ids may be in any order.
const CACHED_BLOCKS: usize = 64;

/// Where the keys end for which a block has the answer.
#[derive(Debug)]
enum End {
    /// At its last row.
    LastRow,
    /// Before this key, with which the next block begins.
    NextBlock(Vec<u8>),
    /// No block follows.
    Open,
}

/// An uncompressed block, with an index of its rows.
#[derive(Debug)]
pub(super) struct CachedBlock {
    stored: Vec<u8>,
    /// All keys, one after the other.
    keys: Vec<u8>,
    /// For each row, the place of its key in `keys` and its own place in `stored`.
    rows: Vec<(Range<usize>, Range<usize>)>,
    end: End,
    /// The row after the one that was read last.
    next: usize,
    /// The number of rows that were read.
    reads: usize,
}

impl CachedBlock {
    pub(super) fn of(stored: Vec<u8>) -> Result<Self, StoreError> {
        let (mut keys, mut rows) = (Vec::with_capacity(1_024), Vec::with_capacity(64));
        each_row(&stored, |key, row| {
            let start = row.as_ptr().addr() - stored.as_ptr().addr();
            rows.push((keys.len()..keys.len() + key.len(), start..start + row.len()));
            keys.extend_from_slice(key);
        })?;
        Ok(Self { stored, keys, rows, end: End::LastRow, next: 0, reads: 0 })
    }

    /// Lets the block answer for the keys after its last row, too. `next` is the first key of the next block.
    pub(super) fn extend_to(&mut self, next: Option<Vec<u8>>) {
        self.end = next.map_or(End::Open, End::NextBlock);
    }

    fn key(&self, row: usize) -> Option<&[u8]> {
        self.rows.get(row).map(|(key, _)| &self.keys[key.clone()])
    }

    /// Returns whether no other block can have `key`.
    pub(super) fn covers(&self, key: &[u8]) -> bool {
        let is_before_end = match &self.end {
            End::LastRow => Some(key) <= self.key(self.rows.len().saturating_sub(1)),
            End::NextBlock(next) => key < next.as_slice(),
            End::Open => true,
        };
        is_before_end && self.key(0).is_some_and(|first| first <= key)
    }

    pub(super) fn row(&mut self, key: &[u8]) -> Option<Vec<u8>> {
        self.next = self.rows.binary_search_by(|(other, _)| self.keys[other.clone()].cmp(key)).ok()?;
        Some(self.next_row())
    }

    fn next_row(&mut self) -> Vec<u8> {
        self.next += 1;
        self.reads += 1;
        self.stored[self.rows[self.next - 1].1.clone()].to_vec()
    }
}

/// The cached blocks, the last used one first. Must be cleared when the key-value store changes.
#[derive(Debug, Default)]
pub(crate) struct BlockCache(VecDeque<CachedBlock>);

impl BlockCache {
    /// Returns the row of `key` if it follows the one that was read last.
    pub(super) fn following_row(&mut self, key: &[u8]) -> Option<Vec<u8>> {
        self.0.front_mut().filter(|block| block.key(block.next) == Some(key)).map(CachedBlock::next_row)
    }

    /// Returns the block that covers `key`.
    pub(super) fn find(&mut self, key: &[u8]) -> Option<&mut CachedBlock> {
        let at = self.0.iter().position(|block| block.covers(key))?;
        if at > 0 {
            let block = self.0.remove(at)?;
            self.0.push_front(block);
        }
        self.0.front_mut()
    }

    /// Adds a block. Those that were read completely leave: a queue does not come back to them, and each miss would check them.
    pub(super) fn put(&mut self, block: CachedBlock) {
        self.0.retain(|other| other.reads != other.rows.len());
        self.0.truncate(CACHED_BLOCKS - 1);
        self.0.push_front(block);
    }

    /// Removes all blocks.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}
