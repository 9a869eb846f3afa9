//! Responses of handlers, before they become HTTP responses.

use crate::http::problem::Problem;
use crate::http::response_memory::Reservation;
use actix_web::HttpResponse;
use actix_web::body::{BodySize, MessageBody};
use actix_web::http::StatusCode;
use actix_web::http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue};
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use serde::Serialize;
use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

/// The maximum size of a body that is sent in one piece. Larger bodies are copied piece by piece, as the client reads
/// them.
pub(crate) const PIECE_BYTES: usize = 16 << 10;

/// A large body that is sent in pieces.
struct ChunkedBody(Bytes);

impl MessageBody for ChunkedBody {
    type Error = Infallible;

    fn size(&self) -> BodySize {
        BodySize::Sized(self.0.len() as u64)
    }

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Bytes, Infallible>>> {
        let length = self.0.len().min(PIECE_BYTES);
        Poll::Ready((length > 0).then(|| Ok(self.0.split_to(length))))
    }
}

/// The result of a handler.
pub(crate) type HandlerResult = Result<Response, Problem>;

/// A response.
pub(crate) struct Response {
    pub(crate) status: StatusCode,
    pub(crate) content_type: HeaderValue,
    /// Headers besides the content type.
    pub(crate) headers: Vec<(HeaderName, HeaderValue)>,
    pub(crate) body: Body,
    /// The maximum age of the data in ms, if it was read from this node's ledger without asking the dispatcher.
    pub(crate) stale_ms: Option<u64>,
    /// The memory for a large body.
    pub(crate) reservation: Option<Reservation>,
}

/// A response body.
pub(crate) enum Body {
    /// The complete body.
    Complete(Bytes),
    /// A stream that produces the next piece when the client has read the last one.
    Stream(BoxStream<'static, io::Result<Bytes>>),
}

impl Body {
    /// Returns the size of a complete body, and 0 for a stream.
    pub(crate) fn known_bytes(&self) -> usize {
        match self {
            Self::Complete(bytes) => bytes.len(),
            Self::Stream(_) => 0,
        }
    }

    /// Returns the body with the memory that was reserved for it. Call it last, since a compressed body is another one.
    pub(crate) fn holding(self, reservation: Option<Reservation>) -> Self {
        match (self, reservation) {
            (Self::Complete(bytes), Some(reservation)) => Self::Complete(reservation.keep_for(bytes)),
            (body, _) => body,
        }
    }
}

impl Response {
    /// A response with the given content type, which must be valid as a header value.
    pub(crate) fn new(status: StatusCode, content_type: &'static str, body: Body) -> Self {
        let content_type = HeaderValue::from_static(content_type);
        Self { status, content_type, headers: Vec::new(), body, stale_ms: None, reservation: None }
    }

    /// Status 200 with `value` as JSON.
    pub(crate) fn json(value: &impl Serialize) -> HandlerResult {
        Self::json_with_status(StatusCode::OK, value)
    }

    /// `value` as JSON, with the given status.
    pub(crate) fn json_with_status(status: StatusCode, value: &impl Serialize) -> HandlerResult {
        let text = serde_json::to_vec(value).map_err(|error| {
            Problem::new(crate::http::problem::ProblemKind::Internal, format!("can't serialize the response: {error}"))
        })?;
        Ok(Self::json_bytes(status, text))
    }

    /// A response with JSON text.
    pub(crate) fn json_bytes(status: StatusCode, text: impl Into<Bytes>) -> Self {
        Self::new(status, "application/json", Body::Complete(text.into()))
    }

    /// Status 204, without a body.
    pub(crate) fn no_content() -> Self {
        Self::json_bytes(StatusCode::NO_CONTENT, Bytes::new())
    }

    /// A plain-text response.
    pub(crate) fn text(status: StatusCode, text: impl Into<Bytes>) -> Self {
        Self::new(status, "text/plain; charset=utf-8", Body::Complete(text.into()))
    }

    /// A stream of server-sent events. Caches must not keep it, and proxies must not hold it back.
    pub(crate) fn events(events: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Self {
        Self::new(StatusCode::OK, "text/event-stream", Body::Stream(events.boxed()))
            .with_header(CACHE_CONTROL, "no-cache, no-store")
            .with_header(HeaderName::from_static("x-accel-buffering"), "no")
    }

    /// A problem document. `instance` is the path of the request.
    pub(crate) fn problem(problem: &Problem, instance: &str) -> Self {
        let status = StatusCode::from_u16(problem.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let text = problem.to_json(Some(instance));
        let response = Self::new(status, "application/problem+json", Body::Complete(text.into()));
        problem.headers().into_iter().fold(response, |response, (name, value)| response.with_header(name, &value))
    }

    /// Adds a header. A value that is not valid in a header is dropped.
    pub(crate) fn with_header(mut self, name: HeaderName, value: &str) -> Self {
        if let Ok(value) = HeaderValue::from_str(value) {
            self.headers.push((name, value));
        }
        self
    }

    /// Marks the response as possibly outdated by `stale_ms`, if set.
    pub(crate) fn with_staleness(mut self, stale_ms: Option<u64>) -> Self {
        self.stale_ms = stale_ms;
        self
    }

    /// Keeps the memory reserved until the client has read the body.
    pub(crate) fn with_reservation(self, reservation: Option<Reservation>) -> Self {
        Self { reservation, ..self }
    }

    /// Converts the response for actix. A streamed response keeps `guard` until the stream ends.
    pub(crate) fn into_http(self, guard: impl Sized + 'static) -> HttpResponse {
        let mut response = HttpResponse::build(self.status);
        response.insert_header((CONTENT_TYPE, self.content_type));
        for header in self.headers {
            response.insert_header(header);
        }
        match self.body.holding(self.reservation) {
            Body::Complete(bytes) if bytes.len() <= PIECE_BYTES => response.body(bytes),
            Body::Complete(bytes) => response.body(ChunkedBody(bytes)),
            Body::Stream(stream) => response.streaming(stream.inspect(move |_| {
                let _ = &guard;
            })),
        }
    }
}

/// The text of a server-sent event. JSON text has no line breaks, so the data fits on one line.
pub(crate) fn server_event(name: &str, id: Option<String>, data: &impl Serialize) -> String {
    let data = serde_json::to_string(data).unwrap_or_else(|_| "{}".to_owned());
    let id = id.map_or_else(String::new, |id| format!("id: {id}\n"));
    format!("{id}event: {name}\ndata: {data}\n\n")
}
