//! The state that the transport's thread and the [`Net`](crate::Net) handles share.

use crate::counters::Counters;
use crate::handshake::Hello;
use crate::inbound::Inbound;
use crate::link::Link;
use crate::refusal::RefusalLog;
use parking_lot::RwLock;
use relais_protocol::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use tokio::runtime::Handle;
use tokio::sync::watch;

pub(super) struct Shared {
    pub(super) node: NodeId,
    hello: Hello,
    dials: AtomicU64,
    pub(super) inbound: Arc<dyn Inbound>,
    /// The link in use for each peer. Only the transport's thread changes it.
    pub(super) links: RwLock<BTreeMap<NodeId, Arc<Link>>>,
    /// The address at which this node has last dialled the present process of each peer with success.
    pub(super) dialled_at: RwLock<BTreeMap<NodeId, SocketAddr>>,
    /// The node at which the last WebSocket of this worker has ended.
    pub(super) gateway: RwLock<Option<NodeId>>,
    /// Nodes that were removed from the cluster.
    pub(super) removed: RwLock<BTreeSet<NodeId>>,
    /// The nodes that are known to be worker-only. A node never stops being one.
    pub(super) worker_only: RwLock<BTreeSet<NodeId>>,
    /// The rules that a peer must know.
    pub(super) required_rules: AtomicU16,
    /// Notified after each change of `links`.
    changes: watch::Sender<()>,
    pub(super) counters: Counters,
    pub(super) refusals: RefusalLog,
    /// The runtime for the node's own work.
    pub(super) main_runtime: Handle,
    /// The runtime of the transport's thread.
    pub(super) net_runtime: Handle,
}

impl Shared {
    pub(super) fn new(
        hello: Hello,
        inbound: Arc<dyn Inbound>,
        refusals: RefusalLog,
        main_runtime: Handle,
        net_runtime: Handle,
    ) -> Self {
        Self {
            node: hello.node,
            hello,
            dials: AtomicU64::new(0),
            inbound,
            links: RwLock::default(),
            dialled_at: RwLock::default(),
            gateway: RwLock::default(),
            removed: RwLock::default(),
            worker_only: RwLock::default(),
            required_rules: AtomicU16::new(0),
            changes: watch::Sender::new(()),
            counters: Counters::default(),
            refusals,
            main_runtime,
            net_runtime,
        }
    }

    /// Remembers whether the peer's certificate says that it is worker-only. Call this before passing on anything from the peer.
    pub(super) fn note_certificate(&self, peer: NodeId, connection: &quinn::Connection) {
        let chain = crate::tls::chain_of(connection).unwrap_or_default();
        if chain.first().is_some_and(|leaf| crate::identity::is_worker_only(leaf)) {
            self.worker_only.write().insert(peer);
        }
    }

    /// Calls a handler of the node on this thread. A panic in it must not end a task of the transport.
    pub(super) fn notify(&self, handler: impl FnOnce(&dyn Inbound)) {
        let result = std::panic::catch_unwind(AssertUnwindSafe(|| handler(&*self.inbound)));
        if result.is_err() {
            tracing::error!("a handler panicked on the transport's thread");
        }
    }

    /// Returns this node's hello for the next connection.
    pub(super) fn hello(&self) -> Hello {
        Hello { dial: self.dials.fetch_add(1, Ordering::Relaxed) + 1, ..self.hello.clone() }
    }

    pub(super) fn advertised(&self) -> &[SocketAddr] {
        &self.hello.advertise
    }

    pub(super) fn link(&self, node: NodeId) -> Option<Arc<Link>> {
        self.links.read().get(&node).cloned()
    }

    pub(super) fn notify_links_changed(&self) {
        self.changes.send_replace(());
    }

    /// Marks all links: other connections have to replace them.
    pub(super) fn replace_links(&self) {
        for link in self.links.read().values() {
            link.is_outdated.store(true, Ordering::Relaxed);
        }
        self.notify_links_changed();
    }

    /// Returns whether this node has to replace its connection to the peer. Of both nodes, it is the one whose new
    /// connection would be kept.
    pub(super) fn is_outdated(&self, node: NodeId) -> bool {
        let replaces = |link: &Arc<Link>| self.node < node || link.dialled_by == self.node;
        self.link(node).filter(replaces).is_some_and(|link| link.is_outdated.load(Ordering::Relaxed))
    }

    /// Waits until this node has to replace its connection to the peer.
    pub(super) async fn wait_until_outdated(&self, node: NodeId) {
        let mut changes = self.changes.subscribe();
        while !self.is_outdated(node) {
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Notes that this node has dialled a peer at this address.
    pub(super) fn note_dialled(&self, node: NodeId, addr: SocketAddr) {
        self.dialled_at.write().insert(node, SocketAddr::new(addr.ip().to_canonical(), addr.port()));
    }

    /// Waits until the link to the peer is one that `is_wanted`, and returns it.
    pub(super) async fn wait_for_link(&self, node: NodeId, is_wanted: impl Fn(&Arc<Link>) -> bool) -> Arc<Link> {
        let mut changes = self.changes.subscribe();
        loop {
            if let Some(link) = self.link(node).filter(&is_wanted) {
                return link;
            }
            // The sender is a part of `self`.
            let _ = changes.changed().await;
        }
    }

    /// Waits until the peer is connected, or until it is not.
    pub(super) async fn wait_until(&self, node: NodeId, connected: bool) {
        let mut changes = self.changes.subscribe();
        while self.links.read().contains_key(&node) != connected {
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}
