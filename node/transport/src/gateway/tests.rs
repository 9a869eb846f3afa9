//! The limits of a gateway, and the window of a WebSocket.

use super::carrier::{self, Packet};
use super::greeting::{self, Challenge};
use super::relay::{GUEST_PACKETS_MAX, GUESTS_MAX};
use crate::identity::Identity;
use crate::tests::test_cluster::{Cluster, Node};
use bytes::Bytes;
use futures::{SinkExt, StreamExt, stream};
use relais_protocol::ids::NodeId;
use std::time::Duration;
use tokio::io::{DuplexStream, duplex};
use tokio_websockets::{ClientBuilder, WebSocketStream};

type WebSocket = WebSocketStream<DuplexStream>;

async fn open(gateway: &Node, identity: Option<Identity>) -> WebSocket {
    let (near, far) = duplex(1 << 20);
    gateway.net.serve_as_gateway(far);

    let mut websocket = ClientBuilder::new().take_over(near);
    let challenge: Challenge = greeting::receive(&mut websocket).await.unwrap();
    let proof = identity.map(|identity| challenge.sign(&identity).unwrap());
    greeting::send(&mut websocket, &proof).await.unwrap();
    websocket
}

/// Sends each node a packet of an unknown QUIC version, which it answers with its versions. Returns who answers first.
async fn first_answer(websocket: &mut WebSocket, nodes: &[u32]) -> Option<u32> {
    let mut bytes = vec![0xc0, 9, 9, 9, 9, 8];
    bytes.resize(1_200, 0);
    for node in nodes {
        websocket.send(Packet { node: NodeId(*node), bytes: bytes.clone().into() }.encode()).await.ok()?;
    }

    loop {
        let message = websocket.next().await?.ok()?;
        if message.is_binary() {
            return Some(Packet::decode(message.into_payload().into()).unwrap().node.0);
        }
    }
}

#[tokio::test]
async fn only_a_node_of_the_cluster_gets_beyond_the_gateway() {
    let cluster = Cluster::new(1);
    let nodes = cluster.connected(2).await;
    nodes[0].net.refuse_removed(&[NodeId(8)].into());

    let mut worker = open(&nodes[0], Some(cluster.identity(7))).await;
    for _ in 0..GUEST_PACKETS_MAX {
        assert_eq!(first_answer(&mut worker, &[99, 2]).await, Some(2));
    }

    let removed = cluster.identity(8);
    let expired = cluster.identity_at(7, -3 * 86_400_000, 1);
    let of_other_authority = Cluster::new(1).identity(7);
    let mut with_other_key = cluster.identity(7);
    with_other_key.key = cluster.identity(7).key;
    for identity in [None, Some(removed), Some(expired), Some(of_other_authority), Some(with_other_key)] {
        let mut guest = open(&nodes[0], identity).await;
        for _ in 0..GUEST_PACKETS_MAX / 2 {
            assert_eq!(first_answer(&mut guest, &[2, 1]).await, Some(1));
        }
        assert_eq!(first_answer(&mut guest, &[1]).await, None);
    }
}

#[tokio::test]
async fn too_many_guests_keep_no_node_out() {
    let cluster = Cluster::new(1);
    let gateway = cluster.node(1);
    let mut guests = Vec::new();
    for _ in 0..GUESTS_MAX {
        let mut guest = open(&gateway, None).await;
        assert_eq!(first_answer(&mut guest, &[1]).await, Some(1));
        guests.push(guest);
    }

    assert_eq!(first_answer(&mut open(&gateway, None).await, &[1]).await, None);
    assert_eq!(first_answer(&mut open(&gateway, Some(cluster.identity(7))).await, &[1]).await, Some(1));
}

#[tokio::test]
async fn a_gateway_that_is_cut_off_sends_its_workers_away() {
    let cluster = Cluster::new(1);
    let gateway = cluster.node(1);
    let mut worker = open(&gateway, Some(cluster.identity(7))).await;
    assert_eq!(first_answer(&mut worker, &[1]).await, Some(1));

    gateway.net.set_cut_off(true);
    assert_eq!(first_answer(&mut worker, &[1]).await, None);

    gateway.net.set_cut_off(false);
    assert_eq!(first_answer(&mut open(&gateway, Some(cluster.identity(7))).await, &[1]).await, Some(1));
}

#[tokio::test(start_paused = true)]
async fn the_buffer_of_a_proxy_is_not_filled() {
    let (near, _unread) = duplex(16 << 20);
    let mut taken = 0;
    let endless = stream::repeat_with(|| {
        taken += 1;
        Packet { node: NodeId(1), bytes: Bytes::from(vec![0; 1_024]) }
    });

    let ended = carrier::carry(ClientBuilder::new().take_over(near), endless, |_| Ok(()), Duration::from_secs(9)).await;

    assert_eq!(ended.unwrap_err().to_string(), "the connection timed out");
    assert!((64..=80).contains(&taken), "{taken} KiB");
}
