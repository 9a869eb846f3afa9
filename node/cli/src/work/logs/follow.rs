//! Reads a job's output as server-sent events: what there is, or until the job has ended.
//!
//! If the connection breaks before the `end` event, the follower reconnects, to another node if there is one, and
//! resumes after the last complete event. It never prints output twice.

use crate::shared::event_stream;
use crate::shared::failure::Failure;
use crate::shared::output::{Format, Printer};
use crate::work::logs::Selection;
use crate::work::logs::printer::OutputPrinter;
use relais_client::types::{LogEnd, LogGap, LogMissing, LogOutput};
use relais_client::{Client, Request, types};
use relais_protocol::backoff::Backoff;
use relais_worker::output::LineStamper;
use sse_core::{MessageEvent, SseDecoder};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// If a stream has no bytes for this long, the connection is considered broken. Keep-alive comments count as bytes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(45);
const RECONNECT_DELAY: Backoff = Backoff { first_ms: 100, longest_ms: 1_000 };

const NOT_AT_ITS_NODE: &str = "the node that ran this attempt is unreachable or has deleted the output";
/// The most bytes of an attempt's output that are stored with its job.
const STORED_BYTES_MAX: usize = 4_096;
/// The header that names the node whose copy of the output is sent.
const COPY_HEADER: &str = "relais-output-copy";

/// Prints the output of one job.
pub(crate) struct LogFollower {
    id: String,
    path: String,
    /// Whether to wait for more output until the job has ended.
    follows: bool,
    /// Whether the user chose an attempt.
    has_attempt: bool,
    pub(super) output: OutputPrinter,
    label: Option<String>,
    decoder: SseDecoder,
    /// The offset up to which each stream of each attempt is printed.
    printed: BTreeMap<(u64, String), u64>,
    attempt: u64,
    /// The last attempt for which missing output was reported.
    missing_reported: u64,
    /// Whether the output comes from a copy.
    is_copy: bool,
    /// Whether the end that is stored with the job can stand in for the selected output.
    accepts_stored_end: bool,
    /// The path for the output that is there now.
    present_path: String,
    /// Set if only the last lines of that output are wanted.
    pub(super) lines: Option<usize>,
    /// Whether that output is read a second time, to follow it.
    is_repeating: bool,
    /// One for each stream of each attempt, if lines get their times.
    stampers: Option<BTreeMap<(u64, String), LineStamper>>,
}

/// The reason why an event stream ended.
enum StreamEnd {
    /// The job has ended in this state.
    JobEnded(String),
    Disconnected {
        received_bytes: bool,
    },
}

impl LogFollower {
    /// Creates a follower for the selected output of job `id`.
    pub(crate) fn new(id: &str, selection: &Selection, printer: Printer) -> Self {
        Self::with_query(id, selection, printer, ("follow", "true"))
    }

    /// Creates a reader for the present output of job `id`.
    pub(super) fn without_waiting(id: &str, selection: &Selection, printer: Printer) -> Self {
        Self { follows: false, ..Self::with_query(id, selection, printer, ("format", "events")) }
    }

    fn with_query(id: &str, selection: &Selection, printer: Printer, (key, value): (&str, &str)) -> Self {
        let path = |key, value| {
            let mut query = selection.query();
            query.append_pair(key, value);
            query.path(&format!("/v1/jobs/{id}/logs"))
        };
        Self {
            id: id.to_owned(),
            path: path(key, value),
            present_path: path("format", "events"),
            lines: None,
            is_repeating: false,
            stampers: selection.timestamps.then(BTreeMap::new),
            follows: true,
            has_attempt: selection.attempt.is_some(),
            output: OutputPrinter::new(printer).labelled(selection.label.as_deref()),
            label: selection.label.clone(),
            decoder: event_stream::decoder(),
            printed: BTreeMap::new(),
            attempt: 0,
            missing_reported: 0,
            is_copy: false,
            accepts_stored_end: selection.is_from_both_streams(),
        }
    }

    /// Prints the output to its end. Returns the job's state.
    ///
    /// # Errors
    /// If a node refuses the request, or no node sends anything for a minute.
    pub(crate) async fn run(&mut self, client: &Client) -> Result<String, Failure> {
        let present = Request::short_stream(self.present_path.clone());
        if let Some(lines) = self.lines {
            self.output.keep_last(lines);
            let state = self.print_events(client, &present).await;
            self.output.print_kept()?;
            if !self.follows || state.is_err() {
                return state;
            }
            (self.decoder, self.is_repeating) = (event_stream::decoder(), true);
        }
        let request =
            if self.follows { Request::stream(self.path.clone(), client.retry_for_waiting()) } else { present };
        self.print_events(client, &request).await
    }

    async fn print_events(&mut self, client: &Client, request: &Request) -> Result<String, Failure> {
        let mut delay = RECONNECT_DELAY.first();
        let mut last_received = Instant::now();
        loop {
            let last_id = self.decoder.last_event_id().cloned();
            let response = client.open_stream(request, last_id.as_deref()).await?;
            if let Some(node) = response.headers().get(COPY_HEADER).filter(|_| !self.is_copy) {
                let node = String::from_utf8_lossy(node.as_bytes());
                self.output.message(&format!("{NOT_AT_ITS_NODE}; showing the copy from node `{node}`"))?;
                self.is_copy = true;
            }
            match self.read(client, response).await? {
                StreamEnd::JobEnded(state) => return Ok(state),
                StreamEnd::Disconnected { received_bytes: true } => {
                    last_received = Instant::now();
                    delay = RECONNECT_DELAY.first();
                }
                StreamEnd::Disconnected { .. } if last_received.elapsed() > client.retry_for_waiting() => {
                    return Err(Failure::Local(
                        "the nodes keep closing the job's output stream; check them with `relais nodes`".to_owned(),
                    ));
                }
                StreamEnd::Disconnected { .. } => delay = RECONNECT_DELAY.after(delay),
            }
            client.switch_node();
            self.decoder.reconnect();
            sleep(delay).await;
        }
    }

    async fn read(&mut self, client: &Client, mut response: reqwest::Response) -> Result<StreamEnd, Failure> {
        let mut received_bytes = false;
        while let Ok(Ok(Some(bytes))) = timeout(IDLE_TIMEOUT, response.chunk()).await {
            received_bytes = true;
            for event in event_stream::decode(&mut self.decoder, &bytes)? {
                let reported = self.missing_reported;
                if let Some(state) = self.handle(&event)? {
                    return Ok(StreamEnd::JobEnded(state));
                }
                if self.missing_reported != reported && self.attempt != self.missing_reported {
                    self.print_stored_end(client, Some(self.missing_reported)).await?;
                }
            }
        }
        Ok(StreamEnd::Disconnected { received_bytes })
    }

    /// Prints the end of an attempt's output that is stored with the job; without a number, that of the last attempt.
    /// Returns whether that was all of the output.
    pub(super) async fn print_stored_end(&mut self, client: &Client, attempt: Option<u64>) -> Result<bool, Failure> {
        if !self.accepts_stored_end || !matches!(self.output.printer.format, Format::Table | Format::Quiet) {
            return Ok(false);
        }
        let job: types::Job = client.send(&Request::get(format!("/v1/jobs/{}", self.id))).await?.json()?;
        let found = job.attempts.into_iter().rev().find(|found| attempt.is_none_or(|number| found.number == number));
        let Some(end) = found.and_then(|found| found.output_tail).filter(|end| !end.is_empty()) else {
            return Ok(false);
        };
        let is_whole = end.len() < STORED_BYTES_MAX;
        let (part, text) = match end.split_once('\n') {
            _ if is_whole => ("showing the output", end.as_str()),
            Some((_, whole_lines)) => ("showing the last 4 KiB", whole_lines),
            None => ("showing the last 4 KiB", end.as_str()),
        };
        // The reason may have been printed already.
        let why = if self.missing_reported == 0 { format!("{NOT_AT_ITS_NODE}; ") } else { String::new() };
        self.output.message(&format!("{why}{part} stored with the job (stdout and stderr combined)"))?;
        let lines: Vec<&str> = text.split_inclusive('\n').collect();
        let wanted = &lines[self.lines.map_or(0, |count| lines.len().saturating_sub(count))..];
        let mut bytes = wanted.concat().into_bytes();
        if self.stampers.is_some() {
            bytes = LineStamper::default().stamp(None, &bytes);
        }
        self.output.output("stdout", &bytes)?;
        Ok(is_whole)
    }

    /// Prints an event. If it is the last one, returns the job's state.
    fn handle(&mut self, event: &MessageEvent) -> Result<Option<String>, Failure> {
        let invalid = |error: serde_json::Error| Failure::from(relais_client::Error::from(error));
        match &*event.event {
            "output" => {
                let output: LogOutput = serde_json::from_str(&event.data).map_err(invalid)?;
                if let Some(bytes) = self.take_new_bytes(&output)? {
                    self.is_repeating = false;
                    let bytes = self.stamped(&output, bytes);
                    match self.output.printer.format {
                        Format::Json | Format::Jsonl if self.follows => {
                            self.output.printer.line(&self.json_line(event).map_err(invalid)?)?
                        }
                        _ => self.output.output(&output.stream, &bytes)?,
                    }
                }
                Ok(None)
            }
            "gap" if !self.is_repeating => {
                let LogGap { stream, bytes, attempt, .. } = serde_json::from_str(&event.data).map_err(invalid)?;
                let why = match self.is_copy {
                    true => "",
                    false => ": when output is very long, only the beginning and the end are kept",
                };
                let message = format!("{bytes} bytes of {stream} are missing here{why}");
                self.output.gap(&stream, &message)?;
                if let Some(stampers) = &mut self.stampers {
                    // A new line begins after the gap.
                    stampers.remove(&(attempt, stream));
                }
                Ok(None)
            }
            "missing" => {
                let missing: LogMissing = serde_json::from_str(&event.data).map_err(invalid)?;
                // There is one event for each stream, but one message is enough.
                if std::mem::replace(&mut self.missing_reported, missing.attempt) != missing.attempt {
                    let message = format!("output of attempt {} is missing: {}", missing.attempt, missing.reason);
                    self.output.message(&message)?;
                }
                Ok(None)
            }
            "end" => {
                let end: LogEnd = serde_json::from_str(&event.data).map_err(invalid)?;
                Ok(Some(end.state))
            }
            // Newer nodes may send other events.
            _ => Ok(None),
        }
    }

    fn json_line(&self, event: &MessageEvent) -> serde_json::Result<String> {
        let Some(label) = &self.label else { return Ok(event.data.clone()) };
        let mut members: serde_json::Map<String, serde_json::Value> = serde_json::from_str(&event.data)?;
        members.insert("source".to_owned(), label.as_str().into());
        serde_json::to_string(&members)
    }

    fn stamped(&mut self, event: &LogOutput, bytes: Vec<u8>) -> Vec<u8> {
        let Some(stampers) = &mut self.stampers else { return bytes };
        stampers.entry((event.attempt, event.stream.clone())).or_default().stamp(event.time.as_deref(), &bytes)
    }

    /// Returns the bytes of an event that were not printed yet, and marks them as printed.
    fn take_new_bytes(&mut self, event: &LogOutput) -> Result<Option<Vec<u8>>, Failure> {
        let Some(mut bytes) = event.bytes() else { return Ok(None) };
        let number = event.attempt;
        if number > self.attempt {
            let previous = std::mem::replace(&mut self.attempt, number);
            if self.output.printer.error_terminal && previous > 0 {
                self.output.message(&format!("attempt {number} started"))?;
            } else if self.output.printer.error_terminal && number > 1 && !self.has_attempt {
                let message =
                    format!("this is attempt {number}; use `--attempt {}` to see the previous one", number - 1);
                self.output.message(&message)?;
            }
        }
        let printed = self.printed.entry((event.attempt, event.stream.clone())).or_insert(event.offset);
        let end = event.offset + bytes.len() as u64;
        let already_printed = printed.saturating_sub(event.offset).min(bytes.len() as u64) as usize;
        bytes.drain(..already_printed);
        *printed = end.max(*printed);
        Ok((!bytes.is_empty()).then_some(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take_new_bytes(follower: &mut LogFollower, stream: &str, offset: u64, text: &str) -> Option<Vec<u8>> {
        let json = serde_json::json!({"stream": stream, "attempt": 1, "offset": offset, "text": text});
        let event: LogOutput = serde_json::from_value(json).unwrap();
        follower.take_new_bytes(&event).unwrap()
    }

    #[test]
    fn every_byte_is_printed_once() {
        let printer = Printer { format: Format::Table, terminal: false, error_terminal: false, colour: false };
        let mut follower = LogFollower::new("0196", &Selection::default(), printer);
        assert_eq!(follower.path, "/v1/jobs/0196/logs?follow=true");
        assert_eq!(take_new_bytes(&mut follower, "stdout", 0, "abc"), Some(b"abc".to_vec()));
        assert_eq!(take_new_bytes(&mut follower, "stdout", 0, "abc"), None);
        assert_eq!(take_new_bytes(&mut follower, "stdout", 2, "cd"), Some(b"d".to_vec()));
        assert_eq!(take_new_bytes(&mut follower, "stderr", 0, "x"), Some(b"x".to_vec()));
        // There is a gap in long output, whose middle is dropped.
        assert_eq!(take_new_bytes(&mut follower, "stdout", 100, "z"), Some(b"z".to_vec()));
    }
}
