//! The HTTP server: the steps between the socket and the handlers.
//!
//! [`serve_request`] checks the `Host` and `Origin` headers, finds the route, authorizes the caller, reads the body and
//! calls the handler. [`listener`] accepts connections, and [`connection`] limits their time. [`certificate`] is for HTTPS.

mod certificate;
mod connection;
mod forwarded;
mod gateway;
mod listener;

pub use certificate::CertificateFiles;
pub(crate) use listener::serve;

use crate::http::problem::{Problem, ProblemKind};
use crate::http::query::Query;
use crate::http::request::{Request, Signed};
use crate::http::response::{HandlerResult, Response};
use crate::http::route::{Permission, Route, RouteError};
use crate::http::{body, encoding};
use crate::resources::jobs::trace;
use crate::resources::workflows::hooks;
use crate::{Api, audit, auth, call_handler, call_large_handler, forwarding, large_work, page, routes};
use actix_web::body::{BodySize, MessageBody};
use actix_web::http::header::{self, HeaderMap, HeaderName, HeaderValue};
use actix_web::http::{ConnectionType, Method, Version};
use actix_web::{HttpRequest, HttpResponse, web};
use connection::{IsEncrypted, RequestTracker};
use relais_protocol::access::secret::Plaintext;
use relais_protocol::nodes::network::GATEWAY_PATH;
use relais_spec::job::check_key;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use tokio::time::Instant;

/// The header in which browsers say whether another site caused the request.
const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
const PREFER: HeaderName = HeaderName::from_static("prefer");

/// Handles a request from its head to the complete response.
async fn serve_request(http: HttpRequest, payload: web::Payload, api: web::Data<Api>) -> HttpResponse {
    let api = api.into_inner();
    let guard = http.conn_data::<RequestTracker>().map(RequestTracker::start_handler);
    if http.path() == GATEWAY_PATH {
        return gateway::upgrade(&api, &http, payload, guard);
    }

    let started = Instant::now();
    let found = routes::find(http.method().as_str(), http.path());
    let route = found.as_ref().ok().map(|(route, _)| *route);
    let result = handle(&api, &http, payload, found).await;
    let response = result.unwrap_or_else(|problem| Response::problem(&problem, http.path()));
    api.request_metrics.count(route, response.status.as_u16(), started.elapsed());
    let id = encoding::request_id(&http);
    if response.status.is_server_error() {
        tracing::debug!(request = %id, status = response.status.as_u16(), path = http.path(), "a request failed");
    }

    let accepted = encoding::Accepted::of(&http, &response);
    let response = large_work::compute(response.body.known_bytes(), move || accepted.finalize(response)).await;
    let mut response = with_common_headers(&api, response);
    response.headers.extend(encoding::request_id_header(&id));
    let mut response = response.into_http(guard);
    if http.version() < Version::HTTP_11 && response.body().size() == BodySize::Stream {
        // HTTP/1.0 has no chunked encoding: the end of the connection is the end of the body.
        response.head_mut().no_chunking(true);
        response.head_mut().set_connection_type(ConnectionType::Close);
    }
    response
}

/// Checks and parses the request, then calls its handler.
async fn handle(
    api: &Arc<Api>,
    http: &HttpRequest,
    payload: web::Payload,
    found: Result<(&'static Route, String), RouteError>,
) -> HandlerResult {
    let headers = http.headers();
    let host = header_text(headers, &header::HOST).unwrap_or_default();
    let peer = http.peer_addr().map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |peer| peer.ip());
    // A load balancer sends no Host, or that of its service. Its probe has no token, and gets nothing private.
    let is_probe = found.as_ref().is_ok_and(|(route, _)| route.id == "serviceIsHere");
    // With TLS, the certificate has shown browsers that the name belongs to this node.
    if !is_probe && !http.conn_data::<IsEncrypted>().is_some_and(|encrypted| encrypted.0) {
        check_host(api, host)?;
        auth::check_plain_http(api, peer, host)?;
    }
    // The files of the page have no data, and browsers ask for its script with an `Origin`.
    if !found.as_ref().is_ok_and(|(route, _)| route.path == "/") {
        check_origin(api, http.method(), headers, host)?;
    }
    let (route, object) = found.map_err(|error| error.problem(http.method().as_str(), http.path()))?;
    if route.path == "/" {
        return crate::resources::sign_on::terminal::redirect(http.query_string())
            .map_or_else(|| page::serve(&object, headers), Ok);
    }
    // A proxy may pass its own login on.
    let token = bearer_token(headers)
        .or_else(|wrong| if matches!(route.permission, Permission::None) { Ok(None) } else { Err(wrong) })?;
    let peer = auth::Peer::of(peer, http.conn_data().copied().unwrap_or_default(), headers);
    let mut caller = auth::identify(api, peer, token, route).await?;
    caller.details.prefers_brief_leases = prefers(headers, "lease=brief");
    caller.details.prefers_delayed_alert = prefers(headers, "alert=delayed");
    if route.id == hooks::ROUTE {
        caller.details.signed = Signed::of(headers).map(Box::new);
    }
    if api.backend.is_worker_only() {
        caller.details.bearer = token.map(|token| Plaintext(token.to_owned()));
    }
    if !forwarding::is_authorized_elsewhere(api, route, &object)
        && let Err(problem) = auth::authorize(&mut caller, route.permission)
    {
        audit::refused(api, &caller, audit::Action::of(route, &object), &Query::parse(http.query_string())?).await;
        return Err(problem);
    }
    let identified_at = Instant::now();
    let ndjson = body::is_ndjson(headers, route)?;
    let (body, _permit) = body::read(headers, payload, route.body_bytes_max, &api.body_memory).await?;
    // A client can take minutes to send its body.
    if identified_at.elapsed() > auth::long_requests::CHECK_INTERVAL {
        auth::identify(api, peer, token, route).await?;
    }
    let charset = body::charset(headers);
    let body = large_work::compute(body.len(), move || body::checked(body, charset.as_deref(), route)).await?;
    let request = Request {
        method: http.method().as_str().to_owned(),
        target: http.uri().path_and_query().map_or_else(|| "/".to_owned(), ToString::to_string),
        query: Query::parse(http.query_string())?,
        body,
        ndjson,
        id: None,
        key: idempotency_key(headers)?,
        trace: trace::from_headers(headers),
        minimal: prefers(headers, "return=minimal"),
        last_event_id: header_text(headers, &HeaderName::from_static("last-event-id")).map(str::to_owned),
        caller,
        route,
        object,
    };
    if large_work::is_large(request.body.len()) {
        return call_large_handler(api.clone(), request).await;
    }
    call_handler(api, request).await
}

/// Refuses requests for the name of another site, which a browser sends if that name resolves to this machine.
fn check_host(api: &Api, host: &str) -> Result<(), Problem> {
    if auth::allowed_host(host, &api.config.names) {
        return Ok(());
    }
    let detail = "the Host header doesn't match this node. Use localhost, an IP address, or the node's advertised name \
        (--advertise-http)";
    Err(Problem::new(ProblemKind::Forbidden, detail))
}

/// Refuses requests that a browser sends for a page of another site.
fn check_origin(api: &Api, method: &Method, headers: &HeaderMap, host: &str) -> Result<(), Problem> {
    // A valid request has at most one Origin header. If there are several, all of them must be allowed.
    let is_own = |origin: &str| auth::allowed_origin(origin, host) || api.config.origin.as_deref() == Some(origin);
    let foreign = headers.get_all(header::ORIGIN).any(|origin| !origin.to_str().is_ok_and(is_own));
    // Browsers that omit Origin still send Sec-Fetch-Site. Links from other sites are allowed, so GET is not checked.
    let changes = ![Method::GET, Method::HEAD].contains(method);
    let cross_site = ["cross-site", "same-site"].map(Some).contains(&header_text(headers, &SEC_FETCH_SITE));
    if foreign || (changes && cross_site) {
        let detail = "the request came from another site (see the Origin and Sec-Fetch-Site headers). In a browser, only this \
            node's own pages can use the API. Behind a proxy, start the node with its public URL in --advertise-http";
        return Err(Problem::new(ProblemKind::Forbidden, detail));
    }
    Ok(())
}

fn header_text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

fn prefers(headers: &HeaderMap, preference: &str) -> bool {
    headers.get_all(PREFER).any(|value| value.to_str().is_ok_and(|text| text.contains(preference)))
}

/// The token of the `Authorization` header.
fn bearer_token(headers: &HeaderMap) -> Result<Option<&str>, Problem> {
    let Some(value) = headers.get(header::AUTHORIZATION) else { return Ok(None) };
    let parts = value.to_str().ok().and_then(|value| value.split_once(' '));
    match parts {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => Ok(Some(token.trim())),
        _ => {
            let detail = "the Authorization header is invalid; send `Authorization: Bearer TOKEN`";
            Err(Problem::new(ProblemKind::Unauthorized, detail))
        }
    }
}

/// The value of the `Idempotency-Key` header, with or without quotes.
fn idempotency_key(headers: &HeaderMap) -> Result<Option<String>, Problem> {
    let Some(value) = headers.get("idempotency-key") else { return Ok(None) };
    let invalid = |why: &str| Problem::new(ProblemKind::InvalidRequest, format!("the Idempotency-Key header {why}"));
    let key = value.to_str().map_err(|_| invalid("must be ASCII"))?.trim();
    let key = key.strip_prefix('"').and_then(|key| key.strip_suffix('"')).unwrap_or(key);
    check_key(key).map_err(invalid)?;
    Ok(Some(key.to_owned()))
}

/// Adds the headers that all responses have: the node, its dispatcher, and security headers for browsers.
fn with_common_headers(api: &Api, response: Response) -> Response {
    let stand = api.backend.response_metadata();
    let stale_ms = response.stale_ms;
    let mut response = response
        .with_header(HeaderName::from_static("relais-generation"), &stand.dispatcher_term.generation.0.to_string())
        .with_header(HeaderName::from_static("relais-epoch"), &stand.dispatcher_term.epoch.0.to_string())
        .with_header(HeaderName::from_static("relais-node"), &stand.node)
        .with_header(HeaderName::from_static("relais-dispatcher"), stand.dispatcher.as_deref().unwrap_or("none"));
    if let Some(stale_ms) = stale_ms {
        response = response.with_header(HeaderName::from_static("relais-staleness-ms"), &stale_ms.to_string());
    }
    let defaults = [
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CONTENT_SECURITY_POLICY, "default-src 'none'; frame-ancestors 'none'"),
    ];
    for (name, value) in defaults {
        // The web page has its own policy.
        if response.headers.iter().all(|(existing, _)| *existing != name) {
            response.headers.push((name, HeaderValue::from_static(value)));
        }
    }
    response
}
