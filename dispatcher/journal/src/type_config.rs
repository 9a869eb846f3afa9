//! The type parameters of openraft.

use crate::checkpoints::database::snapshot_reader::SnapshotReader;
use bytes::Bytes;
use openraft::EmptyNode;
use openraft::type_config::alias;
use relais_protocol::record::Outcomes;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

openraft::declare_raft_types!(
    /// The type parameters of openraft.
    pub(crate) TypeConfig:
        D = Payload,
        R = Outcomes,
        NodeId = u64,
        Node = EmptyNode,
);

/// An entry of the log.
pub(crate) type Entry = alias::EntryOf<TypeConfig>;
/// A snapshot's description, and a handle to its rows.
pub(crate) type Snapshot = alias::SnapshotOf<TypeConfig, SnapshotData>;

/// The content of an entry. Only the state machine interprets it.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Payload {
    /// The encoded batch of records.
    pub(crate) bytes: Bytes,
    /// Set once the log of this node has accepted the entry. From then on the entry may become committed, whatever
    /// happens to the proposal.
    #[serde(skip)]
    appended: Option<Arc<AtomicBool>>,
}

impl Payload {
    /// A payload that was received from a peer or read from disk.
    pub(crate) fn new(bytes: Bytes) -> Self {
        Self { bytes, appended: None }
    }

    /// A payload to propose, and the flag that tells whether the log has accepted it.
    pub(crate) fn proposed(bytes: Bytes) -> (Self, Arc<AtomicBool>) {
        let appended = Arc::new(AtomicBool::new(false));
        (Self { bytes, appended: Some(appended.clone()) }, appended)
    }

    /// Records that the log has accepted the entry.
    pub(crate) fn mark_appended(&self) {
        if let Some(appended) = &self.appended {
            appended.store(true, Ordering::Release);
        }
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Payload({} bytes)", self.bytes.len())
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl PartialEq for Payload {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

/// A handle to the rows of a snapshot. The rows themselves stay in the store.
#[derive(Clone, Default)]
pub(crate) enum SnapshotData {
    /// No rows. Used for a checkpoint that is only described.
    #[default]
    None,
    /// The newest checkpoint of this node, to be sent to a peer.
    Outgoing(Arc<SnapshotReader>),
    /// The number of a received snapshot. Its rows are complete and verified, but not installed yet.
    Staged(u64),
}

impl fmt::Debug for SnapshotData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("None"),
            Self::Outgoing(_) => f.write_str("Outgoing"),
            Self::Staged(stage) => write!(f, "Staged({stage})"),
        }
    }
}
