//! Server-sent events with output. Text is sent as it is, other bytes as base64. The event id holds the position in
//! both streams, so that a client can continue at any node, also at one that sends the streams in another order.

use crate::http::response::server_event;
use crate::schema;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use relais_protocol::time::UnixMs;
use relais_worker::output::{Piece, Position, Stream};
use serde::Serialize;
use utoipa::ToSchema;

/// The position of a client in the output of a job: the id of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct JobPosition {
    /// The number of the attempt; 0 before the first one.
    pub(crate) attempt: u16,
    /// The position in its output.
    pub(crate) next: Position,
}

impl JobPosition {
    /// Parses an event id.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split(':');
        let position = Self {
            attempt: parts.next()?.parse().ok()?,
            next: Position { stdout: parts.next()?.parse().ok()?, stderr: parts.next()?.parse().ok()? },
        };
        parts.next().is_none().then_some(position)
    }

    fn text(self) -> String {
        format!("{}:{}:{}", self.attempt, self.next.stdout, self.next.stderr)
    }
}

/// The name of a stream in the API.
pub(super) fn stream_name(stream: Stream) -> &'static str {
    match stream {
        Stream::Stdout => "stdout",
        Stream::Stderr => "stderr",
    }
}

#[derive(Serialize, ToSchema)]
#[schema(as = LogOutput)]
pub(crate) struct OutputEvent<'a> {
    #[schema(value_type = schema::OutputStream)]
    stream: &'static str,
    attempt: u16,
    offset: u64,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<&'a str>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    base64: Option<String>,
    /// With `timestamps`: when the output was received, if known.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
}

/// A gap in long output: `bytes` bytes starting at `offset` are no longer stored.
#[derive(Serialize, ToSchema)]
#[schema(as = LogGap)]
pub(crate) struct GapEvent {
    #[schema(value_type = schema::OutputStream)]
    stream: &'static str,
    attempt: u16,
    offset: u64,
    bytes: u64,
}

#[derive(Serialize, ToSchema)]
#[schema(as = LogMissing)]
pub(crate) struct MissingOutput {
    #[schema(value_type = schema::OutputStream)]
    stream: &'static str,
    attempt: u16,
    reason: String,
}

/// An event with a piece of output that starts at `offset`. `next` is the position after it.
pub(crate) fn output(stream: Stream, offset: u64, bytes: &[u8], time: Option<UnixMs>, next: JobPosition) -> String {
    let text = std::str::from_utf8(bytes).ok();
    let frame = OutputEvent {
        stream: stream_name(stream),
        attempt: next.attempt,
        offset,
        text,
        base64: text.is_none().then(|| STANDARD.encode(bytes)),
        time: time.map(UnixMs::rfc3339),
    };
    server_event("output", Some(next.text()), &frame)
}

/// An event for `bytes` dropped bytes that started at `offset`. `next` is the position after them.
pub(crate) fn gap(stream: Stream, offset: u64, bytes: u64, next: JobPosition) -> String {
    let frame = GapEvent { stream: stream_name(stream), attempt: next.attempt, offset, bytes };
    server_event("gap", Some(next.text()), &frame)
}

/// An event for a stream whose output can't be read.
pub(crate) fn missing(stream: Stream, reason: String, next: JobPosition) -> String {
    let frame = MissingOutput { stream: stream_name(stream), attempt: next.attempt, reason };
    server_event("missing", Some(next.text()), &frame)
}

/// Returns how many bytes to send now. An incomplete character at the end waits for its other bytes.
pub(crate) fn whole_characters(bytes: &[u8]) -> usize {
    match std::str::from_utf8(bytes) {
        Err(error) if error.error_len().is_none() && error.valid_up_to() > 0 => error.valid_up_to(),
        _ => bytes.len(),
    }
}

/// Like [`Piece::timed_parts`], but a character that arrived in two parts belongs to the second.
pub(super) fn timed_texts(piece: &Piece, length: usize) -> Vec<(Option<UnixMs>, &[u8])> {
    let mut texts = Vec::new();
    let mut start = 0;
    let mut end = 0;
    for (time, part) in piece.timed_parts(length) {
        end += part.len();
        let bytes = &piece.data[start..end];
        let whole = if end == length { bytes.len() } else { whole_characters(bytes) };
        texts.push((time, &bytes[..whole]));
        start += whole;
    }
    texts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_parsed_as_they_are_written() {
        let position = JobPosition { attempt: 2, next: Position { stdout: 5, stderr: 9 } };
        assert_eq!(JobPosition::parse(&position.text()), Some(position));
        for bad in ["", "1", "1:2", "1:2:3:4", "a:1:1", "-1:0:0"] {
            assert_eq!(JobPosition::parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn incomplete_characters_wait_for_their_rest() {
        assert_eq!(whole_characters("aé".as_bytes()), 3);
        assert_eq!(whole_characters(&"aé".as_bytes()[..2]), 1);
        assert_eq!(whole_characters(&[b'a', 0xff, b'b']), 3);
        assert_eq!(whole_characters(&[0xc3]), 1);
    }

    #[test]
    fn bytes_that_are_not_text_are_sent_as_base64() {
        let next = JobPosition { attempt: 1, next: Position { stdout: 4, stderr: 0 } };
        let event = output(Stream::Stdout, 3, &[0xff], None, next);
        let expected = "id: 1:4:0\nevent: output\ndata: \
                        {\"stream\":\"stdout\",\"attempt\":1,\"offset\":3,\"base64\":\"/w==\"}\n\n";
        assert_eq!(event, expected);
    }
}
