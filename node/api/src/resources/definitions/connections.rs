//! `/v1/connections`: sets and lists the stores that copy jobs read and write.

use super::{Change, RawSettings, SettingsView, check_nodes};
use crate::http::problem::Problem;
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::{Api, read, schema};
use relais_formats::Connection;
use relais_protocol::access::document::DocumentKind;
use relais_protocol::jobs::spec::Labels;
use serde::Serialize;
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

/// `PUT /v1/connections/{name}`.
pub(crate) async fn set(api: &Api, request: &Request, name: &str) -> HandlerResult {
    let (raw, nodes) = read(&request.body)?;
    let change = Change::begin(api, &request.caller, DocumentKind::Connection.named(name)).await?;
    raw.store(api, change, nodes).await
}
