//! Reads server-sent events from bytes as they arrive.

use sse_core::{SseDecoder, SseEvent};
use std::num::NonZeroUsize;

const MAX_EVENT_BYTES: NonZeroUsize = NonZeroUsize::new(8 << 20).unwrap();

/// One event of a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Event {
    /// The `event:` field, or `message` if there is none.
    pub name: String,
    /// The `data:` fields, joined by newlines.
    pub data: String,
}

/// The state of a stream. It also remembers the last event id, with which the next connection resumes the stream.
#[derive(Debug)]
pub struct Parser(SseDecoder);

/// The stream has an event of more than 8 MiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an event in the stream is longer than 8 MiB")]
pub struct EventTooLong;

impl Default for Parser {
    fn default() -> Self {
        Self(SseDecoder::with_limit(MAX_EVENT_BYTES))
    }
}

impl Parser {
    /// Returns the id of the last complete event that had one.
    pub fn last_id(&self) -> Option<&str> {
        self.0.last_event_id().map(AsRef::as_ref)
    }

    /// Prepares for a new connection: drops an incomplete event, but keeps [`Parser::last_id`].
    pub fn restart(&mut self) {
        self.0.reconnect();
    }

    /// Parses the next bytes of the stream and returns the events that they complete.
    ///
    /// # Errors
    /// If an event is longer than 8 MiB. The stream must then be dropped.
    pub fn feed(&mut self, mut bytes: &[u8]) -> Result<Vec<Event>, EventTooLong> {
        let mut events = Vec::new();
        while let Some(decoded) = self.0.next(&mut bytes) {
            if let SseEvent::Message(message) = decoded.map_err(|_| EventTooLong)? {
                events.push(Event { name: message.event.into_owned(), data: message.data });
            }
        }
        Ok(events)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STREAM: &str =
        ": hello\n\nid: 1:5:0\nevent: output\ndata: {\"a\":\ndata: 1}\n\nevent: end\r\ndata: {}\r\n\r\n";

    #[test]
    fn events_do_not_depend_on_chunk_sizes() {
        for size in 1..STREAM.len() {
            let mut parser = Parser::default();
            let mut events = Vec::new();
            for chunk in STREAM.as_bytes().chunks(size) {
                events.extend(parser.feed(chunk).unwrap());
            }
            let expected = [("output", "{\"a\":\n1}"), ("end", "{}")];
            let got: Vec<(&str, &str)> = events.iter().map(|e| (e.name.as_str(), e.data.as_str())).collect();
            assert_eq!(got, expected, "chunks of {size}");
            assert_eq!(parser.last_id(), Some("1:5:0"));
        }
    }

    #[test]
    fn incomplete_events_are_dropped_on_restart() {
        let mut parser = Parser::default();
        parser.feed(b"id: 1\ndata: x\n\nid: 2\ndata: y\n").unwrap();
        parser.restart();
        assert_eq!(parser.last_id(), Some("1"));
        assert_eq!(parser.feed(b"data: z\n\n").unwrap()[0].data, "z");
        parser.feed(b"id: 3\n\n").unwrap();
        assert_eq!(parser.last_id(), Some("3"), "an id needs no data");
    }

    #[test]
    fn too_long_events_are_an_error() {
        let mut parser = Parser::default();
        parser.feed(b"data: ").unwrap();
        let piece = vec![b'x'; 1 << 20];
        let end = (0..9).map(|_| parser.feed(&piece)).find(Result::is_err);
        assert_eq!(end, Some(Err(EventTooLong)));
    }
}
