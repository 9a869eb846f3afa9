//! The webhook of a job in responses, and the state of its delivery.

use crate::schema::{self, Time};
use relais_protocol::access::redaction::{self, HIDDEN};
use relais_protocol::jobs::webhook::{DeliveryProgress, DeliveryState, Webhook, WebhookDelivery};
use serde::Serialize;
use serde_json::{Value, json};
use std::borrow::Cow;
use utoipa::ToSchema;

/// A job's webhook and its delivery status.
#[derive(Serialize, ToSchema)]
#[schema(as = Notify)]
pub(crate) struct NotifyView<'a> {
    webhook: WebhookView<'a>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Webhook)]
struct WebhookView<'a> {
    #[schema(value_type = schema::TextOrSecret)]
    url: WebhookUrl<'a>,
    signed: bool,
    /// `pending`, `delivered` or `given_up`, once the job has finished.
    #[schema(value_type = Option<schema::DeliveryState>)]
    state: Option<&'static str>,
    since: Option<Time>,
    /// The HTTP status that the receiver returned when it accepted the message.
    status: Option<u16>,
    /// The error from the last delivery attempt, if it failed.
    error: Option<Cow<'a, str>>,
    /// The number of failed delivery attempts so far. Only set while delivery is pending. Resets to 0 when the dispatcher
    /// changes.
    tries: Option<u32>,
    /// When the next delivery attempt is due, unless one is in progress.
    next_try_at: Option<Time>,
}

/// The URL of a webhook without its password, or the name of the secret that has it.
#[derive(Serialize)]
#[serde(untagged)]
enum WebhookUrl<'a> {
    Text(Cow<'a, str>),
    Secret { secret: &'a str },
}

impl<'a> WebhookUrl<'a> {
    fn of(webhook: &'a Webhook) -> Self {
        match webhook.fields.url_secret() {
            Some(secret) => Self::Secret { secret },
            None => Self::Text(redaction::without_passwords(&webhook.url)),
        }
    }
}

impl<'a> NotifyView<'a> {
    /// Adds the tries of a pending delivery.
    pub(super) fn add_tries(&mut self, progress: DeliveryProgress) {
        self.webhook.tries = Some(progress.tries);
        self.webhook.error = progress.error.map(Cow::Owned);
        self.webhook.next_try_at = progress.next_try_at.map(Time);
    }

    pub(crate) fn of(webhook: &'a Webhook, delivery: Option<&'a WebhookDelivery>) -> Self {
        let (state, status, error) = match delivery.map(|delivery| &delivery.state) {
            None => (None, None, None),
            Some(DeliveryState::Pending) => (Some("pending"), None, None),
            Some(DeliveryState::Delivered { status }) => (Some("delivered"), Some(*status), None),
            Some(DeliveryState::GivenUp { reason }) => (Some("given_up"), None, Some(Cow::Borrowed(reason.as_str()))),
        };
        let since = delivery.map(|delivery| Time(delivery.at));
        let signed = webhook.is_signed();
        let url = WebhookUrl::of(webhook);
        Self { webhook: WebhookView { url, signed, state, since, status, error, tries: None, next_try_at: None } }
    }
}

/// The webhook of a job template.
#[derive(Serialize, ToSchema)]
#[schema(as = NotifyShown)]
pub(crate) struct NotifyTemplateView<'a> {
    webhook: WebhookTemplateView<'a>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = WebhookUrl)]
struct WebhookTemplateView<'a> {
    #[schema(value_type = schema::TextOrSecret)]
    url: WebhookUrl<'a>,
    /// For a signed webhook: a reference to its secret, or `(left out)`.
    #[schema(nullable = false, value_type = Option<schema::TextOrSecret>)]
    #[serde(skip_serializing_if = "Option::is_none")]
    secret: Option<Value>,
}

impl<'a> NotifyTemplateView<'a> {
    pub(crate) fn of(webhook: &'a Webhook) -> Self {
        let named = webhook.fields.secret_name().map(|name| json!({ "secret": name }));
        let secret = named.or_else(|| webhook.is_signed().then(|| HIDDEN.into()));
        Self { webhook: WebhookTemplateView { url: WebhookUrl::of(webhook), secret } }
    }
}
