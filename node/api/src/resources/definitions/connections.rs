//! `/v1/connections`: sets and lists the stores that copy jobs read and write.

use super::{Change, RawSettings, SettingsView, check_nodes};
use crate::commit::check_feature;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::{Api, read, schema};
use relais_formats::Connection;
use relais_formats::SERVER_ZONE;
use relais_protocol::access::document::{Document, DocumentId, DocumentKind};
use relais_protocol::feature::Feature;
use relais_protocol::jobs::spec::Labels;
use relais_spec::json::Json;
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub(crate) struct ConnectionPage {
    #[schema(value_type = Vec<schema::Connection>)]
    connections: Vec<SettingsView>,
}

/// `GET /v1/connections`.
pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let connections = super::all_settings(api, &request.caller, DocumentKind::Connection).await?;
    Ok(Response::json(&ConnectionPage { connections })?.with_staleness(freshness.stale_ms))
}

/// Returns the settings in a body, and the labels of its nodes.
pub(super) fn read(body: &[u8]) -> Result<(RawSettings, Option<Labels>), Problem> {
    let mut raw = RawSettings::read(body)?;
    let connection = parse(&raw)?;

    let nodes = raw.settings.remove("nodes").filter(|nodes| !nodes.is_null());
    Ok((raw, nodes.map(|_| check_nodes(connection.nodes().clone())).transpose()?))
}

fn parse(raw: &RawSettings) -> Result<Connection, Problem> {
    Connection::parse(&raw.settings.clone().into()).map_err(|wrong| Problem::invalid_field(wrong.pointer, wrong.detail))
}

/// An outbox is removed only on request. Its application would go on committing rows that nobody reads.
pub(super) fn settle_outbox(api: &Api, raw: &mut RawSettings, before: Option<&Document>) -> Result<(), Problem> {
    match raw.settings.get("outbox").filter(|table| !table.is_null()) {
        Some(table) if table == "none" => {
            raw.settings.retain(|name, _| !matches!(name.as_str(), "outbox" | "outbox_kinds"));
            Ok(())
        }
        // A node of the previous release couldn't read a connection with an outbox.
        Some(_) => check_feature(api, Some(Feature::Outboxes), "/outbox"),
        None if stored_settings(before).given("outbox").is_some() => Err(Problem::invalid_field(
            "/outbox",
            "is missing, but the connection has an outbox; name its table to keep it, or set it to `none` to stop reading it",
        )),
        None => Ok(()),
    }
}

/// Rejects deleting a connection that has an outbox, for the same reason.
pub(crate) fn check_no_outbox(api: &Api, id: &DocumentId) -> Result<(), Problem> {
    let settings = stored_settings(api.backend.ledger().document(id).map(|(_, stored)| stored));
    if id.kind != DocumentKind::Connection || settings.given("outbox").is_none() {
        return Ok(());
    }
    let detail =
        format!("the {id} has an outbox, whose rows would no longer become jobs; set `outbox` to `none` first");
    Err(Problem::new(ProblemKind::Conflict, detail))
}

fn stored_settings(stored: Option<&Document>) -> Json {
    stored.and_then(|stored| Json::parse(&stored.text).ok()).unwrap_or_default()
}

/// Gives a database connection the server's time zone by default. A stored connection without the field is from before 0.10.0.
/// It stays in UTC until somebody chooses a zone, because its data and cursors could shift.
pub(super) fn fill_in_time_zone(api: &Api, raw: &mut RawSettings, before: Option<&Document>) -> Result<(), Problem> {
    let has_zones = |kind: Option<&str>| matches!(kind, Some("postgres" | "mysql"));
    let field = |name: &str| raw.settings.get(name).and_then(Value::as_str);
    if !has_zones(field("type")) {
        return Ok(());
    }
    let is_known = check_feature(api, Some(Feature::SafeSteps), "/time_zone");
    if let Some(zone) = field("time_zone") {
        return if zone == SERVER_ZONE { is_known } else { Ok(()) };
    }

    let before = stored_settings(before);
    let stays_in_utc = has_zones(before.get("type").as_str().as_deref()) && before.given("time_zone").is_none();
    if !stays_in_utc && is_known.is_ok() {
        raw.settings.insert("time_zone".to_owned(), SERVER_ZONE.into());
    }
    Ok(())
}

/// `PUT /v1/connections/{name}`.
pub(crate) async fn set(api: &Api, request: &Request, name: &str) -> HandlerResult {
    let (mut raw, nodes) = read(&request.body)?;
    let change = Change::begin(api, &request.caller, DocumentKind::Connection.named(name)).await?;
    settle_outbox(api, &mut raw, change.before.as_ref())?;
    fill_in_time_zone(api, &mut raw, change.before.as_ref())?;
    raw.store(api, change, nodes).await
}
