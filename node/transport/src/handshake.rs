//! The handshake after TLS: both nodes exchange a hello and check that they belong to the same cluster.
//!
//! A hello is JSON, since every version must be able to read the hellos of every other version. Unknown fields are
//! ignored. All later messages use the protocol version that the hellos agree on.

use crate::inbound::{PeerInfo, VersionRange};
use crate::refusal::Refusal;
use crate::rpc::StreamKind;
use crate::rpc::frame::{HEADER_BYTES, header};
use crate::rpc::{FrameReceiver, FrameSender};
use bytes::{BufMut, BytesMut};
use quinn::Connection;
use relais_protocol::ids::{ClusterId, Incarnation, NodeId};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::time::Duration;

/// The time limit for TLS, and for the first message after it.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest hello, in bytes.
const HELLO_BYTES_MAX: usize = 8 * 1024;

/// The first message on a connection: a node's identity, versions and addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hello {
    pub(super) cluster: String,
    pub(super) node: NodeId,
    pub(super) name: String,
    pub(super) incarnation: Incarnation,
    pub(super) software: String,
    pub(super) versions: VersionRange,
    pub(super) advertise: Vec<SocketAddr>,
    #[serde(default)]
    pub(super) http: Option<String>,
    /// A random number for each process. It distinguishes two processes with the same identity.
    #[serde(default)]
    pub(super) run: u64,
    /// The number of connections that this process has dialled. Of two connections, the later one is kept.
    pub(super) dial: u64,
}

/// The reply of the node that was dialled.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum HelloReply {
    Hello(Hello),
    Refused { refusal: Refusal, reason: String },
}

/// The reason why a handshake failed. `reason` names both nodes if both are known.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub(super) struct HandshakeError {
    pub(super) refusal: Refusal,
    pub(super) reason: String,
}

impl HandshakeError {
    pub(super) fn other(reason: impl ToString) -> Self {
        Self { refusal: Refusal::Other, reason: reason.to_string() }
    }

    fn lost(connection: &Connection, what: impl ToString) -> Self {
        // In TLS 1.3 the client learns only now that the server has rejected its certificate.
        match connection.close_reason() {
            Some(error) => Self { refusal: Refusal::of(&error), reason: error.to_string() },
            None => Self::other(what),
        }
    }
}

impl Hello {
    pub(super) fn describe(&self) -> String {
        let VersionRange { min, max } = self.versions;
        format!(
            "node {} ({}, relais {}, protocol {min}-{max}, cluster {})",
            self.node, self.name, self.software, self.cluster
        )
    }

    /// Checks the peer's hello against this node's own and against the peer's certificate.
    ///
    /// # Errors
    /// If the nodes can't be connected. The text names both.
    pub(super) fn check(
        &self,
        peer: &Self,
        certified: (ClusterId, NodeId),
        remote: SocketAddr,
    ) -> Result<PeerInfo, HandshakeError> {
        let refuse = |refusal, why: &str| HandshakeError {
            refusal,
            reason: format!("{why}: {} and {}", self.describe(), peer.describe()),
        };
        if peer.cluster != self.cluster || certified.0.to_string() != self.cluster {
            return Err(refuse(Refusal::OtherCluster, "the nodes belong to different clusters"));
        }
        if peer.node != certified.1 {
            let why = format!(
                "the certificate was issued for node {}, but the peer sent a different node id \
                    in the handshake",
                certified.1
            );
            return Err(refuse(Refusal::OtherNode, &why));
        }
        if peer.node == self.node {
            return Err(refuse(
                Refusal::OtherNode,
                "two nodes have the same id, perhaps because a data directory was copied",
            ));
        }
        let Some(version) = self.versions.common(peer.versions) else {
            return Err(refuse(
                Refusal::Version,
                "the nodes have no protocol version in common; upgrade the older node",
            ));
        };
        Ok(PeerInfo {
            name: peer.name.clone(),
            incarnation: peer.incarnation,
            software: peer.software.clone(),
            versions: peer.versions,
            version,
            advertise: peer.advertise.clone(),
            http: peer.http.clone(),
            remote,
            loss: None,
        })
    }
}

/// Sends this node's hello on a connection that it dialled, and returns the peer's hello.
pub(super) async fn send_hello(connection: &Connection, own: &Hello) -> Result<Hello, HandshakeError> {
    let lost = |e: &dyn ToString| HandshakeError::lost(connection, e.to_string());
    let (mut send, recv) = connection.open_bi().await.map_err(|e| lost(&e))?;
    let mut bytes = BytesMut::new();
    bytes.put_slice(&[0, StreamKind::Hello as u8]);
    bytes.put_slice(&framed(own)?);
    send.write_all(&bytes).await.map_err(|e| lost(&e))?;
    let answer = FrameReceiver::limited(recv, HELLO_BYTES_MAX).next().await.map_err(|e| lost(&e))?;
    let answer = answer.ok_or_else(|| lost(&"the peer ended the stream during the handshake"))?;
    match serde_json::from_slice(&answer).map_err(HandshakeError::other)? {
        HelloReply::Hello(hello) => Ok(hello),
        HelloReply::Refused { refusal, reason } => Err(HandshakeError { refusal, reason }),
    }
}

/// Receives the hello of a node that dialled this one. Reply to it with [`reply`].
pub(super) async fn receive_hello(connection: &Connection) -> Result<(Hello, FrameSender), HandshakeError> {
    let lost = |e: &dyn ToString| HandshakeError::lost(connection, e.to_string());
    let (send, mut recv) = connection.accept_bi().await.map_err(|e| lost(&e))?;
    let mut first = [0; 2];
    recv.read_exact(&mut first).await.map_err(|e| lost(&e))?;
    if first != [0, StreamKind::Hello as u8] {
        return Err(HandshakeError::other("the first stream does not begin with a handshake message"));
    }
    let hello = FrameReceiver::limited(recv, HELLO_BYTES_MAX).next().await.map_err(|e| lost(&e))?;
    let hello = hello.ok_or_else(|| lost(&"the peer ended the stream during the handshake"))?;
    let hello = serde_json::from_slice(&hello).map_err(HandshakeError::other)?;
    Ok((hello, FrameSender::limited(send, HELLO_BYTES_MAX)))
}

/// Sends the reply. Returns when it is handed over to the connection.
pub(super) async fn reply(mut send: FrameSender, reply: &HelloReply) -> Result<(), HandshakeError> {
    let bytes = serde_json::to_vec(reply).map_err(HandshakeError::other)?;
    send.send(bytes.into()).await.map_err(HandshakeError::other)?;
    send.finish();
    if matches!(reply, HelloReply::Refused { .. }) {
        // The caller closes the connection next. The reason must arrive before that.
        send.closed().await;
    }
    Ok(())
}

fn framed(hello: &Hello) -> Result<BytesMut, HandshakeError> {
    let json = serde_json::to_vec(hello).map_err(HandshakeError::other)?;
    let mut bytes = BytesMut::with_capacity(HEADER_BYTES + json.len());
    bytes.put_slice(&header(json.len(), HELLO_BYTES_MAX).map_err(HandshakeError::other)?);
    bytes.put_slice(&json);
    Ok(bytes)
}
