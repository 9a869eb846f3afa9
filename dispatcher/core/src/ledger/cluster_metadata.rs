//! Cluster metadata: the small tables, for nodes without a replica of the ledger.

use super::Ledger;
use crate::rows::MemoryRows;
use relais_protocol::cluster::ClusterMetadata;
use relais_protocol::ids::Index;
use std::sync::Arc;

impl Ledger {
    /// Returns the tables that every node needs. The caller must add the journal members.
    #[must_use]
    pub fn cluster_metadata(&self) -> ClusterMetadata {
        ClusterMetadata {
            cluster: self.head.cluster,
            dispatcher_term: self.head.dispatcher_term,
            dispatcher: self.head.dispatcher,
            nodes: self.nodes.rows().cloned().collect(),
            // A node without a replica asks another one about a token that it does not know.
            tokens: self.tokens.values().filter(|row| row.token.queues().is_empty()).cloned().collect(),
            settings: self.state_as_settings().chain(self.settings.values().cloned()).collect(),
            ..ClusterMetadata::default()
        }
    }

    /// Returns a ledger that contains only these tables, as of `applied`. No entries can be applied to it.
    #[must_use]
    pub fn from_cluster_metadata(cluster_metadata: &ClusterMetadata, applied: Index) -> Self {
        let mut ledger = Self::new(Arc::new(MemoryRows::default()));
        ledger.applied = applied;
        ledger.head.cluster = cluster_metadata.cluster;
        ledger.head.dispatcher_term = cluster_metadata.dispatcher_term;
        ledger.head.dispatcher = cluster_metadata.dispatcher;
        for row in &cluster_metadata.nodes {
            ledger.nodes.insert(row.clone());
        }
        ledger.tokens = cluster_metadata.tokens.iter().map(|row| (row.token.id, row.clone())).collect();
        ledger.settings = cluster_metadata.settings.iter().map(|row| (row.key.clone(), row.clone())).collect();
        ledger.update_typed_settings();
        ledger
    }
}
