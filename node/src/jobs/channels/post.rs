//! Posts JSON to the URL of a channel, for alerts and for `message` steps. No error has the value of a secret.

use super::undelivered::{Remedy, Undelivered, because};
use relais_protocol::time::UnixMs;
use relais_spec::webhook_signature::SigningKey;
use relais_worker::http_client::{HttpClient, error_text, retry_after_ms};
use reqwest::StatusCode;
use serde_json::Value;

/// The answers that refuse one message, and not all.
const REFUSALS: [StatusCode; 3] =
    [StatusCode::BAD_REQUEST, StatusCode::PAYLOAD_TOO_LARGE, StatusCode::UNPROCESSABLE_ENTITY];

/// One request.
pub(crate) struct Post<'a> {
    pub(crate) url: String,
    pub(crate) key: Option<SigningKey>,
    /// The same in each try.
    pub(crate) id: &'a str,
    pub(crate) body: Value,
}

/// Returns the URL in the value of a secret.
pub(crate) fn url_in(secret: &str, value: &str) -> Result<String, Undelivered> {
    let url = value.trim();
    if !url.starts_with("https://") && !url.starts_with("http://") {
        return Err(because(format!("the secret `{secret}` does not contain an http or https URL")));
    }
    Ok(url.to_owned())
}

/// Returns the key in the value of a secret.
pub(crate) fn key_in(secret: &str, value: &str) -> Result<SigningKey, Undelivered> {
    SigningKey::of(value)
        .map_err(|_| because(format!("the secret `{secret}` begins with whsec_, but the rest is not valid base64")))
}

impl Post<'_> {
    pub(crate) async fn send(self, client: &HttpClient, now: UnixMs) -> Result<(), Undelivered> {
        let body = self.body.to_string();
        let seconds = now.0 / 1_000;
        let client = client.get().await.map_err(|error| because(error_text(error)))?;
        let request = client.post(self.url).header(reqwest::header::CONTENT_TYPE, "application/json");
        let mut request = request.header("webhook-id", self.id.as_bytes()).header("webhook-timestamp", seconds);
        if let Some(key) = self.key {
            request = request.header("webhook-signature", key.sign(self.id, seconds, &body));
        }

        let answer = request.body(body).send().await.map_err(|error| because(error_text(error)))?;
        if answer.status().is_success() {
            return Ok(());
        }

        let after_ms = retry_after_ms(answer.headers(), now).unwrap_or(0);
        let remedy = if REFUSALS.contains(&answer.status()) { Remedy::Shorten } else { Remedy::Retry { after_ms } };
        Err(Undelivered { remedy, ..because(format!("the receiver returned {}", answer.status())) })
    }
}
