//! Chooses the peers to which a node keeps a connection.
//!
//! A voter connects to all nodes. A non-voter connects to the voters, which relay its messages to other nodes. Learners also
//! connect to each other, since they may become voters together. Between voters, silence must be noticed soon. For
//! non-voters the leases are enough, and a new dispatcher contacts them itself.

use crate::base::election::ElectionView;
use relais_protocol::ids::NodeId;
use relais_transport::Peer;
use std::collections::BTreeSet;

/// The number of nodes that are dialled first while the voters are not known. There are never more voters.
const FIRST_NODES: usize = 7;
/// While the voters are not known, the number of dialled nodes doubles after each such time, in ms.
const WIDEN_MS: u64 = 2_000;
/// Up to this number of nodes, all may dial a voter again after short pauses. More would overload it when it returns.
const SMALL_CLUSTER: usize = 16;

/// What a node knows when it chooses its peers.
pub(super) struct Situation<'a> {
    pub(super) me: NodeId,
    pub(super) view: &'a ElectionView,
    /// The members of the journal.
    pub(super) members: &'a BTreeSet<NodeId>,
    /// The other nodes, the oldest first.
    pub(super) known: &'a [NodeId],
    /// How long this node has run, in ms.
    pub(super) age_ms: u64,
}

/// Returns the peers, without their addresses.
pub(super) fn to_connect(situation: &Situation<'_>) -> Vec<Peer> {
    let Situation { me, view, members, known, age_ms } = *situation;
    if view.voters.is_empty() {
        return search_voters(known, age_ms);
    }

    let is_learner = members.contains(&me);
    let is_needed =
        |node: &&NodeId| view.is_voter || view.voters.contains(node) || is_learner && members.contains(node);
    let peer = |node: &NodeId| Peer {
        node: *node,
        addrs: Vec::new(),
        near: view.is_voter && view.voters.contains(node),
        // Behind NAT, a node can't wait until a voter that returns dials it.
        urgent: !view.is_voter && known.len() < SMALL_CLUSTER,
        is_checked: view.is_voter,
    };
    known.iter().filter(is_needed).map(peer).collect()
}

/// The oldest nodes are the most likely voters. If each new node of a large cluster dialled all others, their handshakes
/// would overload it. Such a node will hardly vote, so its connections are not `near`: they would stay so for good.
fn search_voters(known: &[NodeId], age_ms: u64) -> Vec<Peer> {
    let near = known.len() < FIRST_NODES;
    let peer = |(place, node): (usize, &NodeId)| Peer {
        node: *node,
        addrs: Vec::new(),
        near,
        urgent: place < FIRST_NODES,
        is_checked: false,
    };
    known.iter().take(FIRST_NODES << (age_ms / WIDEN_MS).min(16)).enumerate().map(peer).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the peers of node 0, which has 1 to `others` as other nodes.
    fn peers(view: &ElectionView, learners: &[u32], others: u32, age_ms: u64) -> Vec<Peer> {
        let known: Vec<NodeId> = (1..=others).map(NodeId).collect();
        let members = view.voters.iter().copied().chain(learners.iter().copied().map(NodeId)).collect();
        to_connect(&Situation { me: NodeId(0), view, members: &members, known: &known, age_ms })
    }

    /// Returns the number of all peers, of the `near` and of the `urgent` ones.
    fn counts(view: &ElectionView, others: u32, age_ms: u64) -> (usize, usize, usize) {
        let peers = peers(view, &[], others, age_ms);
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
        assert_eq!(counts(&non_voter, 10, 0), (3, 0, 3));
        let voter = ElectionView { voters: [0, 2, 9].map(NodeId).into(), is_voter: true, ..ElectionView::default() };
        assert_eq!(counts(&voter, 250, 0), (250, 2, 0));
    }

    #[test]
    fn learners_connect_to_each_other() {
        let view = ElectionView { voters: [NodeId(1)].into(), ..ElectionView::default() };
        let ids = |learners| peers(&view, learners, 9, 0).iter().map(|peer| peer.node.0).collect::<Vec<_>>();
        assert_eq!(ids(&[0, 5]), [1, 5]);
        assert_eq!(ids(&[4, 5]), [1]);
    }
}
