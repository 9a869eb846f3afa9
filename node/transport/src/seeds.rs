//! Dials *seeds*: addresses at which some node of the cluster may be. It need not be known which one.
//!
//! That finds the cluster behind a name that stands for any node, and after machines have swapped their addresses. The
//! certificate says who has answered.

use crate::dial::use_or_close;
use crate::dialler::{Dialler, connect};
use crate::gateway::{ANY_GATEWAY, address_behind_gateway};
use crate::quic::CLOSE_DUPLICATE;
use crate::tls;
use futures::future::join_all;
use quinn::VarInt;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::watch;

/// The pause between two rounds.
const PAUSE: Duration = Duration::from_secs(1);

/// Dials all seeds again and again, as long as there are some.
pub(super) async fn dial_seeds(dialler: Dialler, mut seeds: watch::Receiver<Vec<SocketAddr>>) {
    while let Ok(addrs) = seeds.wait_for(|seeds| !seeds.is_empty()).await.map(|seeds| seeds.clone()) {
        join_all(addrs.into_iter().map(|addr| dial_seed(&dialler, addr))).await;
        tokio::time::sleep(PAUSE).await;
    }
}

async fn dial_seed(dialler: &Dialler, addr: SocketAddr) {
    let shared = &dialler.shared;
    let addr = match *shared.gateway.read() {
        Some(gateway) => address_behind_gateway(gateway),
        None if addr == ANY_GATEWAY => return,
        None => addr,
    };

    let is_seed = |remote: SocketAddr| (remote.ip().to_canonical(), remote.port()) == (addr.ip(), addr.port());
    if shared.links.read().values().any(|link| is_seed(link.detail.remote)) {
        return;
    }

    // These settings accept the certificate of any node, so the name that is asked for does not matter.
    let tls = dialler.credentials.borrow().seed.clone();
    let connection = match connect(dialler, shared.node, addr, tls).await {
        Ok(connection) => connection,
        Err(error) => return shared.refusals.note(addr, error.refusal, &error),
    };

    match tls::peer_of(&connection) {
        Some((_, peer)) if peer != shared.node && shared.link(peer).is_none() => {
            // A failure is noted, and the next round tries again.
            let _ = use_or_close(shared, peer, &connection).await;
        }
        _ => connection.close(VarInt::from_u32(CLOSE_DUPLICATE), b"already connected"),
    }
}
