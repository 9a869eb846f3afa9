//! How this node reaches the provider: whom it trusts, the endpoints, and the client secret.

use super::refused;
use super::settings::{ClientSettings, Settings};
use super::throttle::Throttle;
use crate::Api;
use crate::http::problem::{Problem, ProblemKind};
use parking_lot::Mutex;
use relais_oidc::{Client, Error, Provider};
use relais_protocol::access::document::DocumentKind;
use relais_protocol::access::secret::SealedFor;
use relais_worker::http_client::{HttpClient, error_text};
use reqwest::redirect::Policy;
use reqwest::{Certificate, ClientBuilder};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long the endpoints are used before the discovery document is read again.
const ENDPOINTS_KEPT: Duration = Duration::from_secs(60);

/// What the logins at one node share.
pub(crate) struct ProviderAccess {
    http: HttpClient,
    known: Mutex<Option<Known>>,
    pub(super) throttle: Mutex<Throttle>,
}

struct Known {
    issuer: String,
    ca: Option<String>,
    read_at: Instant,
    provider: Arc<Provider>,
}

impl Default for ProviderAccess {
    fn default() -> Self {
        Self { http: HttpClient::new(None), known: Mutex::default(), throttle: Mutex::default() }
    }
}

impl ProviderAccess {
    fn cached(&self, settings: &Settings) -> Option<Arc<Provider>> {
        let known = self.known.lock();
        let known = known.as_ref()?;
        let is_same = known.issuer == settings.issuer && known.ca == settings.ca;
        (is_same && known.read_at.elapsed() < ENDPOINTS_KEPT).then(|| known.provider.clone())
    }
}

/// Returns the provider of these settings.
pub(super) async fn find(api: &Api, settings: &Settings) -> Result<Arc<Provider>, Problem> {
    if let Some(provider) = api.provider.cached(settings) {
        return Ok(provider);
    }

    let http = http_client(api, settings).await?;
    let provider = Arc::new(Provider::discover(http, &settings.issuer).await?);
    *api.provider.known.lock() = Some(Known {
        issuer: settings.issuer.clone(),
        ca: settings.ca.clone(),
        read_at: Instant::now(),
        provider: provider.clone(),
    });
    Ok(provider)
}

/// Refuses settings with which the node does not find the provider.
pub(super) async fn check(api: &Api, settings: &Settings) -> Result<(), Problem> {
    let http = http_client(api, settings).await?;
    Provider::discover(http, &settings.issuer).await.map(drop).map_err(|error| {
        let detail = format!(
            "can't be used: {}; check `issuer`, and set `ca` if the provider uses a private CA",
            describe(error)
        );
        Problem::invalid_field("/issuer", detail)
    })
}

async fn http_client(api: &Api, settings: &Settings) -> Result<reqwest::Client, Problem> {
    let Some(pem) = &settings.ca else {
        return api.provider.http.get().await.map_err(|error| Problem::new(ProblemKind::Internal, error_text(error)));
    };

    let invalid = || Problem::invalid_field("/ca", "must be the contents of a PEM certificate, not a path");
    let authorities = Certificate::from_pem_bundle(pem.as_bytes()).unwrap_or_default();
    if authorities.is_empty() {
        return Err(invalid());
    }
    ClientBuilder::new().redirect(Policy::none()).tls_certs_only(authorities).build().map_err(|_| invalid())
}

/// Returns a client with its secret. `None` if this node has no keys to open the secret.
pub(super) async fn client(api: &Api, settings: ClientSettings) -> Result<Option<Client>, Problem> {
    let id = settings.client_id;
    let Some(name) = settings.client_secret else { return Ok(Some(Client { id, secret: None })) };

    let unusable = || {
        let detail = "the client secret was deleted or can't be decrypted; ask an admin to set it again";
        Problem::new(ProblemKind::ProviderFailed, detail)
    };
    let document = DocumentKind::Secret.named(&name.secret);
    let stored = api.backend.ledger().document(&document).map(|(row, secret)| (row.version, secret.text.clone()));
    let (version, sealed) = stored.ok_or_else(unusable)?;

    match api.backend.open_sealed(SealedFor::Secret(name.secret, version), sealed).await {
        Some(Ok(secret)) => Ok(Some(Client { id, secret: Some(secret.0.trim().to_owned()) })),
        Some(Err(_)) => Err(unusable()),
        None => Ok(None),
    }
}

fn describe(error: Error) -> String {
    let summary = error.to_string();
    match error {
        Error::Unreachable(cause) => format!("{summary}: {}", error_text(cause)),
        _ => summary,
    }
}

impl From<Error> for Problem {
    /// Also logs the error. Only the person sees the response, and only an admin can mend the settings.
    fn from(error: Error) -> Self {
        let may_pass = matches!(error, Error::Unreachable(_) | Error::Unusable(_));
        let cause = describe(error);
        tracing::warn!(cause, "a login failed at the identity provider");

        if may_pass {
            Self::new(ProblemKind::ProviderFailed, format!("{cause}; try again later, or use an API token"))
        } else {
            refused(format!("{cause}; sign in again, and if that fails too, show this message to an admin"))
        }
    }
}
