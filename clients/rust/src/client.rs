//! Sends a request to one node after another until one responds.
//!
//! ```text
//! send ─► try each address ─► response: 2xx ─► Response, otherwise ─► Error
//!              │ connection failed, or 503 with Retry-After: try the next address
//!              └ no address left: pause, then try all again until the retry time is over
//! ```
//!
//! A request that a node may have carried out is repeated only if that is safe: reads, idempotent changes, and submits,
//! which carry an `Idempotency-Key`.
//!
//! HTTPS goes through the proxy in `HTTPS_PROXY`. Many machines have that variable only for the internet, so the client connects
//! directly if the proxy does not reach the node. Plain HTTP never goes through a proxy, which could read the token.

use crate::error::Error;
use crate::request::{Request, Response, RetryPolicy};
use crate::trust::{Trust, is_unknown_authority};
use crate::types::{self, Problem};
use crate::url::Address;
use relais_protocol::backoff::Backoff;
use relais_protocol::time::UnixMs;
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, DATE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use serde::de::DeserializeOwned;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::{Instant, sleep, timeout};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Backoff = Backoff { first_ms: 50, longest_ms: 1_000 };
/// The shortest retry time of commands that wait for jobs: they outlast a failover and a restart of all nodes.
const MIN_RETRY_FOR_WAITING: Duration = Duration::from_secs(60);
const TIMED_OUT: &str = "timed out";

/// An API token. Debug output does not show it.
#[derive(Clone)]
pub struct BearerToken(HeaderValue);

/// A client of the nodes of one cluster.
pub struct Client {
    direct: reqwest::Client,
    proxied: Option<reqwest::Client>,
    /// Whether a node has responded directly after the proxy had failed.
    avoids_proxy: AtomicBool,
    addresses: Vec<Address>,
    /// The index of the address that responded last. The next request goes there first.
    current: AtomicUsize,
    token: Option<BearerToken>,
    retry_for: Duration,
    on_outdated: fn(&Address),
    before_change: Option<Box<dyn Fn() + Send + Sync>>,
    has_seen_outdated: AtomicBool,
}

/// The result of one attempt at one node.
enum Attempt<T> {
    Answered(T),
    /// An error status. If `retryable`, another node or a later attempt may succeed.
    Refused {
        retryable: bool,
        failure: Error,
    },
}

/// What a request returns: a response with its body, or one whose body is still to be read.
trait Answer: Sized {
    async fn read(response: reqwest::Response) -> Result<Self, reqwest::Error>;
}

impl Answer for Response {
    async fn read(response: reqwest::Response) -> Result<Self, reqwest::Error> {
        let date = response.headers().get(DATE).and_then(|value| value.to_str().ok()).and_then(parse_http_date);
        let node = response.headers().get("relais-node").and_then(|value| value.to_str().ok()).map(str::to_owned);
        let outdated_ms = outdated_ms(&response);
        Ok(Self { status: response.status().as_u16(), body: response.bytes().await?, date, node, outdated_ms })
    }
}

impl Answer for reqwest::Response {
    async fn read(response: reqwest::Response) -> Result<Self, reqwest::Error> {
        Ok(response)
    }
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
    Final(Error),
    /// At least one node responded, but the cluster has no dispatcher now.
    NoDispatcher(Error),
    /// No node responded.
    Unreachable(Error),
}

impl BearerToken {
    /// Returns `None` if `token` has characters that no header may have.
    pub fn new(token: &str) -> Option<Self> {
        let mut value = HeaderValue::from_str(&format!("Bearer {token}")).ok()?;
        value.set_sensitive(true);
        Some(Self(value))
    }
}

impl Client {
    /// Creates a client of the nodes at `addresses`. It repeats requests for up to `retry_for`.
    ///
    /// # Errors
    /// If there is no address, or TLS can't be set up.
    pub fn new(
        addresses: Vec<Address>,
        token: Option<BearerToken>,
        trust: &Trust,
        retry_for: Duration,
    ) -> Result<Self, Error> {
        if addresses.is_empty() {
            return Err(Error::Setup("no node address was given".to_owned()));
        }
        let build = |http: reqwest::ClientBuilder| {
            let http = http
                .connect_timeout(CONNECT_TIMEOUT)
                .redirect(reqwest::redirect::Policy::none())
                .user_agent(concat!("relais/", env!("CARGO_PKG_VERSION")))
                .default_headers(trace_headers());
            // Plain HTTP needs no CA, so don't spend time reading the machine's store.
            let uses_tls = addresses.iter().any(Address::is_encrypted);
            let http = if uses_tls { trust.apply(http) } else { http.tls_certs_only([]) };
            http.build().map_err(|error| Error::Setup(error.to_string()))
        };

        let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let has_proxy = (is_set("HTTPS_PROXY") || is_set("https_proxy")) && addresses.iter().any(may_use_proxy);
        Ok(Self {
            direct: build(reqwest::Client::builder().no_proxy())?,
            proxied: if has_proxy { Some(build(reqwest::Client::builder())?) } else { None },
            avoids_proxy: AtomicBool::new(false),
            addresses,
            current: AtomicUsize::new(0),
            token,
            retry_for,
            on_outdated: |_| {},
            before_change: None,
            has_seen_outdated: AtomicBool::new(false),
        })
    }

    /// Calls `tell` with the address of the first node that responds from old data.
    #[must_use]
    pub fn on_outdated(self, tell: fn(&Address)) -> Self {
        Self { on_outdated: tell, ..self }
    }

    /// Calls `tell` before each request that may change something.
    #[must_use]
    pub fn before_change(self, tell: impl Fn() + Send + Sync + 'static) -> Self {
        Self { before_change: Some(Box::new(tell)), ..self }
    }

    /// Returns whether any response so far has come from old data.
    pub fn has_seen_outdated(&self) -> bool {
        self.has_seen_outdated.load(Ordering::Relaxed)
    }

    /// Returns the addresses of the nodes.
    pub fn addresses(&self) -> impl Iterator<Item = String> {
        self.addresses.iter().map(Address::to_string)
    }

    /// Returns the address of a node for the way in which this client reaches the cluster: an encrypted one if it uses
    /// HTTPS, so that the token never leaves it.
    pub fn address_of(&self, node: &types::Node) -> Option<Address> {
        let is_encrypted = self.addresses[self.current.load(Ordering::Relaxed)].is_encrypted();
        if is_encrypted { node.https.as_deref() } else { Some(node.http.as_str()) }?.parse().ok()
    }

    /// Sends another token from now on.
    pub fn set_token(&mut self, token: BearerToken) {
        self.token = Some(token);
    }

    /// Returns how long requests are retried while no node responds.
    pub fn retry_for(&self) -> Duration {
        self.retry_for
    }

    /// Returns how long commands that wait for jobs retry: at least a minute.
    pub fn retry_for_waiting(&self) -> Duration {
        self.retry_for.max(MIN_RETRY_FOR_WAITING)
    }

    /// Sends `request` until a node responds.
    ///
    /// # Errors
    /// If a node refuses the request, or no node responds within the retry time.
    pub async fn send(&self, request: &Request) -> Result<Response, Error> {
        self.send_with_retries(request, None).await
    }

    /// Takes one look at something that the caller waits for. Old data may let the wait go on, but never ends it.
    ///
    /// # Errors
    /// See [`Client::send`]. Also if only old data says that the wait `is_over`.
    pub async fn poll<T: DeserializeOwned>(
        &self,
        request: &Request,
        is_over: impl Fn(&T) -> bool,
    ) -> Result<(Response, T), Error> {
        let mut response = self.send(request).await?;
        if response.outdated_ms.is_some() {
            // Another node may be on the side of the majority.
            self.switch_node();
            if is_over(&response.json()?) {
                response = self.send(&request.clone().current()).await?;
            }
        }

        let seen = response.json()?;
        Ok((response, seen))
    }

    /// Sends a [`Request::stream`] until a node responds, and returns the response with its body unread.
    /// The stream continues after the event with the id `last_event`.
    ///
    /// # Errors
    /// See [`Client::send`].
    pub async fn open_stream(&self, request: &Request, last_event: Option<&str>) -> Result<reqwest::Response, Error> {
        let response = self.send_with_retries(request, last_event).await?;
        if is_event_stream(&response) { Ok(response) } else { Err(Error::NoEventStream(response.url().to_string())) }
    }

    /// Sends a [`Request::download`] until a node responds, and returns the response with its body unread.
    ///
    /// # Errors
    /// See [`Client::send`].
    pub async fn download(&self, request: &Request) -> Result<reqwest::Response, Error> {
        self.send_with_retries(request, None).await
    }

    /// Makes the next request go to the next address first. For a stream that broke.
    pub fn switch_node(&self) {
        self.current.store((self.current.load(Ordering::Relaxed) + 1) % self.addresses.len(), Ordering::Relaxed);
    }

    async fn send_with_retries<T: Answer>(&self, request: &Request, last_event: Option<&str>) -> Result<T, Error> {
        if let Some(tell) = &self.before_change
            && request.method != reqwest::Method::GET
        {
            tell();
        }

        let start = Instant::now();
        let retry_for = request.retry_for.unwrap_or(self.retry_for);
        let mut delay = RETRY_DELAY.first();
        loop {
            let failure = match self.try_each_node(request, last_event).await {
                Ok(answer) => return Ok(answer),
                Err(RoundError::Final(failure)) => return Err(failure),
                Err(RoundError::NoDispatcher(failure)) => failure,
                Err(RoundError::Unreachable(failure)) if request.retry == RetryPolicy::UntilTimeout => failure,
                Err(RoundError::Unreachable(failure)) => return Err(failure),
            };
            if start.elapsed() + delay > retry_for {
                return Err(failure);
            }
            sleep(delay).await;
            delay = RETRY_DELAY.after(delay);
        }
    }

    /// Tries each address once, beginning with the one that responded last.
    async fn try_each_node<T: Answer>(&self, request: &Request, last_event: Option<&str>) -> Result<T, RoundError> {
        let mut errors = Vec::new();
        let mut no_dispatcher = None;
        let first = self.current.load(Ordering::Relaxed);
        for offset in 0..self.addresses.len() {
            let index = (first + offset) % self.addresses.len();
            // For a stream, the timeout covers only the head of the response.
            let attempt = timeout(request.time_limit(), self.try_node(request, index, last_event)).await;
            match attempt.unwrap_or_else(|_| Err(Disconnected { unsent: false, cause: TIMED_OUT.to_owned() })) {
                Ok(Attempt::Refused { retryable: true, failure }) => no_dispatcher = Some(failure),
                Ok(Attempt::Refused { retryable: false, failure }) => return Err(RoundError::Final(failure)),
                Ok(Attempt::Answered(answer)) => {
                    self.current.store(index, Ordering::Relaxed);
                    return Ok(answer);
                }
                Err(error) if error.unsent || request.retry != RetryPolicy::Never => {
                    errors.push(format!("{} ({})", self.addresses[index], error.cause));
                }
                Err(Disconnected { cause, .. }) => {
                    return Err(RoundError::Final(Error::OutcomeUnknown {
                        address: self.addresses[index].to_string(),
                        cause,
                    }));
                }
            }
        }
        Err(match no_dispatcher {
            Some(failure) => RoundError::NoDispatcher(failure),
            None => RoundError::Unreachable(Error::Unreachable(errors)),
        })
    }

    async fn try_node<T: Answer>(
        &self,
        request: &Request,
        index: usize,
        last_event: Option<&str>,
    ) -> Result<Attempt<T>, Disconnected> {
        let response = self.send_to(request, index, last_event).await?;
        let (code, headers) = (response.status(), response.headers());
        let status = code.as_u16();
        if !code.is_success() && !request.accept_any_status {
            let retryable = status == 503 && headers.contains_key(RETRY_AFTER);
            let body = response.bytes().await?;
            let failure = Error::Refused(Box::new(Problem::parse(status, &body)));
            return Ok(Attempt::Refused { retryable, failure });
        }

        if outdated_ms(&response).is_some() {
            let address = &self.addresses[index];
            if !self.has_seen_outdated.swap(true, Ordering::Relaxed) {
                (self.on_outdated)(address);
            }
            if request.needs_current {
                return Ok(Attempt::Refused { retryable: true, failure: Error::Outdated(address.to_string()) });
            }
        }
        Ok(Attempt::Answered(T::read(response).await?))
    }

    async fn send_to(
        &self,
        request: &Request,
        index: usize,
        last_event: Option<&str>,
    ) -> Result<reqwest::Response, Disconnected> {
        let send = |client| self.http_request(client, request, index, last_event).send();
        let tries_proxy = may_use_proxy(&self.addresses[index]) && !self.avoids_proxy.load(Ordering::Relaxed);
        let (true, Some(proxied)) = (tries_proxy, &self.proxied) else { return Ok(send(&self.direct).await?) };

        let of_proxy = match send(proxied).await {
            Err(error) if error.is_connect() => Disconnected::from(error).cause,
            sent => return Ok(sent?),
        };
        let response = send(&self.direct).await.map_err(|error| {
            let Disconnected { unsent, cause } = error.into();
            Disconnected { unsent, cause: format!("through HTTPS_PROXY: {of_proxy}; direct connection: {cause}") }
        })?;
        self.avoids_proxy.store(true, Ordering::Relaxed);
        Ok(response)
    }

    fn http_request(
        &self,
        client: &reqwest::Client,
        request: &Request,
        index: usize,
        last_event: Option<&str>,
    ) -> reqwest::RequestBuilder {
        let mut http = client.request(request.method.clone(), self.addresses[index].url(&request.path));
        if let Some(token) = &self.token {
            http = http.header(AUTHORIZATION, token.0.clone());
        }
        if let Some(key) = &request.idempotency_key {
            http = http.header("Idempotency-Key", key.as_bytes());
        }
        if let Some(preference) = request.preference {
            http = http.header("Prefer", preference);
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
        let cause = match is_unknown_authority(&error) {
            true => "its certificate was issued by an unknown CA: run `relais login` to trust the cluster's CA, or specify one \
                with --ca".to_owned(),
            false => root_cause(&error),
        };
        Self { unsent: error.is_connect(), cause }
    }
}

fn may_use_proxy(address: &Address) -> bool {
    address.is_encrypted() && !address.is_loopback()
}

/// Returns the maximum age of a response's data, if that is old.
fn outdated_ms(response: &reqwest::Response) -> Option<u64> {
    let headers = response.headers();
    let age = headers.get("relais-staleness-ms").filter(|_| headers.contains_key("relais-outdated"))?;
    age.to_str().ok()?.parse().ok()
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

/// Returns the innermost cause of an error. The outer ones only say that a request failed.
fn root_cause(error: &reqwest::Error) -> String {
    if error.is_timeout() {
        return TIMED_OUT.to_owned();
    }
    let mut inner: &dyn std::error::Error = error;
    while let Some(source) = inner.source() {
        inner = source;
    }
    inner.to_string()
}

/// Parses a `Date` header: `Sun, 22 Nov 2026 02:36:46 GMT`.
fn parse_http_date(text: &str) -> Option<UnixMs> {
    let since_1970 = httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some(UnixMs(since_1970.as_secs() * 1_000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn date_headers_are_parsed() {
        let time = parse_http_date("Sun, 22 Nov 2026 02:36:46 GMT").unwrap();
        assert_eq!(time.rfc3339(), "2026-11-22T02:36:46.000Z");
        assert_eq!(parse_http_date("yesterday"), None);
        assert_eq!(parse_http_date("Sun, 22 Nov"), None);
    }
}
