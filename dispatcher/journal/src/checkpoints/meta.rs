//! The description of a checkpoint: its position in the journal, its members, and the count and the hash of its rows.

use crate::checkpoints::key_space::KeySpace;
use crate::disk::StoreError;
use crate::types::{LogId, Membership, SnapshotMeta};
use relais_protocol::ids::Index;
use serde::{Deserialize, Serialize};
use std::io::Write;
use xxhash_rust::xxh3::xxh3_128;

/// The key of the [`CheckpointMeta`]. It is outside of both key spaces for rows.
pub(crate) const META_KEY: &[u8] = b"m.meta";

/// A row up to this size is hashed without an allocation.
const SMALL_ROW_BYTES: usize = 512;

/// A checkpoint of the ledger. Checkpoints at the same index have the same rows and the same hash on every node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checkpoint {
    /// The last entry that is included.
    pub index: Index,
    /// The number of rows.
    pub rows: u64,
    /// The wrapping sum of the hashes of all rows. It does not depend on their order.
    pub hash: u128,
}

/// The description that is stored with the rows.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct CheckpointMeta {
    /// The last entry that is included.
    pub(crate) applied: Option<LogId>,
    /// The members at that entry.
    pub(crate) membership: Membership,
    /// The number of rows.
    pub(crate) rows: u64,
    /// See [`Checkpoint::hash`].
    pub(crate) hash: u128,
    /// The key space of the rows, 0 or 1. Versions that had only one database stored a received snapshot in the other
    /// key space.
    pub(crate) space_id: u8,
}

impl CheckpointMeta {
    /// Returns the key space of the rows.
    pub(crate) fn space(&self) -> KeySpace {
        space(self.space_id)
    }

    /// Returns the index after the last entry that is included.
    pub(crate) fn next_index(&self) -> u64 {
        self.applied.map_or(0, |id| id.index + 1)
    }

    /// Returns the public description, or `None` if no entry is included.
    pub(crate) fn checkpoint(&self) -> Option<Checkpoint> {
        self.applied.map(|id| Checkpoint { index: Index(id.index), rows: self.rows, hash: self.hash })
    }

    /// Returns the description for openraft.
    pub(crate) fn snapshot_meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() }
    }

    /// Adds a new row to the count and the hash.
    pub(crate) fn add(&mut self, key: &[u8], value: &[u8]) {
        self.rows = self.rows.wrapping_add(1);
        self.hash = self.hash.wrapping_add(row_hash(key, value));
    }

    /// Checks that the rows that were added to `found` are those that this describes.
    pub(crate) fn check_rows(&self, found: &Self) -> Result<(), StoreError> {
        if (found.rows, found.hash) == (self.rows, self.hash) {
            return Ok(());
        }
        Err(StoreError::damaged(format!(
            "the row count or hash doesn't match what was written (found {} rows, expected {})",
            found.rows, self.rows
        )))
    }

    /// Removes a row from the count and the hash.
    pub(crate) fn subtract(&mut self, key: &[u8], value: &[u8]) {
        self.rows = self.rows.wrapping_sub(1);
        self.hash = self.hash.wrapping_sub(row_hash(key, value));
    }
}

/// Returns the key space with this id.
pub(crate) fn space(space_id: u8) -> KeySpace {
    if space_id == 0 { KeySpace { main: b'a', overflow: b'A' } } else { KeySpace { main: b'c', overflow: b'C' } }
}

fn row_hash(key: &[u8], value: &[u8]) -> u128 {
    // For a small row, the copy costs less than the state of a streaming hash.
    let parts = [&(key.len() as u64).to_le_bytes(), key, value];
    let mut small = [0; SMALL_ROW_BYTES];
    let mut rest = &mut small[..];
    if parts.iter().all(|part| rest.write_all(part).is_ok()) {
        let length = SMALL_ROW_BYTES - rest.len();
        return xxh3_128(&small[..length]);
    }
    xxh3_128(&parts.concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sum of these hashes is stored, and nodes of different versions compare it.
    #[test]
    fn the_hash_of_a_row_is_that_of_the_released_versions() {
        for length in [0, 1, 100, 229, 230, 300, 1_024, 70_000] {
            let row: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let mut released = xxhash_rust::xxh3::Xxh3::new();
            released.update(&3_u64.to_le_bytes());
            released.update(b"key");
            released.update(&row);
            assert_eq!(row_hash(b"key", &row), released.digest128(), "{length} bytes");
        }
    }
}
