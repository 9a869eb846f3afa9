//! One attempt to dial a node, for all tasks that dial.

use crate::credentials::Credentials;
use crate::handshake::HandshakeError;
use crate::refusal::Refusal;
use crate::shared::Shared;
use crate::tls;
use quinn::{ClientConfig, ConnectError, Connection, Endpoint};
use relais_protocol::ids::{ClusterId, NodeId};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Time limit for the TLS handshake of one attempt. It is long enough for slow links, since attempts overlap.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);

/// Everything that the dialling tasks share.
#[derive(Clone)]
pub(super) struct Dialler {
    pub(super) shared: Arc<Shared>,
    pub(super) endpoint: Endpoint,
    pub(super) credentials: watch::Receiver<Credentials>,
    pub(super) cluster: ClusterId,
    pub(super) first_dial_delay: Duration,
    pub(super) uses_gateway: bool,
}

/// Dials `addr`, and makes the TLS handshake.
pub(super) async fn connect(
    dialler: &Dialler,
    peer: NodeId,
    addr: SocketAddr,
    tls: ClientConfig,
) -> Result<Connection, HandshakeError> {
    let name = tls::name_of(dialler.cluster, peer);
    let connecting = dialler.endpoint.connect_with(tls, addr, &name).map_err(|error| match error {
        ConnectError::InvalidRemoteAddress(_) if addr.is_ipv6() => HandshakeError::other(
            "--listen is an IPv4 address, but the peer uses IPv6; use --listen [::]:PORT to support both",
        ),
        other => HandshakeError::other(other),
    })?;
    match tokio::time::timeout(ATTEMPT_TIMEOUT, connecting).await {
        Ok(Ok(connection)) => Ok(connection),
        Ok(Err(error)) => Err(HandshakeError { refusal: Refusal::of(&error), reason: error.to_string() }),
        Err(_) => {
            Err(HandshakeError { refusal: Refusal::NoAnswer, reason: "the peer did not respond in time".to_owned() })
        }
    }
}
