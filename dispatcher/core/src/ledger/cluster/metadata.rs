//! Cluster metadata: the small tables, for nodes without a replica of the ledger.

use crate::ledger::Ledger;
use crate::rows::MemoryRows;
use relais_protocol::cluster::metadata::ClusterMetadata;
use relais_protocol::ids::Index;
use std::sync::Arc;

impl Ledger {
    /// Returns the tables that every node needs. The caller must add the journal members.
    #[must_use]
    pub fn cluster_metadata(&self) -> ClusterMetadata {
        ClusterMetadata {
            cluster: self.cluster.head.cluster,
            dispatcher_term: self.cluster.head.dispatcher_term,
            dispatcher: self.cluster.head.dispatcher,
            nodes: self.nodes.rows().cloned().collect(),
            // A node without a replica asks another one about a token that it does not know.
            tokens: self
                .cluster
                .tokens
                .values()
                .filter(|row| row.token.queues().is_empty() && row.token.fields.person().is_none())
                .cloned()
                .collect(),
            settings: self.state_as_settings().chain(self.cluster.settings.values().cloned()).collect(),
            ..ClusterMetadata::default()
        }
    }

    /// Returns a ledger that contains only these tables, as of `applied`. No entries can be applied to it.
    #[must_use]
    pub fn from_cluster_metadata(cluster_metadata: &ClusterMetadata, applied: Index) -> Self {
        let mut ledger = Self::new(Arc::new(MemoryRows::default()));
        ledger.applied = applied;
        ledger.cluster.head.cluster = cluster_metadata.cluster;
        ledger.cluster.head.dispatcher_term = cluster_metadata.dispatcher_term;
        ledger.cluster.head.dispatcher = cluster_metadata.dispatcher;
        ledger.nodes.load_metadata(&cluster_metadata.nodes);
        ledger.cluster.tokens = cluster_metadata.tokens.iter().map(|row| (row.token.id, row.clone())).collect();
        ledger.cluster.settings = cluster_metadata.settings.iter().map(|row| (row.key.clone(), row.clone())).collect();
        ledger.update_typed_settings();
        ledger
    }
}
