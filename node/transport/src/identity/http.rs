//! The certificate and the key of a node's HTTP API, in `http.pem` and `http-key.pem`.
//!
//! The key stays the same, and `http.pem` is replaced atomically. So a program that reads both files always gets a pair
//! that matches.

use super::ca::{certificate_pem, names_of_certificate};
use super::{ClusterCa, IdentityError, NodeKey, Validity, read, write};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::collections::BTreeSet;
use std::path::Path;

const CERTIFICATE: &str = "http.pem";
const KEY: &str = "http-key.pem";

/// The certificate of a node's HTTP API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpCert {
    /// The certificate (DER).
    pub certificate: CertificateDer<'static>,
    /// When it is valid.
    pub validity: Validity,
    /// The DNS names and IP addresses that it was issued for.
    pub names: BTreeSet<String>,
}

impl HttpCert {
    fn of(certificate: CertificateDer<'static>) -> Option<Self> {
        let (validity, names) = (Validity::of(&certificate)?, names_of_certificate(&certificate));
        Some(Self { certificate, validity, names })
    }

    /// Reads the certificate from the identity folder. Returns `None` if there is none that can be used.
    #[must_use]
    pub fn load(folder: &Path) -> Option<Self> {
        let key = NodeKey::from_pem(&read(folder, KEY).ok()?).ok()?;
        let certificate = CertificateDer::from_pem_slice(read(folder, CERTIFICATE).ok()?.as_bytes()).ok()?;
        Self::of(certificate).filter(|own| key.belongs_to(&own.certificate))
    }

    /// Returns a certificate signing request (DER) for these DNS names and IP addresses, and for the key in the
    /// identity folder. The first call creates the key.
    ///
    /// # Errors
    /// If the key can't be created, read or written.
    pub fn request(folder: &Path, names: &BTreeSet<String>) -> Result<Vec<u8>, IdentityError> {
        let key = match read(folder, KEY).and_then(|pem| NodeKey::from_pem(&pem)) {
            Ok(key) => key,
            // A damaged key is replaced: nothing else depends on it.
            Err(_) => {
                let key = NodeKey::generate()?;
                write(folder, KEY, &key.to_pem())?;
                key
            }
        };
        key.signing_request_for(names.iter().cloned().collect())
    }

    /// Writes a certificate to the identity folder, followed by that of the CA that has issued it.
    ///
    /// # Errors
    /// If the certificate is not for the key in the folder, or can't be written.
    pub fn save(folder: &Path, certificate: CertificateDer<'static>, ca: &ClusterCa) -> Result<Self, IdentityError> {
        let key = NodeKey::from_pem(&read(folder, KEY)?)?;
        let own = Self::of(certificate).filter(|own| key.belongs_to(&own.certificate));
        let own = own.ok_or(IdentityError::Mismatch("the HTTP API's key"))?;
        write(folder, CERTIFICATE, &(certificate_pem(&own.certificate) + &ca.certificate_pem()))?;
        Ok(own)
    }
}
