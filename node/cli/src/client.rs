//! An HTTP client for the API of a cluster. It sends a request to one node after another until one responds.
//!
//! ```text
//! send ─► try each address ─► response: 2xx ─► Response, otherwise ─► Failure
//!              │ connection failed, or 503 with Retry-After: try the next address
//!              └ no address left: pause, then try all again until the retry time is over
//! ```
//!
//! A request that a node may have carried out is repeated only if that is safe: reads, idempotent changes, and submits,
//! which carry an `Idempotency-Key`. The client connects to the nodes directly, never through a proxy. [`trust`] has the
//! certificates that it accepts, and [`contexts`] the clusters that the user has logged in to.

pub(crate) mod contexts;
pub(crate) mod sse;
pub(crate) mod trust;
pub(crate) mod types;
pub(crate) mod url;

use crate::failure::{Failure, Problem};
use bytes::Bytes;
use relais_protocol::json_text;
use relais_protocol::time::UnixMs;
use relais_worker::http_client::certificate_error;
use reqwest::Method;
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, DATE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use rustls::CertificateError;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::cell::Cell;
use std::error::Error;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use trust::Trust;
use url::Address;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The shortest retry time of commands that wait for jobs: they outlast a failover and a restart of all nodes.
const MIN_RETRY_FOR_WAITING: Duration = Duration::from_secs(60);
const TIMED_OUT: &str = "no response in time";

/// The time that a long poll asks the server to wait.
pub(crate) const LONG_POLL: Duration = Duration::from_secs(30);

/// An `Authorization` header with an API token. Debug output does not show it.
pub(crate) struct BearerToken(HeaderValue);

/// A client of the nodes of one cluster.
pub(crate) struct Client {
    http: reqwest::Client,
    addresses: Vec<Address>,
    /// The index of the address that responded last. The next request goes there first.
    current: Cell<usize>,
    token: Option<BearerToken>,
    retry_for: Duration,
}

/// The way in which a request is repeated if the connection fails after it was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryPolicy {
    /// Give up: a node may have carried out the request.
    Never,
    /// Try each of the other nodes once. For reads and idempotent changes.
    OncePerNode,
    /// Try all nodes again until the retry time is over. For submits with a key, and for waiting.
    UntilTimeout,
}

/// An API request, independent of the node that it is sent to.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    method: Method,
    path: String,
    body: Option<Bytes>,
    idempotency_key: Option<String>,
    retry: RetryPolicy,
    response_timeout: Duration,
    /// Replaces the client's retry time.
    retry_for: Option<Duration>,
    /// The response is an event stream, which has no time limit.
    stream: bool,
    /// Responses with an error status are returned as responses, too.
    accept_any_status: bool,
}

/// A response with status 2xx, or with any status to a [`Request::probe`].
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    /// The body, unchanged.
    pub(crate) body: Bytes,
    /// The time at which the node responded, by its own clock. Relative times are shown relative to it.
    pub(crate) date: Option<UnixMs>,
}

/// The result of one attempt at one node.
enum Attempt {
    Response(Response),
    /// An event stream of which only the head was read.
    Stream(reqwest::Response),
    /// An error status. If `retryable`, another node or a later attempt may succeed.
    Refused {
        retryable: bool,
        failure: Failure,
    },
}

/// An attempt that ended without a complete response.
struct Disconnected {
    /// The request never reached the node.
    unsent: bool,
    cause: String,
}

/// The reason why no node of a round gave a usable response.
enum RoundError {
    /// Another attempt would not help.
    Final(Failure),
    /// At least one node responded, but the cluster has no dispatcher now.
    NoDispatcher(Failure),
    /// No node responded.
    Unreachable(Failure),
}

impl BearerToken {
    /// Returns `None` if `token` has characters that no header may have.
    pub(crate) fn new(token: &str) -> Option<Self> {
        let mut value = HeaderValue::from_str(&format!("Bearer {token}")).ok()?;
        value.set_sensitive(true);
        Some(Self(value))
    }
}

impl Request {
    fn new(method: Method, path: impl Into<String>, retry: RetryPolicy) -> Self {
        Self {
            method,
            path: path.into(),
            body: None,
            idempotency_key: None,
            retry,
            response_timeout: RESPONSE_TIMEOUT,
            retry_for: None,
            stream: false,
            accept_any_status: false,
        }
    }

    /// A GET request. `path` starts with `/` and may have a query string.
    pub(crate) fn get(path: impl Into<String>) -> Self {
        Self::new(Method::GET, path, RetryPolicy::OncePerNode)
    }

    /// A GET request that is sent once, and whose response is returned whatever its status is.
    pub(crate) fn probe(path: impl Into<String>, timeout: Duration) -> Self {
        Self { accept_any_status: true, response_timeout: timeout, retry_for: Some(Duration::ZERO), ..Self::get(path) }
    }

    /// A GET request for an event stream, sent to all nodes in turn for up to `retry_for`.
    pub(crate) fn stream(path: impl Into<String>, retry_for: Duration) -> Self {
        Self { stream: true, retry_for: Some(retry_for), ..Self::new(Method::GET, path, RetryPolicy::UntilTimeout) }
    }

    /// A GET request for an event stream that does not wait for events.
    pub(crate) fn short_stream(path: impl Into<String>) -> Self {
        Self { stream: true, ..Self::get(path) }
    }

    /// A POST request with a JSON body. It is never repeated if a node may have received it.
    pub(crate) fn post(path: impl Into<String>, body: impl Into<Bytes>) -> Self {
        Self { body: Some(body.into()), ..Self::new(Method::POST, path, RetryPolicy::Never) }
    }

    /// A POST request with a JSON body that changes nothing. Its response is read as a stream, which must begin within
    /// `timeout`.
    pub(crate) fn download(path: impl Into<String>, body: impl Into<Bytes>, timeout: Duration) -> Self {
        Self { stream: true, response_timeout: timeout, retry: RetryPolicy::OncePerNode, ..Self::post(path, body) }
    }

    /// A PATCH request with a JSON body.
    pub(crate) fn patch(path: impl Into<String>, body: impl Into<Bytes>) -> Self {
        Self { body: Some(body.into()), ..Self::new(Method::PATCH, path, RetryPolicy::OncePerNode) }
    }

    /// A PUT request with a JSON body.
    pub(crate) fn put(path: impl Into<String>, body: impl Into<Bytes>) -> Self {
        Self { body: Some(body.into()), ..Self::new(Method::PUT, path, RetryPolicy::OncePerNode) }
    }

    /// A DELETE request.
    pub(crate) fn delete(path: impl Into<String>) -> Self {
        Self::new(Method::DELETE, path, RetryPolicy::OncePerNode)
    }

    /// Adds an `Idempotency-Key`, which makes the request safe to repeat.
    pub(crate) fn idempotency_key(self, key: impl Into<String>) -> Self {
        Self { idempotency_key: Some(key.into()), retry: RetryPolicy::UntilTimeout, ..self }
    }

    /// Allows the response to take as long as a long poll, and repeats the request for up to `retry_for`.
    pub(crate) fn long_poll(self, retry_for: Duration) -> Self {
        Self {
            retry: RetryPolicy::UntilTimeout,
            response_timeout: LONG_POLL + RESPONSE_TIMEOUT,
            retry_for: Some(retry_for),
            ..self
        }
    }
}

impl Response {
    /// Parses the body. A job's result can be nested more deeply than the parser reads; the deep parts are then strings.
    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        const DEPTH_MAX: usize = 100;
        serde_json::from_slice(&self.body)
            .or_else(|error| {
                let flat = str::from_utf8(&self.body).ok().and_then(|body| json_text::flattened(body, DEPTH_MAX));
                flat.map_or(Err(error), |flat| serde_json::from_str(&flat))
            })
            .map_err(|error| Failure::unexpected_response(&error))
    }

    /// Parses the array under `key`, or a body that is an array itself.
    pub(crate) fn rows<T: DeserializeOwned>(&self, key: &str) -> Result<Vec<T>, Failure> {
        let rows = match self.json::<Value>()? {
            Value::Object(mut object) => object.remove(key).unwrap_or_else(|| Value::Array(Vec::new())),
            other => other,
        };
        serde_json::from_value(rows).map_err(|error| Failure::unexpected_response(&error))
    }
}

impl Client {
    /// Creates a client of the nodes at `addresses` (at least one).
    pub(crate) fn new(
        addresses: Vec<Address>,
        token: Option<BearerToken>,
        trust: &Trust,
        retry_for: Duration,
    ) -> Result<Self, Failure> {
        // This fails if a provider is already installed, which is fine.
        drop(rustls::crypto::ring::default_provider().install_default());
        let mut http = reqwest::Client::builder()
            .connect_timeout(CONNECT_TIMEOUT)
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .user_agent(concat!("relais/", env!("CARGO_PKG_VERSION")))
            .default_headers(trace_headers());
        if addresses.iter().any(Address::is_encrypted) {
            http = trust.apply(http);
        }
        let http = http
            .build()
            .map_err(|error| Failure::Local(format!("can't create an HTTP client: {error}; please report this")))?;
        Ok(Self { http, addresses, current: Cell::new(0), token, retry_for })
    }

    /// Returns the addresses of the nodes.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = String> {
        self.addresses.iter().map(Address::to_string)
    }

    /// Returns the address of a node for the way in which this client reaches the cluster: an encrypted one if it uses
    /// HTTPS, so that the token never leaves it.
    pub(crate) fn address_of(&self, node: &types::Node) -> Option<Address> {
        let is_encrypted = self.addresses[self.current.get()].is_encrypted();
        if is_encrypted { node.https.as_deref() } else { node.http.as_deref() }?.parse().ok()
    }

    /// Sends another token from now on.
    pub(crate) fn set_token(&mut self, token: BearerToken) {
        self.token = Some(token);
    }

    /// Returns how long requests are retried while no node responds.
    pub(crate) fn retry_for(&self) -> Duration {
        self.retry_for
    }

    /// Returns how long commands that wait for jobs retry: at least a minute.
    pub(crate) fn retry_for_waiting(&self) -> Duration {
        self.retry_for.max(MIN_RETRY_FOR_WAITING)
    }

    /// Sends `request` until a node responds.
    ///
    /// # Errors
    /// If a node refuses the request, or no node responds within the retry time.
    pub(crate) async fn send(&self, request: &Request) -> Result<Response, Failure> {
        match self.send_with_retries(request, None).await? {
            Attempt::Response(response) => Ok(response),
            Attempt::Stream(_) | Attempt::Refused { .. } => {
                Err(Failure::Local("internal error: unexpected event stream; please report this".to_owned()))
            }
        }
    }

    /// Sends a [`Request::stream`] until a node responds, and returns the response with its body unread.
    /// The stream continues after the event with the id `last_event`.
    ///
    /// # Errors
    /// See [`Client::send`].
    pub(crate) async fn open_stream(
        &self,
        request: &Request,
        last_event: Option<&str>,
    ) -> Result<reqwest::Response, Failure> {
        match self.send_with_retries(request, last_event).await? {
            Attempt::Stream(response) if is_event_stream(&response) => Ok(response),
            Attempt::Stream(response) => Err(Failure::Local(format!(
                "{} sent no event stream; check that it is a Relais node, and what a proxy in front of it changes",
                response.url()
            ))),
            Attempt::Response(_) | Attempt::Refused { .. } => {
                Err(Failure::Local("internal error: expected an event stream; please report this".to_owned()))
            }
        }
    }

    /// Sends a [`Request::download`] until a node responds, and returns the response with its body unread.
    ///
    /// # Errors
    /// See [`Client::send`].
    pub(crate) async fn download(&self, request: &Request) -> Result<reqwest::Response, Failure> {
        match self.send_with_retries(request, None).await? {
            Attempt::Stream(response) => Ok(response),
            Attempt::Response(_) | Attempt::Refused { .. } => {
                Err(Failure::Local("internal error: expected a download; please report this".to_owned()))
            }
        }
    }

    /// Makes the next request go to the next address first. For a stream that broke.
    pub(crate) fn switch_node(&self) {
        self.current.set((self.current.get() + 1) % self.addresses.len());
    }

    async fn send_with_retries(&self, request: &Request, last_event: Option<&str>) -> Result<Attempt, Failure> {
        let start = Instant::now();
        let retry_for = request.retry_for.unwrap_or(self.retry_for);
        let mut delay = FIRST_RETRY_DELAY;
        loop {
            let failure = match self.try_each_node(request, last_event).await {
                Ok(attempt) => return Ok(attempt),
                Err(RoundError::Final(failure)) => return Err(failure),
                Err(RoundError::NoDispatcher(failure)) => failure,
                Err(RoundError::Unreachable(failure)) if request.retry == RetryPolicy::UntilTimeout => failure,
                Err(RoundError::Unreachable(failure)) => return Err(failure),
            };
            if start.elapsed() + delay > retry_for {
                return Err(failure);
            }
            sleep(delay).await;
            delay = (delay * 2).min(MAX_RETRY_DELAY);
        }
    }

    /// Tries each address once, beginning with the one that responded last. Never returns [`Attempt::Refused`].
    async fn try_each_node(&self, request: &Request, last_event: Option<&str>) -> Result<Attempt, RoundError> {
        let mut errors = Vec::new();
        let mut no_dispatcher = None;
        let first = self.current.get();
        for offset in 0..self.addresses.len() {
            let index = (first + offset) % self.addresses.len();
            // For a stream, the timeout covers only the head of the response.
            let attempt = timeout(request.response_timeout, self.try_node(request, index, last_event)).await;
            match attempt.unwrap_or_else(|_| Err(Disconnected { unsent: false, cause: TIMED_OUT.to_owned() })) {
                Ok(Attempt::Refused { retryable: true, failure }) => no_dispatcher = Some(failure),
                Ok(Attempt::Refused { retryable: false, failure }) => return Err(RoundError::Final(failure)),
                Ok(attempt) => {
                    self.current.set(index);
                    return Ok(attempt);
                }
                Err(error) if error.unsent || request.retry != RetryPolicy::Never => {
                    errors.push(format!("{} ({})", self.addresses[index], error.cause));
                }
                Err(error) => return Err(RoundError::Final(unknown_outcome(&self.addresses[index], &error.cause))),
            }
        }
        Err(match no_dispatcher {
            Some(failure) => RoundError::NoDispatcher(failure),
            None => RoundError::Unreachable(Failure::Unreachable(errors)),
        })
    }

    async fn try_node(
        &self,
        request: &Request,
        index: usize,
        last_event: Option<&str>,
    ) -> Result<Attempt, Disconnected> {
        let response = self.http_request(request, index, last_event).send().await?;
        let (code, headers) = (response.status(), response.headers());
        let status = code.as_u16();
        if !code.is_success() && !request.accept_any_status {
            let retryable = status == 503 && headers.contains_key(RETRY_AFTER);
            let body = response.bytes().await?;
            let failure = Failure::Refused(Box::new(Problem::parse(status, &body)));
            return Ok(Attempt::Refused { retryable, failure });
        }
        if request.stream {
            return Ok(Attempt::Stream(response));
        }
        let date = headers.get(DATE).and_then(|value| value.to_str().ok()).and_then(parse_http_date);
        Ok(Attempt::Response(Response { status, body: response.bytes().await?, date }))
    }

    fn http_request(&self, request: &Request, index: usize, last_event: Option<&str>) -> reqwest::RequestBuilder {
        let mut http = self.http.request(request.method.clone(), self.addresses[index].url(&request.path));
        if let Some(token) = &self.token {
            http = http.header(AUTHORIZATION, token.0.clone());
        }
        if let Some(key) = &request.idempotency_key {
            http = http.header("Idempotency-Key", key);
        }
        if let Some(body) = &request.body {
            http = http.header(CONTENT_TYPE, "application/json").body(body.clone());
        }
        if request.stream {
            http = http.header(ACCEPT, "text/event-stream");
            if let Some(id) = last_event {
                http = http.header("Last-Event-ID", id);
            }
        }
        http
    }
}

impl From<reqwest::Error> for Disconnected {
    fn from(error: reqwest::Error) -> Self {
        let cause = match certificate_error(&error) {
            // The signature is wrong if an authority was made again with the same name.
            Some(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
                "its certificate is from an unknown authority: `relais login` stores the cluster's, or name one with --ca"
                    .to_owned()
            }
            _ => root_cause(&error),
        };
        Self { unsent: error.is_connect(), cause }
    }
}

/// Returns whether a response has events, and not the page of a proxy or of another service.
fn is_event_stream(response: &reqwest::Response) -> bool {
    let content_type = response.headers().get(reqwest::header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    content_type.is_some_and(|value| value.starts_with("text/event-stream"))
}

/// Returns W3C trace headers from the environment, so that submitted jobs become part of the caller's trace.
fn trace_headers() -> HeaderMap {
    let headers = [("traceparent", "TRACEPARENT"), ("tracestate", "TRACESTATE")];
    let headers = headers.into_iter().filter_map(|(name, variable)| {
        let value = HeaderValue::from_str(&std::env::var(variable).ok()?).ok()?;
        Some((HeaderName::from_static(name), value))
    });
    headers.collect()
}

/// The failure of a request that was sent, got no complete response, and must not be repeated.
fn unknown_outcome(address: &Address, cause: &str) -> Failure {
    Failure::Local(format!(
        "lost the connection to {address} before the response was complete ({cause}); the request may or may not \
         have been carried out; check before you repeat it"
    ))
}

/// Returns the innermost cause of an error. The outer ones only say that a request failed.
fn root_cause(error: &reqwest::Error) -> String {
    if error.is_timeout() {
        return TIMED_OUT.to_owned();
    }
    let mut inner: &dyn Error = error;
    while let Some(source) = inner.source() {
        inner = source;
    }
    inner.to_string()
}

/// Parses a `Date` header: `Sun, 22 Nov 2026 02:36:46 GMT`.
fn parse_http_date(text: &str) -> Option<UnixMs> {
    const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let mut words = text.split_ascii_whitespace().skip(1);
    let (day, month, year, time) = (words.next()?, words.next()?, words.next()?, words.next()?);
    let month = MONTHS.iter().position(|name| *name == month)? + 1;
    UnixMs::parse_rfc3339(&format!("{year}-{month:02}-{day:0>2}T{time}Z")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deeply_nested_result_does_not_spoil_a_list() {
        let deep = "[".repeat(30_000) + r#""]""# + &"]".repeat(30_000);
        let body = format!(r#"{{"jobs":[{{"id":1,"result":{deep}}},{{"id":2,"result":[[]]}}]}}"#);
        let jobs: Vec<Value> = Response { status: 200, body: body.into(), date: None }.rows("jobs").unwrap();
        assert_eq!((&jobs[0]["id"], &jobs[1]), (&1.into(), &serde_json::json!({"id": 2, "result": [[]]})));
        assert!(jobs[0]["result"].to_string().contains(r#"[\"]\"]"#));
    }

    #[test]
    fn date_headers_are_parsed() {
        let time = parse_http_date("Sun, 22 Nov 2026 02:36:46 GMT").unwrap();
        assert_eq!(time.rfc3339(), "2026-11-22T02:36:46.000Z");
        assert_eq!(parse_http_date("yesterday"), None);
        assert_eq!(parse_http_date("Sun, 22 Nov"), None);
    }
}
