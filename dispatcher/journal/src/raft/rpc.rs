//! The messages between journals.

use crate::type_config::TypeConfig;
use crate::types::{LogId, SnapshotMeta, Vote};
use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteResponse};
use relais_protocol::codec;
use relais_protocol::ids::Generation;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The maximum size of a message: 1 MiB of entries or rows, and a single large one beyond that.
const BYTES_MAX: usize = 16 << 20;

/// A request with its sender and its receiver. A node that lost its journal gets a new raft id. Its new, empty journal
/// must not answer requests that are meant for the old one.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Envelope {
    /// The raft id of the sender.
    pub(crate) from: u64,
    /// The raft id of the receiver.
    pub(crate) to: u64,
    /// The history of the sender's journal, or `None` if it is empty.
    pub(crate) history: Option<Generation>,
    /// The request.
    pub(crate) request: Request,
}

/// A request.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Entries, or a heartbeat.
    Append(AppendEntriesRequest<TypeConfig>),
    /// A request for a vote.
    Vote {
        /// The term and the candidate.
        vote: Vote,
        /// The candidate's last entry.
        last_log_id: Option<LogId>,
    },
    /// A leader starts to send a snapshot.
    BeginSnapshot {
        /// The vote of the leader.
        vote: Vote,
    },
    /// Rows of a snapshot.
    SnapshotRows {
        /// The number of the snapshot.
        stage: u64,
        /// The encoded rows.
        rows: Bytes,
    },
    /// All rows were sent. The peer installs the snapshot.
    EndSnapshot {
        /// The number of the snapshot.
        stage: u64,
        /// The vote of the leader.
        vote: Vote,
        /// The description of the snapshot.
        meta: SnapshotMeta,
        /// The number of rows.
        rows: u64,
        /// The sum of the hashes of all rows.
        hash: u128,
    },
}

impl Request {
    /// Returns whether the request needs space on disk. Heartbeats and votes don't.
    pub(crate) fn needs_room(&self) -> bool {
        match self {
            Self::Append(append) => !append.entries.is_empty(),
            Self::Vote { .. } => false,
            Self::BeginSnapshot { .. } | Self::SnapshotRows { .. } | Self::EndSnapshot { .. } => true,
        }
    }

    /// Returns whether only a leader sends this request.
    pub(crate) fn is_leader_request(&self) -> bool {
        !matches!(self, Self::Vote { .. })
    }

    /// Returns the node that the vote in the request is for. It must be the sender.
    pub(crate) fn vote_owner(&self) -> Option<u64> {
        let vote = match self {
            Self::Append(append) => append.vote,
            Self::Vote { vote, .. } | Self::BeginSnapshot { vote } | Self::EndSnapshot { vote, .. } => *vote,
            Self::SnapshotRows { .. } => return None,
        };
        Some(vote.leader_id.node_id)
    }
}

/// A response.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Response {
    /// The response to [`Request::Append`].
    Append(Appended),
    /// The response to [`Request::Vote`].
    Vote(VoteResponse<TypeConfig>),
    /// The response to [`Request::BeginSnapshot`].
    Begun {
        /// The number of the snapshot.
        stage: u64,
    },
    /// The response to [`Request::SnapshotRows`].
    Taken,
    /// The response to [`Request::EndSnapshot`], and to [`Request::BeginSnapshot`] if its vote is outdated.
    Voted {
        /// The vote of the peer.
        vote: Vote,
    },
    /// The request has failed, with the reason for the log.
    Failed(String),
    /// The disk of the peer is full. The leader should try again later.
    Full,
}

/// What a follower did with a [`Request::Append`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Appended {
    /// It synced all entries.
    All,
    /// No release sends this, but it keeps the positions of the other variants.
    Unused,
    /// It lacks the entry before the first one.
    Conflict,
    /// It has voted for a newer leader or candidate.
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for Appended {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::All,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

/// Encodes a message.
pub(crate) fn encode<T: Serialize>(message: &T) -> Bytes {
    codec::encode(codec::FORMAT, message).into()
}

/// Decodes a message.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, codec::CodecError> {
    codec::decode(codec::FORMAT, bytes, BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::type_config::Entry;
    use crate::types::{Membership, log_id};
    use openraft::EntryPayload;

    /// Nodes of the previous release read these messages, so their bytes must not change when openraft's types do.
    #[test]
    fn messages_keep_their_encoding() {
        let (vote, plain_vote) = (Vote::new_committed(3, 7), (3_u64, 7_u64, true));
        let (at, plain_at) = (Some(log_id(2, 5, 9)), Some((2_u64, 5_u64, 9_u64)));

        let entries = vec![Entry { log_id: log_id(3, 7, 10), payload: EntryPayload::Blank }];
        let append = Request::Append(AppendEntriesRequest { vote, prev_log_id: at, entries, leader_commit: at });
        let plain_entries = vec![(3_u64, 7_u64, 10_u64, 0_u32)];
        assert_eq!(encode(&append), encode(&(0_u32, plain_vote, plain_at, plain_entries, plain_at)));
        assert_eq!(encode(&Request::Vote { vote, last_log_id: at }), encode(&(1_u32, plain_vote, plain_at)));

        let meta = SnapshotMeta { last_log_id: at, last_membership: Membership::default() };
        let plain_meta = (plain_at, None::<()>, 0_u64, 0_u64, "");
        let end = Request::EndSnapshot { stage: 1, vote, meta, rows: 2, hash: 3 };
        assert_eq!(encode(&end), encode(&(4_u32, 1_u64, plain_vote, plain_meta, 2_u64, 3_u128)));

        assert_eq!(encode(&Response::Append(Appended::All)), encode(&(0_u32, 0_u32)));
        assert_eq!(encode(&Response::Append(Appended::Conflict)), encode(&(0_u32, 2_u32)));
        assert_eq!(encode(&Response::Append(Appended::HigherVote(vote))), encode(&(0_u32, 3_u32, plain_vote)));
        let granted = Response::Vote(VoteResponse::new(vote, at, true));
        assert_eq!(encode(&granted), encode(&(1_u32, plain_vote, true, plain_at)));
    }
}
