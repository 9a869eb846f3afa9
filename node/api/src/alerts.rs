//! `GET /v1/alerts`: what is in trouble now, and the messages that wait for their channels.

use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::schema::{self, Id, Time};
use crate::{Api, read};
use relais_protocol::alert::{AlertEvent, Incident};
use relais_protocol::alert_message::AlertMessage;
use serde::Serialize;
use utoipa::ToSchema;

/// The most items in each list.
const LISTED_MAX: usize = 1_000;

/// The open alerts, and the undelivered messages; at most 1,000 of each.
#[derive(Serialize, ToSchema)]
pub(crate) struct AlertPage {
    alerts: Vec<AlertView>,
    undelivered: Vec<MessageView>,
}

/// Something that is in trouble.
#[derive(Serialize, ToSchema)]
#[schema(as = Alert)]
struct AlertView {
    /// `schedule`, `job`, `queue`, `node` or `backup`.
    subject: &'static str,
    name: Option<String>,
    #[schema(value_type = schema::AlertEvent)]
    event: &'static str,
    summary: String,
    since: Time,
    /// How often it has failed or was late since then.
    count: u64,
    /// What has happened last, and to which job or group.
    error: String,
    job: Option<Id>,
    channels: Vec<String>,
}

/// A message that its channel has not taken yet.
#[derive(Serialize, ToSchema)]
#[schema(as = UndeliveredAlert)]
struct MessageView {
    channel: String,
    summary: String,
    created_at: Time,
    /// Why the last try has failed. Later messages for the same channel wait behind it.
    error: Option<String>,
}

fn alert_view(Incident { alert, to, .. }: Incident) -> AlertView {
    AlertView {
        subject: alert.subject.kind(),
        name: alert.subject.name().map(str::to_owned),
        event: alert.event.as_str(),
        summary: alert.to_string(),
        since: Time(alert.since),
        count: alert.count,
        error: alert.cause.text,
        job: alert.cause.job.map(Id),
        channels: to,
    }
}

fn message_view(AlertMessage { alert, at, channel, error, .. }: AlertMessage) -> MessageView {
    MessageView { channel, summary: alert.to_string(), created_at: Time(at), error }
}

/// `GET /v1/alerts`.
pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let ledger = api.backend.ledger();
    let messages = ledger.message_names().take(LISTED_MAX).filter_map(|name| ledger.message(name));
    let undelivered = messages.filter(|message| message.alert.event != AlertEvent::Test).map(message_view).collect();
    let alerts = ledger.open_incidents().take(LISTED_MAX).map(alert_view).collect();
    drop(ledger);
    Ok(Response::json(&AlertPage { alerts, undelivered })?.with_staleness(freshness.stale_ms))
}
