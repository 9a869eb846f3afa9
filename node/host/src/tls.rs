//! The cryptography behind a node's TLS and QUIC connections.

use rustls::crypto::CryptoProvider;

/// Returns the algorithms from `ring`, which Relais also uses for its certificates, secrets and backups.
#[must_use]
#[expect(deprecated, reason = "rustls deprecates ring for its lack of post-quantum key exchange")]
pub fn crypto_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
