//! The replicated journal. Everything in it was synced to disk by a majority of the voters.
//!
//! ```text
//!   propose ─► openraft ─► log (append-only files, one writer) ─► acknowledged
//!                 │  └────► Link ─► the logs of the other voters
//!              committed ─► StateMachine::apply (in memory) ─► checkpoint (sled, one writer)
//! ```
//!
//! - `log` is the replicated log: write-ahead log, vote state, high-water mark.
//! - `checkpoints` stores the rows of the ledger in a key-value store. The newest checkpoint is also the snapshot for
//!   peers. A plain copy of a recent checkpoint protects against bugs in the key-value store.
//! - `store` opens, creates and upgrades the folder with both of them.
//! - `raft` connects openraft to the store and to the network, and implements [`Journal`].
//! - `disk` syncs files and stops the store at the first failure.
//!
//! Only this crate uses openraft, and only `checkpoints/kv_store.rs` uses sled. Other packages use [`Journal`],
//! [`StateMachine`], [`Rows`] and [`Link`]. The ledger interprets the entries, the transport sends requests to peers,
//! and the election decides when a node becomes a candidate. No timer in this crate starts an election or sends a
//! heartbeat.
//!
//! Some design decisions:
//! - Values over 4 KiB are split into chunks with keys of their own, instead of one file per large value. All of them
//!   are written in the same way, and there is no garbage to collect. The limit is 4 KiB because sled stores tree nodes
//!   of more than 128 KiB in a file that it never syncs, and a node has up to 17 values.
//! - The stored ledger is the snapshot. It is sent row by row. Rows that a checkpoint overwrites in the meantime are
//!   kept in memory, so that the writer and the sender don't wait for each other.
//! - The log has its own files instead of being in sled. A flush of sled for each append would take more time than
//!   everything else together, and a power cut can damage data that sled had synced.
//! - Checkpoints go to two sled databases in turn, so that a power cut never interrupts a write to the newest one. Rows
//!   are written one by one and not in one large sled batch, because all databases of a process share one lock for
//!   batches.

mod checkpoints;
mod disk;
mod log;
mod raft;
mod shared_ledger;
mod store;
mod type_config;
mod types;

pub mod backup;
pub mod inspect;
pub mod memory;
pub mod power;

pub use checkpoints::fallback::HasSpace;
pub use checkpoints::meta::Checkpoint;
pub use disk::ballast::{keep as keep_ballast, release as release_ballast};
pub use disk::syncer::{AwaitSpace, Counters, Disk, OnFatal, PlantedBug, SyncMode, Synced, is_disk_full};
pub use log::state::ForkPoint;
pub use raft::status::{JournalStatus, Role};
pub use raft::{RaftJournal, StartError};
pub use relais_core::rows::{Changes, Rows};
pub use shared_ledger::{AppliedSink, SharedLedger};
pub use store::folder::{is_unused, put_aside, put_back, read_raft_id};
pub use store::format::FORMAT;
#[doc(hidden)]
pub use store::format::put as write_format;
pub use store::{OpenError, Opened, Store, StoreOptions, check_format, open};
pub use types::LogPosition;

use bytes::Bytes;
use futures::future::BoxFuture;
use relais_protocol::ids::{Generation, Index, RaftId};
use relais_protocol::record::Outcomes;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::watch;

/// The state machine that the journal applies its entries to: the ledger. A single task calls it, in the order of the
/// journal.
pub trait StateMachine: Send + Sync + 'static {
    /// Applies one committed entry. The same entries must give the same outcomes on every node.
    fn apply(&self, index: Index, payload: &[u8]) -> Applied;

    /// Returns the rows that changed since the last call, with `None` for a deleted row. The store keeps them from now
    /// on, and [`Rows`] returns them at once. The result is exactly the state after the entry that was applied last.
    /// Keys have at most 400 bytes.
    fn drain_changes(&self) -> Arc<Changes>;

    /// Called when the store returns the drained changes to readers. The state machine can now drop its own copy of
    /// them.
    fn drained(&self) {}

    /// Returns the approximate size of the changes that [`StateMachine::drain_changes`] would return. It decides when
    /// the next checkpoint is due.
    fn pending_bytes(&self) -> usize;

    /// Replaces the whole state by `rows`. Called at the start, and after a snapshot was installed.
    ///
    /// `rows` can be used later too, from any thread. It returns the rows of the last checkpoint, including those that
    /// are still being written. Each row is consistent, but two rows may come from two successive checkpoints. An empty
    /// `to` of a scan means no upper bound. After [`Journal::shutdown`] there are no rows.
    ///
    /// # Errors
    /// This version cannot read the rows. The journal then stops.
    fn load(&self, rows: Arc<dyn Rows>) -> Result<(), LoadError>;
}

/// The result of applying one entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Applied {
    /// The outcome of each record in the entry.
    pub outcomes: Outcomes,
    /// Whether to write a checkpoint of exactly this state. Nodes can then compare their ledgers at the same index.
    pub checkpoint: bool,
    /// Why the entry was not applied: a later version wrote it. The journal stops.
    pub too_new: Option<String>,
}

/// The state machine cannot read the stored rows.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot read the stored ledger: {0}")]
pub struct LoadError(pub String);

/// Why a proposal has no outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This node is not the leader. The entry was not written.
    #[error("this node is not the journal's leader")]
    NotLeader {
        /// The leader, if this node knows it.
        leader: Option<RaftId>,
    },
    /// This node wrote the entry, but lost the leadership before it was committed. The entry may still become
    /// committed.
    #[error("the entry was written, but it is unknown whether it will be committed")]
    Unknown,
    /// The journal was shut down, or a write has failed.
    #[error("the journal has stopped")]
    Stopped,
}

/// Why [`Journal::read_index`] has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// This node is not the leader.
    #[error("this node is not the journal's leader")]
    NotLeader {
        /// The leader, if this node knows it.
        leader: Option<RaftId>,
    },
    /// No majority confirmed that this node is still the leader.
    #[error("a majority of the voters could not be reached")]
    NoMajority,
    /// The journal was shut down, or a write has failed.
    #[error("the journal has stopped")]
    Stopped,
}

/// Why a membership change has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// This node is not the leader, or lost the leadership while it waited.
    #[error("this node is not the journal's leader")]
    NotLeader {
        /// The leader, if this node knows it.
        leader: Option<RaftId>,
    },
    /// Another change is not committed yet.
    #[error("another membership change is in progress")]
    InProgress,
    /// The change is invalid: for example, there would be no voters, or the node is not a learner.
    #[error("refused: {0}")]
    Refused(String),
    /// The change was written, but may or may not become committed.
    #[error("the change was written, but it is unknown whether it will be committed")]
    Unknown,
    /// The journal was shut down, or a write has failed.
    #[error("the journal has stopped")]
    Stopped,
}

/// The parameters of [`Journal::fork`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fork {
    /// The new history. It must be higher than that of the ledger and of the last fork.
    pub generation: Generation,
    /// The new journal number of this node. It must be higher than all numbers that were used before.
    pub journal: u32,
}

/// Why a fork has failed. Nothing was changed, unless the store has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ForkError {
    /// The generation or the journal number is not higher than the last one.
    #[error("refused: {0}")]
    Refused(String),
    /// The journal has no entries that a new history could begin with.
    #[error("the journal is empty")]
    Empty,
    /// The journal was shut down, or a write has failed.
    #[error("the journal has stopped")]
    Stopped,
}

/// Why a reset has failed. Nothing was changed, unless the journal has stopped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ResetError {
    /// The journal number is not higher than the current one.
    #[error("refused: {0}")]
    Refused(String),
    /// The new journal cannot be created.
    #[error("cannot create a new journal: {0}")]
    Failed(String),
    /// The journal was shut down, or a write has failed.
    #[error("the journal has stopped")]
    Stopped,
}

/// The journal was shut down, or a write has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the journal has stopped")]
pub struct Stopped;

/// The interface of the journal. It hides the consensus library.
///
/// All futures may be dropped at any time. The operation then continues in the background.
pub trait Journal: Send + Sync + 'static {
    /// Appends one entry, and waits until it is committed and applied on this node. Each call is a separate append with
    /// its own sync, so callers should collect records into batches. The order of the calls is the order of the
    /// entries, even if the futures are polled later.
    fn propose(&self, payload: Bytes) -> BoxFuture<'static, Result<(Index, Outcomes), ProposeError>>;

    /// Returns an index for a linearizable read: wait for it with [`Journal::wait_applied`], then read. Takes one round
    /// trip to a majority. Only the leader can do this.
    fn read_index(&self) -> BoxFuture<'static, Result<Index, ReadError>>;

    /// Waits until `index` is applied on this node.
    fn wait_applied(&self, index: Index) -> BoxFuture<'static, Result<(), Stopped>>;

    /// Bootstraps a new journal on this empty node. The node becomes its only voter and its leader.
    fn bootstrap(&self) -> BoxFuture<'static, Result<(), ChangeError>>;

    /// Starts one election in a new term, with this node as the candidate. Does nothing if this node is the leader or
    /// not a voter. [`Journal::status`] shows the result.
    fn campaign(&self) -> BoxFuture<'static, Result<(), Stopped>>;

    /// Sends a heartbeat with the commit index to every peer. Does nothing if this node is not the leader.
    fn heartbeat(&self) -> BoxFuture<'static, Result<(), Stopped>>;

    /// Adds `node` as a learner: it receives the journal, but has no vote. Returns when the change is committed; the
    /// learner may still be behind. Does nothing if the node is a member.
    fn add_learner(&self, node: RaftId) -> BoxFuture<'static, Result<(), ChangeError>>;

    /// Removes a learner. Refuses to remove a voter.
    fn remove_learner(&self, node: RaftId) -> BoxFuture<'static, Result<(), ChangeError>>;

    /// Replaces the set of voters. New voters are first added as learners. The change is made when all of them have
    /// caught up, however long that takes; drop the future to give up. Nodes that are no longer voters are removed from
    /// the members. To remove the leader, hand over the leadership first.
    fn change_voters(&self, voters: BTreeSet<RaftId>) -> BoxFuture<'static, Result<(), ChangeError>>;

    /// Returns a receiver for the status of the journal.
    fn status(&self) -> watch::Receiver<JournalStatus>;

    /// Returns a receiver for the last checkpoint.
    fn checkpoint(&self) -> watch::Receiver<Option<Checkpoint>>;

    /// Returns a receiver for the last checkpoint that was requested by [`Applied::checkpoint`]. On all nodes, such
    /// checkpoints must be equal if their index is equal.
    fn hashed_checkpoint(&self) -> watch::Receiver<Option<Checkpoint>>;

    /// Handles a request that `from` has sent with [`Link::call`]. The transport has authenticated the node of `from`;
    /// its journal number comes from the request. Refuses requests for another journal of this node.
    fn handle_rpc(&self, from: RaftId, request: Bytes) -> BoxFuture<'static, Bytes>;

    /// Returns the number of entries that were purged from the log. Peers that need one of them get a snapshot instead.
    fn purged(&self) -> u64;

    /// Returns the counters of the store.
    fn counters(&self) -> Arc<Counters>;

    /// Starts a new history on this node alone. It includes all entries of this journal, committed or not. This node
    /// becomes the only voter, under a new raft id.
    ///
    /// When the future resolves, the fork is on disk and the journal runs under the new id. After a crash, the fork is
    /// either complete or did not happen. The node is not the leader yet: call [`Journal::campaign`], which succeeds at
    /// once. Its first entry commits all entries before it. The caller must then propose `Record::Takeover` together
    /// with `Promote`, so that the ledger knows about the fork.
    ///
    /// During the fork, proposals fail with `Unknown` or `NotLeader`. Receivers of [`Journal::status`],
    /// [`Journal::checkpoint`] and so on stay valid. The node must store the new journal number, which is in
    /// [`JournalStatus::id`]. If the process ends before that, [`open`] returns the same id.
    fn fork(&self, fork: Fork) -> BoxFuture<'static, Result<ForkPoint, ForkError>>;

    /// Moves the journal to a folder beside its own (`….healed-N`), which is never deleted, and starts an empty journal
    /// with the number `journal`. The state machine is loaded without rows.
    ///
    /// This is for the losing side of a split after the other side has merged its rows, and for a node that returns
    /// with an abandoned history. The node can then join again as a learner under its new raft id.
    ///
    /// After a crash, one of the two journals is there and complete. [`open`] returns its id.
    fn reset(&self, journal: u32) -> BoxFuture<'static, Result<RaftId, ResetError>>;

    /// Stops the journal without a last checkpoint, and closes the store. When the future resolves, the folder can be
    /// opened again.
    fn shutdown(&self) -> BoxFuture<'static, ()>;
}

/// A request to a peer has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("no response from the peer: {0}")]
pub struct LinkError(pub String);

/// Sends requests to peers.
pub trait Link: Send + Sync + 'static {
    /// Sends `request` to [`Journal::handle_rpc`] of `to`, and waits for the answer. The future may be dropped at any
    /// time, and several calls to one peer may run at once. A request has at most about 1 MiB, unless it has a single
    /// larger entry or row.
    fn call(&self, to: RaftId, request: Bytes) -> BoxFuture<'static, Result<Bytes, LinkError>>;

    /// Sends a request without waiting for an answer. It may get lost.
    fn tell(&self, to: RaftId, request: Bytes) {
        drop(tokio::spawn(self.call(to, request)));
    }

    /// Returns whether the voters are so far apart that entries should not wait for the acknowledgement of earlier ones.
    fn is_far(&self) -> bool {
        false
    }

    /// Returns how much longer than on a local network a call with this many bytes may take.
    fn allowance(&self, _to: RaftId, _bytes: usize) -> std::time::Duration {
        std::time::Duration::ZERO
    }
}

#[cfg(test)]
mod tests;
