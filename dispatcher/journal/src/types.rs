//! Short names for openraft's types, and conversions to and from them.

use openraft::EmptyNode;
use relais_protocol::ids::RaftId;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Identifies an entry: its term, the leader of that term, and its index.
pub(crate) type LogId = openraft::LogId<u64>;
/// A vote: the term, the candidate, and whether a majority granted it.
pub(crate) type Vote = openraft::Vote<u64>;
/// The members, and the log id of the entry that set them.
pub(crate) type Membership = openraft::StoredMembership<u64, EmptyNode>;
/// The description of a snapshot.
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<u64, EmptyNode>;
/// An error of the storage. It makes openraft stop.
pub(crate) type StorageError = openraft::StorageError<u64>;

/// Returns a storage error for a failed write, or for a store that has stopped.
pub(crate) fn write_error(what: impl fmt::Display) -> StorageError {
    openraft::StorageIOError::write(openraft::AnyError::error(what)).into()
}

/// Returns a storage error for a failed read.
pub(crate) fn read_error(what: impl fmt::Display) -> StorageError {
    openraft::StorageIOError::read(openraft::AnyError::error(what)).into()
}

/// The position of an entry in the journal. Positions are ordered as in openraft: of two logs, the one with the greater
/// last position is more complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LogPosition {
    /// The term of the entry.
    pub term: u64,
    /// The leader of that term.
    pub leader: RaftId,
    /// The index of the entry.
    pub index: u64,
}

impl From<LogId> for LogPosition {
    fn from(id: LogId) -> Self {
        Self { term: id.leader_id.term, leader: RaftId(id.leader_id.node_id), index: id.index }
    }
}

impl From<LogPosition> for relais_protocol::message::LogPosition {
    fn from(LogPosition { term, leader, index }: LogPosition) -> Self {
        Self { term, leader, index }
    }
}
