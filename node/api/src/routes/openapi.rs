//! The OpenAPI 3.1 description of the API at `/v1/openapi.json`, and documentation pages at `/v1/docs` and
//! `/v1/problems`.
//!
//! The description is generated from the table of routes and from the types that requests and responses use. Unit tests check
//! that the table has all parameters. Schemathesis checks the description against a running cluster.
//!
//! It has two forms. The exact one, `openapi.exact.json`, is for the documentation page, Schemathesis, `relais schema` and the
//! types of our own clients. The [`plain`] one, `openapi.json`, is made from it and served, for generators of clients.

mod docs;
mod plain;

use super::operation::Operation;
use super::{operations, parameter};
use crate::http::problem::{ProblemDocument, ProblemKind};
use crate::http::response::{Body, HandlerResult, Response};
use crate::schema;
use crate::type_schema::schema_of;
use actix_web::http::StatusCode;
use actix_web::http::header::CONTENT_SECURITY_POLICY;
use bytes::Bytes;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The description of the whole API.
const ABOUT: &str = "The Relais HTTP API. Every node in a cluster returns the same responses. Unknown fields and parameters are \
    rejected. Durations are strings such as `90s` or `1h30m`, and timestamps are RFC 3339 in UTC. Errors are \
    `application/problem+json` with a stable `type`; `/v1/problems` explains each type. While there is no dispatcher, requests \
    that require one return status 503 with `Retry-After`.";

static TEXT: LazyLock<Bytes> = LazyLock::new(|| text(&plain::description(&document())).into());
static DOCS: LazyLock<docs::Page> = LazyLock::new(|| docs::of_operations(&document()));
static PROBLEMS: LazyLock<docs::Page> = LazyLock::new(docs::of_problems);

/// `GET /v1/openapi.json`.
pub(crate) fn description() -> HandlerResult {
    Ok(Response::json_bytes(StatusCode::OK, TEXT.clone()))
}

/// `GET /v1/docs`.
pub(crate) fn docs() -> HandlerResult {
    Ok(page(&DOCS))
}

/// `GET /v1/problems`.
pub(crate) fn problems() -> HandlerResult {
    Ok(page(&PROBLEMS))
}

fn page(page: &docs::Page) -> Response {
    Response::new(StatusCode::OK, "text/html; charset=utf-8", Body::Complete(page.text.clone()))
        .with_header(CONTENT_SECURITY_POLICY, &page.policy)
}

/// A description as JSON text, as it is served and stored.
fn text(description: &Value) -> String {
    format!("{description:#}\n")
}

/// The exact description.
fn document() -> Value {
    let operations = operations();
    let mut paths = Map::new();
    for operation in operations {
        let path = paths.entry(operation.route.path).or_insert_with(|| json!({}));
        path[operation.route.method.to_ascii_lowercase()] = operation.to_json();
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Relais",
            "version": env!("CARGO_PKG_VERSION"),
            "description": ABOUT,
            "license": {"name": "MIT OR Apache-2.0", "identifier": "MIT OR Apache-2.0"},
        },
        "paths": paths,
        "components": {
            "schemas": schemas(operations),
            "headers": parameter::headers(),
            "responses": responses(),
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer",
                "description": "An API token from `POST /v1/tokens`. Until the first token is created, only requests from the \
                    node's own machine are allowed."}},
        },
    })
}

fn schemas(operations: &[Operation]) -> Map<String, Value> {
    let mut schemas = schema::of_descriptions();
    let named = [
        schema_of::<ProblemDocument<'_>>(),
        schema_of::<schema::BatchResult>(),
        schema_of::<schema::NodeName>(),
        schema_of::<schema::State>(),
    ];
    for schema in operations.iter().flat_map(Operation::type_schemas).chain(named) {
        schema.add_to(&mut schemas);
    }
    schemas
}

/// A response for each status of a problem, with the problem types that have it.
fn responses() -> Map<String, Value> {
    let mut by_status: BTreeMap<u16, Vec<&str>> = BTreeMap::new();
    for kind in ProblemKind::ALL {
        by_status.entry(kind.status()).or_default().push(kind.slug());
    }
    let described = |(status, slugs): (u16, Vec<&str>)| {
        let types: Vec<String> = slugs.iter().map(|slug| format!("urn:relais:problem:{slug}")).collect();
        let more = match status {
            401 => vec!["WWW-Authenticate"],
            429 | 503 | 507 => vec!["Retry-After"],
            _ => Vec::new(),
        };
        let headers: Map<String, Value> = parameter::ALWAYS
            .into_iter()
            .chain(more)
            .map(|name| (name.to_owned(), json!({"$ref": format!("#/components/headers/{name}")})))
            .collect();
        let schema = json!({"allOf": [
            {"$ref": "#/components/schemas/Problem"},
            {"properties": {"type": {"enum": types}, "status": {"const": status}}},
        ]});
        let response = json!({
            "description": format!("A problem of type {}.", types.join(", ")),
            "headers": headers,
            "content": {"application/problem+json": {"schema": schema}},
        });
        (format!("Problem{status}"), response)
    };
    by_status.into_iter().map(described).collect()
}

#[cfg(test)]
mod tests;
