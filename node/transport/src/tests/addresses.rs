//! Tests of finding peers: several addresses, seeds, and checks whether a peer can be dialled.

use super::test_cluster::*;
use crate::*;
use relais_protocol::ids::Incarnation;
use std::net::UdpSocket;

fn has_dialled_in(node: &Node, peer: &Node) -> Option<bool> {
    node.net.link_stats().iter().find(|stats| stats.node == peer.id).map(|stats| stats.has_dialled_in)
}

/// Starts a node that knows checks.
fn current_node(cluster: &Cluster, id: u32) -> Node {
    let software = env!("CARGO_PKG_VERSION").to_owned();
    Node::start(NetConfig { software, ..cluster.config(cluster.identity(id)) })
}

#[tokio::test]
async fn a_peer_is_found_at_any_of_its_addresses_and_by_its_certificate() {
    let cluster = Cluster::new(1);
    let [dialler, wanted, other] = [1, 2, 3].map(|id| cluster.node(id));
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();

    let addrs = vec![silent.local_addr().unwrap(), other.net.local_addr(), wanted.net.local_addr()];
    dialler.net.set_peers(vec![Peer { addrs, ..wanted.peer() }]);

    eventually("connected", || dialler.net.connected() == [wanted.id]).await;
    // The transport notes the address a moment after it lists the link.
    eventually("the address is noted", || dialler.net.dialled_address(wanted.id).is_some()).await;
    assert_eq!(dialler.net.dialled_address(wanted.id), Some(wanted.net.local_addr()));
}

#[tokio::test]
async fn a_seed_may_be_any_node_of_this_cluster_only() {
    let cluster = Cluster::new(1);
    let [seeker, found] = [2, 7].map(|id| cluster.node(id));
    let stranger = Cluster::new(2).node(3);

    seeker.net.set_seeds([&seeker, &stranger, &found].map(|node| node.net.local_addr()).to_vec());

    eventually("the node is found", || seeker.net.is_connected(found.id)).await;
    eventually("the stranger is refused", || seeker.refused(Refusal::WrongCa) > 0).await;
    assert_eq!((seeker.net.connected(), stranger.net.connected()), (vec![found.id], vec![]));
    assert_eq!(seeker.echo(&found, Purpose::Api, "hello").await.unwrap(), "hello");
}

#[tokio::test]
async fn a_peer_learns_that_it_can_be_dialled_only_if_its_address_works() {
    let cluster = Cluster::new(1);
    let [office, server] = [1, 2].map(|id| current_node(&cluster, id));
    let closed_door = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();

    office.net.set_peers(vec![server.peer()]);
    eventually("connected", || server.net.is_connected(office.id) && office.net.is_connected(server.id)).await;
    server.net.set_peers(vec![Peer {
        addrs: vec![closed_door.local_addr().unwrap()],
        is_checked: true,
        ..office.peer()
    }]);
    closed_door.recv(&mut [0; 2_048]).await.expect("the first packet of a check");
    assert_eq!((has_dialled_in(&server, &office), has_dialled_in(&office, &server)), (Some(true), Some(false)));

    server.net.set_peers(vec![Peer { is_checked: true, ..office.peer() }]);
    eventually("the check has passed", || has_dialled_in(&office, &server) == Some(true)).await;
}

#[tokio::test]
async fn a_restart_at_another_address_ends_the_silent_link_before_its_idle_time_out() {
    let cluster = Cluster::new(1);
    let [before, server] = [1, 2].map(|id| cluster.node(id));
    before.net.set_peers(vec![Peer { near: false, ..server.peer() }]);
    eventually("connected", || server.net.is_connected(before.id)).await;
    before.net.simulate_partition(true);

    let after = Node::start(NetConfig { incarnation: Incarnation(2), ..cluster.config(cluster.identity(1)) });
    after.net.set_peers(vec![server.peer()]);

    eventually("connected again", || after.net.is_connected(server.id)).await;
    assert_eq!(server.seen.losses(before.id), [DisconnectReason::ClosedLocally]);
}
