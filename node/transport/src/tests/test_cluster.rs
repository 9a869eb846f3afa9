//! A test cluster: a CA, nodes, and an [`Inbound`] that echoes requests and records what it receives.

use crate::identity::{ClusterCa, Identity, NodeKey};
use crate::*;
use futures::future::{BoxFuture, FutureExt};
use parking_lot::Mutex;
use relais_host::clock::Clock;
use relais_protocol::ids::{ClusterId, Incarnation, NodeId};
pub(crate) use relais_test_support::wait::eventually;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::runtime::Handle;

pub(crate) const LIMIT: Duration = Duration::from_secs(20);

/// Everything that a node has received.
#[derive(Default)]
pub(crate) struct Seen {
    pub(crate) datagrams: Mutex<Vec<(NodeId, Bytes)>>,
    pub(crate) changes: Mutex<Vec<(NodeId, bool, PeerInfo)>>,
    pub(crate) joins: Mutex<Vec<Bytes>>,
    pub(crate) calls: Mutex<usize>,
    pub(crate) refused_by: Mutex<Vec<(NodeId, Refusal)>>,
}

/// Panics without a message. Printing a backtrace can block the network thread until its connections time out.
fn panic_silently() -> ! {
    std::panic::resume_unwind(Box::new("as requested"))
}

impl Inbound for Seen {
    fn tunnel(&self, _: NodeId, tunnel: crate::Tunnel) {
        let (mut receive, mut send) = tunnel.into_inner();
        tokio::spawn(async move { tokio::io::copy(&mut receive, &mut send).await });
    }

    fn datagram(&self, from: NodeId, bytes: Bytes) {
        if bytes == "panic" {
            panic_silently();
        }
        self.datagrams.lock().push((from, bytes));
    }

    fn call(&self, _from: NodeId, _purpose: Purpose, request: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        *self.calls.lock() += 1;
        async move {
            match &request[..] {
                b"fail" => Err("as requested".to_owned()),
                b"panic" => panic_silently(),
                hang if hang.ends_with(b"hang") => futures::future::pending().await,
                b"slow" => {
                    tokio::time::sleep(Duration::from_millis(500)).await;
                    Ok(request)
                }
                b"flood" => Ok(Bytes::from(vec![0; 32 << 20])),
                _ => Ok(request),
            }
        }
        .boxed()
    }

    fn stream(&self, _from: NodeId, _purpose: Purpose, mut send: FrameSender, mut recv: FrameReceiver) {
        tokio::spawn(async move {
            while let Ok(Some(frame)) = recv.next().await {
                if send.send(frame).await.is_err() {
                    return;
                }
            }
            send.finish();
        });
    }

    fn identity_refused(&self, by: NodeId, refusal: Refusal, _reason: &str) {
        self.refused_by.lock().push((by, refusal));
    }

    fn join(&self, _remote: SocketAddr, request: Bytes) -> BoxFuture<'static, crate::JoinOutcome> {
        self.joins.lock().push(request.clone());
        async move {
            if request == "hang" {
                futures::future::pending::<()>().await;
            }
            crate::JoinOutcome { answer: [b"welcome ", &request[..]].concat().into(), is_admitted: request == "valid" }
        }
        .boxed()
    }

    fn peer_changed(&self, node: NodeId, connected: bool, detail: PeerInfo) {
        self.changes.lock().push((node, connected, detail));
    }
}

impl Seen {
    /// Returns the reasons why connections to `node` ended, in order.
    pub(crate) fn losses(&self, node: NodeId) -> Vec<DisconnectReason> {
        let changes = self.changes.lock();
        changes.iter().filter(|(of, ..)| *of == node).filter_map(|(.., detail)| detail.loss.clone()).collect()
    }
}

/// A cluster: its id, CA and clock.
pub(crate) struct Cluster {
    pub(crate) id: ClusterId,
    pub(crate) ca: ClusterCa,
    pub(crate) clock: Clock,
}

pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) net: Net,
    pub(crate) seen: Arc<Seen>,
}

impl Cluster {
    pub(crate) fn new(id: u128) -> Self {
        let clock = Clock::new();
        Self { id: ClusterId(id), ca: ClusterCa::create(ClusterId(id), clock.unix()).unwrap(), clock }
    }

    /// Creates an identity for `node` that is valid for `days`, starting `skew_ms` from now.
    pub(crate) fn identity_at(&self, node: u32, skew_ms: i64, days: u32) -> Identity {
        let key = NodeKey::generate().unwrap();
        let now = Clock::skewed(skew_ms, None).unix();
        let certificate = self.ca.admit_own(self.id, NodeId(node), &key, now, days).unwrap();
        let ca = ClusterCa::from_pem(&self.ca.certificate_pem(), None).unwrap();
        Identity::new(ca, certificate, key).unwrap()
    }

    pub(crate) fn identity(&self, node: u32) -> Identity {
        self.identity_at(node, 0, 30)
    }

    pub(crate) fn config(&self, identity: Identity) -> NetConfig {
        NetConfig {
            listen: "127.0.0.1:0".parse().unwrap(),
            gateway_url: None,
            advertise: Vec::new(),
            http: Some("http://127.0.0.1:7700".to_owned()),
            name: format!("n{}", identity.node),
            incarnation: Incarnation(1),
            first_dial_delay: Duration::from_secs(1),
            software: env!("CARGO_PKG_VERSION").to_owned(),
            versions: VersionRange { min: 1, max: 2 },
            clock: self.clock.clone(),
            main_runtime: Handle::current(),
            identity,
        }
    }

    pub(crate) fn node(&self, id: u32) -> Node {
        Node::start(self.config(self.identity(id)))
    }

    /// Starts the nodes 1 to `n` and connects each of them to all others.
    pub(crate) async fn connected(&self, n: u32) -> Vec<Node> {
        let nodes: Vec<Node> = (1..=n).map(|id| self.node(id)).collect();
        introduce(&nodes);
        for node in &nodes {
            let others = nodes.len() - 1;
            eventually("all are connected", || node.net.connected().len() == others).await;
        }
        nodes
    }
}

impl Node {
    pub(crate) fn start(config: NetConfig) -> Self {
        let seen = Arc::new(Seen::default());
        let id = config.identity.node;
        Self { id, net: Net::start(config, seen.clone()).unwrap(), seen }
    }

    pub(crate) fn peer(&self) -> Peer {
        Peer { node: self.id, addrs: vec![self.net.local_addr()], near: true, urgent: false, is_checked: false }
    }

    pub(crate) async fn echo(&self, to: &Self, purpose: Purpose, text: &'static str) -> Result<Bytes, CallError> {
        self.net.call(to.id, purpose, Bytes::from_static(text.as_bytes()), LIMIT).await
    }

    pub(crate) fn refused(&self, refusal: Refusal) -> u64 {
        self.net.counters().refused.get(&refusal).copied().unwrap_or(0)
    }
}

/// Gives each node the list of all nodes.
pub(crate) fn introduce(nodes: &[Node]) {
    let peers: Vec<Peer> = nodes.iter().map(Node::peer).collect();
    for node in nodes {
        node.net.set_peers(peers.clone());
    }
}

/// Starts a relay to `target` that delays packets by `delay` and drops every `lost`th packet in each direction. It
/// never drops two in a row: at random, all packets of a second would sometimes be lost. Returns the address to dial
/// instead.
pub(crate) async fn relay(target: SocketAddr, delay: Duration, lost: u64) -> SocketAddr {
    let front = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
    let addr = front.local_addr().unwrap();
    tokio::spawn(async move {
        let mut ways = HashMap::<SocketAddr, Arc<UdpSocket>>::new();
        let (mut packet, mut number) = ([0; 2_048], 0);
        while let Ok((n, client)) = front.recv_from(&mut packet).await {
            let way = match ways.get(&client) {
                Some(way) => way.clone(),
                None => {
                    let back = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
                    tokio::spawn(forward_back(back.clone(), front.clone(), client, delay, lost));
                    ways.insert(client, back.clone());
                    back
                }
            };
            number += 1;
            if number % lost != 0 {
                forward(packet[..n].to_vec(), way, target, delay);
            }
        }
    });
    addr
}

async fn forward_back(back: Arc<UdpSocket>, front: Arc<UdpSocket>, client: SocketAddr, delay: Duration, lost: u64) {
    let (mut packet, mut number) = ([0; 2_048], 0);
    while let Ok((n, _)) = back.recv_from(&mut packet).await {
        number += 1;
        if number % lost != 0 {
            forward(packet[..n].to_vec(), front.clone(), client, delay);
        }
    }
}

fn forward(packet: Vec<u8>, by: Arc<UdpSocket>, to: SocketAddr, delay: Duration) {
    tokio::spawn(async move {
        tokio::time::sleep(delay).await;
        let _ = by.send_to(&packet, to).await;
    });
}
