//! Accepts connections from other nodes, limits concurrent handshakes, and checks each peer.

use crate::connections::activate;
use crate::death_notice;
use crate::handshake::{self, HANDSHAKE_TIMEOUT, HandshakeError, HelloReply};
use crate::join;
use crate::link::Link;
use crate::quic::CLOSE_REFUSED;
use crate::refusal::Refusal;
use crate::rpc::FrameSender;
use crate::shared::Shared;
use crate::{dial_check, tls, tunnel};
use quinn::crypto::rustls::HandshakeData;
use quinn::{Connection, Endpoint, Incoming, VarInt};
use relais_protocol::ids::NodeId;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

/// The highest number of concurrent handshakes. Further connections are refused.
const HANDSHAKES_MAX: usize = 256;
/// With more handshakes than this, a client must first prove that it owns its source address.
const UNVALIDATED_HANDSHAKES_MAX: usize = 32;

pub(super) async fn accept_connections(shared: Arc<Shared>, endpoint: Endpoint) {
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    let join_limiter = Arc::new(join::JoinLimiter::default());
    while let Some(incoming) = endpoint.accept().await {
        let remote = incoming.remote_address();
        let Ok(permit) = handshakes.clone().try_acquire_owned() else {
            shared.refusals.note(remote.ip(), Refusal::Busy, "too many concurrent handshakes");
            incoming.refuse();
            continue;
        };
        let is_busy = HANDSHAKES_MAX - handshakes.available_permits() > UNVALIDATED_HANDSHAKES_MAX;
        if is_busy && !incoming.remote_address_validated() && incoming.may_retry() {
            let _ = incoming.retry();
            continue;
        }
        let (shared, join_limiter) = (shared.clone(), join_limiter.clone());
        tokio::spawn(async move {
            let done = handle_incoming(&shared, incoming, &join_limiter).await;
            if done.is_err() {
                shared.refusals.note(remote.ip(), Refusal::NoAnswer, "the handshake timed out");
            }
            drop(permit);
        });
    }
}

async fn handle_incoming(shared: &Arc<Shared>, incoming: Incoming, joins: &join::JoinLimiter) -> Result<(), Elapsed> {
    let remote = incoming.remote_address();
    let connection = match timeout(HANDSHAKE_TIMEOUT, incoming.into_future()).await? {
        Ok(connection) => connection,
        Err(e) => {
            shared.refusals.note(remote.ip(), Refusal::of(&e), format!("{remote}: {e}"));
            return Ok(());
        }
    };

    let protocol = connection
        .handshake_data()
        .and_then(|data| data.downcast::<HandshakeData>().ok())
        .and_then(|data| data.protocol);
    match protocol.as_deref() {
        Some(tls::ALPN_PEER) => timeout(HANDSHAKE_TIMEOUT, accept_peer(shared, connection)).await?,
        Some(tls::ALPN_JOIN) => timeout(join::ANSWER_TIMEOUT, join::serve(shared, connection, joins)).await?,
        Some(tls::ALPN_TUNNEL) => timeout(HANDSHAKE_TIMEOUT, tunnel::accept(shared, connection)).await?,
        Some(tls::ALPN_DEATH) => timeout(HANDSHAKE_TIMEOUT, death_notice::accept(shared, connection)).await?,
        Some(tls::ALPN_CHECK) => dial_check::accept(shared, &connection),
        _ => connection.close(VarInt::from_u32(CLOSE_REFUSED), b"unknown protocol"),
    }
    Ok(())
}

async fn accept_peer(shared: &Arc<Shared>, connection: Connection) {
    if let Err((peer, error)) = exchange_hellos(shared, &connection).await {
        let who = peer.map_or_else(|| connection.remote_address().ip().to_string(), |node| format!("node {node}"));
        shared.refusals.note(who, error.refusal, &error);
        connection.close(VarInt::from_u32(CLOSE_REFUSED), b"refused");
    }
}

async fn exchange_hellos(
    shared: &Arc<Shared>,
    connection: &Connection,
) -> Result<(), (Option<NodeId>, HandshakeError)> {
    if tls::chain_of(connection).is_none_or(|chain| chain.is_empty()) {
        let reason = format!("{} sent no certificate", connection.remote_address());
        return Err((None, HandshakeError { refusal: Refusal::NoCertificate, reason }));
    }
    let Some(certified) = tls::peer_of(connection) else {
        let reason = format!("the certificate from {} doesn't identify a node", connection.remote_address());
        return Err((None, HandshakeError { refusal: Refusal::OtherNode, reason }));
    };
    let peer = certified.1;
    shared.note_certificate(peer, connection);
    let known = |error| (Some(peer), error);
    let (theirs, send) = handshake::receive_hello(connection).await.map_err(known)?;
    let own = shared.hello();
    let detail = match own.check(&theirs, certified, connection.remote_address()) {
        Ok(detail) => detail,
        Err(error) => return refuse(send, error).await.map_err(known),
    };
    let link = Link::new(connection.clone(), &theirs, detail, (peer, theirs.dial));
    if let Err(error) = activate(shared, &link) {
        return refuse(send, error).await.map_err(known);
    }
    // The connection is in use by now. If the answer can't be sent, the task that watches the connection notices its
    // end.
    if let Err(error) = handshake::reply(send, &HelloReply::Hello(own)).await {
        tracing::debug!(%peer, "failed to reply to the handshake: {error}");
    }
    Ok(())
}

/// Sends the reason to the peer, so that the logs of both sides name both nodes.
async fn refuse(send: FrameSender, error: HandshakeError) -> Result<(), HandshakeError> {
    let reply = HelloReply::Refused { refusal: error.refusal, reason: error.reason.clone() };
    let _ = timeout(Duration::from_secs(1), handshake::reply(send, &reply)).await;
    Err(error)
}
