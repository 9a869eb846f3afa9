//! One try to take an alert to its channel, by HTTP or by SMTP. No error has the value of a secret.

use super::formats;
use super::notice::Notice;
use crate::base::node::Node;
use crate::cluster::secret_keys::SecretKeys;
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Tls as Encryption, TlsParameters};
use lettre::{AsyncSmtpTransport, AsyncTransport, Tokio1Executor};
use relais_protocol::document::{Document, DocumentId, DocumentKind};
use relais_protocol::secret::SealedFor;
use relais_spec::channel::{Address, Channel, Email, Tls};
use relais_spec::webhook_signature::SigningKey;
use relais_worker::executor::InputError;
use relais_worker::http_client::{HttpClient, error_text, retry_after_ms};
use serde_json::Value;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

/// Time for a receiver to take a message.
const ANSWER_LIMIT: Duration = Duration::from_secs(15);
/// The most characters in an error.
const REASON_CHARS_MAX: usize = 500;

/// Why a receiver has not taken a message.
pub(super) struct Undelivered {
    pub(super) reason: String,
    /// How long it wants to be left alone.
    pub(super) retry_after_ms: u64,
}

fn because(reason: impl Display) -> Undelivered {
    Undelivered { reason: reason.to_string().chars().take(REASON_CHARS_MAX).collect(), retry_after_ms: 0 }
}

/// Reaches channels.
pub(super) struct Transport {
    node: Arc<Node>,
    keys: Arc<SecretKeys>,
    client: HttpClient,
}

impl Transport {
    pub(super) fn new(node: Arc<Node>, keys: Arc<SecretKeys>) -> Self {
        Self { node, keys, client: HttpClient::new(None) }
    }

    pub(super) async fn send(&self, channel: &str, notice: &Notice) -> Result<(), Undelivered> {
        let (stored, _) = self.document(&DocumentKind::Channel.named(channel))?;
        let channel = Channel::parse(&serde_json::from_str(&stored.text).unwrap_or_default())
            .map_err(|_| because("this version can't read the settings of the channel; set it again"))?;
        let sent = async {
            match channel {
                Channel::Slack(secret) => {
                    self.post(Address::Secret(secret), None, notice, formats::slack(notice)).await
                }
                Channel::Teams(secret) => {
                    self.post(Address::Secret(secret), None, notice, formats::teams(notice)).await
                }
                Channel::Webhook { url, secret } => self.post(url, secret, notice, formats::webhook(notice)).await,
                Channel::Email(settings) => self.mail(&settings, notice).await,
            }
        };
        let silent = |_| Err(because(format!("the receiver has not answered within {} s", ANSWER_LIMIT.as_secs())));
        tokio::time::timeout(ANSWER_LIMIT, sent).await.unwrap_or_else(silent)
    }

    fn document(&self, id: &DocumentId) -> Result<(Document, u64), Undelivered> {
        let found = self.node.ledger.read().document(id).map(|(row, document)| (document.clone(), row.version));
        found.ok_or_else(|| because(format!("the {id} was deleted; create it again")))
    }

    /// Returns the value of a secret, without the line end that `echo` adds.
    async fn secret(&self, name: &str) -> Result<String, Undelivered> {
        let (stored, version) = self.document(&DocumentKind::Secret.named(name))?;
        match self.keys.open(&SealedFor::Secret(name.to_owned(), version), &stored.text).await {
            Ok(value) => Ok(value.0.trim_end_matches(['\r', '\n']).to_owned()),
            Err(InputError::Refused(why) | InputError::Unavailable(why)) => Err(because(why)),
        }
    }

    async fn post(
        &self,
        to: Address,
        signed_by: Option<String>,
        notice: &Notice,
        body: Value,
    ) -> Result<(), Undelivered> {
        let url = match to {
            Address::Url(url) => url,
            Address::Secret(name) => Some(self.secret(&name).await?.trim().to_owned())
                .filter(|url| url.starts_with("https://") || url.starts_with("http://"))
                .ok_or_else(|| because(format!("the secret `{name}` has no http or https URL")))?,
        };
        let (body, now) = (body.to_string(), self.node.clock.unix());
        let seconds = now.0 / 1_000;
        let client = self.client.get().await.map_err(|error| because(error_text(error)))?;
        let request = client.post(url).header(reqwest::header::CONTENT_TYPE, "application/json");
        let mut request = request.header("webhook-id", &notice.id).header("webhook-timestamp", seconds);
        if let Some(name) = signed_by {
            let key = SigningKey::of(&self.secret(&name).await?);
            let key =
                key.map_err(|_| because(format!("the secret `{name}` begins with whsec_, but the rest is no base64")))?;
            request = request.header("webhook-signature", key.sign(&notice.id, seconds, &body));
        }
        let answer = request.body(body).send().await.map_err(|error| because(error_text(error)))?;
        if answer.status().is_success() {
            return Ok(());
        }
        let retry_after_ms = retry_after_ms(answer.headers(), now).unwrap_or(0);
        Err(Undelivered { retry_after_ms, ..because(format!("the receiver answered {}", answer.status())) })
    }

    async fn mail(&self, settings: &Email, notice: &Notice) -> Result<(), Undelivered> {
        let Email { host, port, tls, ca, login, .. } = settings;
        let failed = |error: lettre::transport::smtp::Error| because(format!("{host}:{port}: {error}"));
        let trust =
            ca.iter().cloned().fold(TlsParameters::builder(host.clone()), |trust, ca| trust.add_root_certificate(ca));
        let encryption = match tls {
            Tls::Starttls => Encryption::Required(trust.build_rustls().map_err(failed)?),
            Tls::Implicit => Encryption::Wrapper(trust.build_rustls().map_err(failed)?),
            Tls::Off => Encryption::None,
        };
        let mut server = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(host).port(*port).tls(encryption);
        if let Some((user, secret)) = login {
            server = server.credentials(Credentials::new(user.clone(), self.secret(secret).await?));
        }
        let mail = formats::mail(notice, settings).map_err(because)?;
        server.build::<Tokio1Executor>().send(mail).await.map(drop).map_err(failed)
    }
}
