//! One try to take an alert to its channel, by HTTP or by SMTP. No error has the value of a secret.

use super::notice::{Extent, Notice};
use super::{formats, pagerduty};
use crate::base::node::Node;
use crate::cluster::secret_keys::SecretKeys;
use crate::jobs::channels::post::{Post, key_in, url_in};
use crate::jobs::channels::smtp;
use crate::jobs::channels::undelivered::{Remedy, Undelivered, because};
use relais_formats::channel::{Address, Channel, Email};
use relais_protocol::access::document::{Document, DocumentId, DocumentKind};
use relais_protocol::access::secret::SealedFor;
use relais_protocol::alerts::alert::AlertEvent;
use relais_protocol::alerts::alert_message::AlertMessage;
use relais_worker::executor::InputError;
use relais_worker::http_client::HttpClient;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// Time for a receiver to take a message.
const ANSWER_LIMIT: Duration = Duration::from_secs(15);

/// The progress of one message in its earlier tries.
#[derive(Default)]
pub(super) struct Progress {
    /// The events that PagerDuty has taken. Under its rate limit, a long message would never end if each try began anew.
    pub(super) events: usize,
    /// The addresses that still lack a mail, if others have it.
    pub(super) only_to: Option<Vec<lettre::Address>>,
}

async fn in_time(sent: impl Future<Output = Result<(), Undelivered>>) -> Result<(), Undelivered> {
    let silent = |_| Err(because(format!("the receiver did not respond within {} s", ANSWER_LIMIT.as_secs())));
    tokio::time::timeout(ANSWER_LIMIT, sent).await.unwrap_or_else(silent)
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

    /// Sends as much of a message as its receiver takes.
    pub(super) async fn send(
        &self,
        name: &str,
        message: &AlertMessage,
        progress: &mut Progress,
    ) -> Result<(), Undelivered> {
        let mut result = Ok(());
        for extent in [Extent::Whole, Extent::WithoutOutput, Extent::Headlines] {
            if extent == Extent::WithoutOutput && message.alert.cause.output.is_empty() {
                continue;
            }

            result = self.send_notice(&Notice::of(&self.node, name, message, extent), extent, progress).await;
            let is_refused = result.as_ref().is_err_and(|undelivered| undelivered.remedy == Remedy::Shorten);
            if !is_refused || message.alert.event == AlertEvent::Test {
                break;
            }
        }
        result
    }

    async fn send_notice(&self, notice: &Notice, extent: Extent, progress: &mut Progress) -> Result<(), Undelivered> {
        let (stored, _) = self.document(&DocumentKind::Channel.named(&notice.message.channel))?;
        let channel = Channel::stored(&stored.text).map_err(|_| {
            because(
                "this version can't read the channel's settings; reconfigure the channel with `relais channels set`",
            )
        })?;

        match channel {
            Channel::Slack(secret) => {
                in_time(self.post(Address::Secret(secret), None, notice, formats::slack(notice))).await
            }
            Channel::Teams(secret) => {
                in_time(self.post(Address::Secret(secret), None, notice, formats::teams(notice))).await
            }
            Channel::Webhook { url, secret } => in_time(self.post(url, secret, notice, formats::webhook(notice))).await,
            Channel::Email(settings) => in_time(self.mail(&settings, notice, progress)).await,
            Channel::PagerDuty { url, routing_key } => match self.page(&url, &routing_key, notice, progress).await {
                // PagerDuty answers a wrong key like a wrong event. The message must still be there when the key is mended.
                Err(Undelivered { reason, remedy: Remedy::Shorten }) if extent == Extent::Headlines => {
                    Err(because(format!("{reason}; check the integration key in the secret `{routing_key}`")))
                }
                result => result,
            },
        }
    }

    async fn page(
        &self,
        url: &Address,
        routing_key: &str,
        notice: &Notice,
        progress: &mut Progress,
    ) -> Result<(), Undelivered> {
        let cluster_id = format!("{:032x}", self.node.identity.read().cluster.0);
        for mut event in pagerduty::events(notice, &cluster_id).into_iter().skip(progress.events) {
            let sent = async move {
                event["routing_key"] = self.secret(routing_key).await?.trim().into();
                self.post(url.clone(), None, notice, event).await
            };
            in_time(sent).await?;
            progress.events += 1;
        }
        Ok(())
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
            Address::Secret(name) => url_in(&name, &self.secret(&name).await?)?,
        };
        let key = match signed_by {
            Some(name) => Some(key_in(&name, &self.secret(&name).await?)?),
            None => None,
        };
        Post { url, key, id: &notice.id, body }.send(&self.client, self.node.clock.unix()).await
    }

    async fn mail(&self, settings: &Email, notice: &Notice, progress: &Progress) -> Result<(), Undelivered> {
        let mut to: Vec<lettre::Address> = settings.to.iter().map(|mailbox| mailbox.email.clone()).collect();
        if let Some(only) = &progress.only_to {
            to.retain(|address| only.contains(address));
        }

        let secret = match &settings.login {
            Some(login) => self.secret(&login.secret).await?,
            None => String::new(),
        };
        let mail = formats::mail(notice, settings).map_err(because)?.formatted();
        smtp::send(settings, &secret, &self.client, &to, &mail).await
    }
}
