//! The gateway's end of a WebSocket. Each WebSocket gets a UDP socket of its own, so the other nodes can tell the workers apart.
//!
//! A *guest* has shown no certificate. It reaches only this node, and only for as long as a join takes.

use super::carrier::{self, Packet};
use super::greeting::{self, Challenge, Proof};
use crate::credentials::Credentials;
use crate::handshake::HANDSHAKE_TIMEOUT;
use crate::shared::Shared;
use bytes::Bytes;
use futures::stream;
use parking_lot::Mutex;
use relais_host::clock::Clock;
use relais_protocol::ids::NodeId;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio::net::UdpSocket;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use tokio_websockets::{ServerBuilder, WebSocketStream};

pub(super) const GUESTS_MAX: usize = 128;
/// A join needs about 20 packets, and some more for each second that it waits.
pub(super) const GUEST_PACKETS_MAX: u32 = 256;
const GUEST_TIME_MAX: Duration = Duration::from_secs(25);
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// QUIC never probes for more than Ethernet carries.
const PACKET_BYTES_MAX: usize = 1_500;

/// Serves the WebSockets of workers.
pub(crate) struct Relay {
    shared: Arc<Shared>,
    /// The address of this node's QUIC socket.
    listen: SocketAddr,
    credentials: watch::Receiver<Credentials>,
    clock: Clock,
    guests: Semaphore,
    pub(crate) is_cut_off: watch::Sender<bool>,
}

impl Relay {
    pub(crate) fn new(
        shared: Arc<Shared>,
        listen: SocketAddr,
        credentials: watch::Receiver<Credentials>,
        clock: Clock,
    ) -> Arc<Self> {
        Arc::new(Self {
            shared,
            listen,
            credentials,
            clock,
            guests: Semaphore::new(GUESTS_MAX),
            is_cut_off: watch::Sender::new(false),
        })
    }

    pub(crate) async fn serve(self: Arc<Self>, stream: DuplexStream) {
        let websocket = ServerBuilder::new().limits(carrier::limits()).serve(stream);
        let mut is_cut_off = self.is_cut_off.subscribe();
        tokio::select! {
            biased;
            _ = is_cut_off.wait_for(|is_cut_off| *is_cut_off) => {}
            ended = self.greet_and_relay(websocket) => tracing::debug!(?ended, "a worker's WebSocket closed"),
        }
    }

    async fn greet_and_relay(&self, mut websocket: WebSocketStream<DuplexStream>) -> io::Result<()> {
        let challenge = Challenge::new(self.shared.node);
        greeting::send(&mut websocket, &challenge).await?;
        let proof: Option<Proof> = timeout(HANDSHAKE_TIMEOUT, greeting::receive(&mut websocket)).await??;

        let now = self.clock.unix();
        let signer = proof.and_then(|proof| challenge.signer(&proof, &self.credentials.borrow().identity, now));
        match signer {
            Some(worker) if !self.is_removed(worker) => self.relay(websocket, Some(worker)).await,
            // As a guest, a node can still renew its certificate, or learn that it was removed.
            _ => {
                let _place = self.guests.try_acquire().map_err(|_| {
                    io::Error::other(
                        "there are too many unauthenticated \
                    connections",
                    )
                })?;
                timeout(GUEST_TIME_MAX, self.relay(websocket, None)).await?
            }
        }
    }

    async fn relay(&self, websocket: WebSocketStream<DuplexStream>, worker: Option<NodeId>) -> io::Result<()> {
        let socket = UdpSocket::bind((self.listen.ip(), 0)).await?;
        // Until the runtime has seen that once, it would refuse to send.
        socket.writable().await?;
        let contacted = Mutex::new(BTreeMap::new());

        let peers: Vec<SocketAddr> = self.shared.links.read().values().map(|link| link.detail.remote).collect();
        let own = own_address(self.listen, self.shared.advertised(), &peers);

        let mut guest_packets = 0;
        let pass_on = |packet: Packet| {
            let is_guest = worker.is_none_or(|worker| self.is_removed(worker));
            guest_packets += u32::from(is_guest);
            if guest_packets > GUEST_PACKETS_MAX {
                return Err(io::Error::other("an unauthenticated connection sent too many packets"));
            }

            let is_allowed = !is_guest || packet.node == self.shared.node;
            if is_allowed && let Some(addr) = self.address_of(packet.node, own) {
                contacted.lock().insert(addr, packet.node);
                // QUIC repeats a packet that is lost here.
                let _ = socket.try_send_to(&packet.bytes, addr);
            }
            Ok(())
        };

        let answers = stream::unfold((), |()| async { Some((next_answer(&socket, &contacted).await.ok()?, ())) });
        carrier::carry(websocket, answers, pass_on, SILENCE_MAX).await
    }

    fn is_removed(&self, node: NodeId) -> bool {
        self.shared.removed.read().contains(&node)
    }

    /// Returns only addresses at which a node has shown its certificate, never those that it merely advertises.
    fn address_of(&self, node: NodeId, own: SocketAddr) -> Option<SocketAddr> {
        let mut addr = if node == self.shared.node {
            own
        } else {
            let link = self.shared.link(node)?;
            // Behind a forwarded port, the source of a node's packets is not where others can dial it.
            let dialled = self.shared.dialled_at.read().get(&node).copied();
            dialled.unwrap_or(link.detail.remote)
        };

        if let (IpAddr::V4(ip), IpAddr::V6(_)) = (addr.ip(), self.listen.ip()) {
            addr.set_ip(ip.to_ipv6_mapped().into());
        }
        Some(addr)
    }
}

/// Returns the local address at which the packets of other gateways arrive. QUIC always answers from the address at which a
/// connection began, so one that began on loopback could not move to another gateway.
fn own_address(listen: SocketAddr, advertised: &[SocketAddr], peers: &[SocketAddr]) -> SocketAddr {
    if !listen.ip().is_unspecified() {
        return listen;
    }

    // Connecting a UDP socket only selects a route.
    let source_towards = |target: &SocketAddr| {
        let socket = std::net::UdpSocket::bind((listen.ip(), 0)).ok()?;
        socket.connect(target).ok()?;
        let is_local = std::net::UdpSocket::bind((target.ip(), 0)).is_ok();
        Some(if is_local { *target } else { socket.local_addr().ok()? })
    };
    let mut sources =
        advertised.iter().chain(peers).filter_map(source_towards).map(|source| source.ip().to_canonical());
    let outer = sources.find(|ip| !ip.is_loopback() && !ip.is_unspecified());
    SocketAddr::new(outer.unwrap_or(Ipv4Addr::LOCALHOST.into()), listen.port())
}

/// Like a NAT, it lets in only the packets of nodes to which the worker has sent one.
async fn next_answer(socket: &UdpSocket, contacted: &Mutex<BTreeMap<SocketAddr, NodeId>>) -> io::Result<Packet> {
    let mut buffer = [0; PACKET_BYTES_MAX];
    loop {
        let (length, from) = socket.recv_from(&mut buffer).await?;
        if let Some(&node) = contacted.lock().get(&from) {
            return Ok(Packet { node, bytes: Bytes::copy_from_slice(&buffer[..length]) });
        }
    }
}
