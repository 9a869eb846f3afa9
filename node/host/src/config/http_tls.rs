//! Which certificate the HTTP API has.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

/// The certificate with which a node serves HTTPS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum HttpTls {
    /// One that the cluster's certificate authority has signed.
    #[default]
    Cluster,
    /// One of the user, in two PEM files.
    Files {
        /// The certificate, followed by those of its issuers.
        certificate: PathBuf,
        /// The private key.
        key: PathBuf,
    },
}

impl FromStr for HttpTls {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "cluster" {
            return Ok(Self::Cluster);
        }
        match text.split_once(',').map(|(certificate, key)| (certificate.trim(), key.trim())) {
            Some((certificate, key)) if !certificate.is_empty() && !key.is_empty() && !key.contains(',') => {
                Ok(Self::Files { certificate: certificate.into(), key: key.into() })
            }
            _ => Err("is neither `cluster` nor CERT,KEY (the paths of a PEM certificate and its PEM key)"),
        }
    }
}

impl fmt::Display for HttpTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("cluster"),
            Self::Files { certificate, key } => write!(f, "{},{}", certificate.display(), key.display()),
        }
    }
}
