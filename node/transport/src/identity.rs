//! The identity of a node: the cluster's certificate authority, the node's key and certificate, and the tokens that
//! admit nodes and API clients.
//!
//! The first node of a cluster creates the [`ClusterCa`]. A joining node creates a [`NodeKey`] and sends a certificate
//! signing request. Its certificate contains its node id and its cluster id, and nothing else from the request. Every
//! voter has the CA key, so each of them can admit nodes.
//!
//! While one CA replaces another, nodes trust both.
//!
//! This module does no network IO.

mod ca;
mod http;
mod token;

pub(crate) use ca::has_issued;
pub(crate) use ca::is_worker_only;
pub use ca::{ClusterCa, NodeCert, NodeKey, Validity, is_reserved, node_of_certificate, public_key_of, server_name};
pub use http::HttpCert;
pub use token::{ApiToken, JoinToken, SecretHash, TokenError};

use relais_host::data_dir::write_atomically;
use relais_protocol::ids::{ClusterId, NodeId};
use relais_protocol::time::UnixMs;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

// The files of the identity folder. All have mode 0600 and are replaced atomically. Only voters have the CA key. While
// one CA replaces another, both files of the CA have two entries.
const CA: &str = "ca.pem";
const CA_KEY: &str = "ca-key.pem";
const NODE: &str = "node.pem";
const NODE_KEY: &str = "node-key.pem";
/// All files of the cluster's authority. Backups have them.
const AUTHORITY: [&str; 2] = [CA, CA_KEY];
/// The validity of the certificate of a restored cluster's first node, in days.
const RESTORED_CERTIFICATE_DAYS: u32 = 3_650;

/// A node's complete identity. The key matches the certificate, and the certificate names the node.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The cluster that the certificate was issued for.
    pub cluster: ClusterId,
    /// The node that the certificate was issued for.
    pub node: NodeId,
    /// The CA that issues the cluster's certificates. Voters also have its key.
    pub ca: Arc<ClusterCa>,
    /// Another CA that the node trusts, while one replaces the other.
    pub other_ca: Option<Arc<ClusterCa>>,
    /// The certificate of the CA that was replaced last. The node does not trust it, but shows it to joining nodes: so
    /// they learn that their join token is out of date. It is not saved.
    pub old_ca: Option<CertificateDer<'static>>,
    /// The node's certificate.
    pub certificate: NodeCert,
    /// The node's key.
    pub key: Arc<NodeKey>,
}

impl Identity {
    /// Combines certificates and key into an identity.
    ///
    /// # Errors
    /// If the key does not match the certificate, or the certificate names no node.
    pub fn new(ca: ClusterCa, certificate: NodeCert, key: NodeKey) -> Result<Self, IdentityError> {
        if !key.belongs_to(&certificate.0) {
            return Err(IdentityError::Mismatch("the node key"));
        }
        let (cluster, node) = node_of_certificate(&certificate.0).ok_or_else(|| {
            IdentityError::unreadable("the node certificate", "it does not contain the name of a relais node")
        })?;
        let (ca, key) = (Arc::new(ca), Arc::new(key));
        Ok(Self { cluster, node, ca, other_ca: None, old_ca: None, certificate, key })
    }

    /// Returns whether `folder` contains an identity.
    #[must_use]
    pub fn exists(folder: &Path) -> bool {
        folder.join(NODE).exists()
    }

    /// Reads the identity from `folder`.
    ///
    /// # Errors
    /// If a file is missing or can't be parsed, or the node's key does not match its certificate.
    pub fn load(folder: &Path) -> Result<Self, IdentityError> {
        let ca_keys = match read(folder, CA_KEY) {
            Err(IdentityError::File { source, .. }) if source.kind() == io::ErrorKind::NotFound => String::new(),
            read => read?,
        };
        let (ca, other_ca) = ClusterCa::both_from_pem(&read(folder, CA)?, &ca_keys)?;
        let certificate = NodeCert::from_pem(&read(folder, NODE)?)?;
        let key = NodeKey::from_pem(&read(folder, NODE_KEY)?)?;
        Ok(Self { other_ca: other_ca.map(Arc::new), ..Self::new(ca, certificate, key)? })
    }

    /// Writes the identity to `folder`. `node.pem` is written last: if the process crashes, the folder contains a
    /// complete identity or none.
    ///
    /// # Errors
    /// If a file can't be written.
    pub fn save(&self, folder: &Path) -> Result<(), IdentityError> {
        write(folder, NODE_KEY, &self.key.to_pem())?;
        write(folder, CA, &self.ca_pem())?;
        match self.ca_keys_pem() {
            keys if keys.is_empty() => remove(folder, CA_KEY)?,
            keys => write(folder, CA_KEY, &keys)?,
        }
        write(folder, NODE, &self.certificate.to_pem())
    }

    /// Creates the identity of the first node of a restored cluster, with the authority of the old cluster. `authority`
    /// has the files that [`authority_files`] returned, perhaps in another version. Saves everything in `folder`.
    ///
    /// # Errors
    /// If the authority is not complete, or a file can't be written.
    pub fn restore(
        folder: &Path,
        authority: &BTreeMap<String, String>,
        (cluster, node): (ClusterId, NodeId),
        now: UnixMs,
    ) -> Result<Self, IdentityError> {
        for (name, text) in authority {
            // Files that this version does not know are for a later one.
            if name.starts_with('.') || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b)) {
                return Err(IdentityError::unreadable("the CA files", format!("`{name}` is not a valid file name")));
            }
            write(folder, name, text)?;
        }
        let (Some(certificates), Some(keys)) = (authority.get(CA), authority.get(CA_KEY)) else {
            return Err(IdentityError::NoCaKey);
        };
        let (ca, other_ca) = ClusterCa::both_from_pem(certificates, keys)?;
        let key = NodeKey::generate()?;
        let certificate = ca.admit_own(cluster, node, &key, now, RESTORED_CERTIFICATE_DAYS)?;
        let identity = Self { other_ca: other_ca.map(Arc::new), ..Self::new(ca, certificate, key)? };
        identity.save(folder)?;
        Ok(identity)
    }

    /// Returns the CAs that the node trusts. The first one issues certificates.
    pub fn trusted(&self) -> impl Iterator<Item = &Arc<ClusterCa>> {
        std::iter::once(&self.ca).chain(&self.other_ca)
    }

    /// Returns the CA that has issued the node's certificate.
    #[must_use]
    pub fn issuer(&self) -> &Arc<ClusterCa> {
        self.trusted().find(|ca| ca.has_issued(&self.certificate.0)).unwrap_or(&self.ca)
    }

    /// Returns the certificates of the trusted CAs (PEM). The first one issues certificates.
    #[must_use]
    pub fn ca_pem(&self) -> String {
        self.trusted().map(|ca| ca.certificate_pem()).collect()
    }

    /// Returns the keys of the trusted CAs that this node has (PEM). They may only go into a voter's own key file, or to
    /// a new voter over mutual TLS.
    #[must_use]
    pub fn ca_keys_pem(&self) -> String {
        self.trusted().filter_map(|ca| ca.key_pem()).collect()
    }

    /// Returns the identity with these trusted CAs (PEM) in place of its own. It keeps the CA keys that it has, and takes
    /// those in `keys_pem`.
    ///
    /// # Errors
    /// If a certificate or key can't be parsed.
    pub fn with_cas(&self, certificates_pem: &str, keys_pem: &str) -> Result<Self, IdentityError> {
        let (ca, other_ca) = ClusterCa::both_from_pem(certificates_pem, &(self.ca_keys_pem() + keys_pem))?;
        Ok(Self { ca: Arc::new(ca), other_ca: other_ca.map(Arc::new), ..self.clone() })
    }

    /// Returns the identity with a CA that was replaced (PEM), see [`Identity::old_ca`].
    ///
    /// # Errors
    /// If the certificate can't be parsed.
    pub fn with_old_ca(&self, certificate_pem: Option<&str>) -> Result<Self, IdentityError> {
        let old_ca = certificate_pem.map(|pem| CertificateDer::from_pem_slice(pem.as_bytes())).transpose();
        let old_ca = old_ca.map_err(|e| IdentityError::unreadable("the CA certificate", e))?;
        Ok(Self { old_ca, ..self.clone() })
    }

    /// Returns the identity with a new certificate of the node.
    ///
    /// # Errors
    /// If the certificate has another key, names another node, or was not issued by a trusted CA.
    pub fn with_certificate(&self, certificate: NodeCert) -> Result<Self, IdentityError> {
        let is_own = self.key.belongs_to(&certificate.0)
            && node_of_certificate(&certificate.0) == Some((self.cluster, self.node))
            && self.trusted().any(|ca| ca.has_issued(&certificate.0));
        if is_own { Ok(Self { certificate, ..self.clone() }) } else { Err(IdentityError::Mismatch("the node key")) }
    }
}

/// Returns all files of the cluster's authority, by name. With them, [`Identity::restore`] continues it.
///
/// # Errors
/// If this node does not have all of them, or one can't be read.
pub fn authority_files(folder: &Path) -> Result<BTreeMap<String, String>, IdentityError> {
    AUTHORITY.iter().map(|name| Ok(((*name).to_owned(), read(folder, name)?))).collect()
}

fn read(folder: &Path, name: &str) -> Result<String, IdentityError> {
    let file = folder.join(name);
    std::fs::read_to_string(&file).map_err(|source| IdentityError::File { doing: "read", file, source })
}

fn write(folder: &Path, name: &str, text: &str) -> Result<(), IdentityError> {
    let file = folder.join(name);
    write_atomically(&file, text.as_bytes(), 0o600).map_err(|source| IdentityError::File {
        doing: "write",
        file,
        source,
    })
}

fn remove(folder: &Path, name: &str) -> Result<(), IdentityError> {
    let file = folder.join(name);
    match std::fs::remove_file(&file) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(IdentityError::File { doing: "remove", file, source })
        }
        _ => Ok(()),
    }
}

/// The reasons why an identity can't be created, read or stored.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The operating system returned no random numbers.
    #[error(transparent)]
    Randomness(#[from] relais_host::entropy::EntropyUnavailable),
    /// A certificate or a key could not be created.
    #[error("can't create a certificate: {0}")]
    Make(rcgen::Error),
    /// A certificate, key or signing request could not be parsed.
    #[error("can't read {what}: {reason}")]
    Unreadable {
        /// The kind of object.
        what: &'static str,
        /// The parser's error.
        reason: String,
    },
    /// The key does not match the certificate.
    #[error("{0} does not match its certificate")]
    Mismatch(&'static str),
    /// This node has the CA certificate, but not the CA key.
    #[error("this node does not have the cluster's CA key; send the request to a voter")]
    NoCaKey,
    /// A file of the identity folder is missing, or can't be read or written.
    #[error("can't {doing} {}: {source}", file.display())]
    File {
        /// The operation.
        doing: &'static str,
        /// The file.
        file: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
}

impl IdentityError {
    fn unreadable(what: &'static str, reason: impl std::fmt::Display) -> Self {
        Self::Unreadable { what, reason: reason.to_string() }
    }
}

/// Returns the SHA-256 hash of `bytes`.
#[must_use]
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, bytes);
    let mut out = [0; 32];
    out.copy_from_slice(digest.as_ref());
    out
}

#[cfg(test)]
mod tests;
