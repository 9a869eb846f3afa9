//! Connections between the nodes of a cluster: QUIC with mutual TLS, one connection for each pair of nodes.
//!
//! ```text
//!   any runtime            transport's own thread               main runtime
//!  ┌──────────────┐       ┌────────────────────────┐          ┌─────────────────┐
//!  │ Net::call    │──────►│ quinn, dialling,       │─ spawn ─►│ Inbound::call   │
//!  │ ::datagram   │       │ accepting, handshakes, │          │ Inbound::join   │
//!  │ ::open       │◄──────│ call streams           │─ direct─►│ (::datagram,    │
//!  └──────────────┘       └────────────────────────┘          │  short calls)   │
//!                                                             └─────────────────┘
//! ```
//!
//! Start with [`Net`], the handle that sends, and [`Inbound`], the trait that receives. The path of a call:
//! [`Net::call`] → `link` → `rpc::mux` → network → `serve` → [`Inbound::call`].
//!
//! Everything that keeps a connection alive runs on its own thread, so heavy work elsewhere does not delay heartbeats.
//! The transport reconnects by itself and reports each change with [`Inbound::peer_changed`]. It does not decide who is
//! a member, who is the dispatcher, or whether a silent node is dead. It never retries a call, and a node has no
//! connection to itself.

pub mod identity;

mod accept;
mod config;
mod connections;
mod counters;
mod credentials;
mod death_notice;
mod dial;
mod dial_check;
mod dialler;
mod gateway;
mod handshake;
mod inbound;
mod join;
mod link;
mod probe;
mod quic;
mod refusal;
mod rpc;
mod seeds;
mod serve;
mod shared;
mod tls;
mod tunnel;

pub use config::{NetConfig, NetError};
pub use counters::NetCounters;
pub use death_notice::announce_death;
pub use gateway::{ANY_GATEWAY, GatewayError, address_behind_gateway};
pub use inbound::{DisconnectReason, Inbound, JoinOutcome, LinkStats, Peer, PeerInfo, Tunnel, VersionRange};
pub use join::{JOIN_ANSWER_BYTES_MAX, JOIN_REQUEST_BYTES_MAX, JoinAnswer, JoinError, JoinServer, join};
pub use probe::{ClosedPortProbe, Probe};
pub use refusal::Refusal;
pub use rpc::frame::frames_in;
pub use rpc::{CallError, FrameError, FrameReceiver, FrameSender, JournalRequest, Purpose};
pub use tls::TlsError;

use crate::identity::Identity;
use bytes::Bytes;
use config::{hello_of, open_socket};
use counters::count;
use credentials::Credentials;
use dialler::Dialler;
use futures::future::{BoxFuture, FutureExt, try_join_all};
use gateway::Relay;
use quic::CLOSE_GOODBYE;
use quic::partition::{Partition, PartitionSocket};
use quinn::{Endpoint, TokioRuntime, VarInt};
use refusal::RefusalLog;
use relais_host::clock::Clock;
use relais_protocol::ids::NodeId;
use shared::Shared;
use std::collections::BTreeSet;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

/// The longest datagram, in bytes. It fits into the smallest packet that every QUIC path supports.
pub const DATAGRAM_BYTES_MAX: usize = 1_150;

/// How long a node that shuts down waits until its peers have been notified.
const GOODBYE_TIMEOUT: Duration = Duration::from_millis(500);

/// A handle to the transport. It is cheap to clone. The transport shuts down after [`Net::close`], or when the last
/// handle is dropped.
#[derive(Clone)]
pub struct Net {
    inner: Arc<Inner>,
}

struct Inner {
    shared: Arc<Shared>,
    local_addr: SocketAddr,
    gateway_url: Option<String>,
    relay: Arc<Relay>,
    partition: Partition,
    peers: watch::Sender<Vec<Peer>>,
    seeds: watch::Sender<Vec<SocketAddr>>,
    credentials: watch::Sender<Credentials>,
    tunnels: mpsc::UnboundedSender<tunnel::Request>,
    clock: Clock,
    closing: watch::Sender<Shutdown>,
    /// Its sender is dropped when the transport's thread has ended.
    ended: watch::Receiver<()>,
}

/// The requested kind of shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shutdown {
    /// Not requested.
    None,
    /// Notify all peers first.
    Goodbye,
    /// Stop at once, without a message to the peers.
    Abrupt,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.closing.send_if_modified(|shutdown| std::mem::replace(shutdown, Shutdown::Goodbye) == Shutdown::None);
    }
}

impl Net {
    /// Starts the transport on its own thread.
    ///
    /// # Errors
    /// See [`NetError`].
    pub fn start(config: NetConfig, inbound: Arc<dyn Inbound>) -> Result<Self, NetError> {
        let listen_error = |source| NetError::Listen { addr: config.listen, source };
        let udp = if config.gateway_url.is_none() {
            Some(UdpSocket::bind(config.listen).map_err(listen_error)?)
        } else {
            None
        };
        let credentials = Credentials::new(&config.identity, &config.clock)?;
        let runtime = Builder::new_current_thread().enable_all().build().map_err(NetError::Thread)?;

        let (socket, queues) = open_socket(udp, &runtime).map_err(listen_error)?;
        let local_addr = socket.local_addr().map_err(listen_error)?;
        let partition = Partition::default();
        let endpoint = {
            let _within = runtime.enter();
            let settings = quic::endpoint(&config.identity.key);
            let socket = PartitionSocket::wrap(socket, partition.clone());
            let server = Some(credentials.server.clone());
            Endpoint::new_with_abstract_socket(settings, server, socket, Arc::new(TokioRuntime))
                .map_err(listen_error)?
        };
        let (clock, cluster) = (config.clock.clone(), config.identity.cluster);
        let refusals = RefusalLog::new(clock.clone());
        let shared = Shared::new(
            hello_of(&config, local_addr),
            inbound,
            refusals,
            config.main_runtime,
            runtime.handle().clone(),
        );
        let shared = Arc::new(shared);
        let (credentials, current) = watch::channel(credentials);
        let relay = Relay::new(shared.clone(), local_addr, current.clone(), clock.clone());
        let gateway_url = config.gateway_url;
        let dialler = Dialler {
            shared: shared.clone(),
            endpoint,
            credentials: current,
            cluster,
            first_dial_delay: config.first_dial_delay,
            uses_gateway: gateway_url.is_some(),
        };

        let (tunnels, tunnel_requests) = mpsc::unbounded_channel();
        let tunnelling = runtime.spawn(tunnel::dial_tunnels(dialler.clone(), tunnel_requests));
        let (seeds, seed_updates) = watch::channel(Vec::new());
        let seeding = runtime.spawn(seeds::dial_seeds(dialler.clone(), seed_updates));
        let mut tasks = vec![tunnelling, seeding];
        if let Some((queues, url)) = queues.zip(gateway_url.clone()) {
            // Only its watcher is aborted at the end, because the goodbye must still get through.
            let carrying = runtime.spawn(queues.keep_open(url, dialler.clone(), seeds.subscribe()));
            tasks.push(runtime.spawn(carrying.map(|ended| ended.expect("the WebSocket's task has panicked"))));
        }

        let (peers, peer_updates) = watch::channel(Vec::new());
        let (closing, close) = watch::channel(Shutdown::None);
        let (running, ended) = watch::channel(());
        std::thread::Builder::new()
            .name("relais-net".to_owned())
            .spawn(move || {
                run(runtime, tasks, dialler, peer_updates, close);
                drop(running);
            })
            .map_err(NetError::Thread)?;
        let inner = Inner {
            shared,
            local_addr,
            gateway_url,
            relay,
            partition,
            peers,
            seeds,
            credentials,
            tunnels,
            clock,
            closing,
            ended,
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns the address that it listens at.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.inner.local_addr
    }

    /// Returns the URL of the cluster, if this node uses a gateway.
    #[must_use]
    pub fn gateway_url(&self) -> Option<&str> {
        self.inner.gateway_url.as_deref()
    }

    /// Becomes the gateway of a worker. `stream` has the bytes of its WebSocket, after the HTTP upgrade.
    pub fn serve_as_gateway(&self, stream: DuplexStream) {
        if self.gateway_url().is_none() {
            self.inner.shared.net_runtime.spawn(self.inner.relay.clone().serve(stream));
        }
    }

    /// While this node is cut off from the dispatcher, it closes the WebSockets of workers, so that they find another gateway.
    pub fn set_cut_off(&self, is_cut_off: bool) {
        self.inner.relay.is_cut_off.send_if_modified(|now| std::mem::replace(now, is_cut_off) != is_cut_off);
    }

    /// Sets the nodes to stay connected to, with the addresses to dial. Nodes that are removed from the list are
    /// disconnected. Nodes that were never in it may still connect to this node.
    pub fn set_peers(&self, peers: Vec<Peer>) {
        self.inner.peers.send_if_modified(|now| {
            let changed = *now != peers;
            *now = peers;
            changed
        });
    }

    /// Sets the addresses at which to look for any node of the cluster. The connections that this makes stay when the list
    /// is empty again.
    pub fn set_seeds(&self, seeds: Vec<SocketAddr>) {
        self.inner.seeds.send_if_modified(|now| std::mem::replace(now, seeds) != *now);
    }

    /// Refuses nodes that were removed from the cluster, from now on, and closes their connections.
    pub fn refuse_removed(&self, removed: &BTreeSet<NodeId>) {
        connections::refuse_removed(&self.inner.shared, removed);
    }

    /// Adds nodes that are worker-only although their certificates may not say so, because an earlier version issued them.
    pub fn note_worker_only(&self, nodes: &BTreeSet<NodeId>) {
        self.inner.shared.worker_only.write().extend(nodes);
    }

    /// Returns whether a node is worker-only, according to its certificate or [`Net::note_worker_only`].
    #[must_use]
    pub fn is_worker_only(&self, node: NodeId) -> bool {
        self.inner.shared.worker_only.read().contains(&node)
    }

    /// Refuses nodes that don't know these rules, from now on, and closes their connections.
    pub fn require_rules(&self, rules: u16) {
        connections::require_rules(&self.inner.shared, rules);
    }

    /// Returns whether this node was removed from the cluster, as far as this transport was told.
    #[must_use]
    pub fn is_removed(&self, node: NodeId) -> bool {
        self.inner.shared.removed.read().contains(&node)
    }

    /// Uses the node's new certificates for further connections. Open connections stay, unless the identity no longer
    /// trusts the CA of the peer's certificate: those are replaced, or closed.
    ///
    /// # Errors
    /// If the identity can't be used for TLS. Then nothing changes.
    pub fn set_identity(&self, identity: &Identity) -> Result<(), TlsError> {
        self.inner.credentials.send_replace(Credentials::new(identity, &self.inner.clock)?);
        Ok(())
    }

    /// Simulates a network partition, for failover drills: while it is on, all packets in both directions are dropped
    /// without an error. Returns whether the state changed.
    pub fn simulate_partition(&self, cut: bool) -> bool {
        self.inner.partition.set(cut)
    }

    /// Sends a datagram, best effort. If the send buffer is full, the oldest datagrams are dropped. Returns `false` if
    /// the peer is not connected or the datagram is longer than [`DATAGRAM_BYTES_MAX`].
    pub fn send_datagram(&self, to: NodeId, bytes: Bytes) -> bool {
        let shared = &self.inner.shared;
        let sent = bytes.len() <= DATAGRAM_BYTES_MAX
            && shared.link(to).is_some_and(|link| link.connection.send_datagram(bytes).is_ok());
        count(if sent { &shared.counters.datagrams_out } else { &shared.counters.datagrams_unsent }, 1);
        sent
    }

    /// Calls `turned` on the transport's thread once a second, for as long as the thread makes progress.
    pub fn spawn_watchdog(&self, turned: impl Fn() + Send + 'static) {
        self.inner.shared.net_runtime.spawn(async move {
            let mut tick = tokio::time::interval(Duration::from_secs(1));
            loop {
                tick.tick().await;
                turned();
            }
        });
    }

    /// Completes if the transport's thread ends although nobody has closed the transport.
    pub fn until_dead(&self) -> BoxFuture<'static, ()> {
        let mut ended = self.inner.ended.clone();
        let closing = self.inner.closing.subscribe();
        Box::pin(async move {
            while ended.changed().await.is_ok() {}

            let was_closed = *closing.borrow() != Shutdown::None;
            if was_closed {
                std::future::pending::<()>().await;
            }
        })
    }

    /// Returns the number of tasks that wait to be started on the transport's thread.
    #[must_use]
    pub fn depth(&self) -> usize {
        self.inner.shared.net_runtime.metrics().global_queue_depth()
    }

    /// Sends a request and waits for the answer. Fails at once if the peer is not connected. The future is cancel safe;
    /// it needs a tokio runtime with timers.
    pub fn call(
        &self,
        to: NodeId,
        purpose: Purpose,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, CallError>> {
        let shared = self.inner.shared.clone();
        count(&shared.counters.calls_out, 1);
        async move {
            let link = shared.link(to).ok_or(CallError::NotConnected(to))?;
            let answer = tokio::time::timeout(timeout, link.call(purpose, request, &shared.net_runtime)).await;
            answer.unwrap_or_else(|_| Err(CallError::TimedOut(u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX))))
        }
        .boxed()
    }

    /// Sends a request and ignores the answer. Only for long-lived purposes. Returns `false` if the peer is not
    /// connected, the request is too long, or the queue is full.
    pub fn tell(&self, to: NodeId, purpose: Purpose, request: Bytes) -> bool {
        let shared = &self.inner.shared;
        count(&shared.counters.calls_out, 1);
        shared.link(to).is_some_and(|link| link.notify(purpose, request, &shared.net_runtime))
    }

    /// Opens a framed stream. The peer receives it with [`Inbound::stream`].
    ///
    /// # Errors
    /// If the peer is not connected, or the connection breaks.
    pub async fn open(&self, to: NodeId, purpose: Purpose) -> Result<(FrameSender, FrameReceiver), CallError> {
        let link = self.inner.shared.link(to).ok_or(CallError::NotConnected(to))?;
        link.open(purpose).await
    }

    /// Opens a tunnel to a node, which need not be a peer. It receives it with [`Inbound::tunnel`].
    ///
    /// # Errors
    /// If the node does not answer at this address.
    pub async fn open_tunnel(&self, to: NodeId, addr: SocketAddr) -> io::Result<Tunnel> {
        let (reply, opened) = oneshot::channel();
        let _ = self.inner.tunnels.send((to, addr, reply));
        opened.await.map_err(|_| io::ErrorKind::NotConnected)?
    }

    /// Returns the peers that are connected now, in order. A peer is omitted as soon as its connection has ended, even
    /// if [`Inbound::peer_changed`] has not reported that yet.
    #[must_use]
    pub fn connected(&self) -> Vec<NodeId> {
        let links = self.inner.shared.links.read();
        links.iter().filter(|(_, link)| link.connection.close_reason().is_none()).map(|(node, _)| *node).collect()
    }

    /// Returns whether this peer is connected now.
    #[must_use]
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.inner.shared.link(node).is_some_and(|link| link.connection.close_reason().is_none())
    }

    /// Returns the details that a connected peer sent in its hello.
    #[must_use]
    pub fn peer(&self, node: NodeId) -> Option<PeerInfo> {
        self.inner.shared.link(node).map(|link| link.detail.clone())
    }

    /// Returns the current estimate of the round-trip time to a connected peer.
    #[must_use]
    pub fn rtt(&self, node: NodeId) -> Option<Duration> {
        self.inner.shared.link(node).map(|link| link.connection.rtt())
    }

    /// Returns the figures of all connections, in the order of their peers.
    #[must_use]
    pub fn link_stats(&self) -> Vec<LinkStats> {
        let links: Vec<_> = self.inner.shared.links.read().values().cloned().collect();
        let stats_of = |link: &Arc<link::Link>| {
            let stats = link.connection.stats();
            let path = stats.path;
            LinkStats {
                node: link.peer,
                round_trip: quic::round_trip(&stats),
                sent_packets: path.sent_packets,
                lost_packets: path.lost_packets,
                has_dialled_in: link.has_dialled_in.load(Ordering::Relaxed),
            }
        };
        links.iter().filter(|link| !link.is_closed()).map(stats_of).collect()
    }

    /// Returns the address at which this node has dialled the last known process of a peer with success.
    #[must_use]
    pub fn dialled_address(&self, node: NodeId) -> Option<SocketAddr> {
        self.inner.shared.dialled_at.read().get(&node).copied()
    }

    /// Returns the transport's counters.
    #[must_use]
    pub fn counters(&self) -> NetCounters {
        let shared = &self.inner.shared;
        let mut counters = shared.counters.read(shared.refusals.counts());
        let links: Vec<_> = shared.links.read().values().cloned().collect();
        counters.connected = links.len();
        for link in links {
            let stats = link.connection.stats();
            counters.bytes_in += stats.udp_rx.bytes;
            counters.bytes_out += stats.udp_tx.bytes;
        }
        counters
    }

    /// Notifies all peers and shuts down. The port is free again once this has returned and all open streams are
    /// dropped.
    pub async fn close(&self) {
        self.end(Shutdown::Goodbye).await;
    }

    /// Shuts down without notifying the peers, like a crash. For tests.
    pub async fn abort(&self) {
        self.end(Shutdown::Abrupt).await;
    }

    async fn end(&self, ending: Shutdown) {
        self.inner.closing.send_replace(ending);
        let mut ended = self.inner.ended.clone();
        while ended.changed().await.is_ok() {}
    }
}

/// The main function of the transport's thread. It ends early if one of its `tasks` panics.
fn run(
    runtime: Runtime,
    mut tasks: Vec<JoinHandle<()>>,
    dialler: Dialler,
    peers: watch::Receiver<Vec<Peer>>,
    mut closing: watch::Receiver<Shutdown>,
) {
    let shared = dialler.shared.clone();
    runtime.block_on(async {
        let endpoint = dialler.endpoint.clone();
        let accepting = tokio::spawn(accept::accept_connections(dialler.shared.clone(), endpoint.clone()));
        let following = credentials::follow(shared.clone(), endpoint.clone(), dialler.credentials.clone());
        let following = tokio::spawn(following);
        let dialling = tokio::spawn(dial::dial_peers(dialler, peers));
        tasks.extend([following, dialling, accepting]);

        let ending = tokio::select! {
            ending = closing.wait_for(|ending| *ending != Shutdown::None) => ending.map(|ending| *ending),
            Err(_) = try_join_all(tasks.iter_mut()) => Ok(Shutdown::Goodbye),
        };
        tasks.iter().for_each(JoinHandle::abort);
        if !matches!(ending, Ok(Shutdown::Abrupt)) {
            endpoint.close(VarInt::from_u32(CLOSE_GOODBYE), b"goodbye");
            let _ = tokio::time::timeout(GOODBYE_TIMEOUT, endpoint.wait_idle()).await;
        }
    });
    // Drops everything that still holds the socket: tasks, and connections that the handles can reach.
    runtime.shutdown_timeout(GOODBYE_TIMEOUT);
    shared.links.write().clear();
}

#[cfg(test)]
mod tests;
