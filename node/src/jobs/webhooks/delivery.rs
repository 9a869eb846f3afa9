//! One attempt to deliver a webhook: a POST request. Any 2xx status means success.

use relais_protocol::ids::JobId;
use relais_protocol::jobs::webhook::Webhook;
use relais_protocol::time::UnixMs;
use relais_spec::webhook_signature::SigningKey;
use relais_worker::http_client::{error_text, header_text, retry_after_ms, url_text};
use reqwest::header::LOCATION;
use reqwest::{Response, StatusCode, Url};

/// A webhook that is being delivered.
pub(super) struct Delivery {
    pub(super) job: JobId,
    pub(super) rerun: u16,
    /// When the job ended.
    pub(super) since: UnixMs,
    pub(super) webhook: Webhook,
    pub(super) host: String,
    pub(super) body: String,
    pub(super) sent_at: UnixMs,
}

/// The result of an attempt.
pub(super) struct Receipt {
    pub(super) job: JobId,
    pub(super) rerun: u16,
    pub(super) since: UnixMs,
    pub(super) host: String,
    /// The status with which the receiver accepted it.
    pub(super) answer: Result<u16, Undelivered>,
}

/// Why the receiver did not accept it.
pub(super) struct Undelivered {
    pub(super) reason: String,
    /// Whether there must be no further attempt.
    pub(super) is_final: bool,
    /// How long the receiver wants to be left alone.
    pub(super) retry_after_ms: u64,
}

/// Returns the host and port of a webhook, or the secret that has them. Deliveries are limited for each receiver.
pub(super) fn receiver(webhook: &Webhook) -> String {
    if let Some(name) = webhook.fields.url_secret() {
        return format!("the URL in the secret `{name}`");
    }
    let url = &webhook.url;
    let parsed = Url::parse(url).ok();
    let host = parsed.as_ref().and_then(|url| Some((url.host_str()?, url.port_or_known_default()?)));
    host.map_or_else(|| url.to_owned(), |(host, port)| format!("{host}:{port}"))
}

impl Delivery {
    /// The id of the message. It is the same in each attempt, but changes when the job is run again. It has no dot:
    /// the signed text has dots between its parts, and so some receivers refuse one.
    fn id(&self) -> String {
        format!("{}_{}", self.job, self.rerun)
    }

    pub(super) async fn run(self, client: reqwest::Client) -> Receipt {
        let id = self.id();
        let seconds = self.sent_at.0 / 1_000;
        let mut request = client
            .post(&self.webhook.url)
            .header(reqwest::header::CONTENT_TYPE, "application/json")
            .header("webhook-id", &id)
            .header("webhook-timestamp", seconds);
        if let Some(secret) = &self.webhook.secret {
            match SigningKey::of(secret) {
                Ok(key) => request = request.header("webhook-signature", key.sign(&id, seconds, &self.body)),
                Err(error) => {
                    let reason = error.to_string();
                    return self.receipt(Err(Undelivered { reason, is_final: true, retry_after_ms: 0 }));
                }
            }
        }
        let answer = match request.body(self.body.clone()).send().await {
            Ok(answer) if answer.status().is_success() => Ok(answer.status().as_u16()),
            Ok(answer) => Err(Undelivered {
                reason: format!("{} returned {}{}", self.host, answer.status(), self.redirect(&answer)),
                is_final: answer.status() == StatusCode::GONE,
                retry_after_ms: retry_after_ms(answer.headers(), self.sent_at).unwrap_or(0),
            }),
            Err(error) => return self.failed(error_text(error)),
        };
        self.receipt(answer)
    }

    /// Returns what to do if the receiver has moved. Webhooks follow no redirects.
    fn redirect(&self, answer: &Response) -> String {
        let location = header_text(answer.headers(), LOCATION).filter(|_| answer.status().is_redirection());
        match location.and_then(|location| answer.url().join(location).ok()) {
            None => String::new(),
            // The new address is as secret as the old one.
            Some(_) if self.webhook.fields.url_secret().is_some() => {
                " (a redirect); webhooks don't follow redirects, so update the secret with the new URL".to_owned()
            }
            Some(url) => {
                format!(
                    " (a redirect to {}); webhooks don't follow redirects, so use that address as `url`",
                    url_text(&url)
                )
            }
        }
    }

    /// The result if no answer came.
    pub(super) fn failed(self, reason: String) -> Receipt {
        let reason = format!("{}: {reason}", self.host);
        self.receipt(Err(Undelivered { reason, is_final: false, retry_after_ms: 0 }))
    }

    fn receipt(self, answer: Result<u16, Undelivered>) -> Receipt {
        Receipt { job: self.job, rerun: self.rerun, since: self.since, host: self.host, answer }
    }
}
