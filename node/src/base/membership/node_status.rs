//! The status that each node publishes, and the rule which of two updates is newer.
//!
//! The status is a hint, for people and for the ranking of candidates. No lease, vote or placement depends on it alone:
//! the dispatcher's ledger and the heartbeats decide them.

use super::peer::Peer;
use relais_protocol::codec::{self, CodecError};
use relais_protocol::ids::{Incarnation, NodeId};
use relais_protocol::message::LogPosition;
use relais_protocol::time::Mono;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Size limit of an encoded update.
const UPDATE_BYTES_MAX: usize = 256;
/// Size limit of a version string. A longer one is cut.
const VERSION_BYTES_MAX: usize = 48;
/// The number of nodes whose status is kept. The status of further nodes is ignored.
const NODES_MAX: usize = 4096;

/// The role that a node believes to have. Only the journal knows it for sure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoleHint {
    /// It runs jobs.
    Worker,
    /// It dispatches jobs, and runs jobs.
    Dispatcher,
    /// It votes and stores the journal, and never runs a job.
    Witness,
}

/// The status of a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The run of its process.
    pub incarnation: Incarnation,
    /// The role that it believes to have.
    pub role: RoleHint,
    /// Whether it judges itself fit.
    pub ready: bool,
    /// The number of its slots.
    pub slots: u32,
    /// The number of attempts that it runs.
    pub running: u32,
    /// The CPU usage of all cores, 0 to 100.
    pub cpu_percent: f32,
    /// The memory that is available to programs, in bytes.
    pub memory_available_bytes: u64,
    /// Received by all interfaces except the loopback.
    pub net_in_bytes_per_second: u64,
    /// Sent by all interfaces except the loopback.
    pub net_out_bytes_per_second: u64,
    /// The last entry of the journal that it has applied.
    pub journal_index: u64,
    /// The end of its log.
    pub last_log: LogPosition,
    /// The version of its software, at most 48 bytes.
    pub version: String,
    /// The number of its journal. If it differs from the number of the journal that votes, the node has lost that one.
    pub journal: u32,
    /// The resources that it may lack.
    pub limits: LimitStatus,
}

/// The resources that a node may lack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitStatus {
    /// Free bytes in the file system of its data directory.
    pub disk_free_bytes: u64,
    /// Whether its journal is closed, because there is too little disk space.
    pub closed: bool,
    /// Whether nearly all of its file descriptors are in use.
    pub files_short: bool,
    /// The mean time of a log sync, in µs; 0 if unknown.
    pub sync_us: u64,
}

/// An update of a node's status, as it is sent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct StatusUpdate {
    /// The node that it describes.
    pub(super) node: NodeId,
    /// It grows with each update of an incarnation.
    pub(super) sequence: u64,
    /// The status.
    pub(super) status: NodeStatus,
}

impl StatusUpdate {
    /// Creates an update. A version string that is too long is cut.
    pub(super) fn new(node: NodeId, sequence: u64, mut status: NodeStatus) -> Self {
        let mut end = status.version.len().min(VERSION_BYTES_MAX);
        while !status.version.is_char_boundary(end) {
            end -= 1;
        }
        status.version.truncate(end);
        Self { node, sequence, status }
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        codec::encode(codec::FORMAT, self)
    }

    /// Decodes an update. A CPU usage that is not within 0 to 100 is refused.
    pub(super) fn read(bytes: &[u8]) -> Result<Self, CodecError> {
        let update: Self = codec::decode(codec::FORMAT, bytes, UPDATE_BYTES_MAX)?;
        if !(0.0..=100.0).contains(&update.status.cpu_percent) {
            return Err(CodecError::Malformed("cpu_percent is not between 0 and 100".to_owned()));
        }
        Ok(update)
    }

    pub(super) fn key(&self) -> UpdateKey {
        UpdateKey { node: self.node, incarnation: self.status.incarnation, sequence: self.sequence }
    }
}

/// The identity of an update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct UpdateKey {
    node: NodeId,
    incarnation: Incarnation,
    sequence: u64,
}

impl foca::Invalidates for UpdateKey {
    fn invalidates(&self, other: &Self) -> bool {
        self.node == other.node && (self.incarnation, self.sequence) >= (other.incarnation, other.sequence)
    }
}

/// Decides for the gossip library which updates to pass on: each one that is newer than all before, and none twice.
#[derive(Debug)]
pub(super) struct UpdateFilter {
    me: NodeId,
    newest: BTreeMap<NodeId, NewestUpdate>,
    /// The number of updates that were passed on.
    passed: u64,
}

#[derive(Debug)]
struct NewestUpdate {
    age: (Incarnation, u64),
    /// Its place among all updates that were passed on.
    number: u64,
}

impl UpdateFilter {
    pub(super) fn new(me: NodeId) -> Self {
        Self { me, newest: BTreeMap::new(), passed: 0 }
    }

    /// Each ephemeral node has a new id, so the table fills up with nodes that are gone.
    fn forget_longest_silent(&mut self) {
        if let Some((&node, _)) = self.newest.iter().min_by_key(|(_, newest)| newest.number) {
            self.newest.remove(&node);
        }
    }
}

impl foca::BroadcastHandler<Peer> for UpdateFilter {
    type Key = UpdateKey;
    type Error = CodecError;

    fn receive_item(&mut self, data: &[u8], sender: Option<&Peer>) -> Result<Option<UpdateKey>, CodecError> {
        let key = StatusUpdate::read(data)?.key();
        let age = (key.incarnation, key.sequence);
        let echo = sender.is_some() && key.node == self.me;
        let known = self.newest.get(&key.node);
        let full = known.is_none() && self.newest.len() >= NODES_MAX;
        if echo || known.is_some_and(|newest| newest.age >= age) {
            return Ok(None);
        }

        if full {
            self.forget_longest_silent();
        }
        self.passed += 1;
        self.newest.insert(key.node, NewestUpdate { age, number: self.passed });
        Ok(Some(key))
    }
}

/// The latest status of each node, and when the node was last heard.
#[derive(Debug, Default)]
pub(super) struct StatusTable {
    updates: BTreeMap<NodeId, StatusUpdate>,
    heard: BTreeMap<NodeId, Mono>,
}

impl StatusTable {
    /// Records that a node was heard.
    pub(super) fn record_heard(&mut self, node: NodeId, now: Mono) {
        if self.heard.len() < NODES_MAX || self.heard.contains_key(&node) {
            self.heard.insert(node, now);
        }
    }

    /// Keeps an update if it is newer. A newer update also means that the node lives.
    pub(super) fn insert(&mut self, update: StatusUpdate, now: Mono) {
        let node = update.node;
        let newer = match self.updates.get(&node) {
            Some(kept) => !foca::Invalidates::invalidates(&kept.key(), &update.key()),
            None => self.updates.len() < NODES_MAX,
        };
        if newer {
            self.updates.insert(node, update);
            self.record_heard(node, now);
        }
    }

    /// Returns the status of this run of a node, but not of an earlier run.
    pub(super) fn status(&self, node: NodeId, incarnation: Incarnation) -> Option<&NodeStatus> {
        self.updates.get(&node).map(|update| &update.status).filter(|status| status.incarnation == incarnation)
    }

    /// Returns when a node was last heard.
    pub(super) fn heard(&self, node: NodeId) -> Option<Mono> {
        self.heard.get(&node).copied()
    }

    /// Drops everything about a node.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.updates.remove(&node);
        self.heard.remove(&node);
    }
}
