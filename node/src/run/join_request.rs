//! Asks a cluster to admit this node, and asks again while the cluster is busy or has no dispatcher.

use crate::cluster::certificate_request::{JoinReply, JoinRequest};
use bytes::Bytes;
use relais_host::clock::Clock;
use relais_host::entropy;
use relais_protocol::codec;
use relais_protocol::ids::NodeId;
use relais_transport::{JOIN_ANSWER_BYTES_MAX, JoinAnswer, JoinError, JoinServer};
use std::net::SocketAddr;
use std::time::Duration;

/// How long a node asks again, in ms; its shortest pause, and the largest random addition to it.
const RETRY_LIMIT_MS: u64 = 60_000;
const PAUSE_MIN_MS: u64 = 500;
const PAUSE_MORE_MS: u64 = 1_500;

/// What an admitted node has learned. [`JoinReply::Admitted`] describes the last four fields.
pub(super) struct Admitted {
    /// The address at which a node answered, and that node.
    pub(super) addr: JoinServer,
    pub(super) server: NodeId,
    pub(super) node: NodeId,
    pub(super) certificate: String,
    pub(super) ca: String,
    pub(super) peers: Vec<(NodeId, String, String)>,
}

/// Why the node was not admitted.
pub(super) struct NotAdmitted {
    /// The cause, with the next step.
    pub(super) reason: String,
    /// True if the cluster may have stored a request. The node must then keep its key, or its name would be taken.
    pub(super) may_be_stored: bool,
}

/// Why one request did not admit the node.
enum Failure {
    /// No node answers at any of the addresses.
    Unreachable(String),
    /// The cluster has not decided, or its answer was lost.
    Undecided(String),
    /// The answer can't be decoded.
    Unreadable(String),
    Refused(String),
}

/// Asks until the cluster has decided, for a minute at most. A wrong address fails at the first request.
pub(super) async fn ask(
    addrs: (Vec<SocketAddr>, JoinServer),
    ca_sha256: [u8; 32],
    request: &JoinRequest,
    clock: &Clock,
) -> Result<Admitted, NotAdmitted> {
    let (request, began) = (Bytes::from(codec::encode(codec::FORMAT, request)), clock.mono());
    let mut last_reason = None;
    loop {
        let is_repeated = last_reason.is_some();
        let reason = match admitted(send(&addrs, ca_sha256, &request, clock).await) {
            Ok(admitted) => return Ok(admitted),
            Err(Failure::Undecided(reason)) => reason,
            Err(Failure::Unreachable(reason)) if is_repeated => reason,
            Err(Failure::Unreadable(reason)) => return Err(NotAdmitted { reason, may_be_stored: true }),
            Err(Failure::Unreachable(reason) | Failure::Refused(reason)) => {
                return Err(NotAdmitted { reason, may_be_stored: is_repeated });
            }
        };
        if clock.mono().since(began) >= RETRY_LIMIT_MS {
            let reason = format!("the cluster did not admit this node within a minute: {reason}");
            return Err(NotAdmitted { reason, may_be_stored: true });
        }
        if last_reason.as_ref() != Some(&reason) {
            tracing::warn!(reason, "the cluster can't admit this node yet; retrying for up to a minute");
        }
        last_reason = Some(reason);
        // Random, so that many new nodes don't ask at the same moment again.
        tokio::time::sleep(Duration::from_millis(PAUSE_MIN_MS + entropy::random_u64() % PAUSE_MORE_MS)).await;
    }
}

/// Sends the request to one address after another, until a node answers. Returns its address and the answer.
async fn send(
    (others, last): &(Vec<SocketAddr>, JoinServer),
    ca_sha256: [u8; 32],
    request: &Bytes,
    clock: &Clock,
) -> Result<(JoinServer, JoinAnswer), JoinError> {
    for addr in others {
        match relais_transport::join(*addr, ca_sha256, request.clone(), clock).await {
            Err(error @ JoinError::Unreachable { .. }) => {
                tracing::warn!("{error}; trying the host's next address")
            }
            answered => return answered.map(|answer| (JoinServer::Udp(*addr), answer)),
        }
    }
    relais_transport::join(last.clone(), ca_sha256, request.clone(), clock).await.map(|answer| (last.clone(), answer))
}

fn admitted(sent: Result<(JoinServer, JoinAnswer), JoinError>) -> Result<Admitted, Failure> {
    let (addr, JoinAnswer { answer, server, .. }) = sent.map_err(|error| match error {
        JoinError::Interrupted { .. } | JoinError::TimedOut(_) | JoinError::Busy(_) => {
            Failure::Undecided(error.to_string())
        }
        JoinError::Gateway(_, ref cause) if cause.is_passing() => Failure::Undecided(error.to_string()),
        JoinError::Unreachable { .. } | JoinError::Gateway(..) => Failure::Unreachable(error.to_string()),
        _ => Failure::Refused(error.to_string()),
    })?;
    match codec::decode(codec::FORMAT, &answer, JOIN_ANSWER_BYTES_MAX) {
        Ok(JoinReply::Admitted { node, certificate, ca, peers, .. }) => {
            Ok(Admitted { addr, server, node, certificate, ca, peers })
        }
        Ok(JoinReply::Unavailable(reason)) => Err(Failure::Undecided(reason)),
        Ok(JoinReply::Refused(reason)) => Err(Failure::Refused(format!("the cluster rejected this node: {reason}"))),
        // A node that is stopping answers with nothing.
        Err(_) if answer.is_empty() => Err(Failure::Undecided(format!("the node at {addr} is stopping; try again"))),
        Err(error) => Err(Failure::Unreadable(format!(
            "the cluster runs a different version, so its response can't be decoded ({error}); install the cluster's version \
             on this machine and try again"
        ))),
    }
}
