//! Short names for openraft's types, and conversions to and from them.

use openraft::EmptyNode;
use relais_protocol::ids::RaftId;
use serde::{Deserialize, Serialize};
use std::{fmt, io};

/// A term and its leader or candidate.
pub(crate) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
/// Identifies an entry: its term, the leader of that term, and its index.
pub(crate) type LogId = openraft::LogId<LeaderId>;
/// A vote: the term, the candidate, and whether a majority granted it.
pub(crate) type Vote = openraft::Vote<LeaderId>;
/// The members, and the log id of the entry that set them.
pub(crate) type Membership = openraft::StoredMembership<LeaderId, openraft::Membership<u64, EmptyNode>>;
/// The description of a snapshot.
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<LeaderId, openraft::Membership<u64, EmptyNode>>;

/// Returns the id of an entry that `leader` created in `term`.
pub(crate) fn log_id(term: u64, leader: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id: leader }, index)
}

/// Returns an error of the storage, which makes openraft stop.
pub(crate) fn storage_error(what: impl fmt::Display) -> io::Error {
    io::Error::other(what.to_string())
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
