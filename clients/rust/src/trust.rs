//! Which servers the client trusts when it uses HTTPS.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::{Certificate, ClientBuilder};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{CertificateError, RootCertStore};
use std::error::Error;
use std::io;

/// The bytes in a line of PEM text, which make 64 characters.
const PEM_LINE_BYTES: usize = 48;

/// The servers that the client trusts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trust {
    /// Those with a certificate of a public authority, or of one in this machine's store.
    Machine,
    /// Only those with a certificate of this authority.
    Authority(Authority),
    /// All. Requests to them must have no secret, unless they stay on this machine.
    Anyone,
}

/// A certificate authority. While it is being replaced, a cluster has several certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authority(Vec<CertificateDer<'static>>);

impl Trust {
    /// Makes a client verify the certificates of servers accordingly.
    pub(crate) fn apply(&self, client: ClientBuilder) -> ClientBuilder {
        match self {
            Self::Machine => client.tls_certs_only(machine_authorities()),
            Self::Authority(authority) => {
                client.tls_certs_only(authority.0.iter().filter_map(|der| Certificate::from_der(der).ok()))
            }
            Self::Anyone => client.tls_danger_accept_invalid_certs(true),
        }
    }
}

impl Authority {
    /// Parses PEM text.
    ///
    /// # Errors
    /// If it contains no certificate, or an invalid one.
    pub fn parse(pem: &str) -> Result<Self, String> {
        let certificates = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>();
        let certificates = certificates.map_err(|error| error.to_string())?;
        if certificates.is_empty() {
            return Err("it contains no PEM certificate".to_owned());
        }
        Ok(Self(certificates))
    }

    /// Returns the certificates as PEM text.
    pub fn pem(&self) -> String {
        let block = |der: &CertificateDer<'_>| {
            let mut text = "-----BEGIN CERTIFICATE-----\n".to_owned();
            for line in der.chunks(PEM_LINE_BYTES) {
                text += &format!("{}\n", STANDARD.encode(line));
            }
            text + "-----END CERTIFICATE-----\n"
        };
        self.0.iter().map(block).collect()
    }

    /// Returns the SHA-256 hash of each certificate, in the format of `openssl x509 -fingerprint -sha256`.
    pub fn fingerprints(&self) -> Vec<String> {
        self.0.iter().map(|der| fingerprint(der)).collect()
    }

    /// Returns only the certificate with this fingerprint, written with or without colons.
    pub fn only(&self, wanted: &str) -> Option<Self> {
        let plain = |text: &str| text.replace([':', ' '], "").to_ascii_uppercase();
        let found = self.0.iter().find(|der| plain(&fingerprint(der)) == plain(wanted));
        found.map(|der| Self(vec![der.clone()]))
    }
}

/// Returns the bundled CAs and those in this machine's store. One that rustls refuses would make the whole client fail.
fn machine_authorities() -> impl Iterator<Item = Certificate> {
    let stored = rustls_native_certs::load_native_certs().certs.into_iter();
    let bundled = webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter().cloned();
    bundled
        .chain(stored)
        .filter(|der| RootCertStore::empty().add(der.clone()).is_ok())
        .filter_map(|der| Certificate::from_der(&der).ok())
}

/// Returns whether a request has failed because the server's authority is not trusted.
pub(crate) fn is_unknown_authority(error: &(dyn Error + 'static)) -> bool {
    // An IO error does not name the error inside it as its source.
    let inside = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
    match error.downcast_ref() {
        // The signature is wrong if an authority was made again with the same name.
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)) => {
            true
        }
        _ => inside
            .map_or_else(|| error.source().is_some_and(is_unknown_authority), |inside| is_unknown_authority(inside)),
    }
}

fn fingerprint(der: &[u8]) -> String {
    let hash = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, der);
    hash.as_ref().iter().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>().join(":")
}
