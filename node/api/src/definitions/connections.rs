//! `/v1/connections`: sets and shows the stores that copy jobs read and write.

use super::{Change, DefinitionView, check_nodes, missing, parse_queues};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::{Api, read, schema};
use relais_copy_spec::Connection;
use relais_protocol::document::{Document, DocumentKind, DocumentRow};
use relais_spec::json;
use serde::Serialize;
use serde_json::{Map, Value};
use utoipa::ToSchema;

/// The fields of a response that a client may send back, although it can't set them.
const READ_ONLY: [&str; 5] = ["name", "version", "updated_at", "last_used_at", "last_used_by"];

/// A connection with its settings. They name secrets, but have no values of them.
#[derive(Serialize)]
struct ConnectionView {
    #[serde(flatten)]
    definition: DefinitionView,
    #[serde(flatten)]
    settings: Map<String, Value>,
}

impl ConnectionView {
    fn of(found: (&DocumentRow, &Document)) -> Self {
        Self {
            definition: DefinitionView::of(found),
            settings: serde_json::from_str(&found.1.text).unwrap_or_default(),
        }
    }
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ConnectionPage {
    #[schema(value_type = Vec<schema::Connection>)]
    connections: Vec<ConnectionView>,
}

/// `GET /v1/connections`.
pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let connections = api.backend.ledger().documents(DocumentKind::Connection).map(ConnectionView::of).collect();
    Ok(Response::json(&ConnectionPage { connections })?.with_staleness(freshness.stale_ms))
}

/// `GET /v1/connections/{name}`.
pub(crate) async fn one(api: &Api, request: &Request, name: &str) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let (ledger, id) = (api.backend.ledger(), DocumentKind::Connection.named(name));
    let not_found = || freshness.not_found(Problem::new(ProblemKind::NotFound, missing(&ledger, &id)));
    let view = ConnectionView::of(ledger.document(&id).ok_or_else(not_found)?);
    Ok(Response::json(&view)?.with_staleness(freshness.stale_ms))
}

/// `PUT /v1/connections/{name}`.
pub(crate) async fn set(api: &Api, request: &Request, name: &str) -> HandlerResult {
    let mut settings: Map<String, Value> = json::read(&request.body)?;
    settings.retain(|field, _| !READ_ONLY.contains(&field.as_str()));
    let queues: Option<Vec<String>> = serde_json::from_value(settings.remove("queues").unwrap_or_default())
        .map_err(|_| Problem::invalid_field("/queues", "must be an array of names of queues"))?;
    let queues = queues.map(parse_queues).transpose()?;
    let connection = Connection::parse(&settings.clone().into())
        .map_err(|wrong| Problem::invalid_field(wrong.pointer, wrong.detail))?;
    let nodes = settings.remove("nodes").filter(|nodes| !nodes.is_null());
    let nodes = nodes.map(|_| check_nodes(connection.nodes().clone())).transpose()?;
    let change = Change::begin(api, DocumentKind::Connection.named(name)).await?;
    for (field, value) in &settings {
        let (ledger, secret) =
            (api.backend.ledger(), value["secret"].as_str().map(|name| DocumentKind::Secret.named(name)));
        if let Some(id) = secret.filter(|id| ledger.document(id).is_none()) {
            return Err(Problem::invalid_field(format!("/{field}"), missing(&ledger, &id)));
        }
    }
    let text = Value::from(settings.clone()).to_string();
    let (status, definition) = change.set(api, text, queues, nodes).await?;
    Response::json_with_status(status, &ConnectionView { definition, settings })
}
