//! The client that sends the HTTP requests of `http` jobs, webhooks and alerts.
//!
//! It trusts the built-in certificate authorities and those of the machine: its certificate store, or the files that
//! `SSL_CERT_FILE` and `SSL_CERT_DIR` name. Those are read again while there are requests, so that a new authority
//! needs no restart.

use relais_protocol::time::UnixMs;
use reqwest::header::{AsHeaderName, HeaderMap, RETRY_AFTER};
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, Url};
use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, RootCertStore};
use rustls_native_certs::CertificateResult;
use std::error::Error;
use std::io;
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::Mutex;
use tokio::time::Instant;
use webpki_root_certs::TLS_SERVER_ROOT_CERTS;

/// How long it may take to connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the certificate authorities of the machine are used before they are read again.
const AUTHORITIES_KEPT: Duration = Duration::from_secs(5);

/// An HTTP client that follows the changes of the machine's certificate store. It follows no redirects. Install a default
/// rustls crypto provider before its first request.
pub struct HttpClient {
    timeout: Option<Duration>,
    current: Mutex<Option<Current>>,
}

struct Current {
    client: Client,
    authorities: Vec<CertificateDer<'static>>,
    read_at: Instant,
}

impl HttpClient {
    /// Creates the client. `timeout` limits the time from a request to the end of its answer.
    #[must_use]
    pub fn new(timeout: Option<Duration>) -> Self {
        Self { timeout, current: Mutex::new(None) }
    }

    /// Returns the client for the next request. It is made for the first request, so that nodes without any don't need
    /// the memory.
    ///
    /// # Errors
    /// If no client can be made, for example without a crypto provider.
    pub async fn get(&self) -> Result<Client, reqwest::Error> {
        let mut current = self.current.lock().await;
        if let Some(current) = &*current
            && current.read_at.elapsed() < AUTHORITIES_KEPT
        {
            return Ok(current.client.clone());
        }
        let read = tokio::task::spawn_blocking(rustls_native_certs::load_native_certs).await.unwrap_or_default();
        let read_at = Instant::now();
        if let Some(current) = &mut *current
            && current.authorities == read.certs
        {
            current.read_at = read_at;
            return Ok(current.client.clone());
        }
        let client = self.build(&read)?;
        Ok(current.insert(Current { client, authorities: read.certs, read_at }).client.clone())
    }

    fn build(&self, read: &CertificateResult) -> Result<Client, reqwest::Error> {
        for error in &read.errors {
            tracing::warn!(%error, "failed to read some of this machine's CA certificates");
        }
        let mut builder = Client::builder()
            .connect_timeout(CONNECT_TIMEOUT)
            .redirect(Policy::none())
            .user_agent(concat!("relais/", env!("CARGO_PKG_VERSION")));
        if let Some(timeout) = self.timeout {
            builder = builder.timeout(timeout);
        }
        // The bundled roots keep HTTPS working on a machine that has no CA store.
        let roots = usable(TLS_SERVER_ROOT_CERTS).chain(usable(&read.certs));
        builder.tls_certs_only(roots).build()
    }
}

/// One certificate that rustls refuses would make a whole client fail, and old stores contain some.
fn usable(certificates: &[CertificateDer<'static>]) -> impl Iterator<Item = Certificate> {
    let is_usable =
        |certificate: &&CertificateDer<'static>| RootCertStore::empty().add(CertificateDer::clone(certificate)).is_ok();
    certificates.iter().filter(is_usable).filter_map(|certificate| Certificate::from_der(certificate).ok())
}

/// Returns a URL without its user info and query, since those may contain secrets.
#[must_use]
pub fn url_text(url: &Url) -> String {
    let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
    format!("{}://{}{port}{}", url.scheme(), url.host_str().unwrap_or_default(), url.path())
}

/// Describes an error with all its causes, and what to do about a certificate that is not trusted. The first cause alone
/// only says "error sending request". The URL is left out, because it may contain secrets.
#[must_use]
pub fn error_text(error: reqwest::Error) -> String {
    let error = error.without_url();
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text.push_str(&format!(": {error}"));
        cause = error.source();
    }
    if let Some(next_step) = certificate_error(&error).and_then(next_step) {
        text.push_str(&format!("; {next_step}"));
    }
    text
}

/// Returns the certificate error among the causes. An IO error does not name the error inside it as its source.
#[must_use]
pub fn certificate_error<'a>(mut error: &'a (dyn Error + 'static)) -> Option<&'a CertificateError> {
    loop {
        if let Some(rustls::Error::InvalidCertificate(found)) = error.downcast_ref() {
            return Some(found);
        }
        error = match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            Some(inside) => inside,
            None => error.source()?,
        };
    }
}

fn next_step(error: &CertificateError) -> Option<&'static str> {
    match error {
        // The signature is wrong if an authority was made again with the same name.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => Some(
            "if the server uses a private certificate authority, add it to the system trust store on each node (for example \
             with `update-ca-certificates`), or start the nodes with SSL_CERT_FILE",
        ),
        // `openssl req -x509` makes such certificates.
        CertificateError::Other(other) if other.to_string().contains("CaUsedAsEndEntity") => Some(
            "the server is using a CA certificate as its server certificate; give it a certificate created with \
             `basicConstraints=CA:FALSE`",
        ),
        _ => None,
    }
}

/// Returns a header as text, or `None` if it is absent or isn't UTF-8. `HeaderValue::to_str` would accept only ASCII.
#[must_use]
pub fn header_text(headers: &HeaderMap, name: impl AsHeaderName) -> Option<&str> {
    str::from_utf8(headers.get(name)?.as_bytes()).ok()
}

/// Returns the wait in the header `Retry-After`, which has seconds or a date.
#[must_use]
pub fn retry_after_ms(headers: &HeaderMap, now: UnixMs) -> Option<u64> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = text.parse::<u64>() {
        return Some(seconds.saturating_mul(1_000));
    }
    let at = httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some(UnixMs(at.as_millis() as u64).since(now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bundled_roots_are_usable() {
        assert!(TLS_SERVER_ROOT_CERTS.len() > 50);
        assert_eq!(usable(TLS_SERVER_ROOT_CERTS).count(), TLS_SERVER_ROOT_CERTS.len());
    }

    #[test]
    fn retry_after_has_seconds_or_a_date() {
        let wait = |text: &str| {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, text.parse().unwrap())]);
            retry_after_ms(&headers, UnixMs(1_445_412_470_000))
        };
        assert_eq!((wait("8"), wait("Wed, 21 Oct 2015 07:28:00 GMT")), (Some(8_000), Some(10_000)));
        assert_eq!((wait("Wed, 21 Oct 2015 07:00:00 GMT"), wait("soon"), wait("-1")), (Some(0), None, None));
        assert_eq!(wait("18446744073709551615"), Some(u64::MAX));
    }
}
