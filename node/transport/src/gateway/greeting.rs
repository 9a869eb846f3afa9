//! The first two messages in a WebSocket: the gateway sends a challenge, and a node that has joined signs it.
//!
//! A load balancer ends the outer TLS, so the gateway can't see a client certificate there. Both messages are JSON, so that all
//! versions read them.

use crate::identity::{Identity, Validity, node_of_certificate};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1, ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, UnparsedPublicKey};
use futures::{SinkExt, StreamExt};
use relais_protocol::ids::NodeId;
use relais_protocol::time::UnixMs;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_websockets::{Message, WebSocketStream};

#[derive(Serialize, Deserialize)]
pub(super) struct Challenge {
    pub(super) gateway: NodeId,
    nonce: [u8; 16],
}

/// The answer to a challenge. A machine that has no certificate yet sends `null`.
#[derive(Serialize, Deserialize)]
pub(super) struct Proof {
    certificate: Vec<u8>,
    signature: Vec<u8>,
}

impl Challenge {
    pub(super) fn new(gateway: NodeId) -> Self {
        Self { gateway, nonce: relais_host::entropy::random_u128().to_be_bytes() }
    }

    /// The key also signs TLS handshakes and certificate requests, none of which begins like this.
    fn signed_bytes(&self) -> Vec<u8> {
        [b"relais gateway ".as_slice(), &self.nonce].concat()
    }

    pub(super) fn sign(&self, identity: &Identity) -> io::Result<Proof> {
        let random = SystemRandom::new();
        let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, identity.key.to_der().secret_der())
            .map_err(|error| io::Error::other(format!("this node's key is not usable: {error}")))?;
        let signature = key.sign(&random, &self.signed_bytes()).map_err(|_| io::Error::other("signing failed"))?;

        Ok(Proof { certificate: identity.certificate.0.to_vec(), signature: signature.as_ref().to_vec() })
    }

    /// Returns the node that has signed this challenge, if it has a valid certificate of the cluster of `own`.
    pub(super) fn signer(&self, proof: &Proof, own: &Identity, now: UnixMs) -> Option<NodeId> {
        let (cluster, node) = node_of_certificate(&proof.certificate)?;
        let is_of_cluster = cluster == own.cluster && own.trusted().any(|ca| ca.has_issued(&proof.certificate));
        let is_current = Validity::of(&proof.certificate)?.includes(now);

        let (_, certificate) = x509_parser::parse_x509_certificate(&proof.certificate).ok()?;
        let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, &certificate.public_key().subject_public_key.data);
        let has_signed = key.verify(&self.signed_bytes(), &proof.signature).is_ok();

        (is_of_cluster && is_current && has_signed).then_some(node)
    }
}

pub(super) async fn send(
    websocket: &mut WebSocketStream<impl AsyncRead + AsyncWrite + Unpin>,
    value: &impl Serialize,
) -> io::Result<()> {
    websocket.send(Message::text(serde_json::to_string(value)?)).await.map_err(io::Error::other)
}

pub(super) async fn receive<T: DeserializeOwned>(
    websocket: &mut WebSocketStream<impl AsyncRead + AsyncWrite + Unpin>,
) -> io::Result<T> {
    while let Some(message) = websocket.next().await {
        // A proxy may send pings of its own.
        if let Some(text) = message.map_err(io::Error::other)?.as_text() {
            return Ok(serde_json::from_str(text)?);
        }
    }
    Err(io::Error::other("the connection was closed"))
}
