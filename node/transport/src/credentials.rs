//! The node's current identity in the form that new connections use.
//!
//! Connections outlive the certificates that they began with. Only when the node no longer trusts a CA must the
//! connections go that depend on it: whoever has the key of that CA could be at the other end. For each pair of nodes, one
//! dials again, and the new connection replaces the old one without a loss. What is left after that is closed.

use crate::identity::{ClusterCa, Identity};
use crate::link::Link;
use crate::quic::{self, CLOSE_REFUSED};
use crate::shared::Shared;
use crate::tls::{self, TlsError};
use quinn::{ClientConfig, Endpoint, ServerConfig, VarInt};
use relais_host::clock::Clock;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The time to replace a connection. It is longer than a handshake may take, so no connection escapes the check at its
/// end.
const REPLACE_TIMEOUT: Duration = Duration::from_secs(10);

/// The node's identity, and the settings of QUIC that contain it.
#[derive(Clone)]
pub(super) struct Credentials {
    pub(super) server: ServerConfig,
    /// Client configuration for peers that are `near`.
    pub(super) near: ClientConfig,
    /// Client configuration for the other peers.
    pub(super) far: ClientConfig,
    pub(super) tunnel: ClientConfig,
    pub(super) seed: ClientConfig,
    pub(super) check: ClientConfig,
    pub(super) identity: Identity,
}

impl Credentials {
    pub(super) fn new(identity: &Identity, clock: &Clock) -> Result<Self, TlsError> {
        let near = quic::client(tls::client(identity, clock, tls::ALPN_PEER)?);
        Ok(Self {
            server: quic::server(tls::server(identity, clock)?),
            far: quic::far_client(&near),
            near,
            tunnel: quic::tunnel_client(tls::client(identity, clock, tls::ALPN_TUNNEL)?),
            seed: quic::client(tls::seed_client(identity, clock)?),
            check: quic::client(tls::client(identity, clock, tls::ALPN_CHECK)?),
            identity: identity.clone(),
        })
    }
}

/// Uses each new identity for further connections, and ends connections that it does not trust.
pub(super) async fn follow(shared: Arc<Shared>, endpoint: Endpoint, mut credentials: watch::Receiver<Credentials>) {
    let mut before = credentials.borrow_and_update().identity.clone();
    while credentials.changed().await.is_ok() {
        let Credentials { server, identity, .. } = credentials.borrow_and_update().clone();
        endpoint.set_server_config(Some(server));
        let is_trusted = |ca: &Arc<ClusterCa>| identity.trusted().any(|trusted| trusted.sha256() == ca.sha256());
        if !before.trusted().all(is_trusted) {
            // The peer may not trust the certificate that this node had at the begin of a connection. So all are replaced.
            shared.replace_links();
            tokio::spawn(close_untrusted(shared.clone(), identity.clone()));
        }
        before = identity;
    }
}

/// Closes the connections that were not replaced in time, and whose peer has a certificate of another CA.
async fn close_untrusted(shared: Arc<Shared>, identity: Identity) {
    tokio::time::sleep(REPLACE_TIMEOUT).await;
    let links: Vec<Arc<Link>> = shared.links.read().values().cloned().collect();
    for link in links {
        let chain = tls::chain_of(&link.connection).unwrap_or_default();
        if !chain.first().is_some_and(|leaf| identity.trusted().any(|ca| ca.has_issued(leaf))) {
            tracing::warn!(peer = %link.peer, "closed a connection because the CA that issued the peer's certificate was \
                replaced");
            link.connection.close(VarInt::from_u32(CLOSE_REFUSED), b"the CA that issued the certificate was replaced");
        }
    }
}
