//! Authenticates the requests that worker-only nodes forward.
//!
//! Other nodes are trusted to say who their caller is. A worker-only node is not: it passes the caller's token on, and the
//! node that answers checks it. So a request through such a node has the rights of its token and nothing more.

use super::{authorize, hash_of, token_status};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{Caller, CallerDetails, Request};
use crate::http::route::Permission;
use crate::{Api, audit};
use relais_protocol::access::token::TokenRole;
use relais_protocol::ids::{JobId, NodeId};
use std::sync::Arc;

const CREATE_TOKEN: &str =
    "create a token on a voter with `relais token create --role admin`, or send the request to a voter";

/// Replaces the caller that `worker` claims with the one that the request's token proves, and authorizes that caller.
pub(crate) async fn authenticate(api: &Arc<Api>, worker: NodeId, request: &mut Request) -> Result<(), Problem> {
    let claimed = std::mem::take(&mut request.caller.details);
    let proven = identify(api, worker, request, claimed.bearer.as_ref().map(|token| token.0.as_str())).await?;

    // Only details that grant nothing are taken from the worker.
    let details = CallerDetails {
        address: claimed.address,
        entry: claimed.entry,
        signed: claimed.signed,
        prefers_brief_leases: claimed.prefers_brief_leases,
        prefers_delayed_alert: claimed.prefers_delayed_alert,
        ..proven.details
    };
    request.caller = Caller { details, ..proven };
    request.id = request.id.map(|id| unchosen_id(worker, id));

    let authorized = authorize(&mut request.caller, request.route.permission);
    if authorized.is_err() {
        audit::refused(api, &request.caller, audit::Action::of(request.route, &request.object), &request.query).await;
    }
    authorized
}

async fn identify(api: &Api, worker: NodeId, request: &Request, token: Option<&str>) -> Result<Caller, Problem> {
    let unnamed = |role| Caller { name: String::new(), role, details: CallerDetails::default() };
    if request.route.permission == Permission::None {
        return Ok(unnamed(TokenRole::Admin));
    }

    let status = token_status(api, token.map(hash_of)).await?;
    match status.token {
        Some((name, role)) => Ok(Caller { name, role, details: status.details.unwrap_or_default() }),
        None if status.any_token => Err(Problem::token_required(
            "requests through a worker-only node require a valid API token; send `Authorization: Bearer TOKEN`",
        )),
        None => role_without_tokens(api, worker, request).map(unnamed),
    }
}

/// Returns the rights of a worker's local users while the cluster has no API token.
fn role_without_tokens(api: &Api, worker: NodeId, request: &Request) -> Result<TokenRole, Problem> {
    let ledger = api.backend.ledger();
    let row = ledger.node(worker);
    let is_about_itself = row.is_some_and(|row| row.name == request.object);
    let has_limits = row.is_none_or(|row| row.limits().is_some());

    let rejected = |why: &str| Err(Problem::new(ProblemKind::Unauthorized, format!("{why}; {CREATE_TOKEN}")));
    match request.route.id {
        // `relais leave` needs these two.
        "showNode" | "drainNode" if is_about_itself => Ok(TokenRole::Admin),
        _ if has_limits => rejected("this worker-only node is restricted to certain jobs, so its API requires a token"),
        _ if request.route.permission == Permission::Admin => {
            rejected("managing the cluster through a worker-only node requires an API token")
        }
        _ => Ok(TokenRole::Submit),
    }
}

/// Scheduled jobs and steps have predictable ids, and a worker must not be able to take one first. Every node derives the same
/// id here, so a request that is forwarded twice still creates one job.
fn unchosen_id(worker: NodeId, id: JobId) -> JobId {
    let hash = hash_of(&format!("{worker} {id}"));
    let random = hash.iter().take(16).fold(0, |bits, byte| bits << 8 | u128::from(*byte));
    JobId::v7(id.unix_ms(), random)
}
