//! `/v1/channels`: sets, lists, tests and deletes the places where alerts go.

use super::{Change, RawSettings, SettingsView, uses};
use crate::commit::commit;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{Caller, Request};
use crate::http::response::{HandlerResult, Response};
use crate::{Api, read, schema};
use relais_formats::channel::Channel;
use relais_protocol::access::document::{DocumentId, DocumentKind};
use relais_protocol::alerts::alert::{Alert, AlertEvent, Cause, Subject};
use relais_protocol::alerts::alert_message::AlertMessage;
use relais_spec::json::{self, EmptyBody};
use serde::Serialize;
use serde_json::json;
use std::time::Duration;
use utoipa::ToSchema;

/// How long a test waits for the dispatcher to send its message, and how often it looks.
const TEST_LIMIT: Duration = Duration::from_secs(20);
const TEST_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Serialize, ToSchema)]
pub(crate) struct ChannelPage {
    #[schema(value_type = Vec<schema::Channel>)]
    channels: Vec<SettingsView>,
}

/// The result of sending a test message to a channel.
#[derive(Serialize, ToSchema)]
pub(crate) struct ChannelTest {
    delivered: bool,
    /// Why the message wasn't delivered.
    error: Option<String>,
}

/// `GET /v1/channels`.
pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let channels = super::all_settings(api, &request.caller, DocumentKind::Channel).await?;
    Ok(Response::json(&ChannelPage { channels })?.with_staleness(freshness.stale_ms))
}

pub(super) fn read(body: &[u8], name: &str) -> Result<RawSettings, Problem> {
    let mut raw = RawSettings::read(body)?;
    // Responses have this field of all definitions. The dispatcher sends the alerts, whatever its labels are.
    raw.settings.retain(|field, value| field != "nodes" || *value != json!({}));
    Channel::parse(&raw.settings).map_err(relais_spec::SpecError::from)?;
    if name == "none" {
        return Err(Problem::new(
            ProblemKind::InvalidRequest,
            "`none` is reserved to mean no channel; choose another name",
        ));
    }
    Ok(raw)
}

/// `PUT /v1/channels/{name}`.
pub(crate) async fn set(api: &Api, request: &Request, name: &str) -> HandlerResult {
    let raw = read(&request.body, name)?;
    let change = Change::begin(api, &request.caller, DocumentKind::Channel.named(name)).await?;
    raw.store(api, change, None).await
}

/// A channel that a rule names can't be deleted: its alerts would reach nobody.
pub(super) async fn check_unused(api: &Api, caller: &Caller, id: &DocumentId) -> Result<(), Problem> {
    let users = super::users(api).await?;
    if users.of(id).is_empty() {
        return Ok(());
    }
    let named = uses::in_words(&users.visible_to(&api.backend.ledger(), caller, id));
    Err(Problem::new(
        ProblemKind::Conflict,
        format!("the {id} receives alerts for {named}; send those alerts elsewhere first"),
    ))
}

/// `POST /v1/channels/{name}:test`. The message takes the way of every alert, so the test also finds a dispatcher that can't
/// reach the receiver.
pub(crate) async fn test(api: &Api, request: &Request, channel: &str) -> HandlerResult {
    json::read_optional::<EmptyBody>(&request.body)?;
    let Change { id, .. } = Change::begin(api, &request.caller, DocumentKind::Channel.named(channel)).await?;
    super::find(&api.backend.ledger(), &request.caller, &id)?;

    let (at, text) = (api.backend.now(), "Alerts sent to this channel will appear here.".to_owned());
    let (subject, cause) = (Subject::Channel(channel.to_owned()), Cause { text: text.into(), ..Cause::default() });
    let alert = Alert { subject, event: AlertEvent::Test, since: at, count: 1, cause };
    let name = format!("{:013}-test-{:016x}", at.0, api.backend.random() as u64);
    let message = AlertMessage {
        alert,
        is_reminder: false,
        at,
        channel: channel.to_owned(),
        error: None,
        contents: Default::default(),
    };
    let (_, index) = commit(api, message.put(&name)).await?;
    let result = async {
        api.backend.wait_until_applied(index).await;
        loop {
            let waiting = api.backend.ledger().message(&name);
            match waiting {
                Some(AlertMessage { error: None, .. }) => tokio::time::sleep(TEST_INTERVAL).await,
                answered => return answered.and_then(|message| message.error),
            }
        }
    };
    let no_answer = |_| Some("the dispatcher didn't send the message in time; see `relais cluster status`".to_owned());
    let error = tokio::time::timeout(TEST_LIMIT, result).await.unwrap_or_else(no_answer);
    Response::json(&ChannelTest { delivered: error.is_none(), error })
}
