//! The stored form of one attempt's output: its segment files, its tail, and the bytes that are still [held](super::held) in memory.

use super::quota::SegmentStore;
use super::segments::Attempt;
use super::writer::StreamWriter;
use super::{OutputLengths, OutputSummary, Stream, StreamLimits, TAIL_BYTES};
use relais_protocol::jobs::inline_output::OutputPart;
use relais_protocol::time::UnixMs;
use std::path::Path;
use std::sync::Arc;

/// Output with more parts than this isn't stored inline, because the parts would take too much room in the journal.
const INLINE_PARTS_MAX: usize = 32;

pub(super) struct Recording {
    attempt: Attempt,
    store: Arc<SegmentStore>,
    stdout: StreamWriter,
    stderr: StreamWriter,
    tail: Vec<u8>,
    /// Describes `tail` for as long as the whole output can be stored inline.
    parts: Option<Vec<OutputPart>>,
    /// The writes that are waiting in memory. `None` once writes go straight to disk.
    held: Option<Vec<(Stream, Vec<u8>, Option<UnixMs>)>>,
    has_ended: bool,
    problem: Option<String>,
}

impl Recording {
    pub(super) fn new(folder: &Path, limits: StreamLimits, attempt: Attempt, store: &Arc<SegmentStore>) -> Self {
        store.begin(attempt);
        let writer = |stream| StreamWriter::new(folder.to_owned(), attempt.1, stream, limits, Arc::clone(store));
        Self {
            attempt,
            store: Arc::clone(store),
            stdout: writer(Stream::Stdout),
            stderr: writer(Stream::Stderr),
            tail: Vec::new(),
            parts: None,
            held: None,
            has_ended: false,
            problem: None,
        }
    }

    /// Keeps all writes in memory until [`Recording::release`]. Call it before the first write.
    pub(super) fn hold(&mut self) {
        self.parts = Some(Vec::new());
        self.held = Some(Vec::new());
    }

    pub(super) fn is_held(&self) -> bool {
        self.held.is_some()
    }

    pub(super) fn fits_inline(&self) -> bool {
        self.parts.is_some()
    }

    /// Adds output. This blocks unless the output is held.
    pub(super) fn write(&mut self, stream: Stream, data: &[u8], time: Option<UnixMs>) {
        self.add_part(stream, data.len(), time);

        let kept = data.len().min(TAIL_BYTES);
        let over = (self.tail.len() + kept).saturating_sub(TAIL_BYTES);
        self.tail.drain(..over);
        self.tail.extend_from_slice(&data[data.len() - kept..]);

        match &mut self.held {
            Some(held) => held.push((stream, data.to_vec(), time)),
            None => self.append(stream, data, time),
        }
    }

    fn add_part(&mut self, stream: Stream, length: usize, time: Option<UnixMs>) {
        self.parts.take_if(|_| self.tail.len() + length > TAIL_BYTES);
        let Some(parts) = &mut self.parts else { return };

        let part = OutputPart { is_stderr: stream == Stream::Stderr, bytes: length as u16, time };
        match parts.last_mut() {
            Some(last) if (last.is_stderr, last.time) == (part.is_stderr, part.time) => last.bytes += part.bytes,
            _ => parts.push(part),
        }
        self.parts.take_if(|parts| parts.len() > INLINE_PARTS_MAX);
    }

    fn append(&mut self, stream: Stream, data: &[u8], time: Option<UnixMs>) {
        if self.problem.is_some() {
            return;
        }
        let merged = self.stdout.length() + self.stderr.length();
        let segments = match stream {
            Stream::Stdout => &mut self.stdout,
            Stream::Stderr => &mut self.stderr,
        };
        if let Err(error) = segments.append(data, merged, time) {
            self.problem = Some(format!("failed to store the job's output, so the rest is missing: {error}"));
        }
    }

    /// Writes the held output to disk, and stops holding. This call blocks.
    pub(super) fn release(&mut self) {
        let Some(held) = self.held.take() else { return };
        for (stream, data, time) in held {
            self.append(stream, &data, time);
        }
        if self.has_ended {
            self.hand_to_store();
        }
    }

    pub(super) fn end(&mut self) {
        self.has_ended = true;
        self.hand_to_store();
    }

    /// Lets the store copy the files, and delete them when it needs room.
    fn hand_to_store(&self) {
        if self.stdout.length() + self.stderr.length() > 0 {
            self.store.end(self.attempt, self.stdout.stored_bytes() + self.stderr.stored_bytes());
        }
    }

    pub(super) fn tail(&self) -> &[u8] {
        &self.tail
    }

    pub(super) fn lengths(&self) -> OutputLengths {
        let held_bytes = |wanted: Stream| -> u64 {
            let of_stream = self.held.iter().flatten().filter(|(stream, ..)| *stream == wanted);
            of_stream.map(|(_, data, _)| data.len() as u64).sum()
        };
        OutputLengths {
            stdout: self.stdout.length() + held_bytes(Stream::Stdout),
            stderr: self.stderr.length() + held_bytes(Stream::Stderr),
            truncated: self.stdout.truncated() || self.stderr.truncated(),
            running: !self.has_ended,
        }
    }

    pub(super) fn take_summary(&mut self) -> OutputSummary {
        let lengths = self.lengths();
        OutputSummary {
            tail: std::mem::take(&mut self.tail),
            parts: self.parts.take().filter(|parts| !parts.is_empty()),
            stdout: lengths.stdout,
            stderr: lengths.stderr,
            truncated: lengths.truncated,
            problem: self.problem.clone(),
        }
    }
}
