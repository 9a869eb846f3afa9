//! A parser for server-sent events. It takes bytes as they arrive and returns complete events.

const MAX_LINE_BYTES: usize = 8 << 20;

/// One event of a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Event {
    /// The `event:` field, or an empty string.
    pub name: String,
    /// The `data:` fields, joined by newlines.
    pub data: String,
}

/// The state of a stream. It also remembers the last event id, with which the next connection resumes the stream.
#[derive(Debug, Default)]
pub struct Parser {
    line: Vec<u8>,
    event: Event,
    has_data: bool,
    pending_id: Option<String>,
    last_id: Option<String>,
}

/// The stream has a line of more than 8 MiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a line of the event stream is longer than 8 MiB")]
pub struct LineTooLong;

impl Parser {
    /// Returns the id of the last complete event that had one.
    pub fn last_id(&self) -> Option<&str> {
        self.last_id.as_deref()
    }

    /// Prepares for a new connection: drops an incomplete event, but keeps [`Parser::last_id`].
    pub fn restart(&mut self) {
        let last_id = self.last_id.take();
        *self = Self { last_id, ..Self::default() };
    }

    /// Parses the next bytes of the stream and returns the events that they complete.
    ///
    /// # Errors
    /// If a line is longer than 8 MiB. The stream must then be dropped.
    pub fn feed(&mut self, bytes: &[u8]) -> Result<Vec<Event>, LineTooLong> {
        let mut events = Vec::new();
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend_from_slice(part);
            if self.line.len() > MAX_LINE_BYTES {
                return Err(LineTooLong);
            }
            if part.ends_with(b"\n") {
                let line = std::mem::take(&mut self.line);
                let text = String::from_utf8_lossy(&line);
                events.extend(self.parse_line(text.trim_end_matches(['\n', '\r'])));
            }
        }
        Ok(events)
    }

    fn parse_line(&mut self, line: &str) -> Option<Event> {
        if line.is_empty() {
            let event = std::mem::take(&mut self.event);
            if let Some(id) = self.pending_id.take() {
                self.last_id = Some(id);
            }
            return std::mem::take(&mut self.has_data).then_some(event);
        }
        let (field, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "event" => self.event.name = value.to_owned(),
            "id" => self.pending_id = Some(value.to_owned()),
            "data" => {
                if self.has_data {
                    self.event.data.push('\n');
                }
                self.event.data.push_str(value);
                self.has_data = true;
            }
            // Comments have an empty field name and keep the connection alive. `retry` is ignored.
            _ => {}
        }
        None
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
    }

    #[test]
    fn too_long_lines_are_an_error() {
        let mut parser = Parser::default();
        let piece = vec![b'x'; 1 << 20];
        let end = (0..9).map(|_| parser.feed(&piece)).find(Result::is_err);
        assert_eq!(end, Some(Err(LineTooLong)));
    }
}
