//! Two small values that are stored beside the log, each one in its own file: the vote state and the high-water mark.

use crate::disk::{self, StoreError};
use crate::type_config::Entry;
use crate::types::{LogId, Vote, log_id};
use openraft::{EntryPayload, Membership};
use relais_protocol::ids::{Generation, Index, RaftId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The last acknowledged entry. When the store is opened, all entries up to it must be there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HighWaterMark {
    /// The index and the hash of the entry. `None` if no entry was acknowledged, or if all of them were truncated.
    pub(crate) last: Option<(u64, u64)>,
}

/// The vote, and the identity of the journal. Both are in one file, so that a single write makes a fork.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteState {
    /// The raft id of this journal.
    pub(crate) raft_id: u64,
    /// The last vote.
    pub(crate) vote: Option<Vote>,
    /// The history that the entries belong to. `None` if there are no entries.
    pub(crate) history: Option<Generation>,
    /// The last fork. If the process ended in the middle of it, its first entry is missing in the log; the next open
    /// adds it.
    pub(crate) fork: Option<ForkPoint>,
}

impl VoteState {
    /// The vote state of a new journal.
    pub(crate) fn new(raft_id: u64) -> Self {
        Self { raft_id, vote: None, history: None, fork: None }
    }
}

impl VoteState {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        #[derive(serde::Deserialize)]
        struct Before {
            raft_id: u64,
            vote: Option<Vote>,
        }
        disk::decode("the vote", Some(bytes)).or_else(|error| {
            let Before { raft_id, vote } = disk::decode("the vote", Some(bytes)).map_err(|_: StoreError| error)?;
            Ok(VoteState { raft_id, vote, history: vote.map(|_| Generation::default()), fork: None })
        })
    }
}

/// The point at which a fork began a new history on this node. All entries before `index` belong to the new history,
/// whether they were committed or not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForkPoint {
    /// The new history.
    pub generation: Generation,
    /// The index of its first entry. That entry makes this node the only voter.
    pub index: Index,
    /// The hash of the entry before the first one.
    pub hash: u64,
    /// The term of the first entry.
    pub term: u64,
    /// The last entry that was known to be committed at the fork, or 0. The journals of the other voters have the same
    /// entries up to there.
    pub common: Index,
    /// The raft id of the journal before the fork.
    pub old: RaftId,
    /// The raft id of the journal after the fork.
    pub new: RaftId,
}

impl ForkPoint {
    /// Returns the log id of the first entry.
    pub(crate) fn log_id(&self) -> LogId {
        log_id(self.term, self.new.0, self.index.0)
    }

    /// Returns the first entry. It makes this node the only voter.
    pub(crate) fn entry(&self) -> Entry {
        let alone = BTreeSet::from([self.new.0]);
        let payload = EntryPayload::Membership(Membership::new_with_defaults(vec![alone], []));
        Entry { log_id: self.log_id(), payload }
    }
}
