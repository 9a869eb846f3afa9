//! Health probes, and the version of the node.

use crate::Api;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use actix_web::http::StatusCode;
use relais_protocol::codec::FORMAT;
use relais_protocol::feature::RULES;
use serde::Serialize;
use utoipa::ToSchema;

/// The node's readiness, with the state of each component.
#[derive(Serialize, ToSchema)]
#[schema(as = Fitness)]
pub(crate) struct ReadinessView {
    ready: bool,
    /// Problems that don't prevent the node from serving requests, each with a suggested fix.
    warnings: Vec<String>,
    parts: Vec<ComponentView>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = FitnessPart)]
struct ComponentView {
    name: String,
    healthy: bool,
    detail: String,
}

/// A node's version.
#[derive(Serialize, ToSchema)]
pub(crate) struct Version {
    name: &'static str,
    version: &'static str,
    api: &'static str,
    /// The version of the storage and network format.
    format: u8,
    /// The version of the rules for applying journal records.
    rules: u16,
}

/// `GET /livez`: succeeds if the process responds.
pub(crate) fn live() -> HandlerResult {
    Ok(Response::text(StatusCode::OK, "ok\n"))
}

/// `GET /readyz`: succeeds if the node can serve requests.
pub(crate) fn ready(api: &Api, request: &Request) -> HandlerResult {
    let verbose = request.query.boolean("verbose")?;
    let readiness = api.backend.readiness();
    if verbose {
        let part = |(name, healthy, detail): (String, bool, String)| ComponentView { name, healthy, detail };
        let parts = readiness.parts.into_iter().map(part).collect();
        let status = if readiness.ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        return Response::json_with_status(
            status,
            &ReadinessView { ready: readiness.ready, warnings: api.warnings(), parts },
        );
    }
    if readiness.ready {
        return Ok(Response::text(StatusCode::OK, "ok\n"));
    }
    let unhealthy: Vec<String> =
        readiness.parts.iter().filter(|part| !part.1).map(|(name, _, detail)| format!("{name}: {detail}")).collect();
    Err(Problem::new(ProblemKind::NotReady, format!("{}. /readyz?verbose shows all components", unhealthy.join(", "))))
}

/// `GET /v1/version`.
pub(crate) fn version() -> HandlerResult {
    let version = env!("CARGO_PKG_VERSION");
    Response::json(&Version { name: "relais", version, api: "v1", format: FORMAT, rules: RULES })
}
