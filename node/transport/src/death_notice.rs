//! Tells other nodes that a node's process has died, and its jobs with it.
//!
//! The sender is the dead node's process supervisor. It authenticates with the node's certificate, so a notice can't be faked
//! like a closed port, and can only be about its sender. It uses a port of its own, which leaves the node free to restart.

use crate::identity::Identity;
use crate::quic::{self, CLOSE_DONE};
use crate::shared::Shared;
use crate::tls;
use quinn::{ClientConfig, Connection, Endpoint, VarInt};
use relais_host::clock::Clock;
use relais_protocol::ids::{Incarnation, NodeId};
use std::error::Error;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

/// A node that isn't reached within this time waits for the leases instead.
const DELIVERY_LIMIT: Duration = Duration::from_secs(2);

/// Announces that this run of the node with `identity` is dead. Returns when every peer has confirmed it, or can't be reached.
pub async fn announce_death(
    identity: &Identity,
    incarnation: Incarnation,
    peers: &[(NodeId, SocketAddr)],
    clock: &Clock,
) {
    let Ok(config) = tls::client(identity, clock, tls::ALPN_DEATH).map(quic::join_client) else { return };
    let deliveries = peers.iter().map(|(peer, address)| {
        let delivery = deliver(config.clone(), *address, tls::name_of(identity.cluster, *peer), incarnation);
        tokio::time::timeout(DELIVERY_LIMIT, delivery)
    });
    futures::future::join_all(deliveries).await;
}

async fn deliver(
    config: ClientConfig,
    address: SocketAddr,
    server_name: String,
    incarnation: Incarnation,
) -> Result<(), Box<dyn Error>> {
    let any = if address.is_ipv4() { IpAddr::V4(Ipv4Addr::UNSPECIFIED) } else { IpAddr::V6(Ipv6Addr::UNSPECIFIED) };
    let endpoint = Endpoint::client(SocketAddr::new(any, 0))?;
    let connection = endpoint.connect_with(config, address, &server_name)?.await?;
    let (mut send, _receive) = connection.open_bi().await?;
    send.write_all(&incarnation.0.to_be_bytes()).await?;
    connection.closed().await;
    Ok(())
}

pub(super) async fn accept(shared: &Shared, connection: Connection) {
    let mut number = [0; 8];
    if let Some((_, node)) = tls::peer_of(&connection)
        && let Ok((_send, mut receive)) = connection.accept_bi().await
        && receive.read_exact(&mut number).await.is_ok()
    {
        shared.notify(|inbound| inbound.peer_died(node, Incarnation(u64::from_be_bytes(number))));
    }
    connection.close(VarInt::from_u32(CLOSE_DONE), b"noted");
}
