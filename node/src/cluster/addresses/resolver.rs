//! Resolves host names in the background. A name server that hangs must not delay the dialling of known IP addresses.

use crate::base::node::Node;
use parking_lot::Mutex;
use relais_host::config::HostPort;
use relais_protocol::time::Mono;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The most lookups at once. Each holds a thread for as long as the system's resolver takes.
const LOOKUPS_MAX: usize = 4;

/// The last result for each name.
pub(super) struct Resolver {
    node: Arc<Node>,
    names: Mutex<BTreeMap<String, Lookup>>,
    turns: Semaphore,
}

#[derive(Default)]
struct Lookup {
    addrs: Vec<SocketAddr>,
    /// When the last lookup has ended.
    ended_at: Option<Mono>,
    is_running: bool,
    has_failed: bool,
}

impl Resolver {
    pub(super) fn new(node: Arc<Node>) -> Arc<Self> {
        Arc::new(Self { node, names: Mutex::default(), turns: Semaphore::new(LOOKUPS_MAX) })
    }

    /// Returns the last known addresses of a `HOST:PORT`. Looks it up again if they are older than `age_ms`.
    pub(super) fn addresses(self: &Arc<Self>, host: &str, age_ms: u64) -> Vec<SocketAddr> {
        let now = self.node.clock.mono();
        let mut names = self.names.lock();
        let lookup = names.entry(host.to_owned()).or_default();

        if !lookup.is_running && lookup.ended_at.is_none_or(|at| now.since(at) >= age_ms) {
            lookup.is_running = true;
            self.node.runtime.spawn(self.clone().look_up(host.to_owned()));
        }
        lookup.addrs.clone()
    }

    async fn look_up(self: Arc<Self>, host: String) {
        let _turn = self.turns.acquire().await;
        let addrs = resolve_all(vec![host.clone()]).await;

        let mut names = self.names.lock();
        let lookup = names.entry(host.clone()).or_default();
        lookup.is_running = false;
        lookup.ended_at = Some(self.node.clock.mono());

        if addrs.is_empty() && !lookup.has_failed {
            tracing::warn!(
                host,
                "can't resolve a node's host name; will retry, and use the last known address until then"
            );
        }
        lookup.has_failed = addrs.is_empty();
        if !addrs.is_empty() && addrs != lookup.addrs {
            lookup.addrs = addrs;
            self.node.network.changed.send_replace(());
        }
    }
}

/// Returns the addresses of these `HOST:PORT`s. One that can't be resolved has none.
pub(crate) async fn resolve_all(hosts: Vec<String>) -> Vec<SocketAddr> {
    let resolve = |host: String| {
        let mut addrs = host.parse::<HostPort>().ok().and_then(|host| host.resolve().ok()).unwrap_or_default();
        // Name servers rotate their answers, which is no change.
        addrs.sort();
        addrs
    };
    let resolved = tokio::task::spawn_blocking(move || hosts.into_iter().flat_map(resolve).collect());
    resolved.await.unwrap_or_default()
}
