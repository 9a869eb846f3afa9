//! The stored form of an idempotency key. A busy cluster keeps millions of them, so it has a hash in place of the text.

use crate::cluster::history::Stamp;
use crate::ids::JobId;
use crate::jobs::job::KeyRow;
use crate::jobs::state::StateName;
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

/// Stands for the text of a key. At 100 keys a second, two keys of a day have the same hash once in 40 million years.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyHash(pub [u8; 10]);

impl KeyHash {
    /// Returns the hash of a key.
    #[must_use]
    pub fn of(key: &str) -> Self {
        let whole = xxh3_128(key.as_bytes()).to_be_bytes();
        Self(std::array::from_fn(|index| whole[index]))
    }
}

/// The key of a job or a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HashedKey {
    /// The key.
    pub hash: KeyHash,
    /// The hash of the body that it was submitted with.
    pub body_hash: u64,
    /// When it expires.
    pub ends_at: UnixMs,
    /// Its first use.
    pub changed: Stamp,
    /// Set when retention deletes the job.
    pub remains: Option<JobRemains>,
}

/// What a repeated submit learns of a job or a group that retention has deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRemains {
    /// How it had ended.
    pub state: StateName,
    /// The number of members, if it was a group.
    pub members: Option<u32>,
    /// The queues that a limited token needs to learn of it.
    pub queues: Vec<String>,
}

impl HashedKey {
    /// Returns what keys have in both of their stored forms.
    #[must_use]
    pub fn row_of(&self, job: JobId) -> KeyRow {
        KeyRow { job, body_hash: self.body_hash, ends_at: self.ends_at, changed: self.changed }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored hashes must be found by all later versions.
    #[test]
    fn the_hash_of_a_key_never_changes() {
        assert_eq!(KeyHash::of("").0, [0x99, 0xaa, 0x06, 0xd3, 0x01, 0x47, 0x98, 0xd8, 0x60, 0x01]);
    }
}
