//! Gets an access token for a service principal from Microsoft Entra ID, with the client credentials flow of OAuth 2.

use crate::http_client::error_text;
use reqwest::{Client, StatusCode};
use serde_json::Value;
use std::time::Duration;

/// The request for a token.
pub struct TokenRequest<'a> {
    /// The tenant's token endpoint.
    pub url: &'a str,
    /// The id of the application.
    pub client_id: &'a str,
    /// The value of its secret.
    pub client_secret: &'a str,
    /// The service that the token is for, like `https://storage.azure.com/.default`.
    pub scope: &'a str,
}

/// Why there is no token.
pub struct LoginFailed {
    /// The server's answer, if there was one.
    pub status: Option<StatusCode>,
    /// The cause and the next step.
    pub reason: String,
}

impl TokenRequest<'_> {
    /// Returns the token and its lifetime.
    ///
    /// # Errors
    /// If the server can't be reached or rejects the login.
    pub async fn send(&self, client: &Client, timeout: Duration) -> Result<(String, Duration), LoginFailed> {
        let form = [
            ("grant_type", "client_credentials"),
            ("client_id", self.client_id),
            ("client_secret", self.client_secret),
            ("scope", self.scope),
        ];
        let unreachable = |error| LoginFailed {
            status: None,
            reason: format!(
                "{}; check that `login_endpoint` is correct and reachable from this node",
                error_text(error)
            ),
        };
        let response = client.post(self.url).form(&form).timeout(timeout).send().await.map_err(unreachable)?;
        let status = response.status();
        let answer: Value = serde_json::from_slice(&response.bytes().await.map_err(unreachable)?).unwrap_or_default();

        if let (Some(token), Some(seconds)) = (answer["access_token"].as_str(), answer["expires_in"].as_u64())
            && token.bytes().all(|byte| byte.is_ascii_graphic())
        {
            return Ok((token.to_owned(), Duration::from_secs(seconds.min(86_400))));
        }
        let cause = answer["error_description"].as_str().and_then(|text| text.lines().next()).unwrap_or("no token");
        let reason =
            format!("the server returned {status} ({cause:.300}); check `tenant_id`, `client_id` and `client_secret`");
        Err(LoginFailed { status: Some(status), reason })
    }
}
