//! TLS 1.3 configuration for QUIC. Connections between nodes use mutual TLS. A joining node has no certificate yet; it
//! checks the server against the hash of the CA certificate in its join token.
//!
//! TLS can't require a client certificate for one protocol and not for the other. So the server accepts clients without
//! a certificate, and [`accept`](crate::accept) limits them to the join protocol after the handshake. Session
//! resumption is off: otherwise a session ticket could outlive its certificate.

use crate::identity::{Identity, has_issued, node_of_certificate, server_name, sha256};
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use relais_host::clock::Clock;
use relais_protocol::ids::{ClusterId, NodeId};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::time_provider::TimeProvider;
use rustls::{CertificateError, DigitallySignedStruct, RootCertStore, SignatureScheme};
use std::sync::Arc;
use std::time::Duration;

/// ALPN protocol between nodes.
pub(super) const ALPN_PEER: &[u8] = b"relais/1";
/// ALPN protocol of tunnels.
pub(super) const ALPN_TUNNEL: &[u8] = b"relais-tunnel/1";
/// ALPN protocol of [checks](crate::dial_check).
pub(super) const ALPN_CHECK: &[u8] = b"relais-check/1";
/// ALPN protocol of [death notices](crate::death_notice).
pub(super) const ALPN_DEATH: &[u8] = b"relais-death/1";
/// ALPN protocol for joining, without a client certificate.
pub(super) const ALPN_JOIN: &[u8] = b"relais-join/1";

/// The reasons why TLS can't be set up from an identity.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// rustls refused a certificate, key or setting.
    #[error(
        "the node's certificate or key is not usable: {0}; restore the data directory's `identity` subdirectory from a \
         backup, or join as a new node with an empty --data-dir"
    )]
    Rustls(#[from] rustls::Error),
    /// The CA certificate can't be used as a trust anchor.
    #[error("the CA certificate is not usable: {0}")]
    Verifier(#[from] rustls::server::VerifierBuilderError),
    /// The crypto provider lacks the cipher suite that QUIC needs for its first packets.
    #[error("the TLS library has no cipher suite for QUIC; this is a bug in this build of relais")]
    Suite,
}

pub(super) fn server(identity: &Identity, clock: &Clock) -> Result<QuicServerConfig, TlsError> {
    let provider = provider();
    let roots = Arc::new(roots(identity.trusted().map(|ca| ca.certificate()))?);
    let verifier =
        WebPkiClientVerifier::builder_with_provider(roots, provider.clone()).allow_unauthenticated().build()?;
    let mut config = rustls::ServerConfig::builder_with_details(provider, time(clock))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain(identity), identity.key.to_der())?;
    config.alpn_protocols = [ALPN_PEER, ALPN_JOIN, ALPN_TUNNEL, ALPN_CHECK, ALPN_DEATH].map(Vec::from).into();
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    QuicServerConfig::try_from(config).map_err(|_| TlsError::Suite)
}

pub(super) fn client(identity: &Identity, clock: &Clock, protocol: &[u8]) -> Result<QuicClientConfig, TlsError> {
    let mut config = rustls::ClientConfig::builder_with_details(provider(), time(clock))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_root_certificates(roots(identity.trusted().map(|ca| ca.certificate()))?)
        .with_client_auth_cert(chain(identity), identity.key.to_der())?;
    config.alpn_protocols = vec![protocol.to_vec()];
    config.resumption = rustls::client::Resumption::disabled();
    QuicClientConfig::try_from(config).map_err(|_| TlsError::Suite)
}

/// Like [`client`] for peers, but the server may be any node.
pub(super) fn seed_client(identity: &Identity, clock: &Clock) -> Result<QuicClientConfig, TlsError> {
    let provider = provider();
    let authority = Authority::Trusted(roots(identity.trusted().map(|ca| ca.certificate()))?);
    let mut config = rustls::ClientConfig::builder_with_details(provider.clone(), time(clock))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyNode { authority, provider }))
        .with_client_auth_cert(chain(identity), identity.key.to_der())?;
    config.alpn_protocols = vec![ALPN_PEER.to_vec()];
    config.resumption = rustls::client::Resumption::disabled();
    QuicClientConfig::try_from(config).map_err(|_| TlsError::Suite)
}

pub(super) fn join_client(ca_sha256: [u8; 32], clock: &Clock) -> Result<QuicClientConfig, TlsError> {
    let provider = provider();
    let verifier = Arc::new(AnyNode { authority: Authority::Pinned(ca_sha256), provider: provider.clone() });
    let mut config = rustls::ClientConfig::builder_with_details(provider, time(clock))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    config.alpn_protocols = vec![ALPN_JOIN.to_vec()];
    config.resumption = rustls::client::Resumption::disabled();
    QuicClientConfig::try_from(config).map_err(|_| TlsError::Suite)
}

/// Returns the cluster and the node that the peer's certificate was issued for. TLS has verified the certificate.
pub(super) fn peer_of(connection: &quinn::Connection) -> Option<(ClusterId, NodeId)> {
    node_of_certificate(chain_of(connection)?.first()?)
}

/// Returns the certificate chain that the peer sent.
pub(super) fn chain_of(connection: &quinn::Connection) -> Option<Vec<CertificateDer<'static>>> {
    connection.peer_identity()?.downcast().ok().map(|chain| *chain)
}

/// Returns the TLS server name of a node.
pub(super) fn name_of(cluster: ClusterId, node: NodeId) -> String {
    server_name(cluster, node)
}

pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

fn roots<'a>(cas: impl IntoIterator<Item = &'a CertificateDer<'static>>) -> Result<RootCertStore, rustls::Error> {
    let mut roots = RootCertStore::empty();
    for ca in cas {
        roots.add(ca.clone())?;
    }
    Ok(roots)
}

/// The node's certificate and those of all CAs that it knows. A joining node knows only the hash of one CA certificate,
/// so the server must send it.
fn chain(identity: &Identity) -> Vec<CertificateDer<'static>> {
    let cas = identity.trusted().map(|ca| ca.certificate().clone());
    std::iter::once(identity.certificate.0.clone()).chain(cas).chain(identity.old_ca.clone()).collect()
}

#[derive(Debug)]
struct TlsClock(Clock);

impl TimeProvider for TlsClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_millis(self.0.unix().0)))
    }
}

fn time(clock: &Clock) -> Arc<TlsClock> {
    Arc::new(TlsClock(clock.clone()))
}

/// Verifies a server whose node id is not known yet: the authority must have issued its certificate to a node.
#[derive(Debug)]
struct AnyNode {
    authority: Authority,
    provider: Arc<CryptoProvider>,
}

/// The CAs that a client trusts.
#[derive(Debug)]
enum Authority {
    /// For a joining node: the CA certificate with this hash, which the server must send.
    Pinned([u8; 32]),
    /// For a node of the cluster: the CAs of its identity.
    Trusted(RootCertStore),
}

impl Authority {
    fn roots(&self, server: &CertificateDer<'_>, sent: &[CertificateDer<'_>]) -> Result<RootCertStore, rustls::Error> {
        let hash = match self {
            Self::Trusted(roots) => return Ok(roots.clone()),
            Self::Pinned(hash) => hash,
        };

        let ca = sent.iter().find(|certificate| sha256(certificate) == *hash).ok_or(CertificateError::UnknownIssuer)?;
        if !has_issued(ca, server) {
            // The server knows the CA, but it uses another one by now.
            return Err(CertificateError::Revoked.into());
        }
        roots([&ca.clone().into_owned()])
    }
}

impl ServerCertVerifier for AnyNode {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let roots = self.authority.roots(end_entity, intermediates)?;
        let leaf = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        rustls::client::verify_server_cert_signed_by_trust_anchor(&leaf, &roots, &[], now, algorithms)?;
        // The same authority also signs the certificates of the HTTP API.
        node_of_certificate(end_entity).ok_or(CertificateError::NotValidForName)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General("only TLS 1.3 is supported".into()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
