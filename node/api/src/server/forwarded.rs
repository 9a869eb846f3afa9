//! Answers the requests that nodes without a ledger have [forwarded](crate::forwarding).

use crate::auth::worker_nodes;
use crate::backend::{ForwardedHead, ForwardedRequest, ForwardedResponse};
use crate::http::body;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::query::Query;
use crate::http::request::{Caller, Request};
use crate::http::response::{Body, Response};
use crate::http::route::{Route, RouteError};
use crate::{Api, large_work, routes};
use actix_web::http::header::HeaderValue;
use bytes::Bytes;
use futures::{StreamExt, stream};
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::trace::Trace;
use relais_spec::job::check_key;
use std::sync::Arc;

impl Api {
    /// Handles a request that a trusted node has authorized and forwarded over mutual TLS.
    pub async fn answer_forwarded(self: &Arc<Self>, forwarded: ForwardedRequest) -> ForwardedResponse {
        let target = forwarded.target.clone();
        // Batches of tokens that are limited to queues are forwarded, too.
        self.answer(&target, parse_request(forwarded, |route| !route.is_local || route.is_batch)).await
    }

    /// Handles a request that a worker-only node has forwarded. It has to pass the same checks as one from a client.
    pub async fn answer_for_worker(self: &Arc<Self>, worker: NodeId, forwarded: ForwardedRequest) -> ForwardedResponse {
        let target = forwarded.target.clone();
        let request = async {
            let mut request = parse_request(forwarded, Route::can_be_delegated)?;
            worker_nodes::authenticate(self, worker, &mut request).await?;
            check_input(request).await
        };
        self.answer(&target, request.await).await
    }

    async fn answer(self: &Arc<Self>, target: &str, request: Result<Request, Problem>) -> ForwardedResponse {
        let result = match request {
            Ok(request) if large_work::is_large(request.body.len()) => {
                crate::call_large_handler(self.clone(), request).await
            }
            Ok(request) => crate::call_handler(self, request).await,
            Err(problem) => Err(problem),
        };
        let response = result.unwrap_or_else(|problem| Response::problem(&problem, target));
        let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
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

/// Repeats the checks that the forwarding node should have made.
async fn check_input(request: Request) -> Result<Request, Problem> {
    let invalid = |detail: String| Problem::new(ProblemKind::InvalidRequest, detail);
    if request.body.len() > request.route.body_bytes_max {
        return Err(Problem::new(ProblemKind::TooLarge, "the request body is too large for this route"));
    }
    if let Some(Err(why)) = request.key.as_deref().map(check_key) {
        return Err(invalid(format!("the Idempotency-Key header {why}")));
    }
    // Otherwise the result would depend on which node the request happened to be forwarded to.
    if request.route.removes_node() && request.query.boolean("purge")? {
        return Err(invalid(
            "only the node itself can delete its data; run `relais leave --purge` on that node".to_owned(),
        ));
    }

    let (bytes, route) = (request.body.clone(), request.route);
    let body = large_work::compute(bytes.len(), move || body::checked(bytes, None, route)).await?;
    Ok(Request { body, ..request })
}

fn parse_request(forwarded: ForwardedRequest, is_allowed: fn(&Route) -> bool) -> Result<Request, Problem> {
    let (path, query) = forwarded.target.split_once('?').unwrap_or((&forwarded.target, ""));
    let no_route = |error: RouteError| error.problem(&forwarded.method, path);
    let (route, object) = routes::find(&forwarded.method, path).map_err(no_route)?;
    if !is_allowed(route) {
        return Err(no_route(RouteError::NotFound));
    }
    let details = serde_json::from_slice(&forwarded.caller_details).map_err(|error| {
        let detail = format!("another node forwarded a request with client details that this node can't read: {error}");
        Problem::new(ProblemKind::Internal, detail)
    })?;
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
