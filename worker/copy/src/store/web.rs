//! HTTP requests to stores: signatures, bandwidth, time-outs, retries, and the meaning of errors.
//!
//! `object_store` only signs the requests. Its clients can't list uploads or parts, send no `Content-MD5`, and fail a
//! whole listing for one odd name.

use super::retry::Retry;
use super::{Entry, Settings, entra};
use crate::error::{Error, Kind, Result};
use crate::host;
use crate::throttle::Throttle;
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use futures::stream;
use http::{HeaderMap, HeaderValue, Method};
use md5::{Digest, Md5};
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::azure::{AzureAuthorizer, AzureCredential};
use object_store::client::HttpRequestBody;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use relais_formats::Verify;
use relais_protocol::time::{UnixMs, duration_text};
use relais_worker::http_client::{HttpClient, certificate_error, error_text};
use reqwest::{Body, Client, Response, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::convert::Infallible;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const IN_PATH: &AsciiSet = &IN_QUERY.remove(b'/');
/// The largest answer that is not the content of a file.
const DOCUMENT_MAX: usize = 16 << 20;
const REDIRECTS_MAX: usize = 10;
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);
/// Stores refuse signatures from a clock that is off by 15 minutes.
const SKEW_MAX_MS: u64 = 14 * 60_000;
pub(super) const BLOB_OPERATION_NOT_SUPPORTED: &str = "BlobOperationNotSupported";

pub(super) enum Auth {
    /// The key and the region.
    S3(Option<AwsCredential>, String),
    /// The key and the account.
    Azure(Option<AzureCredential>, String),
    /// A service principal of Azure.
    Entra(entra::Login),
    /// The header `Authorization`. Only these requests follow redirects.
    Http(Option<String>),
}

pub(super) struct Request {
    method: Method,
    url: String,
    headers: Vec<(&'static str, String)>,
    body: Bytes,
    throttle: Arc<Throttle>,
}

impl Request {
    /// Addresses `name` below `base`, or `base` itself if the name is empty.
    pub(super) fn new(method: Method, base: &str, name: &str) -> Self {
        let slash = if name.is_empty() || base.ends_with('/') { "" } else { "/" };
        let url = format!("{base}{slash}{}", utf8_percent_encode(name, IN_PATH));
        Self { method, url, headers: Vec::new(), body: Bytes::new(), throttle: Arc::default() }
    }

    pub(super) fn url(&self) -> &str {
        &self.url
    }

    pub(super) fn query(mut self, name: &str, value: &str) -> Self {
        let separator = if self.url.contains('?') { '&' } else { '?' };
        self.url += &format!("{separator}{name}={}", utf8_percent_encode(value, IN_QUERY));
        self
    }

    pub(super) fn query_if_set(self, name: &str, value: &str) -> Self {
        if value.is_empty() { self } else { self.query(name, value) }
    }

    pub(super) fn header(mut self, name: &'static str, value: impl ToString) -> Self {
        self.headers.push((name, value.to_string()));
        self
    }

    /// Says what the request needs permission for.
    fn operation(&self) -> &'static str {
        let is_listing = ["comp=list", "list-type="].iter().any(|word| self.url.contains(word));
        match self.method {
            Method::GET if is_listing => "list",
            Method::GET | Method::HEAD => "read",
            Method::DELETE => "delete",
            _ => "write",
        }
    }

    pub(super) fn body(self, body: impl Into<Bytes>) -> Self {
        let body: Bytes = body.into();
        let request = self.header("content-length", body.len());
        Self { body, ..request }
    }
}

pub(super) struct Web {
    client: Client,
    auth: Auth,
    timeout: Duration,
    hashes: bool,
    pub(super) retry: Retry,
}

/// The body of an error of S3 or Azure.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Problem {
    pub(super) code: String,
    /// Some stores name a wrong checksum only here.
    message: String,
}

impl Web {
    pub(super) async fn new(auth: Auth, settings: &Settings) -> Result<Self> {
        let client = HttpClient::new(None).get().await.map_err(broken)?;
        let hashes = settings.verify != Verify::Size;
        Ok(Self { client, auth, timeout: settings.timeout, hashes, retry: Retry::default() })
    }

    /// Sends a request until it succeeds, and returns the headers of the answer.
    pub(super) async fn send(&self, request: Request) -> Result<HeaderMap> {
        self.retry.run(|| async { Ok(self.open(&request).await?.headers().clone()) }).await
    }

    /// Sends data with its MD5, which the store checks. Returns the headers of the answer, and the MD5 in hex.
    pub(super) async fn upload(
        &self,
        request: Request,
        data: Bytes,
        throttle: &Arc<Throttle>,
    ) -> Result<(HeaderMap, Option<String>)> {
        let request = Request { throttle: throttle.clone(), ..request.body(data.clone()) };
        if !self.hashes {
            return Ok((self.send(request).await?, None));
        }
        let md5 = md5(data).await;
        Ok((self.send(request.header("content-md5", BASE64_STANDARD.encode(md5))).await?, Some(hex(md5))))
    }

    pub(super) async fn xml<T: DeserializeOwned>(&self, request: Request) -> Result<T> {
        self.retry.run(|| self.xml_once(&request)).await
    }

    pub(super) async fn xml_once<T: DeserializeOwned>(&self, request: &Request) -> Result<T> {
        let body = self.document(&mut self.open(request).await?).await?;
        quick_xml::de::from_str(&String::from_utf8_lossy(&body)).map_err(|_| {
            Kind::Transient
                .because("the response is not the XML that this type of storage should return; check `endpoint`")
        })
    }

    /// Reads an answer that is not the content of a file.
    pub(super) async fn document(&self, response: &mut Response) -> Result<Bytes> {
        self.content(response, DOCUMENT_MAX, &Throttle::default()).await
    }

    /// Reads a range of this version of a file. A whole file is compared with the MD5 that the store reports.
    pub(super) async fn read(
        &self,
        request: Request,
        file: &Entry,
        range: Range<u64>,
        throttle: &Throttle,
    ) -> Result<Bytes> {
        let length = (range.end - range.start) as usize;
        let span = (range != (0..file.size)).then(|| format!("{}-{}", range.start, range.end - 1));
        let request = match &span {
            Some(span) => request.header("range", format!("bytes={span}")),
            None => request,
        };
        let doubted = parking_lot::Mutex::new(None);
        let once = || async {
            let mut response = self.open(&request).await?;
            let found = entry("", response.headers());
            if found.tag != file.tag || (response.content_length().is_some() && found.size != file.size) {
                return Err(Error::changed());
            }
            if let Some(span) = &span
                && !header(response.headers(), "content-range").starts_with(&format!("bytes {span}/"))
            {
                return Err(Kind::Transient
                    .because("the server ignored a range request; check any proxies in front of the server"));
            }
            let data = self.content(&mut response, length, throttle).await?;
            let mut is_right = data.len() == length;
            if is_right
                && self.hashes
                && span.is_none()
                && let Some(reported) = reported_md5(response.headers())
            {
                // An ETag can look like an MD5 and be none. Then two reads that agree are the proof.
                let own = md5(data.clone()).await;
                is_right = own == reported || doubted.lock().replace(own) == Some(own);
            }
            is_right
                .then_some(data)
                .ok_or_else(|| Kind::Transient.because("the data was corrupted in transit; check the network"))
        };
        self.retry.run(once).await
    }

    async fn content(&self, response: &mut Response, max: usize, throttle: &Throttle) -> Result<Bytes> {
        let mut data = Vec::with_capacity(max.min(response.content_length().unwrap_or(0) as usize));
        while let Some(chunk) = self.chunk(response).await? {
            if data.len() + chunk.len() > max {
                return Err(Kind::Transient.because("the response is longer than expected; check `endpoint`"));
            }
            throttle.pass(chunk.len()).await;
            data.extend_from_slice(&chunk);
        }
        Ok(data.into())
    }

    pub(super) async fn chunk(&self, response: &mut Response) -> Result<Option<Bytes>> {
        timeout(self.timeout, response.chunk()).await.map_err(|_| self.silent())?.map_err(broken)
    }

    /// Sends a request once, and returns a successful answer before its body.
    pub(super) async fn open(&self, request: &Request) -> Result<Response> {
        let mut url = Url::parse(&request.url).map_err(malformed)?;
        let origin = url.origin();
        for _ in 0..=REDIRECTS_MAX {
            let mut response = self.exchange(request, &url, url.origin() == origin, false).await?;
            if is_unpacked_by_google(response.headers()) && matches!(self.auth, Auth::S3(..)) {
                response = self.exchange(request, &url, true, true).await?;
            }
            if response.status().is_success() {
                return Ok(response);
            }
            if !response.status().is_redirection() || !matches!(self.auth, Auth::Http(_)) {
                return Err(self.refusal(request, response).await);
            }
            let next = url.join(header(response.headers(), "location")).map_err(malformed)?;
            if next.scheme() != "https" && next.scheme() != url.scheme() {
                return Err(Kind::Fatal.because("the server redirects to a URL without HTTPS; use the final URL"));
            }
            url = next;
        }
        Err(Kind::Fatal.because(format!("the server redirects more than {REDIRECTS_MAX} times; use the final URL")))
    }

    async fn exchange(&self, request: &Request, url: &Url, is_own_host: bool, takes_gzip: bool) -> Result<Response> {
        let mut head = http::Request::builder().method(&request.method).uri(url.as_str());
        // Values are passed as bytes, because the conversion from text accepts only ASCII.
        for (name, value) in &request.headers {
            head = head.header(*name, value.as_bytes());
        }
        if is_own_host && let Auth::Http(Some(value)) = &self.auth {
            head = head.header("authorization", value.as_bytes());
        }
        if let Auth::Entra(login) = &self.auth {
            head = head.header("authorization", format!("Bearer {}", login.token(&self.client).await?));
            head = head.header("x-ms-date", httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(host::now().0)));
        }
        let mut head = head.body(HttpRequestBody::empty()).map_err(malformed)?;
        let signed = match &self.auth {
            // The signature covers `Content-MD5`, so a second hash of the body would only cost time.
            Auth::S3(Some(key), region) => {
                AwsAuthorizer::new(key, "s3", region).with_sign_payload(false).try_authorize(&mut head, None)
            }
            Auth::Azure(Some(key), account) => AzureAuthorizer::new(key, account).try_authorize(&mut head),
            _ => Ok(()),
        };
        signed.map_err(malformed)?;
        // Google changes this header on its way, so the signature must not cover it.
        if takes_gzip {
            head.headers_mut().insert("accept-encoding", HeaderValue::from_static("gzip"));
        }
        let moved = Arc::new(Notify::new());
        let sending = head.map(|_| paced(request, moved.clone())).try_into().map_err(broken)?;
        let mut answer = pin!(self.client.execute(sending));
        loop {
            tokio::select! {
                biased;
                answer = &mut answer => return answer.map_err(broken),
                () = moved.notified() => {}
                () = sleep(self.timeout) => return Err(self.silent()),
            }
        }
    }

    fn silent(&self) -> Error {
        let time = duration_text(self.timeout.as_millis() as u64);
        Kind::Transient.because(format!(
            "the server didn't respond for {time}; check the server, or increase the connection's `timeout`"
        ))
    }

    /// Explains an answer that is no success, and waits for as long as its `Retry-After` asks.
    async fn refusal(&self, request: &Request, mut response: Response) -> Error {
        let body = self.content(&mut response, 64 << 10, &Throttle::default()).await;
        let problem: Problem = quick_xml::de::from_reader(body.as_deref().unwrap_or_default()).unwrap_or_default();
        let (status, headers) = (response.status(), response.headers());
        let code = if problem.code.is_empty() { header(headers, "x-ms-error-code") } else { &problem.code };
        let skew = http_time(header(headers, "date")).map_or(0, |date| date.0.abs_diff(host::now().0));
        let is_skewed = status == 403 && skew > SKEW_MAX_MS && !matches!(self.auth, Auth::Http(_));
        let (kind, next) = meaning(status.as_u16(), if is_skewed { "RequestTimeTooSkewed" } else { code });
        let kind =
            if status == 400 && (body.is_err() || problem.message.contains("MD5")) { Kind::Transient } else { kind };
        if kind == Kind::Transient {
            let wait = header(headers, "retry-after");
            let until_date = || Duration::from_millis(http_time(wait).map_or(0, |date| date.since(host::now())));
            sleep(wait.parse().map_or_else(|_| until_date(), Duration::from_secs).min(RETRY_AFTER_MAX)).await;
        }
        let code = if code.is_empty() { String::new() } else { format!(" ({code:.80})") };
        let asked = if status == 403 { format!(" for a {} request", request.operation()) } else { String::new() };
        kind.because(format!("the server returned {status}{code}{asked}; {next}"))
    }
}

fn meaning(status: u16, code: &str) -> (Kind, &'static str) {
    match (status, code) {
        (_, "RequestTimeTooSkewed") => {
            (Kind::Failed, "this node's clock differs from the storage service's; synchronise the clocks with NTP")
        }
        (_, "NoSuchBucket") => (Kind::Fatal, "create the bucket, or correct `bucket` in the connection"),
        (_, "ContainerNotFound") => (Kind::Fatal, "create the container, or correct `container` in the connection"),
        (401, _)
        | (
            _,
            "SignatureDoesNotMatch" | "InvalidAccessKeyId" | "ExpiredToken" | "InvalidToken" | "AuthenticationFailed",
        ) => (Kind::Fatal, "check the connection's credentials"),
        (300..=399, _) | (_, "AuthorizationHeaderMalformed") => (Kind::Fatal, "check `endpoint` and `region`"),
        (_, "BadDigest" | "InvalidDigest" | "Md5Mismatch" | "IncompleteBody" | "RequestTimeout") => {
            (Kind::Transient, "the data was corrupted in transit; check the network")
        }
        (_, "InvalidPart" | "InvalidBlockList") => {
            (Kind::Damaged, "make sure that nothing else is writing to this file")
        }
        (_, "BlobArchived" | "BlobBeingRehydrated" | "InvalidObjectState") => {
            (Kind::Forbidden, "the file is in an archive tier; restore the file first")
        }
        (_, "InvalidBlobOrBlock") => (
            Kind::Conflict,
            "another program left uncommitted blocks in this blob; upload an empty file with the same \
                name to clear them",
        ),
        (_, BLOB_OPERATION_NOT_SUPPORTED) => (
            Kind::Conflict,
            "another program is writing this file through the Data Lake API; stop that program, or delete \
                the file",
        ),
        (_, "LeaseIdMissing" | "BlobImmutableDueToPolicy" | "BlobImmutableDueToLegalHold") => {
            (Kind::Conflict, "the blob is leased or immutable; release it")
        }
        (_, "KeyTooLongError") => (Kind::BadName, "shorten the name"),
        (507, _) | (_, "QuotaExceeded") => (Kind::Full, "free some space and retry the job"),
        (403, _) => (Kind::Forbidden, "check the connection's credentials and their permissions"),
        (404 | 410, _) => (Kind::Missing, "check the path"),
        (416, _) => (
            Kind::Changed,
            "the file shrank during the copy; wait until the file is no longer being written, \
            then retry",
        ),
        (408 | 429 | 500 | 502.., _) => (Kind::Transient, "check the server, and retry the job"),
        _ => (Kind::Fatal, "check the connection's settings and the server's log"),
    }
}

/// Returns the body of a request as a stream that keeps to the bandwidth, and tells when it moves.
fn paced(request: &Request, moved: Arc<Notify>) -> Body {
    if request.body.is_empty() {
        return Bytes::new().into();
    }
    let start = (request.body.clone(), request.throttle.clone(), moved);
    Body::wrap_stream(stream::unfold(start, |(mut rest, throttle, moved)| async move {
        let chunk = rest.split_to(rest.len().min(throttle.step()));
        throttle.pass(chunk.len()).await;
        moved.notify_one();
        (!chunk.is_empty()).then_some((Ok::<_, Infallible>(chunk), (rest, throttle, moved)))
    }))
}

fn broken(error: reqwest::Error) -> Error {
    if certificate_error(&error).is_some() {
        return Kind::Fatal.because(error_text(error));
    }
    let kind = if error.is_connect() { Kind::Unreachable } else { Kind::Transient };
    kind.because(format!("{}; check that the address is correct and reachable from this node", error_text(error)))
}

fn malformed(error: impl std::fmt::Display) -> Error {
    Kind::Fatal.because(format!("the request is not valid: {error}; check the URL"))
}

/// Returns a header, or an empty string if it is absent or isn't UTF-8.
pub(super) fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| str::from_utf8(value.as_bytes()).ok()).unwrap_or_default()
}

pub(super) fn http_time(text: &str) -> Option<UnixMs> {
    httpdate::parse_http_date(text).ok().map(host::unix)
}

pub(super) fn unquoted(etag: &str) -> String {
    etag.trim_start_matches("W/").trim_matches('"').to_owned()
}

/// Describes a file by the headers of an answer.
pub(super) fn entry(name: &str, headers: &HeaderMap) -> Entry {
    let total = header(headers, "content-range").rsplit_once('/').map(|(_, total)| total);
    let (etag, modified) = (unquoted(header(headers, "etag")), header(headers, "last-modified"));
    Entry {
        name: name.to_owned(),
        size: total.unwrap_or(header(headers, "content-length")).parse().unwrap_or(0),
        modified: http_time(modified),
        tag: if etag.is_empty() { modified.to_owned() } else { etag },
        ..Entry::default()
    }
}

/// Describes an object by the answer to `HEAD`.
pub(super) fn object(name: &str, headers: &HeaderMap) -> Result<Entry> {
    if !headers.contains_key("content-length") {
        return Err(Kind::Fatal.because(
            "the storage service didn't report the file's size; check `endpoint` and any proxies in front of the service",
        ));
    }
    Ok(entry(name, headers))
}

/// Google Cloud Storage unpacks an object with `Content-Encoding: gzip`, unless a request accepts that. The answer then has
/// no size and no ETag, and ignores ranges.
fn is_unpacked_by_google(headers: &HeaderMap) -> bool {
    header(headers, "x-goog-stored-content-encoding") == "gzip" && !headers.contains_key("content-encoding")
}

/// Returns whether S3 has encrypted an object so that its ETag is no MD5.
pub(super) fn is_kms(headers: &HeaderMap) -> bool {
    header(headers, "x-amz-server-side-encryption").starts_with("aws:kms")
}

fn reported_md5(headers: &HeaderMap) -> Option<[u8; 16]> {
    let stated = BASE64_STANDARD.decode(header(headers, "content-md5")).ok().and_then(|md5| md5.try_into().ok());
    let etag = Some(unquoted(header(headers, "etag"))).filter(|etag| etag.len() == 32 && !is_kms(headers));
    stated.or_else(|| u128::from_str_radix(&etag?, 16).ok().map(u128::to_be_bytes))
}

pub(super) async fn md5(data: Bytes) -> [u8; 16] {
    if data.len() < 32 << 10 {
        Md5::digest(&data).into()
    } else {
        let hash = move || host::steps(data.len()).fold(Md5::new(), |md5, step| md5.chain_update(&data[step]));
        host::blocking(hash).await.finalize().into()
    }
}

pub(super) fn hex(md5: [u8; 16]) -> String {
    format!("{:032x}", u128::from_be_bytes(md5))
}
