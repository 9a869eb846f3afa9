//! Keeps a service principal's access token for Azure Storage fresh.

use super::Settings;
use crate::error::{Kind, Result};
use relais_formats::ServicePrincipal;
use relais_worker::entra::{LoginFailed, TokenRequest};
use reqwest::Client;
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
        let request = TokenRequest { url: token_url, client_id, client_secret: &self.secret, scope: SCOPE };
        let asked_at = Instant::now();
        match request.send(client, self.timeout).await {
            Ok((token, lifetime)) => Ok((token, asked_at + lifetime / 2)),
            Err(LoginFailed { status: None, reason }) => Err(Kind::Unreachable.because(reason)),
            Err(LoginFailed { status: Some(status), reason }) => {
                let is_transient = status == 429 || status.is_server_error();
                Err(if is_transient { Kind::Transient } else { Kind::Fatal }.because(reason))
            }
        }
    }
}
