//! Tunnels: byte streams between two nodes for bulk data.
//!
//! Each tunnel is a QUIC connection of its own. So it takes no share of the windows that the journal and the heartbeats
//! use, and its lost packets don't slow them. It uses the nodes' usual ports, so firewalls need no further rule.

use crate::dialler::Dialler;
use crate::handshake::HANDSHAKE_TIMEOUT;
use crate::inbound::Tunnel;
use crate::quic::{self, CLOSE_REFUSED};
use crate::shared::Shared;
use crate::tls;
use quinn::{Connection, VarInt};
use relais_protocol::ids::NodeId;
use std::io;
use std::net::SocketAddr;
use tokio::sync::{mpsc, oneshot};

/// Asks the transport's thread for a tunnel to a node.
pub(super) type Request = (NodeId, SocketAddr, oneshot::Sender<io::Result<Tunnel>>);

pub(super) async fn dial_tunnels(dialler: Dialler, mut requests: mpsc::UnboundedReceiver<Request>) {
    while let Some((node, addr, reply)) = requests.recv().await {
        let dialler = dialler.clone();
        tokio::spawn(async move { drop(reply.send(dial(&dialler, node, addr).await)) });
    }
}

async fn dial(dialler: &Dialler, node: NodeId, addr: SocketAddr) -> io::Result<Tunnel> {
    let config = dialler.credentials.borrow().tunnel.clone();
    // The path of an open connection passes a firewall that lets only the other node dial.
    let addr = match dialler.shared.link(node) {
        Some(link) => link.connection.remote_address(),
        None if dialler.uses_gateway => return Err(io::ErrorKind::NotConnected.into()),
        None => addr,
    };
    let connecting = dialler.endpoint.connect_with(config, addr, &tls::name_of(dialler.cluster, node));
    let connection = tokio::time::timeout(HANDSHAKE_TIMEOUT, connecting.map_err(io::Error::other)?).await??;
    quic::raise_limits(&connection);
    let (send, receive) = connection.open_bi().await?;
    Ok(tokio::io::join(receive, send))
}

pub(super) async fn accept(shared: &Shared, connection: Connection) {
    let Some((_, peer)) = tls::peer_of(&connection).filter(|(_, peer)| !shared.removed.read().contains(peer)) else {
        return connection.close(VarInt::from_u32(CLOSE_REFUSED), b"only nodes of the cluster may open a tunnel");
    };
    quic::raise_limits(&connection);
    if let Ok((send, receive)) = connection.accept_bi().await {
        shared.notify(|inbound| inbound.tunnel(peer, tokio::io::join(receive, send)));
    }
}
