//! Decides which connection to a peer is used, and reports connects and disconnects to the node.
//!
//! At most one connection to each peer is in use. Both sides apply the same rules, so they keep the same one:
//!
//! - A newer incarnation of the peer's process replaces an older one.
//! - Of two connections that the same node dialled, the later one is kept.
//! - If both nodes dialled, the connection of the node with the lower id is kept.
//!
//! The other connection is retired: new traffic uses the new one, and calls in progress have a moment to finish.
//!
//! A node that was removed from the cluster gets no connection, and loses the one that it has.
//!
//! If a data directory was copied, two processes have the same identity. The first one stays connected as long as it
//! answers. So a newer incarnation replaces an older one only from the same address, which two running processes can't
//! share. From another address it has to wait until the older one has left a packet unanswered.

use crate::counters::count;
use crate::handshake::HandshakeError;
use crate::inbound::{DisconnectReason, PeerInfo};
use crate::link::Link;
use crate::quic::{self, CLOSE_DUPLICATE, CLOSE_GOODBYE, CLOSE_REMOVED};
use crate::refusal::Refusal;
use crate::serve;
use crate::shared::Shared;
use bytes::Bytes;
use quinn::{ConnectionError, VarInt};
use relais_protocol::feature::too_old;
use relais_protocol::ids::NodeId;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long a retired connection may finish its calls.
const RETIRE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a process has to answer when another one claims its identity, beside three round trips.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Puts `link` to use, unless the current link to this peer must stay; then the caller closes `link`. Call this only on
/// the transport's thread: that keeps the reports to the node in order.
pub(super) fn activate(shared: &Arc<Shared>, link: &Arc<Link>) -> Result<(), HandshakeError> {
    let old = {
        let mut links = shared.links.write();
        // Checked under the lock: `refuse_removed` closes the links that it finds here.
        if shared.removed.read().contains(&link.peer) {
            let reason = format!("node {} ({}) was removed from the cluster", link.peer, link.detail.name);
            return Err(HandshakeError { refusal: Refusal::Removed, reason });
        }
        if let Some(why) = too_old(&link.detail.software, shared.required_rules.load(Ordering::Relaxed)) {
            let reason = format!("node {} ({}) {why}", link.peer, link.detail.name);
            return Err(HandshakeError { refusal: Refusal::Version, reason });
        }
        if let Some(old) = links.get(&link.peer)
            && !old.is_closed()
            && let Err(refusal) = link.supersedes(old)
        {
            if refusal == Refusal::Copied {
                tokio::spawn(close_if_silent(old.clone()));
            }
            return Err(refusal_error(refusal, link, old));
        }
        links.insert(link.peer, link.clone())
    };
    quic::raise_limits(&link.connection);
    count(&shared.counters.connects, 1);
    let same_process =
        old.as_ref().is_some_and(|old| old.detail.incarnation == link.detail.incarnation && !old.is_closed());
    if link.dialled_by == shared.node {
        shared.note_dialled(link.peer, link.detail.remote);
    } else if !same_process {
        shared.dialled_at.write().remove(&link.peer);
    }
    if let Some(old) = old {
        if !same_process {
            let loss = old.connection.close_reason().map_or(DisconnectReason::Restarted, |e| loss_of(&e));
            report_disconnect(shared, &old, loss);
        }
        retire(old, same_process);
    }
    if !same_process {
        tracing::info!(peer = %link.peer, name = %link.detail.name, remote = %link.detail.remote, "connected");
        shared.notify(|node| node.peer_changed(link.peer, true, link.detail.clone()));
    }
    shared.notify_links_changed();
    tokio::spawn(read_datagrams(shared.clone(), link.clone()));
    tokio::spawn(serve::accept_streams(shared.clone(), link.clone()));
    tokio::spawn(watch(shared.clone(), link.clone()));
    Ok(())
}

/// Closes a link whose peer does not answer. That peer has probably started again at another address, and would otherwise
/// have to wait for the idle time-out.
pub(super) async fn close_if_silent(link: Arc<Link>) {
    if link.is_in_doubt.swap(true, Ordering::Relaxed) {
        return;
    }
    let received = || link.connection.stats().udp_rx.datagrams;
    let before = received();

    // The peer drops an empty datagram, but its transport acknowledges it.
    let _ = link.connection.send_datagram(Bytes::new());
    tokio::time::sleep(ANSWER_TIMEOUT + 3 * link.connection.rtt()).await;

    if received() == before {
        link.connection.close(
            VarInt::from_u32(CLOSE_DUPLICATE),
            b"this process stopped responding, and another process with \
            the same identity is connecting",
        );
    }
    link.is_in_doubt.store(false, Ordering::Relaxed);
}

fn refusal_error(refusal: Refusal, new: &Link, old: &Link) -> HandshakeError {
    let reason = match refusal {
        Refusal::Copied => format!(
            "node {} ({}) is already connected from {}, and a second process with the same identity is connecting from \
             {}. A data directory may have been copied; stop one of the two processes permanently. The second process \
             can't connect until the first has stopped",
            new.peer, new.detail.name, old.detail.remote, new.detail.remote
        ),
        _ => "the peer is keeping its existing connection".to_owned(),
    };
    HandshakeError { refusal, reason }
}

/// Closes the connections of nodes that were removed from the cluster, and refuses new ones.
pub(super) fn refuse_removed(shared: &Shared, removed: &BTreeSet<NodeId>) {
    shared.removed.write().extend(removed);
    for link in shared.links.read().values().filter(|link| removed.contains(&link.peer)) {
        link.connection.close(VarInt::from_u32(CLOSE_REMOVED), b"this node was removed from the cluster");
    }
}

/// Closes the connections of nodes that don't know these rules, and refuses new ones.
pub(super) fn require_rules(shared: &Shared, rules: u16) {
    if shared.required_rules.fetch_max(rules, Ordering::Relaxed) >= rules {
        return;
    }
    for link in shared.links.read().values() {
        if let Some(why) = too_old(&link.detail.software, rules) {
            link.connection.close(VarInt::from_u32(crate::quic::CLOSE_REFUSED), format!("this node {why}").as_bytes());
        }
    }
}

fn retire(old: Arc<Link>, gently: bool) {
    if old.is_closed() {
        return;
    }
    tokio::spawn(async move {
        if gently {
            let _ = tokio::time::timeout(RETIRE_TIMEOUT, old.connection.closed()).await;
        }
        old.connection.close(VarInt::from_u32(CLOSE_DUPLICATE), b"replaced by another connection");
    });
}

/// Waits for the end of a connection. Reports it if the connection was in use.
async fn watch(shared: Arc<Shared>, link: Arc<Link>) {
    let error = link.connection.closed().await;
    if let ConnectionError::ApplicationClosed(close) = &error
        && close.error_code == VarInt::from_u32(CLOSE_REMOVED)
    {
        let reason = String::from_utf8_lossy(&close.reason);
        shared.notify(|node| node.identity_refused(link.peer, Refusal::Removed, &reason));
    }
    let stats = link.connection.stats();
    count(&shared.counters.bytes_in, stats.udp_rx.bytes);
    count(&shared.counters.bytes_out, stats.udp_tx.bytes);
    let was_in_use = {
        let mut links = shared.links.write();
        let in_use = links.get(&link.peer).is_some_and(|current| Arc::ptr_eq(current, &link));
        if in_use {
            links.remove(&link.peer);
        }
        in_use
    };
    if was_in_use {
        report_disconnect(&shared, &link, loss_of(&error));
        shared.notify_links_changed();
    }
}

fn report_disconnect(shared: &Shared, link: &Link, loss: DisconnectReason) {
    count(&shared.counters.losses, 1);
    tracing::info!(peer = %link.peer, name = %link.detail.name, ?loss, "disconnected");
    let detail = PeerInfo { loss: Some(loss), ..link.detail.clone() };
    shared.notify(|node| node.peer_changed(link.peer, false, detail));
}

fn loss_of(error: &ConnectionError) -> DisconnectReason {
    match error {
        ConnectionError::ApplicationClosed(close) if close.error_code == VarInt::from_u32(CLOSE_GOODBYE) => {
            DisconnectReason::Goodbye
        }
        ConnectionError::Reset => DisconnectReason::Restarted,
        ConnectionError::TimedOut => DisconnectReason::IdleTimeout,
        ConnectionError::LocallyClosed => DisconnectReason::ClosedLocally,
        other => DisconnectReason::Other(other.to_string()),
    }
}

async fn read_datagrams(shared: Arc<Shared>, link: Arc<Link>) {
    while let Ok(bytes) = link.connection.read_datagram().await {
        count(&shared.counters.datagrams_in, 1);
        shared.notify(|node| node.datagram(link.peer, bytes));
    }
}
