//! Reads and searches [short output](relais_protocol::jobs::inline_output) from a job's row, exactly as if it were in files.

use super::segments::{Segments, header, push_frame, push_time, start_of};
use super::{Chunk, OutputLengths, Position, Start, Stream, View, read};
use bytes::Bytes;
use relais_protocol::jobs::inline_output::OutputPart;
use relais_protocol::jobs::job::Attempt;
use std::io;

/// The whole output of a finished attempt, as one segment for each stream.
#[derive(Debug, Clone)]
pub struct InlineOutput {
    stdout: Bytes,
    stderr: Bytes,
    pub(super) lengths: OutputLengths,
}

impl InlineOutput {
    /// Returns the attempt's output if its row contains all of it.
    #[must_use]
    pub fn of(attempt: &Attempt) -> Option<Self> {
        Self::new(&attempt.end.as_ref()?.output_tail, attempt.fields.output_parts()?)
    }

    /// Returns `None` unless `parts` describe exactly the bytes of `data`.
    #[must_use]
    pub fn new(mut data: &[u8], parts: &[OutputPart]) -> Option<Self> {
        let (mut stdout, mut stderr) = (header(0), header(0));
        let mut next = Position::default();
        for part in parts {
            let bytes = data.split_off(..usize::from(part.bytes))?;
            let (stream, segment) =
                if part.is_stderr { (Stream::Stderr, &mut stderr) } else { (Stream::Stdout, &mut stdout) };

            push_frame(segment, next.of(View::Merged), bytes);
            if let Some(time) = part.time {
                push_time(segment, time);
            }
            *next.of_stream(stream) += u64::from(part.bytes);
        }

        let lengths = OutputLengths { stdout: next.stdout, stderr: next.stderr, ..OutputLengths::default() };
        data.is_empty().then(|| Self { stdout: stdout.into(), stderr: stderr.into(), lengths })
    }

    /// Reads up to `bytes_max` bytes.
    ///
    /// # Errors
    /// As for [`super::Output::read`], although nothing is read from disk.
    pub fn read(&self, view: View, start: Start, bytes_max: usize) -> io::Result<Chunk> {
        read::read(self, view, start, bytes_max, Some(self.lengths))
    }

    fn segment(&self, stream: Stream) -> Option<&Bytes> {
        let segment = match stream {
            Stream::Stdout => &self.stdout,
            Stream::Stderr => &self.stderr,
        };
        (self.lengths.of(View::Only(stream)) > 0).then_some(segment)
    }
}

impl Segments for InlineOutput {
    fn numbers(&self, stream: Stream) -> io::Result<Vec<u32>> {
        Ok(self.segment(stream).map(|_| 0).into_iter().collect())
    }

    fn start(&self, stream: Stream, _number: u32) -> io::Result<Option<(u64, u64)>> {
        Ok(self.segment(stream).and_then(|segment| start_of(segment)))
    }

    fn content(&self, stream: Stream, _number: u32) -> io::Result<Option<Bytes>> {
        Ok(self.segment(stream).cloned())
    }
}
