//! The outer TLS of a WebSocket. The server is a node, a load balancer, or a company's proxy that intercepts TLS.

use crate::identity::{has_issued, sha256};
use crate::tls::{TlsError, provider};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;

/// Trusts the public authorities, those in this machine's store, and the cluster's, which have these hashes. Blocks.
pub(super) fn client_config(cluster_cas: Vec<[u8; 32]>) -> Result<ClientConfig, TlsError> {
    let stored = rustls_native_certs::load_native_certs();
    for error in &stored.errors {
        tracing::warn!(%error, "failed to read some of this machine's CA certificates");
    }
    let mut roots = RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() };
    roots.add_parsable_certificates(stored.certs);

    let machine = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build()?;
    Ok(ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier { cluster_cas, machine }))
        .with_no_client_auth())
}

#[derive(Debug)]
struct Verifier {
    cluster_cas: Vec<[u8; 32]>,
    machine: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        server: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // Any node will do, since it need not know the name of a load balancer that passes TLS on. QUIC checks it again.
        let is_node = intermediates.iter().any(|ca| self.cluster_cas.contains(&sha256(ca)) && has_issued(ca, server));
        if is_node {
            return Ok(ServerCertVerified::assertion());
        }
        self.machine.verify_server_cert(server, intermediates, name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.machine.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.machine.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.machine.supported_verify_schemes()
    }
}
