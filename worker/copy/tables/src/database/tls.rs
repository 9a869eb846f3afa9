//! The TLS settings for PostgreSQL and SQL Server. The client of MySQL makes its own.

use super::network::authorities;
use relais_formats::{DatabaseServer, Tls};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;
use x509_parser::x509::X509Version;

pub(super) fn config(server: &DatabaseServer) -> crate::Result<ClientConfig> {
    // PostgreSQL can bind the login to the certificate, so the server must prove that it has the key.
    config_with(server, Proof::Required, rustls::DEFAULT_VERSIONS)
}

/// The handshake in the prelogin is defined only up to TLS 1.2.
pub(super) fn config_for_mssql(server: &DatabaseServer) -> crate::Result<ClientConfig> {
    // An old server makes itself a key of 1,024 bits, which rustls refuses. Where any certificate passes, its key proves nothing.
    config_with(server, Proof::Waived, &[&rustls::version::TLS12])
}

/// Whether a server with `tls=unverified` must sign the handshake with the key of its certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Proof {
    Required,
    Waived,
}

fn config_with(
    server: &DatabaseServer,
    proof: Proof,
    versions: &[&'static rustls::SupportedProtocolVersion],
) -> crate::Result<ClientConfig> {
    let mut roots = RootCertStore::empty();
    if server.tls == Tls::Verify {
        roots.add_parsable_certificates(authorities(server)?);
    }
    let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_protocol_versions(versions)
        .expect("AWS-LC supports TLS 1.2 and 1.3");
    let mut config = builder.with_root_certificates(roots).with_no_client_auth();
    if server.tls == Tls::Unverified {
        let verifier = AnyCertificate { algorithms: config.crypto_provider().signature_verification_algorithms, proof };
        config.dangerous().set_certificate_verifier(Arc::new(verifier));
    }
    Ok(config)
}

#[derive(Debug)]
struct AnyCertificate {
    algorithms: WebPkiSupportedAlgorithms,
    proof: Proof,
}

impl AnyCertificate {
    /// Checks a signature with the key in a certificate of version 1, which rustls does not read. Returns `None` for
    /// other certificates.
    fn verify_version_1(
        &self,
        message: &[u8],
        certificate: &CertificateDer,
        signed: &DigitallySignedStruct,
    ) -> Option<Result<HandshakeSignatureValid, Error>> {
        let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
        (certificate.version() == X509Version::V1).then(|| {
            let key = &certificate.public_key().subject_public_key.data;
            let of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
            let mut algorithms = of_scheme.flat_map(|(_, algorithms)| algorithms.iter());
            let is_valid =
                algorithms.any(|algorithm| algorithm.verify_signature(key, message, signed.signature()).is_ok());
            is_valid.then(HandshakeSignatureValid::assertion).ok_or(CertificateError::BadSignature.into())
        })
    }
}

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer,
        _: &[CertificateDer],
        _: &ServerName,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.proof == Proof::Waived {
            return Ok(HandshakeSignatureValid::assertion());
        }
        self.verify_version_1(message, certificate, signature)
            .unwrap_or_else(|| verify_tls12_signature(message, certificate, signature, &self.algorithms))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_version_1(message, certificate, signature)
            .unwrap_or_else(|| verify_tls13_signature(message, certificate, signature, &self.algorithms))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = self.algorithms.supported_schemes();
        // SQL Server up to 2016 signs its own certificate with SHA-1, and Windows hangs up unless the client offers that.
        schemes.extend((self.proof == Proof::Waived).then_some(SignatureScheme::RSA_PKCS1_SHA1));
        schemes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sha_1_is_offered_only_where_no_signature_is_checked() {
        let algorithms = default_provider().signature_verification_algorithms;
        let offers_sha_1 = |proof| {
            AnyCertificate { algorithms, proof }.supported_verify_schemes().contains(&SignatureScheme::RSA_PKCS1_SHA1)
        };
        assert!(offers_sha_1(Proof::Waived));
        assert!(!offers_sha_1(Proof::Required));
    }
}
