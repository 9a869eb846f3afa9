//! The cryptography behind a node's TLS and QUIC connections.

use rustls::crypto::CryptoProvider;

/// Returns the algorithms from AWS-LC, which Relais also uses for its certificates, secrets and backups.
#[must_use]
pub fn crypto_provider() -> CryptoProvider {
    rustls::crypto::aws_lc_rs::default_provider()
}
