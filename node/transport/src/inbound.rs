//! The interface between the transport and the node: [`Inbound`] receives everything that arrives from other nodes.

use crate::refusal::Refusal;
use crate::rpc::{FrameReceiver, FrameSender, Purpose};
use bytes::Bytes;
use futures::future::BoxFuture;
use relais_protocol::ids::{Incarnation, NodeId};
use std::net::SocketAddr;
use std::time::Duration;

/// A byte stream to another node. The node that opens it must write first. Dropping it discards unsent data.
pub type Tunnel = tokio::io::Join<quinn::RecvStream, quinn::SendStream>;

/// A node to stay connected to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The node's id. Its certificate must be issued for this id.
    pub node: NodeId,
    /// The addresses to dial, all at once. Without one, this node waits until the peer dials.
    pub addrs: Vec<SocketAddr>,
    /// Whether the loss of this peer must be detected quickly. It needs frequent keep-alive packets.
    pub near: bool,
    /// Whether to dial again after short pauses, although the peer is not `near`.
    pub urgent: bool,
    /// Whether to check that the peer can be dialled, if it has dialled first.
    pub is_checked: bool,
}

/// The figures of the connection to a peer.
#[derive(Clone, Copy, Debug)]
pub struct LinkStats {
    /// The peer.
    pub node: NodeId,
    /// The present estimate of a round trip.
    pub round_trip: Duration,
    /// The packets that this connection has sent.
    pub sent_packets: u64,
    /// Those of them that were lost.
    pub lost_packets: u64,
    /// Whether the peer has dialled this node: for this connection, or in a check since then.
    pub has_dialled_in: bool,
}

/// The result of a join request.
#[derive(Clone, Debug, Default)]
pub struct JoinOutcome {
    /// The answer for the client.
    pub answer: Bytes,
    /// Whether the client was admitted. Only other requests count towards the rate limits.
    pub is_admitted: bool,
}

/// The range of protocol versions that a node supports, inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct VersionRange {
    /// The oldest supported version.
    pub min: u16,
    /// The newest supported version.
    pub max: u16,
}

impl VersionRange {
    /// Returns the newest version that both nodes support.
    #[must_use]
    pub fn common(self, other: Self) -> Option<u16> {
        let (newest, oldest) = (self.max.min(other.max), self.min.max(other.min));
        (newest >= oldest).then_some(newest)
    }
}

/// Details about a peer from its hello. Its node id and cluster were checked against its certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerInfo {
    /// The name of the node.
    pub name: String,
    /// The incarnation of its process.
    pub incarnation: Incarnation,
    /// The version of its software.
    pub software: String,
    /// The protocol versions that it supports.
    pub versions: VersionRange,
    /// The protocol version of this connection.
    pub version: u16,
    /// The addresses at which other nodes can dial it.
    pub advertise: Vec<SocketAddr>,
    /// The URL of its HTTP API, if it advertises one.
    pub http: Option<String>,
    /// The remote address of this connection.
    pub remote: SocketAddr,
    /// Why the connection ended; `None` while it is connected.
    pub loss: Option<DisconnectReason>,
}

/// The reasons why a connection ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DisconnectReason {
    /// The peer closed it because its process is stopping.
    Goodbye,
    /// The peer's address answered with a stateless reset: its process was restarted.
    Restarted,
    /// Nothing arrived for the idle time-out.
    IdleTimeout,
    /// This node closed it.
    ClosedLocally,
    /// Any other reason.
    Other(String),
}

/// Handles everything that arrives from other nodes.
///
/// Methods that return no future are called on the transport's thread. They must return quickly and never block.
/// Futures run on the main runtime, except for short calls about the journal, orders and records: those are polled on
/// the transport's thread, too.
pub trait Inbound: Send + Sync + 'static {
    /// Handles a datagram: a heartbeat or gossip.
    fn datagram(&self, from: NodeId, bytes: Bytes);

    /// Handles a request. The answer, or the text of the error, is sent to the caller.
    fn call(&self, from: NodeId, purpose: Purpose, request: Bytes) -> BoxFuture<'static, Result<Bytes, String>>;

    /// Handles a framed stream that a peer has opened.
    fn stream(&self, from: NodeId, purpose: Purpose, send: FrameSender, recv: FrameReceiver);

    /// Handles a tunnel that a node has opened.
    fn tunnel(&self, from: NodeId, tunnel: Tunnel);

    /// Handles a join request from a client without a certificate. The request has up to 16 KiB, the answer up to 64
    /// KiB, and the answer must be there within 20 s.
    fn join(&self, remote: SocketAddr, request: Bytes) -> BoxFuture<'static, JoinOutcome>;

    /// The peer `by` refused this process for good: another process with this node's identity is connected to it
    /// ([`Refusal::Copied`]), or this node was removed from the cluster ([`Refusal::Removed`]).
    fn identity_refused(&self, by: NodeId, refusal: Refusal, reason: &str);

    /// A peer was connected or disconnected. If a peer restarts, its disconnect is reported first.
    fn peer_changed(&self, node: NodeId, connected: bool, detail: PeerInfo);

    /// This run of a peer's process is [dead](crate::announce_death), and so are its jobs.
    fn peer_died(&self, _node: NodeId, _incarnation: Incarnation) {}
}
