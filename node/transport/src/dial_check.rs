//! Checks whether a peer that has dialled this node can also be dialled.
//!
//! A connection carries packets both ways, whoever has dialled it. So it does not show that one of its nodes is behind NAT.
//! A check is a TLS handshake with the peer's advertised address, and nothing more. The peer notes it, and reports it with
//! its links.

use crate::dialler::{Dialler, connect};
use crate::handshake::HANDSHAKE_TIMEOUT;
use crate::inbound::Peer;
use crate::link::Link;
use crate::quic::{CLOSE_BUSY, CLOSE_DONE};
use crate::shared::Shared;
use crate::tls;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use quinn::{Connection, ConnectionError, VarInt};
use relais_protocol::backoff::Backoff;
use relais_protocol::ids::NodeId;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use tokio::sync::watch;

/// The pause after a failed check.
const PAUSE: Backoff = Backoff { first_ms: 100, longest_ms: 15_000 };

/// Checks each new link that the peer has dialled, until the check succeeds.
pub(super) async fn keep_checked(dialler: Dialler, peer: NodeId, mut settings: watch::Receiver<Peer>) {
    let mut checked = Weak::<Link>::new();
    let mut pause = PAUSE.first();
    loop {
        let needs_check = |link: &Arc<Link>| link.dialled_by == peer && !checked.ptr_eq(&Arc::downgrade(link));
        let link = Arc::downgrade(&dialler.shared.wait_for_link(peer, needs_check).await);
        let Ok(addrs) = settings.wait_for(|now| now.is_checked).await.map(|now| now.addrs.clone()) else { return };

        if check_any(&dialler, peer, addrs).await {
            checked = link;
            pause = PAUSE.first();
            continue;
        }

        // A new link or a new address is worth a check at once.
        tokio::select! {
            () = tokio::time::sleep(pause) => pause = PAUSE.after(pause),
            _ = dialler.shared.wait_for_link(peer, |new| !link.ptr_eq(&Arc::downgrade(new))) => pause = PAUSE.first(),
            Ok(()) = settings.changed() => {}
        }
    }
}

/// Returns whether the peer has noted a check at one of these addresses.
async fn check_any(dialler: &Dialler, peer: NodeId, addrs: Vec<SocketAddr>) -> bool {
    let mut checks: FuturesUnordered<_> = addrs.into_iter().map(|addr| check(dialler, peer, addr)).collect();
    while let Some(has_passed) = checks.next().await {
        if has_passed {
            return true;
        }
    }
    false
}

async fn check(dialler: &Dialler, peer: NodeId, addr: SocketAddr) -> bool {
    let tls = dialler.credentials.borrow().check.clone();
    let Ok(connection) = connect(dialler, peer, addr, tls).await else { return false };
    dialler.shared.note_dialled(peer, addr);

    let end = tokio::time::timeout(HANDSHAKE_TIMEOUT, connection.closed()).await;
    matches!(end, Ok(ConnectionError::ApplicationClosed(close)) if close.error_code == VarInt::from_u32(CLOSE_DONE))
}

/// Notes the check of a peer, and tells it so.
pub(super) fn accept(shared: &Shared, connection: &Connection) {
    let link = tls::peer_of(connection).and_then(|(_, peer)| shared.link(peer));
    match link {
        Some(link) => {
            link.has_dialled_in.store(true, Ordering::Relaxed);
            connection.close(VarInt::from_u32(CLOSE_DONE), b"noted");
        }
        None => connection.close(VarInt::from_u32(CLOSE_BUSY), b"not connected yet"),
    }
}
