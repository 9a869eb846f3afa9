//! The parts that the clients of the database servers share.

use crate::error::{Error, Result};
use relais_formats::DatabaseServer;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

/// Runs an async client on the thread of its caller, so that no row has to change threads.
pub(super) struct Driver(Option<Runtime>);

impl Driver {
    pub(super) fn new() -> Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build();
        Ok(Self(Some(runtime.map_err(|error| Error::of_network(&error.to_string()))?)))
    }

    pub(super) fn run<T>(&self, work: impl Future<Output = T>) -> T {
        self.0.as_ref().expect("only `drop` takes the runtime").block_on(work)
    }

    pub(super) fn within<T>(&self, time: Duration, work: impl Future<Output = T>) -> Result<T> {
        self.run(async { tokio::time::timeout(time, work).await })
            .map_err(|_| Error::of_network(&format!("the server didn't respond within {time:?}")))
    }
}

impl Drop for Driver {
    /// A runtime that waits for its end would panic in async code.
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Returns the certificate authorities of the connection, or else those of the machine.
pub(super) fn authorities(server: &DatabaseServer) -> Result<Vec<CertificateDer<'static>>> {
    let mut all = match &server.ca {
        Some(pem) => CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(std::result::Result::ok).collect(),
        None => rustls_native_certs::load_native_certs().certs,
    };
    all.retain(|certificate| RootCertStore::empty().add(certificate.clone()).is_ok());
    if all.is_empty() {
        return Err(Error::Fatal(
            "no valid CA certificate was found; set `ca` to the server's CA certificate".to_owned(),
        ));
    }
    Ok(all)
}
