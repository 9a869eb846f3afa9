//! Requests, each with the way in which it may be repeated, and their responses.

use crate::error::Error;
use bytes::Bytes;
use relais_protocol::json_text::{self, Token};
use relais_protocol::text::without_lone_surrogates;
use relais_protocol::time::UnixMs;
use reqwest::Method;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// The time that a long poll asks the server to wait.
pub const LONG_POLL: Duration = Duration::from_secs(30);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// A large body is acknowledged when it has reached the voters. Even a slow link carries this much in a second.
const SLOW_LINK_BYTES_PER_SECOND: u64 = 32 << 10;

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
pub struct Request {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) body: Option<Bytes>,
    pub(crate) idempotency_key: Option<String>,
    /// The value of the `Prefer` header.
    pub(crate) preference: Option<&'static str>,
    pub(crate) retry: RetryPolicy,
    pub(crate) response_timeout: Duration,
    /// Replaces the client's retry time.
    pub(crate) retry_for: Option<Duration>,
    /// The response is an event stream, which has no time limit.
    pub(crate) stream: bool,
    /// Responses with an error status are returned as responses, too.
    pub(crate) accept_any_status: bool,
    /// A response from old data counts as none.
    pub(crate) needs_current: bool,
}

/// A response with status 2xx, or with any status to a [`Request::probe`].
#[derive(Debug)]
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// The body, unchanged.
    pub body: Bytes,
    /// The time at which the node responded, by its own clock. Relative times are shown relative to it.
    pub date: Option<UnixMs>,
    /// The name of the node that responded.
    pub node: Option<String>,
    /// Set if the data is old, because the node reaches no dispatcher: its maximum age in ms.
    pub outdated_ms: Option<u64>,
}

impl Request {
    fn new(method: Method, path: impl Into<String>, retry: RetryPolicy) -> Self {
        Self {
            method,
            path: path.into(),
            body: None,
            idempotency_key: None,
            preference: None,
            retry,
            response_timeout: RESPONSE_TIMEOUT,
            retry_for: None,
            stream: false,
            accept_any_status: false,
            needs_current: false,
        }
    }

    /// A GET request. `path` starts with `/` and may have a query string.
    pub fn get(path: impl Into<String>) -> Self {
        Self::new(Method::GET, path, RetryPolicy::OncePerNode)
    }

    /// A GET request that is sent once, and whose response is returned whatever its status is.
    pub fn probe(path: impl Into<String>, timeout: Duration) -> Self {
        Self { accept_any_status: true, response_timeout: timeout, retry_for: Some(Duration::ZERO), ..Self::get(path) }
    }

    /// A GET request for an event stream, sent to all nodes in turn for up to `retry_for`.
    pub fn stream(path: impl Into<String>, retry_for: Duration) -> Self {
        Self { stream: true, retry_for: Some(retry_for), ..Self::new(Method::GET, path, RetryPolicy::UntilTimeout) }
    }

    /// A GET request for an event stream that does not wait for events.
    pub fn short_stream(path: impl Into<String>) -> Self {
        Self { stream: true, ..Self::get(path) }
    }

    /// A GET request for a file. Its response is read as a stream, which must begin within `timeout`.
    pub fn file(path: impl Into<String>, timeout: Duration) -> Self {
        Self { stream: true, response_timeout: timeout, ..Self::get(path) }
    }

    /// A POST request with a JSON body. It is never repeated if a node may have received it.
    pub fn post(path: impl Into<String>, body: impl Into<Bytes>) -> Self {
        Self { body: Some(body.into()), ..Self::new(Method::POST, path, RetryPolicy::Never) }
    }

    /// A POST request with a JSON body that changes nothing. Its response is read as a stream, which must begin within
    /// `timeout`.
    pub fn download(path: impl Into<String>, body: impl Into<Bytes>, timeout: Duration) -> Self {
        Self { stream: true, response_timeout: timeout, retry: RetryPolicy::OncePerNode, ..Self::post(path, body) }
    }

    /// A PATCH request with a JSON body.
    pub fn patch(path: impl Into<String>, body: impl Into<Bytes>) -> Self {
        Self { body: Some(body.into()), ..Self::new(Method::PATCH, path, RetryPolicy::OncePerNode) }
    }

    /// A PUT request with a JSON body.
    pub fn put(path: impl Into<String>, body: impl Into<Bytes>) -> Self {
        Self { body: Some(body.into()), ..Self::new(Method::PUT, path, RetryPolicy::OncePerNode) }
    }

    /// A DELETE request.
    pub fn delete(path: impl Into<String>) -> Self {
        Self::new(Method::DELETE, path, RetryPolicy::OncePerNode)
    }

    /// Returns the time limit for the response of one node.
    pub(crate) fn time_limit(&self) -> Duration {
        let body_bytes = self.body.as_ref().map_or(0, Bytes::len) as u64;
        self.response_timeout + Duration::from_secs(body_bytes / SLOW_LINK_BYTES_PER_SECOND)
    }

    /// Adds an `Idempotency-Key`, which makes the request safe to repeat.
    pub fn idempotency_key(self, key: impl Into<String>) -> Self {
        Self { idempotency_key: Some(key.into()), retry: RetryPolicy::UntilTimeout, ..self }
    }

    /// Adds a `Prefer` header. Nodes ignore preferences that they don't know.
    #[must_use]
    pub fn prefer(self, preference: &'static str) -> Self {
        Self { preference: Some(preference), ..self }
    }

    /// Makes a `POST` that changes nothing as patient as a submit with a key.
    #[must_use]
    pub fn harmless(self) -> Self {
        Self { retry: RetryPolicy::UntilTimeout, ..self }
    }

    /// Accepts no response from old data. The client tries all nodes for its retry time, and then fails.
    pub fn current(self) -> Self {
        Self { needs_current: true, ..self }
    }

    /// Allows the response to take as long as a long poll, and repeats the request for up to `retry_for`.
    pub fn long_poll(self, retry_for: Duration) -> Self {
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
    ///
    /// # Errors
    /// If it is not a `T`.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        parse(self.json_text()?)
    }

    /// Parses the array under `key`, or a body that is an array itself.
    ///
    /// # Errors
    /// If its items are not of the type `T`.
    pub fn rows<T: DeserializeOwned>(&self, key: &str) -> Result<Vec<T>, Error> {
        let body = self.json_text()?;
        let Some(fields) = json_text::fields_of(body) else { return parse(body) };

        match fields.into_iter().find(|(name, _)| name == key) {
            Some((_, rows)) => parse(rows),
            None => Ok(Vec::new()),
        }
    }

    fn json_text(&self) -> serde_json::Result<&str> {
        str::from_utf8(&self.body).map_err(serde::de::Error::custom)
    }
}

/// Reads only from a `str`, because each other kind of input would compile the decoder of `T` once more.
fn parse<T: DeserializeOwned>(json: &str) -> Result<T, Error> {
    Ok(serde_json::from_str(json).or_else(|_| serde_json::from_str(&readable(json)))?)
}

/// One job whose result the parser refuses must not spoil a whole list. The route of that result has its true text.
fn readable(json: &str) -> String {
    const DEPTH_MAX: usize = 100;

    let json = without_lone_surrogates(json);
    let json = json_text::flattened(&json, DEPTH_MAX).unwrap_or(json);
    let quoted = json_text::replace(&json, |token| match token {
        Token::Number(digits) if digits.parse::<f64>().is_ok_and(f64::is_infinite) => Some(digits.to_owned().into()),
        _ => None,
    });
    quoted.unwrap_or(json)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn a_large_body_gets_more_time() {
        assert_eq!(Request::post("/v1/jobs", "{}").time_limit(), RESPONSE_TIMEOUT);
        assert_eq!(Request::post("/v1/jobs", vec![0; 10 << 20]).time_limit(), Duration::from_secs(340));
    }

    #[test]
    fn odd_text_and_huge_numbers_do_not_spoil_a_list() {
        let results: Vec<String> = parse(r#"["s\udcfcd", 1e999]"#).unwrap();
        assert_eq!(results, ["s\u{fffd}d", "1e999"]);
    }

    #[test]
    fn a_deeply_nested_result_does_not_spoil_a_list() {
        let deep = "[".repeat(30_000) + r#""]""# + &"]".repeat(30_000);
        let body = format!(r#"{{"jobs":[{{"id":1,"result":{deep}}},{{"id":2,"result":[[]]}}]}}"#);
        let jobs: Vec<Value> = Response { status: 200, body: body.into(), date: None, node: None, outdated_ms: None }
            .rows("jobs")
            .unwrap();
        assert_eq!((&jobs[0]["id"], &jobs[1]), (&1.into(), &serde_json::json!({"id": 2, "result": [[]]})));
        assert!(jobs[0]["result"].to_string().contains(r#"[\"]\"]"#));
    }
}
