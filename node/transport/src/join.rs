//! Joining: the only request that a client without a certificate can make. It has an ALPN protocol of its own.
//!
//! During the TLS handshake the joining node checks the server's certificate chain against the CA hash of its token.
//! Only then does it send its request, which contains the secret of the token. The server accepts one short request for
//! each connection and passes it to the node. It limits concurrency, rate and time. The transport does not interpret
//! the request.

use crate::counters::count;
use crate::gateway::{self, GatewayError, GatewaySocket, address_behind_gateway};
use crate::handshake::HANDSHAKE_TIMEOUT;
use crate::identity::{node_of_certificate, sha256};
use crate::inbound::JoinOutcome;
use crate::quic::{self, CLOSE_BUSY, CLOSE_DONE, CLOSE_REFUSED};
use crate::refusal::Refusal;
use crate::shared::Shared;
use crate::tls::{self, TlsError};
use bytes::Bytes;
use parking_lot::Mutex;
use quinn::{Connection, ConnectionError, Endpoint, EndpointConfig, TokioRuntime, VarInt};
use relais_host::clock::Clock;
use relais_protocol::ids::{ClusterId, NodeId};
use std::collections::VecDeque;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The longest join request, in bytes.
pub const JOIN_REQUEST_BYTES_MAX: usize = 16 * 1024;
/// The longest answer to a join request, in bytes.
pub const JOIN_ANSWER_BYTES_MAX: usize = 64 * 1024;

/// The time for an answer. To admit a node takes the cluster several round trips between its voters.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// The highest number of join requests that are served at the same time.
const CONCURRENT_MAX: usize = 16;
/// The highest number of requests in each window of ten seconds, without those that were admitted. The limits protect
/// the node from load; the secret has 128 bits and can't be guessed.
const PER_WINDOW_MAX: usize = 60;
/// The same for the requests from one address.
const PER_ADDRESS_MAX: usize = 20;
const WINDOW: Duration = Duration::from_secs(10);

/// The server to which a join request goes.
#[derive(Clone, Debug)]
pub enum JoinServer {
    /// A node's UDP address.
    Udp(SocketAddr),
    /// A URL that leads to a [gateway].
    Https(String),
}

impl From<SocketAddr> for JoinServer {
    fn from(addr: SocketAddr) -> Self {
        Self::Udp(addr)
    }
}

impl fmt::Display for JoinServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Udp(addr) => addr.fmt(f),
            Self::Https(url) => url.fmt(f),
        }
    }
}

/// The reasons why joining failed. The secret is sent only in the cases `Interrupted`, `TimedOut` and `Busy`.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The server's certificate chain does not contain the CA certificate of the token.
    #[error(
        "the server at {0} does not belong to the cluster that issued this token; check the address and the token (the \
         token was not sent)"
    )]
    WrongCa(JoinServer),
    /// The server knows the CA of the token, but has a certificate of another one.
    #[error(
        "the join token is out of date: the cluster has since replaced its CA; create a new token with `relais token create`. \
         If the new token is also rejected, the server at {0} is not part of this cluster (the token was not sent)"
    )]
    OldCa(JoinServer),
    /// The server's certificate has expired or is not valid yet.
    #[error(
        "the server at {0} has a certificate that is expired or not yet valid; check the clocks on both machines, then try \
         again (the token was not sent)"
    )]
    NotValidNow(JoinServer),
    /// The server does not support this version of the join protocol.
    #[error(
        "the server at {0} does not support this version's join protocol; install the version of relais that the cluster \
         runs (the token was not sent)"
    )]
    OtherVersion(JoinServer),
    /// No node answered.
    #[error(
        "no relais node is responding at {addr} ({reason}); check that the address is correct, that the node is running, \
         and that no firewall blocks UDP to its port. If UDP isn't available, join through a node's HTTP port: \
         --worker-only --join https://HOST:7700"
    )]
    Unreachable {
        /// The address.
        addr: JoinServer,
        /// The cause.
        reason: String,
    },
    /// No WebSocket was opened.
    #[error("can't reach the cluster at {0}: {1}")]
    Gateway(JoinServer, GatewayError),
    /// The request is longer than the protocol allows.
    #[error(
        "the join request is {0} bytes, which exceeds the limit of {JOIN_REQUEST_BYTES_MAX}; this is a bug in relais"
    )]
    TooBig(usize),
    /// The connection broke after the request was sent.
    #[error("the server at {addr} closed the connection ({reason}); try again, or join through another node")]
    Interrupted {
        /// The address.
        addr: JoinServer,
        /// The cause.
        reason: String,
    },
    /// The server has too many join requests.
    #[error("the server at {0} is handling too many join requests; try again in a minute")]
    Busy(JoinServer),
    /// No answer arrived in time after the request was sent.
    #[error("the server at {0} did not respond in time; try again, or join through another node")]
    TimedOut(JoinServer),
    /// This machine could not open a UDP socket.
    #[error("cannot open a UDP socket: {0}; check the open file limit (`ulimit -n`) and this machine's network")]
    Socket(#[from] std::io::Error),
    /// TLS could not be set up.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// The answer to a join request, with the server's verified identity.
#[derive(Clone, Debug)]
pub struct JoinAnswer {
    /// The answer.
    pub answer: Bytes,
    /// The cluster's CA certificate (DER). Its hash is the one in the token.
    pub ca: Vec<u8>,
    /// The cluster.
    pub cluster: ClusterId,
    /// The node that answered.
    pub server: NodeId,
}

/// Sends a join request. The request is sent only after the server has proved that it belongs to the CA with
/// this hash.
///
/// # Errors
/// See [`JoinError`].
pub async fn join(
    server: impl Into<JoinServer>,
    ca_sha256: [u8; 32],
    request: Bytes,
    clock: &Clock,
) -> Result<JoinAnswer, JoinError> {
    if request.len() > JOIN_REQUEST_BYTES_MAX {
        return Err(JoinError::TooBig(request.len()));
    }

    let server = server.into();
    let url = match &server {
        JoinServer::Https(url) => url,
        &JoinServer::Udp(addr) => {
            let any =
                if addr.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() };
            return ask(Endpoint::client(any)?, addr, server, ca_sha256, request, clock).await;
        }
    };

    let opened = gateway::open(url, vec![ca_sha256], None).await;
    let opened = opened.map_err(|error| JoinError::Gateway(server.clone(), error))?;
    let remote = address_behind_gateway(opened.gateway);
    let (socket, mut queues) = GatewaySocket::with_queues();
    let endpoint = Endpoint::new_with_abstract_socket(EndpointConfig::default(), None, socket, Arc::new(TokioRuntime))?;

    tokio::select! {
        answer = ask(endpoint, remote, server.clone(), ca_sha256, request, clock) => answer,
        Err(error) = queues.carry(opened, ANSWER_TIMEOUT) => {
            Err(JoinError::Interrupted { addr: server, reason: error.to_string() })
        }
    }
}

/// Sends the request to `remote`. Errors name `addr`, which is the address that the user knows.
async fn ask(
    endpoint: Endpoint,
    remote: SocketAddr,
    addr: JoinServer,
    ca_sha256: [u8; 32],
    request: Bytes,
    clock: &Clock,
) -> Result<JoinAnswer, JoinError> {
    let config = quic::join_client(tls::join_client(ca_sha256, clock)?);
    let unreachable = |reason: String| JoinError::Unreachable { addr: addr.clone(), reason };
    let connecting = endpoint.connect_with(config, remote, "join.relais").map_err(|e| unreachable(e.to_string()))?;
    let connection = match tokio::time::timeout(HANDSHAKE_TIMEOUT, connecting).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) => return Err(error_of(addr, &error)),
        Err(_) => return Err(unreachable("timed out".to_owned())),
    };

    let wrong_ca = || JoinError::WrongCa(addr.clone());
    let chain = tls::chain_of(&connection).unwrap_or_default();
    let ca = chain.iter().find(|certificate| sha256(certificate) == ca_sha256).ok_or_else(wrong_ca)?;
    let (cluster, server) = chain.first().and_then(|leaf| node_of_certificate(leaf)).ok_or_else(wrong_ca)?;
    let answer = match tokio::time::timeout(ANSWER_TIMEOUT, send_request(&connection, request)).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(_)) if is_busy(&connection) => return Err(JoinError::Busy(addr)),
        Ok(Err(reason)) => return Err(JoinError::Interrupted { addr, reason }),
        Err(_) => return Err(JoinError::TimedOut(addr)),
    };
    connection.close(VarInt::from_u32(CLOSE_DONE), b"done");
    let _ = tokio::time::timeout(Duration::from_millis(200), endpoint.wait_idle()).await;
    Ok(JoinAnswer { answer, ca: ca.to_vec(), cluster, server })
}

fn is_busy(connection: &Connection) -> bool {
    let code = match connection.close_reason() {
        Some(ConnectionError::ApplicationClosed(close)) => Some(close.error_code),
        _ => None,
    };
    code == Some(VarInt::from_u32(CLOSE_BUSY))
}

async fn send_request(connection: &Connection, request: Bytes) -> Result<Bytes, String> {
    let (mut send, mut recv) = connection.open_bi().await.map_err(|e| e.to_string())?;
    send.write_all(&request).await.map_err(|e| e.to_string())?;
    send.finish().map_err(|e| e.to_string())?;
    recv.read_to_end(JOIN_ANSWER_BYTES_MAX).await.map(Bytes::from).map_err(|e| e.to_string())
}

/// The TLS alerts `no_application_protocol` and `certificate_revoked` as QUIC error codes.
const NO_COMMON_PROTOCOL: u64 = 0x100 + 120;
const CERTIFICATE_REVOKED: u64 = 0x100 + 44;

fn error_of(addr: JoinServer, error: &ConnectionError) -> JoinError {
    let code = match error {
        ConnectionError::TransportError(error) => u64::from(error.code),
        ConnectionError::ConnectionClosed(close) => u64::from(close.error_code),
        _ => 0,
    };
    match Refusal::of(error) {
        _ if code == NO_COMMON_PROTOCOL => JoinError::OtherVersion(addr),
        _ if code == CERTIFICATE_REVOKED => JoinError::OldCa(addr),
        Refusal::WrongCa | Refusal::OtherNode => JoinError::WrongCa(addr),
        Refusal::Expired => JoinError::NotValidNow(addr),
        Refusal::Busy => JoinError::Busy(addr),
        _ => JoinError::Unreachable { addr, reason: error.to_string() },
    }
}

/// Limits the rate and the concurrency of join requests.
pub(super) struct JoinLimiter {
    concurrent: Semaphore,
    recent: Mutex<VecDeque<(Instant, IpAddr)>>,
}

impl Default for JoinLimiter {
    fn default() -> Self {
        Self { concurrent: Semaphore::new(CONCURRENT_MAX), recent: Mutex::default() }
    }
}

impl JoinLimiter {
    fn allow(&self, now: Instant, from: IpAddr) -> bool {
        let mut recent = self.recent.lock();
        while recent.front().is_some_and(|(at, _)| now.duration_since(*at) >= WINDOW) {
            recent.pop_front();
        }
        let of_address = recent.iter().filter(|(_, address)| *address == from).count();
        let free = recent.len() < PER_WINDOW_MAX && of_address < PER_ADDRESS_MAX;
        if free {
            recent.push_back((now, from));
        }
        free
    }

    /// Stops counting the request that was allowed at this time.
    fn forget(&self, at: Instant, from: IpAddr) {
        let mut recent = self.recent.lock();
        if let Some(place) = recent.iter().position(|request| *request == (at, from)) {
            recent.remove(place);
        }
    }
}

/// Serves one join request. The caller limits the time.
pub(super) async fn serve(shared: &Arc<Shared>, connection: Connection, limiter: &JoinLimiter) {
    let remote = connection.remote_address();
    let (permit, now) = (limiter.concurrent.try_acquire(), Instant::now());
    if permit.is_err() || !limiter.allow(now, remote.ip()) {
        shared.refusals.note(remote.ip(), Refusal::Busy, "too many join requests");
        connection.close(VarInt::from_u32(CLOSE_BUSY), b"too many join requests, try again");
        return;
    }
    match serve_request(shared, &connection).await {
        Ok(is_admitted) => {
            if is_admitted {
                limiter.forget(now, remote.ip());
            }
            // The joining node closes the connection after it has read the answer.
            let _ = tokio::time::timeout(HANDSHAKE_TIMEOUT, connection.closed()).await;
        }
        Err(reason) => {
            shared.refusals.note(remote.ip(), Refusal::Other, format!("join request: {reason}"));
            connection.close(VarInt::from_u32(CLOSE_REFUSED), b"bad join request");
        }
    }
}

/// Returns whether the client was admitted.
async fn serve_request(shared: &Arc<Shared>, connection: &Connection) -> Result<bool, String> {
    let receive = async {
        let (send, mut recv) = connection.accept_bi().await.map_err(|e| e.to_string())?;
        let request = recv.read_to_end(JOIN_REQUEST_BYTES_MAX).await.map_err(|e| e.to_string())?;
        Ok::<_, String>((send, request))
    };
    let received = tokio::time::timeout(HANDSHAKE_TIMEOUT, receive).await;
    let (mut send, request) = received.map_err(|_| "it did not arrive in time".to_owned())??;

    count(&shared.counters.joins, 1);
    let (inbound, remote) = (shared.inbound.clone(), connection.remote_address());
    let work = shared.main_runtime.spawn(async move { inbound.join(remote, request.into()).await });
    let JoinOutcome { answer, is_admitted } = work.await.map_err(|_| "the handler panicked".to_owned())?;
    if answer.len() > JOIN_ANSWER_BYTES_MAX {
        return Err(format!(
            "the response is {} bytes, which exceeds the limit of {JOIN_ANSWER_BYTES_MAX}",
            answer.len()
        ));
    }
    send.write_all(&answer).await.map_err(|e| e.to_string())?;
    send.finish().map_err(|e| e.to_string())?;
    Ok(is_admitted)
}
