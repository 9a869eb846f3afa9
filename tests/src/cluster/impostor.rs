//! Speaks to a cluster with the certificate of one of its stopped nodes, as the owner of that machine could.

use super::Node;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use relais_host::clock::Clock;
use relais_protocol::ids::{Incarnation, NodeId};
use relais_transport::identity::Identity;
use relais_transport::{
    FrameReceiver, FrameSender, Inbound, JoinOutcome, Net, NetConfig, Peer, PeerInfo, Purpose, Refusal, Tunnel,
    VersionRange,
};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Runtime;

const ANSWER_LIMIT: Duration = Duration::from_secs(60);
/// Later than any run of the real node.
const INCARNATION: Incarnation = Incarnation(1_000);

/// A connection from a stopped node's identity to one other node.
pub struct Impostor {
    net: Net,
    runtime: Runtime,
    own: NodeId,
    peer: NodeId,
}

/// Ignores whatever the cluster sends.
struct Deaf;

impl Inbound for Deaf {
    fn datagram(&self, _: NodeId, _: Bytes) {}

    fn call(&self, _: NodeId, _: Purpose, _: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        ready(Err("not a real node".to_owned())).boxed()
    }

    fn stream(&self, _: NodeId, _: Purpose, _: FrameSender, _: FrameReceiver) {}

    fn tunnel(&self, _: NodeId, _: Tunnel) {}

    fn join(&self, _: SocketAddr, _: Bytes) -> BoxFuture<'static, JoinOutcome> {
        ready(JoinOutcome::default()).boxed()
    }

    fn identity_refused(&self, _: NodeId, _: Refusal, _: &str) {}

    fn peer_changed(&self, _: NodeId, _: bool, _: PeerInfo) {}
}

fn identity_of(node: &Node) -> Identity {
    Identity::load(&node.data_dir.join("identity")).expect("the node's identity")
}

impl Impostor {
    /// Takes the place of `stopped`, and connects to `peer`.
    ///
    /// # Panics
    /// If no connection is made.
    #[must_use]
    pub fn connect(stopped: &Node, peer: &Node) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let identity = identity_of(stopped);
        let (own, peer_id) = (identity.node, identity_of(peer).node);
        let config = NetConfig {
            listen: stopped.quic,
            gateway_url: None,
            advertise: vec![stopped.quic],
            http: None,
            identity,
            name: stopped.name.clone(),
            incarnation: INCARNATION,
            first_dial_delay: Duration::ZERO,
            software: env!("CARGO_PKG_VERSION").to_owned(),
            versions: VersionRange { min: 1, max: 1 },
            clock: Clock::new(),
            main_runtime: runtime.handle().clone(),
        };

        let net = Net::start(config, Arc::new(Deaf)).expect("a transport");
        net.set_peers(vec![Peer {
            node: peer_id,
            addrs: vec![peer.quic],
            near: true,
            urgent: true,
            is_checked: false,
        }]);
        super::wait::until("a connection", ANSWER_LIMIT, || net.is_connected(peer_id).then_some(()));
        Self { net, runtime, own, peer: peer_id }
    }

    /// Returns the node that it pretends to be.
    #[must_use]
    pub fn node(&self) -> (NodeId, Incarnation) {
        (self.own, INCARNATION)
    }

    /// Sends a request.
    ///
    /// # Errors
    /// The peer's reason for not answering.
    pub fn call(&self, purpose: Purpose, request: Vec<u8>) -> Result<Bytes, String> {
        let call = async { self.net.call(self.peer, purpose, request.into(), ANSWER_LIMIT).await };
        self.runtime.block_on(call).map_err(|error| error.to_string())
    }

    /// Asks the peer to pass a request on to `to`.
    ///
    /// # Errors
    /// See [`Impostor::call`].
    pub fn relay(&self, to: NodeId, purpose: Purpose, request: &[u8]) -> Result<Bytes, String> {
        let limit_ms: u32 = 5_000;
        self.call(
            Purpose::Relay,
            [&to.0.to_be_bytes()[..], &[purpose as u8], &limit_ms.to_be_bytes(), request].concat(),
        )
    }

    /// Sends a datagram. Returns whether it left.
    #[must_use]
    pub fn send_datagram(&self, datagram: Vec<u8>) -> bool {
        self.net.send_datagram(self.peer, datagram.into())
    }

    /// Sends the frames of a forwarded HTTP request, and returns the first frame of the response.
    ///
    /// # Panics
    /// If the stream breaks.
    #[must_use]
    pub fn forward(&self, frames: [Vec<u8>; 2]) -> Bytes {
        self.runtime.block_on(async {
            let (mut send, mut receive) = self.net.open(self.peer, Purpose::Api).await.expect("a stream");
            for frame in frames {
                send.send(frame.into()).await.expect("a frame is sent");
            }
            send.finish();
            receive.next().await.expect("a response").expect("its head")
        })
    }
}
