//! Reading request bodies, with limits on size, time and total memory.

use crate::http::problem::{Problem, ProblemKind};
use crate::http::route::Route;
use actix_web::http::header::{self, HeaderMap};
use actix_web::web::Payload;
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use relais_protocol::text::{InvalidText, charset_of, decode, decode_with_charset};
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout, timeout_at};

/// The most keys and values in a body, except that of a batch. No job of 2 MiB has so many.
const VALUES_MAX: usize = 1_500_000;
/// The time that any body may take.
const BODY_TIME_MIN: Duration = Duration::from_secs(10);
/// The additional time for larger bodies: one ms for so many bytes.
const BYTES_PER_MS_MIN: u64 = 64;
/// Bodies up to this size don't count towards [`LARGE_BODIES_KIB_MAX`].
const SMALL_BYTES: usize = 64 << 10;
/// The maximum size of all larger bodies together, in KiB.
const LARGE_BODIES_KIB_MAX: u32 = 32 << 10;
/// How much is reserved first for a body of unknown length.
const UNKNOWN_BYTES: usize = 2 << 20;
/// How long a body may wait for memory.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(10);
/// How many bodies may wait for memory. The part that has arrived, about 0.5 MiB for each, stays in memory.
const WAITING_BODIES_MAX: usize = 32;
/// The initial buffer size, even if `Content-Length` is larger.
const BUFFER_BYTES: usize = 64 << 10;
/// The first bytes of compressed data.
const GZIP_AND_ZSTD: [&[u8]; 2] = [&[0x1F, 0x8B], &[0x28, 0xB5, 0x2F, 0xFD]];
const NDJSON: [&str; 3] = ["application/x-ndjson", "application/ndjson", "application/jsonl"];

/// Limits the memory for large request bodies. A request that exceeds it waits, and its connection is not read
/// meanwhile.
pub(crate) struct BodyMemory {
    free: Arc<Semaphore>,
    waiting: Semaphore,
}

impl Default for BodyMemory {
    fn default() -> Self {
        Self {
            free: Arc::new(Semaphore::new(LARGE_BODIES_KIB_MAX as usize)),
            waiting: Semaphore::new(WAITING_BODIES_MAX),
        }
    }
}

impl BodyMemory {
    /// Reserves memory until the returned permit is dropped.
    async fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Problem> {
        let kib = u32::try_from(bytes.div_ceil(1 << 10)).unwrap_or(LARGE_BODIES_KIB_MAX).min(LARGE_BODIES_KIB_MAX);
        if let Ok(memory) = self.free.clone().try_acquire_many_owned(kib) {
            return Ok(memory);
        }
        let full = || {
            let detail = "this node is receiving too many large requests; try again in a moment";
            Problem::new(ProblemKind::NotReady, detail).retry_after(1)
        };
        let _waiting = self.waiting.try_acquire().map_err(|_| full())?;
        let waited = timeout(MEMORY_WAIT_MAX, self.free.clone().acquire_many_owned(kib)).await;
        waited.ok().and_then(Result::ok).ok_or_else(full)
    }
}

/// Returns whether the body is NDJSON, and refuses other content types than JSON. A missing content type means JSON,
/// except for requests from web pages.
pub(crate) fn is_ndjson(headers: &HeaderMap, route: &Route) -> Result<bool, Problem> {
    let has_body = headers.contains_key(header::TRANSFER_ENCODING)
        || headers.get(header::CONTENT_LENGTH).is_some_and(|length| length.as_bytes() != b"0");
    if !has_body {
        return Ok(false);
    }
    let Some(value) = headers.get(header::CONTENT_TYPE) else {
        if headers.contains_key(header::ORIGIN) {
            return Err(unsupported("requests with an Origin header must have a Content-Type"));
        }
        return Ok(false);
    };
    let content_type = String::from_utf8_lossy(value.as_bytes());
    let essence = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    if essence == "application/json" {
        return Ok(false);
    }
    if route.is_batch && NDJSON.contains(&essence.as_str()) {
        return Ok(true);
    }
    Err(unsupported(&format!("the content type `{essence}` is not supported")))
}

fn unsupported(what: &str) -> Problem {
    let next =
        "send JSON with `Content-Type: application/json` (as `curl --json` does), or send NDJSON to /v1/jobs:batch";
    Problem::new(ProblemKind::UnsupportedMediaType, format!("{what}; {next}"))
}

/// Reads the whole body. Keep the returned permit as long as the body.
pub(crate) async fn read(
    headers: &HeaderMap,
    mut payload: Payload,
    bytes_max: usize,
    memory: &BodyMemory,
) -> Result<(Bytes, Option<OwnedSemaphorePermit>), Problem> {
    let content_length =
        headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
    if content_length.is_some_and(|content_length| content_length > bytes_max as u64) {
        return Err(too_large(bytes_max));
    }
    let mut started = Instant::now();
    let mut whole = BytesMut::new();
    let mut first: Option<Bytes> = None;
    let (mut permit, mut reserved): (Option<OwnedSemaphorePermit>, usize) = (None, SMALL_BYTES);
    loop {
        let received = whole.len() + first.as_ref().map_or(0, Bytes::len);
        let next = timeout_at(started + time_limit(received), payload.next()).await;
        let piece = match next.map_err(|_| too_slow())? {
            None => break,
            Some(piece) => piece.map_err(|error| {
                Problem::new(ProblemKind::Malformed, format!("the request body ended early: {error}"))
            })?,
        };
        if received + piece.len() > bytes_max {
            return Err(too_large(bytes_max));
        }
        if received + piece.len() > reserved {
            let asked = Instant::now();
            let known = content_length.map(|bytes| bytes as usize);
            let total = known.unwrap_or(if permit.is_none() { UNKNOWN_BYTES.min(bytes_max) } else { bytes_max });
            let more = memory.reserve(total.saturating_sub(permit.as_ref().map_or(0, |_| reserved))).await?;
            match &mut permit {
                Some(permit) => permit.merge(more),
                None => permit = Some(more),
            }
            reserved = total;
            // A buffer that grows step by step would be copied again and again.
            whole.reserve(total.saturating_sub(whole.len()));
            started += asked.elapsed();
        }
        // Most small bodies arrive in one piece, which is used without copying.
        match first.take() {
            None if whole.is_empty() => first = Some(piece),
            before => {
                if whole.is_empty() {
                    whole.reserve(content_length.map_or(BUFFER_BYTES, |bytes| bytes as usize).min(BUFFER_BYTES));
                }
                whole.extend_from_slice(&before.unwrap_or_default());
                whole.extend_from_slice(&piece);
            }
        }
    }
    Ok((first.unwrap_or_else(|| whole.freeze()), permit))
}

/// Returns the charset that a request declares for its body.
pub(crate) fn charset(headers: &HeaderMap) -> Option<String> {
    let content_type = String::from_utf8_lossy(headers.get(header::CONTENT_TYPE)?.as_bytes());
    charset_of(&content_type).map(str::to_owned)
}

/// Returns the body as the handler of `route` may parse it.
pub(crate) fn checked(body: Bytes, charset: Option<&str>, route: &Route) -> Result<Bytes, Problem> {
    let body = decoded(body, charset)?;
    // The jobs of a batch are parsed one by one.
    if !route.is_batch {
        check_width(&body)?;
    }
    Ok(body)
}

/// Converts a body to UTF-8 without a byte order mark. Malformed UTF-8 is left to the handler, because it must fail only
/// one line of a batch.
///
/// # Errors
/// If the body is compressed, or malformed in another encoding.
fn decoded(body: Bytes, charset: Option<&str>) -> Result<Bytes, Problem> {
    // JSON text in plain UTF-8 begins with two bytes of ASCII, so that it is neither read nor copied here.
    if charset.is_none() && !matches!(body[..], [0 | 0x80.., ..] | [_, 0 | 0x80.., ..]) {
        return Ok(body);
    }
    if GZIP_AND_ZSTD.iter().any(|magic| body.starts_with(magic)) {
        let detail = "the request body is compressed, but must be plain text";
        return Err(Problem::new(ProblemKind::UnsupportedMediaType, detail));
    }
    match decode_with_charset(&body, charset) {
        Ok(Cow::Borrowed(text)) => Ok(body.slice_ref(text.as_bytes())),
        Ok(Cow::Owned(text)) => Ok(text.into()),
        Err(error) if error.is_malformed_utf8() => Ok(body),
        Err(error) => Err(unreadable(error)),
    }
}

/// Returns a body as text, for handlers that edit JSON without parsing its strings.
///
/// # Errors
/// If it isn't valid UTF-8.
pub(crate) fn as_text(body: &[u8]) -> Result<Cow<'_, str>, Problem> {
    decode(body).map_err(unreadable)
}

fn unreadable(error: InvalidText) -> Problem {
    Problem::new(ProblemKind::Malformed, format!("can't read the request body: {error}"))
}

/// Refuses JSON with so many values that it could fill the memory once it is parsed. Only files make a valid body large,
/// and each of those is one string.
///
/// # Errors
/// If it has more than [`VALUES_MAX`] keys, items and containers.
pub(crate) fn check_width(body: &[u8]) -> Result<(), Problem> {
    if body.len() <= VALUES_MAX {
        return Ok(());
    }
    let (mut values, mut is_in_string, mut bytes) = (0, false, body.iter());
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            b'{' | b'[' | b',' | b':' if !is_in_string => values += 1,
            _ => {}
        }
    }
    if values > VALUES_MAX {
        let detail =
            format!("the body contains more than {VALUES_MAX} keys and values; attach large data to the job as a file");
        return Err(Problem::new(ProblemKind::TooLarge, detail));
    }
    Ok(())
}

/// The time by which more than `bytes` must have arrived.
fn time_limit(bytes: usize) -> Duration {
    BODY_TIME_MIN + Duration::from_millis(bytes as u64 / BYTES_PER_MS_MIN)
}

fn too_large(bytes_max: usize) -> Problem {
    Problem::new(ProblemKind::TooLarge, format!("the request body exceeds this route's limit of {bytes_max} bytes"))
}

fn too_slow() -> Problem {
    Problem::new(
        ProblemKind::TooSlow,
        "the request body arrived too slowly (less than 64 kB/s); send the request again",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_in_every_unicode_encoding_give_the_same_text() {
        let text = "{\"name\": \"Übersicht\"}";
        let units = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        let bodies = [
            text.as_bytes().to_vec(),
            [b"\xEF\xBB\xBF", text.as_bytes()].concat(),
            [b"\xFF\xFE".to_vec(), units(u16::to_le_bytes)].concat(),
            [b"\xFE\xFF".to_vec(), units(u16::to_be_bytes)].concat(),
        ];
        for body in bodies {
            assert_eq!(decoded(body.clone().into(), None).expect("text"), text, "{body:x?}");
        }
        assert_eq!(decoded(units(u16::to_le_bytes).into(), Some("utf-16le")).expect("text"), text);
        assert_eq!(decoded(units(u16::to_be_bytes).into(), Some("utf-16be")).expect("text"), text);
        assert!(decoded(units(u16::to_le_bytes).into(), None).is_err());
        assert!(decoded(Bytes::from_static(b"\xFF\xFE{"), None).is_err());
        assert_eq!(decoded(Bytes::new(), None).expect("empty"), "");
        let zipped = decoded(Bytes::from_static(b"\x1F\x8B\x08"), None).expect_err("compressed");
        assert_eq!(zipped.status(), 415);
    }

    #[test]
    fn plain_bodies_are_not_copied() {
        let plain = Bytes::from_static(b"{\"name\": \"f\xFCr\"}");
        assert_eq!(decoded(plain.clone(), None).expect("unchanged").as_ptr(), plain.as_ptr());
        let marked = Bytes::from_static(b"\xEF\xBB\xBF{}");
        assert_eq!(decoded(marked.clone(), None).expect("text").as_ptr(), marked[3..].as_ptr());
    }

    #[test]
    fn only_values_outside_of_strings_count() {
        let many = "1,".repeat(VALUES_MAX);
        assert!(check_width(format!(r#"{{"file": "\\\"{many}"}}"#).as_bytes()).is_ok());
        assert!(check_width(format!(r#"{{"a\\": [{many}1]}}"#).as_bytes()).is_err());
    }
}
