//! `/v1/secrets`: sets and lists secrets. No route returns a value.

use super::{Change, DefinitionView, parse_queues, uses};
use crate::commit::unexpected_reply;
use crate::http::problem::Problem;
use crate::http::request::{Caller, Request};
use crate::http::response::{HandlerResult, Response};
use crate::{Api, premises, read, schema};
use relais_protocol::access::document::{DocumentId, DocumentKind};
use relais_protocol::access::secret::{Plaintext, SealedFor, VALUE_BYTES_MAX};
use relais_protocol::jobs::spec::Labels;
use relais_protocol::message::{Call, Reply};
use relais_spec::Warning;
use relais_spec::json::Json;
use relais_spec::json::{self, EmptyBody};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = SecretSpec)]
pub(crate) struct RawSecret {
    /// Up to 64 KiB of text.
    // Any JSON is read, because the error for a wrong type would quote the value.
    #[schema(value_type = String, min_length = 1)]
    value: Json,
    /// The queues whose jobs can use the secret. Empty means all queues. If omitted, an existing secret keeps its queues.
    #[schema(value_type = Option<Vec<schema::QueuePattern>>, max_items = 64)]
    queues: Option<Vec<String>>,
    /// The labels that a node needs in order to receive the secret. If omitted, an existing secret keeps its labels.
    #[schema(value_type = Option<schema::Labels>)]
    nodes: Option<Labels>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct SecretScope {
    /// The queues whose jobs can use the secret. Empty means all queues.
    #[schema(value_type = Vec<schema::QueuePattern>, max_items = 64)]
    queues: Vec<String>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct SecretPage {
    secrets: Vec<DefinitionView>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct KeyRotation {
    /// The number of secrets encrypted with the new key.
    secrets: u32,
}

/// `GET /v1/secrets`.
pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let users = super::users(api).await?;

    let (ledger, caller) = (api.backend.ledger(), &request.caller);
    let mut secrets = Vec::new();
    for (row, secret) in super::visible(&ledger, caller, DocumentKind::Secret) {
        let used_by = users.visible_to(&ledger, caller, &row.id);
        secrets.push(DefinitionView { used_by, ..DefinitionView::of((row, secret), caller) });
    }
    Ok(Response::json(&SecretPage { secrets })?.with_staleness(freshness.stale_ms))
}

fn check_value(value: Json) -> Result<Plaintext, &'static str> {
    match value.as_str() {
        Some(text) if text.is_empty() => Err("is empty; check the variable or file that it comes from"),
        Some(text) if text.len() > VALUE_BYTES_MAX => {
            Err("is larger than 64 KiB; keep the data elsewhere and store only the \
            key needed to access it")
        }
        Some(text) if text.contains('\0') => Err("contains a NUL character; encode binary data as base64"),
        Some(text) => Ok(Plaintext(text.into_owned())),
        _ => Err("must be a string; put it in quotes"),
    }
}

/// `PUT /v1/secrets/{name}`.
pub(crate) async fn set(api: &Api, request: &Request, name: &str) -> HandlerResult {
    if !request.body.trim_ascii_start().starts_with(b"{") {
        return Err(Problem::invalid_field("", "must be an object like {\"value\": \"…\"}"));
    }
    let raw: RawSecret = json::read(&request.body)?;
    let value = check_value(raw.value).map_err(|why| Problem::invalid_field("/value", why))?;
    let queues = raw.queues.map(parse_queues).transpose()?;
    let nodes = raw.nodes.map(super::check_nodes).transpose()?;
    let change = Change::begin(api, &request.caller, DocumentKind::Secret.named(name)).await?;
    let seal = Call::Seal(SealedFor::Secret(name.to_owned(), change.version), vec![value]);
    let Reply::Sealed(sealed) = api.backend.ask_dispatcher(seal).await? else { return Err(unexpected_reply()) };
    let (status, view) = change.set(api, sealed.concat(), queues, nodes).await?;
    Response::json_with_status(status, &view)
}

/// `PATCH /v1/secrets/{name}`. The sealed value stays as it is, and so does the version that it is sealed for.
pub(crate) async fn limit(api: &Api, request: &Request) -> HandlerResult {
    let queues = parse_queues(json::read::<SecretScope>(&request.body)?.queues)?;
    let caller = &request.caller;
    let id = DocumentKind::Secret.named(&request.object);
    let change = Change::begin(api, caller, id.clone()).await?;

    let (version, sealed, same_value) = {
        let ledger = api.backend.ledger();
        let (row, secret) = super::find(&ledger, caller, &id)?;
        (row.version, secret.text.clone(), ledger.same_document(id.clone()))
    };
    let stored = Change { version, ..change }.set(api, sealed, Some(queues), None);
    let (_, view) = premises::with(vec![same_value], stored).await?;
    Response::json(&DefinitionView { warnings: shut_out(api, caller, &id).await?, ..view })
}

/// Warns of the schedules, workflows and services that name a secret but may not use it.
async fn shut_out(api: &Api, caller: &Caller, id: &DocumentId) -> Result<Vec<Warning>, Problem> {
    let users = super::users(api).await?;
    let mut users = users.visible_to(&api.backend.ledger(), caller, id);
    users.retain(|user| api.uses.is_shut_out(&*api.backend, user, id));
    if users.is_empty() {
        return Ok(Vec::new());
    }

    let detail = format!(
        "after this change, {} can no longer use this secret; give the affected queues access, or switch to a \
         different secret",
        uses::in_words(&users)
    );
    Ok(vec![Warning::new("/queues", detail)])
}

/// `POST /v1/secrets:rotate-key`.
pub(crate) async fn rotate_key(api: &Api, request: &Request) -> HandlerResult {
    json::read_optional::<EmptyBody>(&request.body)?;
    match api.backend.ask_dispatcher(Call::RotateKey).await? {
        Reply::KeyRotated(secrets) => Response::json(&KeyRotation { secrets }),
        _ => Err(unexpected_reply()),
    }
}
