//! The limits that a join token places on the worker-only nodes that it admits.

use crate::queues::queue_name::{QueuePattern, selects};
use serde::{Deserialize, Serialize};

/// The prefix of the labels that describe a node's abilities. Many nodes share them, so they never single one out.
pub const BUILT_IN_LABEL_PREFIX: &str = "relais/";

/// The work that a worker-only node may receive. The ledger copies it from the join token, so the node can't change it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WorkerLimits {
    /// Whether the node only runs work that asks for it by name or label.
    pub is_reserved: bool,
    /// The queues whose work it runs; empty for all.
    pub queues: Vec<QueuePattern>,
}

impl WorkerLimits {
    /// Returns whether the node may run work from this queue.
    #[must_use]
    pub fn allows_queue(&self, queue: &str) -> bool {
        selects(&self.queues, queue)
    }

    /// Returns whether the node may run work that requires the labels with these keys, provided that it has them.
    pub fn allows_labels<'a>(&self, keys: impl Iterator<Item = &'a String>) -> bool {
        !self.is_reserved || names_nodes(keys)
    }
}

/// Returns whether labels with these keys can select a reserved node.
pub fn names_nodes<'a>(mut keys: impl Iterator<Item = &'a String>) -> bool {
    keys.any(|key| !key.starts_with(BUILT_IN_LABEL_PREFIX))
}
