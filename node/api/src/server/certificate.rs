//! The certificate with which the node serves HTTPS. It is read again when its files change.

use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long the files are taken to be unchanged.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The files of a certificate, both PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The certificate, followed by those of its issuers.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

/// The newest usable certificate of two files.
pub(crate) struct Certificate {
    files: CertificateFiles,
    current: Mutex<Current>,
}

#[derive(Default)]
struct Current {
    config: Option<Arc<ServerConfig>>,
    /// The versions of the files from which `config` was made.
    versions: Option<[FileVersion; 2]>,
    checked_at: Option<Instant>,
    /// Why the files could not be used the last time. Each reason is logged once.
    problem: Option<String>,
}

/// Inode, size and time of the last change. A new version of a file differs in at least one of them.
type FileVersion = (u64, u64, i64, i64);

impl CertificateFiles {
    /// Reads the files.
    ///
    /// # Errors
    /// If they can't be read, or don't belong together. The text names the cause and the next step.
    pub fn load(&self) -> Result<ServerConfig, String> {
        let Self { certificate, key } = self;
        let unreadable = |file: &Path, error: &dyn std::fmt::Display| {
            format!("can't use {}: {error}; it must be a PEM file that the node's user can read", file.display())
        };
        let chain = CertificateDer::pem_file_iter(certificate).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let chain = chain.map_err(|error| unreadable(certificate, &error))?;
        if chain.is_empty() {
            return Err(unreadable(certificate, &"it contains no certificate"));
        }
        let private = PrivateKeyDer::from_pem_file(key).map_err(|error| unreadable(key, &error))?;
        let mismatch = |error: rustls::Error| {
            let (certificate, key) = (certificate.display(), key.display());
            format!("can't use {certificate} with {key}: {error}; the key must match the first certificate")
        };
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let builder = builder.map_err(mismatch)?.with_no_client_auth();
        let mut config = builder.with_single_cert(chain, private).map_err(mismatch)?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(config)
    }

    fn versions(&self) -> io::Result<[FileVersion; 2]> {
        let version = |file: &Path| {
            let found = fs::metadata(file)?;
            Ok::<_, io::Error>((found.ino(), found.size(), found.mtime(), found.mtime_nsec()))
        };
        Ok([version(&self.certificate)?, version(&self.key)?])
    }
}

impl Certificate {
    pub(crate) fn new(files: CertificateFiles) -> Self {
        Self { files, current: Mutex::default() }
    }

    /// Returns the configuration for the next TLS connection, or `None` while there has been no usable certificate. If
    /// new files can't be used, the old certificate stays.
    pub(crate) fn current(&self) -> Option<Arc<ServerConfig>> {
        let mut current = self.current.lock();
        let now = Instant::now();
        if current.checked_at.is_none_or(|at| now.duration_since(at) >= CHECK_INTERVAL) {
            current.checked_at = Some(now);
            // Read before the content: if the files change in between, the next check notices it.
            let versions = self.files.versions().ok();
            if versions.is_none() || versions != current.versions {
                self.read_into(&mut current, versions);
            }
        }
        current.config.clone()
    }

    fn read_into(&self, current: &mut Current, versions: Option<[FileVersion; 2]>) {
        match self.files.load() {
            Ok(config) => {
                tracing::info!(file = %self.files.certificate.display(), "now using this certificate for HTTPS");
                *current =
                    Current { config: Some(Arc::new(config)), versions, checked_at: current.checked_at, problem: None };
            }
            Err(problem) if current.problem.as_ref() != Some(&problem) => {
                let meanwhile = match current.config {
                    Some(_) => "HTTPS continues to use the previous certificate",
                    None => "until this is fixed, the node serves only plain HTTP",
                };
                tracing::warn!("{problem}; {meanwhile}");
                current.problem = Some(problem);
            }
            Err(_) => {}
        }
    }
}
