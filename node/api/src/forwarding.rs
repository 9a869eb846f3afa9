//! Request forwarding: a node without a ledger forwards requests to a node that has one.
//!
//! The first node authorizes the request and sends along who the caller is, and what the caller's token allows. The other node then handles the
//! request as if it had received it from the client. A worker-only node [sends the token instead](crate::auth::worker_nodes).

use crate::auth::local_token_status;
use crate::backend::{ForwardedHead, ForwardedRequest};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{CallerDetails, Request};
use crate::http::response::{Body, HandlerResult, Response};
use crate::http::response_memory::Reservation;
use crate::http::route::Route;
use crate::{Api, audit};
use actix_web::http::StatusCode;
use actix_web::http::header::{HeaderName, HeaderValue};
use bytes::{Bytes, BytesMut};
use futures::{TryStreamExt, stream};
use std::io;

/// The maximum size of a forwarded response that is not a stream.
const COMPLETE_BODY_BYTES_MAX: usize = 64 << 20;
/// A longer one waits for memory.
const UNRESERVED_BYTES_MAX: usize = 2 << 20;

/// Returns whether another node has to answer a request.
pub(crate) fn is_needed(api: &Api, request: &Request) -> bool {
    let route = request.route;
    // Only the ledger shows whether the parents of a batch's jobs are in the queues of a limited token. A worker-only node
    // may not submit jobs at all.
    let is_foreign_batch = route.is_batch && (request.caller.is_limited() || api.backend.is_worker_only());
    !api.backend.has_ledger()
        && (!route.is_local || is_foreign_batch || is_authorized_elsewhere(api, route, &request.object))
}

/// Returns whether this is a worker-only node that leaves the decision on a request to a trusted node, which can also add a
/// rejection to the audit trail.
pub(crate) fn is_authorized_elsewhere(api: &Api, route: &Route, object: &str) -> bool {
    if !api.backend.is_worker_only() {
        return false;
    }
    let is_leaving = route.removes_node() && api.backend.response_metadata().node == object;
    route.can_be_delegated() && !is_leaving
}

/// Forwards `request` to another node and returns its response.
pub(crate) async fn forward(api: &Api, request: &Request) -> HandlerResult {
    let forwarded = api.backend.forward_request(forwarded_request(api, request)).await?;
    let ForwardedHead { status, content_type, headers, stale_ms, whole } = forwarded.head;
    let (body, reservation) = if whole {
        read_complete_body(api, request, forwarded.body).await?
    } else {
        (Body::Stream(forwarded.body), None)
    };
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY);
    let mut response =
        Response::new(status, "application/json", body).with_reservation(reservation).with_staleness(stale_ms);
    if let Ok(content_type) = HeaderValue::from_str(&content_type) {
        response.content_type = content_type;
    }
    for (name, value) in headers {
        if let Ok(name) = name.parse::<HeaderName>() {
            response = response.with_header(name, &value);
        }
    }
    Ok(response)
}

fn forwarded_request(api: &Api, request: &Request) -> ForwardedRequest {
    let details = CallerDetails { entry: Some(audit::new_id(api)), ..request.caller.details.clone() };
    ForwardedRequest {
        method: request.method.clone(),
        target: request.target.clone(),
        body: request.body.to_vec(),
        repeatable: request.route.is_idempotent,
        id: request.route.is_submit.then(|| api.backend.new_job_id()),
        key: request.key.clone(),
        trace: request.trace.as_ref().map(|t| (t.parent().to_owned(), t.state().map(str::to_owned))),
        minimal: request.minimal,
        last_event_id: request.last_event_id.clone(),
        caller: (request.caller.name.clone(), request.caller.role),
        // Ids, names and addresses always have a JSON form.
        caller_details: serde_json::to_vec(&details).unwrap_or_default(),
    }
}

async fn read_complete_body(
    api: &Api,
    request: &Request,
    mut pieces: stream::BoxStream<'static, io::Result<Bytes>>,
) -> Result<(Body, Option<Reservation>), Problem> {
    let broken = |error: io::Error| {
        Problem::new(
            ProblemKind::NotReady,
            format!("the connection to another node was lost during the response: {error}. Send the request again"),
        )
    };
    let mut whole = BytesMut::new();
    let mut reservation = None;
    while let Some(piece) = pieces.try_next().await.map_err(broken)? {
        if whole.len() + piece.len() > COMPLETE_BODY_BYTES_MAX {
            let detail = "the response is too large to be forwarded. Request less data, or send the request to a voter";
            return Err(Problem::new(ProblemKind::TooLarge, detail));
        }
        // Only a read may be refused for lack of memory. A change has already happened.
        if whole.len() + piece.len() > UNRESERVED_BYTES_MAX && reservation.is_none() && request.method == "GET" {
            reservation = Some(api.response_memory.reserve().await?);
        }
        // Nearly always there is only one piece, which is taken without a copy.
        whole.unsplit(piece.into());
    }
    Ok((Body::Complete(whole.freeze()), reservation))
}

impl Api {
    /// The status of a token as JSON text, for nodes without a ledger. `hex` is the hash of the token in hex.
    pub async fn token_status_json(&self, hex: &[u8]) -> Vec<u8> {
        self.catch_up.wait(&*self.backend).await;
        serde_json::to_vec(&local_token_status(self, parse_hash(hex))).unwrap_or_default()
    }
}

/// Parses 32 bytes in hex.
pub(crate) fn parse_hash(hex: &[u8]) -> Option<[u8; 32]> {
    hex::FromHex::from_hex(hex).ok()
}
