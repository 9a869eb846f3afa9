//! Keeps this node connected to its peers. One task for each peer dials whenever there is no connection.
//!
//! The node with the lower id dials. The other one starts to dial after a second without a connection, or sooner if it has
//! just started. With a gateway it dials at once, since nobody can dial it then.
//!
//! Connection attempts overlap, so a lost first packet costs no more than the pause between attempts. The first attempt that
//! completes the TLS handshake is used; only then does the node send its hello.

use crate::connections::activate;
use crate::dial_check;
use crate::dialler::{Dialler, connect};
use crate::handshake::{self, HandshakeError};
use crate::inbound::Peer;
use crate::link::Link;
use crate::quic::CLOSE_REFUSED;
use crate::refusal::Refusal;
use crate::shared::Shared;
use crate::tls;
use futures::future::join;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use quinn::{Connection, VarInt};
use relais_protocol::backoff::Backoff;
use relais_protocol::ids::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

const PAUSE: Backoff = Backoff { first_ms: 30, longest_ms: 500 };
/// Pauses for peers that are neither `near` nor `urgent`. They are longer, so that many nodes that start together don't
/// overload each other with handshakes.
const FAR_PAUSE: Backoff = Backoff { first_ms: 2_000, longest_ms: 10_000 };
/// After this time without an answer, an `urgent` peer gets these longer pauses. The line may be a metered one.
const LONG_OUTAGE: Duration = Duration::from_secs(15);
const LONG_OUTAGE_PAUSE: Duration = Duration::from_secs(3);
const HELLO_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the node with the higher id leaves dialling to the other one.
const HIGHER_ID_DELAY: Duration = Duration::from_secs(1);

/// The task that keeps one peer connected.
struct PeerTask {
    peer: watch::Sender<Peer>,
    task: JoinHandle<()>,
}

impl Drop for PeerTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Keeps one dialling task for each peer in the list. Returns when the sender of the list is gone.
pub(super) async fn dial_peers(dialler: Dialler, mut peers: watch::Receiver<Vec<Peer>>) {
    let mut tasks = BTreeMap::<NodeId, PeerTask>::new();
    loop {
        let listed: BTreeMap<NodeId, Peer> = peers
            .borrow_and_update()
            .iter()
            .filter(|peer| peer.node != dialler.shared.node)
            .map(|peer| (peer.node, peer.clone()))
            .collect();
        let is_starting = tasks.is_empty();
        tasks.retain(|node, _| {
            let keep = listed.contains_key(node);
            if !keep && let Some(link) = dialler.shared.link(*node) {
                link.connection.close(VarInt::from_u32(CLOSE_REFUSED), b"no longer a peer");
            }
            keep
        });
        for (node, peer) in listed {
            let dialling = tasks.entry(node).or_insert_with(|| {
                let (sender, settings) = watch::channel(peer.clone());
                let delay = if is_starting && is_hurried(&peer) { dialler.first_dial_delay } else { HIGHER_ID_DELAY };
                let connecting = keep_connected(dialler.clone(), node, settings.clone(), delay);
                let checking = dial_check::keep_checked(dialler.clone(), node, settings);
                PeerTask { peer: sender, task: tokio::spawn(join(connecting, checking).map(drop)) }
            });
            dialling.peer.send_if_modified(|now| std::mem::replace(now, peer) != *now);
        }
        if peers.changed().await.is_err() {
            return;
        }
    }
}

async fn keep_connected(dialler: Dialler, peer: NodeId, mut settings: watch::Receiver<Peer>, mut next_delay: Duration) {
    let shared = &dialler.shared;
    // Whether the current connection was dialled by this task with the settings for peers that are not `near`.
    let mut is_far = false;
    loop {
        let replaces = tokio::select! {
            () = shared.wait_until(peer, false) => false,
            Ok(_) = settings.wait_for(|settings| settings.near), if is_far => true,
            () = shared.wait_until_outdated(peer) => true,
        };
        // The connection stays in use until another one replaces it.
        is_far &= replaces;
        let delay = std::mem::replace(&mut next_delay, HIGHER_ID_DELAY);
        let waits = !delay.is_zero() && !replaces && !dialler.uses_gateway && shared.node > peer;
        if waits && tokio::time::timeout(delay, shared.wait_until(peer, true)).await.is_ok() {
            continue;
        }
        let mut pause = backoff_for(&settings.borrow()).first();
        while is_far && settings.borrow().near || shared.is_outdated(peer) || shared.link(peer).is_none() {
            let near = settings.borrow().near;
            // Once the hello is sent, the attempt must be completed: the peer may already use the connection.
            let connection = tokio::select! {
                () = shared.wait_until(peer, true), if !replaces => break,
                connection = first_connected(&dialler, peer, &mut settings, &mut pause) => connection,
            };
            let Err(refusal) = use_or_close(shared, peer, &connection).await else {
                is_far = !near;
                break;
            };
            tokio::time::sleep(pause).await;
            pause = backoff_for(&settings.borrow()).after(pause);
            if replaces && refusal == Refusal::Duplicate {
                // The peer keeps a connection that it prefers.
                is_far = false;
                break;
            }
        }
    }
}

fn is_hurried(settings: &Peer) -> bool {
    settings.near || settings.urgent
}

fn backoff_for(settings: &Peer) -> Backoff {
    if is_hurried(settings) { PAUSE } else { FAR_PAUSE }
}

/// Starts new attempts after each pause, and at once if the settings change, until one completes its TLS handshake.
async fn first_connected(
    dialler: &Dialler,
    peer: NodeId,
    settings: &mut watch::Receiver<Peer>,
    pause: &mut Duration,
) -> Connection {
    let mut attempts = FuturesUnordered::new();
    let began = Instant::now();
    loop {
        let Peer { addrs, near, .. } = settings.borrow_and_update().clone();
        for addr in addrs {
            let credentials = dialler.credentials.borrow();
            // The short time-out would end a connection while its WebSocket is being replaced.
            let tls = if near && !dialler.uses_gateway { credentials.near.clone() } else { credentials.far.clone() };
            attempts.push(connect(dialler, peer, addr, tls).map(move |result| (addr, result)));
        }

        let is_long_outage = !near && began.elapsed() >= LONG_OUTAGE;
        let next = tokio::time::sleep(if is_long_outage { LONG_OUTAGE_PAUSE.max(*pause) } else { *pause });
        tokio::pin!(next);
        loop {
            tokio::select! {
                Some((addr, result)) = attempts.next() => match result {
                    Ok(connection) => return connection,
                    Err(error) => dialler.shared.refusals.note(format!("node {peer} at {addr}"), error.refusal, &error),
                },
                () = &mut next => break,
                Ok(()) = settings.changed() => break,
            }
        }
        *pause = backoff_for(&settings.borrow()).after(*pause);
    }
}

/// Puts a new connection to use. If that fails, notes why and closes it.
pub(super) async fn use_or_close(shared: &Arc<Shared>, peer: NodeId, connection: &Connection) -> Result<(), Refusal> {
    let limit = HELLO_TIMEOUT + 4 * connection.rtt();
    let error = match tokio::time::timeout(limit, complete_handshake(shared, peer, connection)).await {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(error)) => error,
        Err(_) => HandshakeError::other("the peer did not respond to the handshake in time"),
    };

    shared.refusals.note(format!("node {peer}"), error.refusal, &error);
    // A node that is too old has accepted this connection, so only its end can tell it why it is refused.
    let reason = if error.refusal == Refusal::Version { &error.reason } else { "refused" };
    connection.close(VarInt::from_u32(CLOSE_REFUSED), reason.as_bytes());
    Err(error.refusal)
}

/// Exchanges hellos on a new connection and puts the connection to use.
pub(super) async fn complete_handshake(
    shared: &Arc<Shared>,
    peer: NodeId,
    connection: &Connection,
) -> Result<(), HandshakeError> {
    shared.note_certificate(peer, connection);
    let own = shared.hello();
    let theirs = handshake::send_hello(connection, &own).await.inspect_err(|error| {
        if matches!(error.refusal, Refusal::Copied | Refusal::Removed) {
            shared.notify(|node| node.identity_refused(peer, error.refusal, &error.reason));
        }
    })?;
    let certified =
        tls::peer_of(connection).ok_or_else(|| HandshakeError::other("the certificate doesn't identify a node"))?;
    let detail = own.check(&theirs, certified, connection.remote_address())?;
    activate(shared, &Link::new(connection.clone(), &theirs, detail, (shared.node, own.dial)))
}
