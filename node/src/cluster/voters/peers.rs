//! Chooses the peers to which a node keeps a connection.
//!
//! A voter connects to all nodes. A non-voter connects to the voters, which relay its messages to other nodes. Between
//! voters, silence must be noticed soon. For non-voters the leases are enough, and a new dispatcher contacts them itself.

use crate::base::election::ElectionView;
use relais_protocol::ids::NodeId;
use relais_transport::Peer;
use std::net::SocketAddr;

/// The number of nodes that are dialled first while the voters are not known. There are never more voters.
const FIRST_NODES: usize = 7;
/// While the voters are not known, the number of dialled nodes doubles after each such time, in ms.
const WIDEN_MS: u64 = 2_000;

/// Returns the peers. `known` are the other nodes, the oldest first. The node has run for `age_ms`.
pub(super) fn to_connect(
    view: &ElectionView,
    known: impl ExactSizeIterator<Item = (NodeId, SocketAddr)>,
    age_ms: u64,
) -> Vec<Peer> {
    if view.voters.is_empty() {
        return search_voters(known, age_ms);
    }
    let peer = |(node, addr)| Peer { node, addr, near: view.is_voter && view.voters.contains(&node), urgent: false };
    known.filter(|(node, _)| view.is_voter || view.voters.contains(node)).map(peer).collect()
}

/// The oldest nodes are the most likely voters. If each new node of a large cluster dialled all others, their handshakes
/// would overload it. Such a node will hardly vote, so its connections are not `near`: they would stay so for good.
fn search_voters(known: impl ExactSizeIterator<Item = (NodeId, SocketAddr)>, age_ms: u64) -> Vec<Peer> {
    let near = known.len() < FIRST_NODES;
    let dialled = known.take(FIRST_NODES << (age_ms / WIDEN_MS).min(16));
    dialled.enumerate().map(|(place, (node, addr))| Peer { node, addr, near, urgent: place < FIRST_NODES }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many peers a node with 1 to `others` as other nodes has: all, the `near` and the `urgent` ones.
    fn counts(view: &ElectionView, others: u32, age_ms: u64) -> (usize, usize, usize) {
        let known = (1..others + 1).map(|id| (NodeId(id), SocketAddr::from(([127, 0, 0, 1], 1))));
        let peers = to_connect(view, known, age_ms);
        (peers.len(), peers.iter().filter(|peer| peer.near).count(), peers.iter().filter(|peer| peer.urgent).count())
    }

    #[test]
    fn a_new_node_of_a_large_cluster_dials_a_few_nodes_first_and_all_in_the_end() {
        let view = ElectionView::default();
        assert_eq!(counts(&view, 2, 0), (2, 2, 2));
        assert_eq!(counts(&view, 250, 0), (7, 0, 7));
        assert_eq!(counts(&view, 250, 4_000), (28, 0, 7));
        assert_eq!(counts(&view, 250, u64::MAX), (250, 0, 7));
    }

    #[test]
    fn only_voters_are_near_each_other() {
        let non_voter = ElectionView { voters: [1, 2, 9].map(NodeId).into(), ..ElectionView::default() };
        assert_eq!(counts(&non_voter, 250, 0), (3, 0, 0));
        let voter = ElectionView { voters: [0, 2, 9].map(NodeId).into(), is_voter: true, ..ElectionView::default() };
        assert_eq!(counts(&voter, 250, 0), (250, 2, 0));
    }
}
