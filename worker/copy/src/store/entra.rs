//! Gets the access tokens of a service principal from Microsoft Entra ID, with the client credentials flow of OAuth 2.

use super::Settings;
use crate::error::{Error, Kind, Result};
use relais_formats::ServicePrincipal;
use relais_worker::http_client::error_text;
use reqwest::Client;
use serde_json::Value;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

const SCOPE: &str = "https://storage.azure.com/.default";

pub(super) struct Login {
    principal: ServicePrincipal,
    secret: String,
    timeout: Duration,
    /// The token, and when to get a new one.
    current: Mutex<Option<(String, Instant)>>,
}

impl Login {
    pub(super) fn new(principal: &ServicePrincipal, settings: &Settings) -> Result<Self> {
        let secret = settings.token(&principal.client_secret)?;
        Ok(Self { principal: principal.clone(), secret, timeout: settings.timeout, current: Mutex::default() })
    }

    /// Returns a token that has at least half of its lifetime left.
    pub(super) async fn token(&self, client: &Client) -> Result<String> {
        let mut current = self.current.lock().await;
        let token = match current.take().filter(|(_, renew_at)| Instant::now() < *renew_at) {
            Some(token) => token,
            None => self.request(client).await.map_err(|error| error.about("service principal login failed"))?,
        };
        Ok(current.insert(token).0.clone())
    }

    async fn request(&self, client: &Client) -> Result<(String, Instant)> {
        let ServicePrincipal { token_url, client_id, .. } = &self.principal;
        let form = [
            ("grant_type", "client_credentials"),
            ("client_id", client_id),
            ("client_secret", &self.secret),
            ("scope", SCOPE),
        ];
        let broken = |error| -> Error {
            Kind::Unreachable.because(format!(
                "{}; check that `login_endpoint` is correct and reachable from this node",
                error_text(error)
            ))
        };
        let asked_at = Instant::now();
        let response = client.post(token_url).form(&form).timeout(self.timeout).send().await.map_err(broken)?;
        let status = response.status();
        let answer: Value = serde_json::from_slice(&response.bytes().await.map_err(broken)?).unwrap_or_default();
        if let (Some(token), Some(seconds)) = (answer["access_token"].as_str(), answer["expires_in"].as_u64())
            && token.bytes().all(|byte| byte.is_ascii_graphic())
        {
            return Ok((token.to_owned(), asked_at + Duration::from_secs(seconds.min(86_400) / 2)));
        }
        let cause = answer["error_description"].as_str().and_then(|text| text.lines().next()).unwrap_or("no token");
        let kind = if status == 429 || status.is_server_error() { Kind::Transient } else { Kind::Fatal };
        Err(kind.because(format!(
            "the server returned {status} ({cause:.300}); check `tenant_id`, `client_id` and `client_secret`"
        )))
    }
}
