//! Upgrades the request of a worker without UDP to a WebSocket, and passes its bytes to the node's transport.
//!
//! It is no route of the API, and needs no API token: the transport checks the worker's certificate or join token.

use super::connection::HandledRequest;
use crate::Api;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::response::Response;
use actix_web::body::BodyStream;
use actix_web::http::{Method, StatusCode, header};
use actix_web::{HttpRequest, HttpResponse, web};
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::StreamExt;
use tokio::io::AsyncWriteExt;
use tokio_util::io::ReaderStream;

/// From RFC 6455. The answer has the hash of the client's key and this text.
const WEBSOCKET_GUID: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
const BUFFER_BYTES: usize = 32 << 10;

pub(super) fn upgrade(
    api: &Api,
    http: &HttpRequest,
    mut payload: web::Payload,
    guard: Option<HandledRequest>,
) -> HttpResponse {
    let headers = http.headers();
    // A browser lets any site open a WebSocket, but always names that site.
    if headers.contains_key(header::ORIGIN) {
        let problem = Problem::new(ProblemKind::Forbidden, "this path is for workers, not for browsers");
        return Response::problem(&problem, http.path()).into_http(guard);
    }

    let wants_websocket =
        headers.get(header::UPGRADE).is_some_and(|to| to.as_bytes().eq_ignore_ascii_case(b"websocket"));
    let is_upgrade = wants_websocket && http.method() == Method::GET && http.head().upgrade();
    let (true, Some(key)) = (is_upgrade, headers.get(header::SEC_WEBSOCKET_KEY)) else {
        return HttpResponse::build(StatusCode::UPGRADE_REQUIRED)
            .insert_header((header::UPGRADE, "websocket"))
            .body("this path is the WebSocket endpoint for `relais start --worker-only --join https://HOST`\n");
    };

    let (near, far) = tokio::io::duplex(BUFFER_BYTES);
    api.backend.serve_as_gateway(far);

    let (from_transport, mut to_transport) = tokio::io::split(near);
    actix_rt::spawn(async move {
        // It keeps the time-out for a request's head away from the WebSocket.
        let _guard = guard;
        while let Some(Ok(bytes)) = payload.next().await {
            if to_transport.write_all(&bytes).await.is_err() {
                return;
            }
        }
        let _ = to_transport.shutdown().await;
    });

    let accept = digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key.as_bytes(), WEBSOCKET_GUID].concat());
    HttpResponse::SwitchingProtocols()
        .upgrade("websocket")
        .insert_header((header::SEC_WEBSOCKET_ACCEPT, STANDARD.encode(accept)))
        .body(BodyStream::new(ReaderStream::with_capacity(from_transport, BUFFER_BYTES)))
}
