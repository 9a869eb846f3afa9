//! Answers the requests that nodes without a ledger have [forwarded](crate::forwarding).

use crate::backend::{ForwardedHead, ForwardedRequest, ForwardedResponse};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::query::Query;
use crate::http::request::{Caller, CallerDetails, Request};
use crate::http::response::{Body, Response};
use crate::http::route::RouteError;
use crate::{Api, large_work, routes};
use actix_web::http::header::HeaderValue;
use bytes::Bytes;
use futures::{StreamExt, stream};
use relais_protocol::trace::Trace;
use std::sync::Arc;

impl Api {
    /// Handles a request that another node has forwarded over mutual TLS.
    pub async fn answer_forwarded(self: &Arc<Self>, forwarded: ForwardedRequest) -> ForwardedResponse {
        let target = forwarded.target.clone();
        let result = match parse_request(forwarded) {
            Ok(request) if large_work::is_large(request.body.len()) => {
                crate::call_large_handler(self.clone(), request).await
            }
            Ok(request) => crate::call_handler(self, request).await,
            Err(problem) => Err(problem),
        };
        let response = result.unwrap_or_else(|problem| Response::problem(&problem, &target));
        let text = |value: &HeaderValue| value.to_str().unwrap_or_default().to_owned();
        let (whole, body) = match response.body.holding(response.reservation) {
            Body::Complete(bytes) => (true, stream::iter([Ok(bytes)]).boxed()),
            Body::Stream(stream) => (false, stream),
        };
        let head = ForwardedHead {
            status: response.status.as_u16(),
            content_type: text(&response.content_type),
            headers: response.headers.iter().map(|(name, value)| (name.to_string(), text(value))).collect(),
            stale_ms: response.stale_ms,
            whole,
        };
        ForwardedResponse { head, body }
    }
}

fn parse_request(forwarded: ForwardedRequest) -> Result<Request, Problem> {
    let (path, query) = forwarded.target.split_once('?').unwrap_or((&forwarded.target, ""));
    let no_route = |error: RouteError| error.problem(&forwarded.method, path);
    let (route, object) = routes::find(&forwarded.method, path).map_err(no_route)?;
    // Batches of tokens that are limited to queues are forwarded, too.
    if route.is_local && !route.is_batch {
        return Err(no_route(RouteError::NotFound));
    }
    let details = match forwarded.caller_details.as_slice() {
        [] => CallerDetails::default(),
        // Without them, the limits of the token would be lost.
        details => serde_json::from_slice(details).map_err(|error| {
            let detail = format!("another node sent details of the caller that this node can't read: {error}");
            Problem::new(ProblemKind::Internal, detail)
        })?,
    };
    Ok(Request {
        route,
        object,
        query: Query::parse(query)?,
        method: forwarded.method.clone(),
        target: forwarded.target.clone(),
        body: Bytes::from(forwarded.body),
        ndjson: false,
        id: forwarded.id,
        key: forwarded.key,
        trace: forwarded.trace.and_then(|(parent, state)| Trace::read(&parent, state.as_deref())),
        minimal: forwarded.minimal,
        last_event_id: forwarded.last_event_id,
        caller: Caller { name: forwarded.caller.0, role: forwarded.caller.1, details },
    })
}
