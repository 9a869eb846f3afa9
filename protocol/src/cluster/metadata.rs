//! Cluster metadata for nodes without a journal replica: members, voters, settings and tokens. These nodes ask the
//! dispatcher for it every few seconds, and it replies only if something has changed.

use crate::access::token::TokenRow;
use crate::cluster::settings::SettingRow;
use crate::codec;
use crate::ids::{ClusterId, DispatcherTerm, Incarnation, NodeId, RaftId};
use crate::nodes::node::NodeRow;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use xxhash_rust::xxh3::xxh3_64;

/// The small tables of the ledger, and the members of the journal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMetadata {
    /// The cluster id, once the cluster is bootstrapped.
    pub cluster: Option<ClusterId>,
    /// The current dispatcher term.
    pub dispatcher_term: DispatcherTerm,
    /// The node that was last promoted, and its run.
    pub dispatcher: Option<(NodeId, Incarnation)>,
    /// All nodes.
    pub nodes: Vec<NodeRow>,
    /// All tokens; only hashes of their secrets.
    pub tokens: Vec<TokenRow>,
    /// All settings that were changed from their defaults.
    pub settings: Vec<SettingRow>,
    /// The journals that vote.
    pub voters: BTreeSet<RaftId>,
    /// The journals that replicate without a vote.
    pub learners: BTreeSet<RaftId>,
}

impl ClusterMetadata {
    /// Returns a hash of the content, never 0.
    #[must_use]
    pub fn hash(&self) -> u64 {
        xxh3_64(&codec::encode(codec::FORMAT, self)).max(1)
    }
}
