//! Entity tags, compression and request ids. These depend on the headers of the request and not on the route.

use crate::http::response::{Body, Response};
use actix_web::HttpRequest;
use actix_web::http::header::{self, AcceptEncoding, Encoding, Header, HeaderName, HeaderValue};
use actix_web::http::{Method, StatusCode};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use rand::TryRng;
use std::io::{self, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use xxhash_rust::xxh3::xxh3_64;

/// The header with the request id.
pub(crate) const REQUEST_ID: &str = "x-request-id";

/// Bodies below this size are not compressed.
const COMPRESS_BYTES_MIN: usize = 1 << 10;
const ZSTD_LEVEL: i32 = 1;
const REQUEST_ID_LENGTH_MAX: usize = 128;

/// The supported encodings, in ascending order of preference.
const ENCODINGS: [Encoding; 3] = [Encoding::zstd(), Encoding::gzip(), Encoding::identity()];

/// The request id: the value of the client's header if it has 1 to 128 printable ASCII characters, otherwise a new id.
pub(crate) fn request_id(http: &HttpRequest) -> String {
    let own = http.headers().get(REQUEST_ID).and_then(|value| value.to_str().ok());
    let fits =
        |id: &&str| (1..=REQUEST_ID_LENGTH_MAX).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_graphic());
    own.filter(fits).map_or_else(new_id, str::to_owned)
}

/// A new request id: a random number of the process and a counter.
fn new_id() -> String {
    static PROCESS: OnceLock<u32> = OnceLock::new();
    static NUMBER: AtomicU64 = AtomicU64::new(0);
    // If there are no random bytes, two nodes may use the same ids. This only makes logs harder to read.
    let process = PROCESS.get_or_init(|| rand::rngs::SysRng.try_next_u32().unwrap_or_default());
    format!("{process:08x}-{}", NUMBER.fetch_add(1, Ordering::Relaxed))
}

/// The forms of a response that its client accepts. Unlike the request, this can go to another thread.
pub(crate) struct Accepted {
    /// The `If-None-Match` headers; `None` unless the request is a read.
    known_tags: Option<Vec<HeaderValue>>,
    encoding: Option<Encoding>,
}

impl Accepted {
    pub(crate) fn of(http: &HttpRequest, response: &Response) -> Self {
        let is_read = [Method::GET, Method::HEAD].contains(http.method());
        let known_tags = is_read.then(|| http.headers().get_all(header::IF_NONE_MATCH).cloned().collect());

        let may_compress =
            response.body.known_bytes() >= COMPRESS_BYTES_MIN && http.headers().contains_key(header::ACCEPT_ENCODING);
        let wanted = if may_compress { AcceptEncoding::parse(http).ok() } else { None };
        Self { known_tags, encoding: wanted.and_then(|wanted| wanted.negotiate(ENCODINGS.iter())) }
    }

    /// Adds an entity tag and compresses the body, as far as the client supports it.
    pub(crate) fn finalize(self, mut response: Response) -> Response {
        if let Some(known_tags) = &self.known_tags {
            response = add_entity_tag(known_tags, response);
        }
        compress(self.encoding, response)
    }
}

/// Adds an `ETag` header. Returns status 304 without a body if the client already has this version. The tag is weak,
/// because the compressed body differs.
fn add_entity_tag(known_tags: &[HeaderValue], mut response: Response) -> Response {
    let Body::Complete(bytes) = &response.body else { return response };
    if response.status != StatusCode::OK || response.headers.iter().any(|(name, _)| *name == header::ETAG) {
        return response;
    }
    let tag = format!("W/\"{:016x}\"", xxh3_64(bytes));
    if known_tags.iter().any(|value| matches_tag(value, &tag)) {
        response.status = StatusCode::NOT_MODIFIED;
        response.body = Body::Complete(Bytes::new());
    }
    response.with_header(header::ETAG, &tag).with_header(header::CACHE_CONTROL, "no-cache")
}

/// Returns whether an `If-None-Match` header contains `tag`, weak or strong.
fn matches_tag(value: &HeaderValue, tag: &str) -> bool {
    let bare = |text: &str| text.trim().trim_start_matches("W/").to_owned();
    let mut known = value.to_str().unwrap_or_default().split(',');
    known.any(|one| one.trim() == "*" || bare(one) == bare(tag))
}

fn compress(wanted: Option<Encoding>, mut response: Response) -> Response {
    let Body::Complete(bytes) = &response.body else { return response };
    let done_already = response.headers.iter().any(|(name, _)| *name == header::CONTENT_ENCODING);
    if bytes.len() < COMPRESS_BYTES_MIN || done_already || !is_text(&response.content_type) {
        return response;
    }
    let compressed_bytes = match wanted {
        Some(encoding) if encoding == Encoding::zstd() => zstd::bulk::compress(bytes, ZSTD_LEVEL).map(|b| ("zstd", b)),
        Some(encoding) if encoding == Encoding::gzip() => gzip(bytes).map(|b| ("gzip", b)),
        _ => return response.with_header(header::VARY, "Accept-Encoding"),
    };
    // Compression in memory should not fail. If it does, the body is sent uncompressed.
    if let Ok((name, compressed_bytes)) = compressed_bytes {
        response.body = Body::Complete(compressed_bytes.into());
        response = response.with_header(header::CONTENT_ENCODING, name);
    }
    response.with_header(header::VARY, "Accept-Encoding")
}

fn is_text(content_type: &HeaderValue) -> bool {
    let text = content_type.to_str().unwrap_or_default();
    text.starts_with("text/") || ["json", "javascript", "svg"].iter().any(|word| text.contains(word))
}

fn gzip(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::with_capacity(bytes.len() / 4), Compression::fast());
    encoder.write_all(bytes)?;
    encoder.finish()
}

/// The header with the request id for the response.
pub(crate) fn request_id_header(id: &str) -> Option<(HeaderName, HeaderValue)> {
    Some((HeaderName::from_static(REQUEST_ID), HeaderValue::from_str(id).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::test::TestRequest;
    use flate2::read::GzDecoder;
    use std::io::Read;

    fn finalize(http: &HttpRequest, response: Response) -> Response {
        Accepted::of(http, &response).finalize(response)
    }

    fn request_with(headers: &[(&'static str, &str)]) -> HttpRequest {
        headers.iter().fold(TestRequest::get(), |request, header| request.insert_header(*header)).to_http_request()
    }

    fn header_of(response: &Response, name: &HeaderName) -> Option<String> {
        let found = response.headers.iter().find(|(known, _)| known == name);
        found.and_then(|(_, value)| value.to_str().ok().map(str::to_owned))
    }

    fn body(response: &Response) -> Bytes {
        match &response.body {
            Body::Complete(bytes) => bytes.clone(),
            Body::Stream(_) => panic!("a stream"),
        }
    }

    fn long() -> Response {
        Response::json_bytes(StatusCode::OK, format!("[{}]", ["1"; 2_000].join(",")))
    }

    #[test]
    fn unchanged_responses_are_not_sent_again() {
        let first = finalize(&request_with(&[]), long());
        let tag = header_of(&first, &header::ETAG).expect("a tag");
        for known in [tag.as_str(), "*", &format!("\"x\", {tag}"), tag.trim_start_matches("W/")] {
            let again = finalize(&request_with(&[("If-None-Match", known)]), long());
            assert_eq!((again.status, body(&again).len()), (StatusCode::NOT_MODIFIED, 0), "{known}");
            assert_eq!(header_of(&again, &header::ETAG), Some(tag.clone()));
        }
        let other = finalize(&request_with(&[("If-None-Match", "W/\"00\"")]), long());
        assert_eq!(other.status, StatusCode::OK);
        let failed = Response::json_bytes(StatusCode::NOT_FOUND, "{}");
        assert_eq!(header_of(&finalize(&request_with(&[]), failed), &header::ETAG), None);
    }

    #[test]
    fn bodies_are_compressed_if_the_client_supports_it() {
        let plain = body(&long());
        let gzip = finalize(&request_with(&[("Accept-Encoding", "gzip, deflate")]), long());
        assert_eq!(header_of(&gzip, &header::CONTENT_ENCODING).as_deref(), Some("gzip"));
        let mut text = Vec::new();
        GzDecoder::new(body(&gzip).as_ref()).read_to_end(&mut text).expect("gzip");
        assert_eq!(text, plain);
        let zstd = finalize(&request_with(&[("Accept-Encoding", "zstd, gzip;q=0.5")]), long());
        assert_eq!(header_of(&zstd, &header::CONTENT_ENCODING).as_deref(), Some("zstd"));
        assert_eq!(zstd::bulk::decompress(&body(&zstd), 1 << 20).expect("zstd"), plain);
        assert!(body(&zstd).len() < plain.len() / 10);
        for none in [&[][..], &[("Accept-Encoding", "identity")], &[("Accept-Encoding", "br")]] {
            let response = finalize(&request_with(none), long());
            assert_eq!(header_of(&response, &header::CONTENT_ENCODING), None, "{none:?}");
            assert_eq!(body(&response), plain);
        }
        let short = finalize(&request_with(&[("Accept-Encoding", "gzip")]), Response::json_bytes(StatusCode::OK, "{}"));
        assert_eq!(header_of(&short, &header::CONTENT_ENCODING), None);
    }

    #[test]
    fn a_valid_request_id_is_kept() {
        assert_eq!(request_id(&request_with(&[("X-Request-Id", "abc-1")])), "abc-1");
        let long = "x".repeat(129);
        let others = [request_id(&request_with(&[])), request_id(&request_with(&[("X-Request-Id", &long)]))];
        assert!(others.iter().all(|id| id.len() >= 10 && id.len() < 30) && others[0] != others[1], "{others:?}");
    }
}
