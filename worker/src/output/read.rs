//! Reads captured output: one stream, or both in the order in which the node received them.
//!
//! Segments may be appended and deleted while they are read. An incomplete frame ends the data that can be read now,
//! and a deleted segment is a gap. The output before a gap ends with a whole line, and so begins the output after it,
//! unless the line is longer than a segment.

use super::segments::{FRAME_HEADER_BYTES, HEADER_BYTES, MAGIC, Segments, marked_time, number_at};
use super::{OutputLengths, Position, Start, Stream, TimeMark, View};
use bytes::Bytes;
use relais_protocol::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::io;

/// The size of an empty piece in a message, rounded up. It counts as output, since a job may write byte by byte to both
/// streams in turn.
const PIECE_OVERHEAD_BYTES: usize = 32;

/// The result of a read. Nodes send it to each other.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Chunk {
    /// The output, in order.
    pub pieces: Vec<Piece>,
    /// The position after the last piece, for the next read.
    pub next: Position,
    /// The lengths of both streams.
    pub lengths: OutputLengths,
    /// Whether any part of the output in this view is no longer stored.
    pub truncated: bool,
    /// The number of bytes from the start of this read to the end of the view that are no longer stored. It is unknown
    /// if the read continues another one.
    pub dropped: Option<u64>,
}

/// Contiguous bytes of one stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    /// The stream that they were written to.
    pub stream: Stream,
    /// The number of bytes directly before this piece that are no longer stored.
    pub dropped: u64,
    /// The offset of the first byte in its stream.
    pub offset: u64,
    /// The bytes. There are none if output of the other stream follows the gap.
    pub data: Vec<u8>,
    /// When the bytes arrived. Version 0.6.0 has no place for this in a message, so it is sent beside the chunk.
    #[serde(skip)]
    pub times: Vec<TimeMark>,
}

impl Piece {
    /// Splits the first `length` bytes into parts that arrived at one time.
    #[must_use]
    pub fn timed_parts(&self, length: usize) -> Vec<(Option<UnixMs>, &[u8])> {
        let mut parts = Vec::new();
        let mut rest = &self.data[..length];
        for mark in self.times.iter().rev() {
            let (before, part) = rest.split_at(mark.place.min(rest.len()));
            parts.push((Some(mark.time), part));
            rest = before;
        }
        parts.push((None, rest));

        parts.into_iter().rev().filter(|(_, part)| !part.is_empty()).collect()
    }
}

impl Chunk {
    /// Returns all bytes, without the gaps.
    #[must_use]
    pub fn bytes(&self) -> Vec<u8> {
        self.pieces.iter().flat_map(|piece| piece.data.iter().copied()).collect()
    }

    /// Returns the position before the first piece.
    #[must_use]
    pub fn start(&self) -> Position {
        let mut start = self.next;
        for piece in self.pieces.iter().rev() {
            *start.of_stream(piece.stream) = piece.offset - piece.dropped;
        }
        start
    }

    /// Adds output, to the last piece if it continues that one.
    pub fn push(&mut self, stream: Stream, dropped: u64, offset: u64, data: &[u8]) {
        *self.next.of_stream(stream) = offset + data.len() as u64;
        match self.pieces.last_mut() {
            Some(last) if last.stream == stream && dropped == 0 => last.data.extend_from_slice(data),
            _ => self.pieces.push(Piece { stream, dropped, offset, data: data.to_vec(), times: Vec::new() }),
        }
    }

    /// Notes when the last `bytes` bytes arrived. Returns how much longer that makes a message.
    fn note_time(&mut self, bytes: usize, time: UnixMs) -> usize {
        let Some(piece) = self.pieces.last_mut() else { return 0 };
        if piece.times.last().is_some_and(|mark| mark.time == time) {
            return 0;
        }

        piece.times.push(TimeMark { place: piece.data.len() - bytes, time });
        size_of::<TimeMark>()
    }
}

/// Implements [`super::Output::read`]. `live` holds the lengths if the attempt is running.
pub(super) fn read(
    segments: &dyn Segments,
    view: View,
    start: Start,
    bytes_max: usize,
    live: Option<OutputLengths>,
) -> io::Result<Chunk> {
    let lengths = match live {
        Some(lengths) => lengths,
        None => stored_lengths(segments)?,
    };
    let position_of = |offset| match view {
        View::Only(Stream::Stdout) => Ok(Position { stdout: offset, stderr: 0 }),
        View::Only(Stream::Stderr) => Ok(Position { stdout: 0, stderr: offset }),
        View::Merged => merged_position(segments, offset),
    };
    let next = match start {
        Start::Offset(offset) => position_of(offset)?,
        Start::End(bytes) => position_of(lengths.of(view).saturating_sub(bytes))?,
        Start::After(position) => position,
    };
    let truncated = has_gap_in_view(segments, view)?;
    let mut chunk = Chunk { next, lengths, truncated, ..Chunk::default() };
    if !matches!(start, Start::After(_)) {
        chunk.dropped = Some(if truncated { dropped_after(segments, view, next, lengths)? } else { 0 });
    }
    let mut reader = Reader::open(segments, view, next, lengths)?;
    let mut room = bytes_max;
    while room > 0 {
        let Some(part) = reader.next_part(room)? else { break };
        let pieces = chunk.pieces.len();
        chunk.push(part.stream, part.dropped, part.frame.offset, &part.frame.data);
        let overhead = if chunk.pieces.len() > pieces { PIECE_OVERHEAD_BYTES } else { 0 };
        let mark_bytes = part.frame.time.map_or(0, |time| chunk.note_time(part.frame.data.len(), time));
        room = room.saturating_sub(part.frame.data.len() + overhead + mark_bytes);
    }
    Ok(chunk)
}

/// Returns how many bytes after `start` are no longer stored.
fn dropped_after(segments: &dyn Segments, view: View, start: Position, lengths: OutputLengths) -> io::Result<u64> {
    let mut reader = Reader::open(segments, view, start, lengths)?;
    let mut dropped = 0;
    while let Some(part) = reader.next_part(usize::MAX)? {
        dropped += part.dropped;
    }
    Ok(dropped)
}

/// Returns the position in both streams after the first `offset` bytes of the merged output. In a gap, it is the
/// beginning of the gap.
pub(super) fn merged_position(segments: &dyn Segments, offset: u64) -> io::Result<Position> {
    let mut last: Option<(Stream, Frame)> = None;
    for &stream in View::Merged.streams() {
        let mut frames = StreamFrames::open(segments, stream, |_, merged| merged < offset)?;
        while let Some(frame) = frames.next_frame()?.filter(|frame| frame.merged_offset < offset) {
            if last.as_ref().is_none_or(|(_, last)| last.merged_offset < frame.merged_offset) {
                last = Some((stream, frame));
            }
        }
    }
    let Some((stream, frame)) = last else { return Ok(Position::default()) };
    let own = frame.offset + (offset - frame.merged_offset).min(frame.data.len() as u64);
    // The merged offset counts the bytes of both streams.
    let other = frame.merged_offset - frame.offset;
    Ok(match stream {
        Stream::Stdout => Position { stdout: own, stderr: other },
        Stream::Stderr => Position { stdout: other, stderr: own },
    })
}

/// Returns the lengths of an ended attempt, from its segments.
pub(super) fn stored_lengths(segments: &dyn Segments) -> io::Result<OutputLengths> {
    let mut lengths = OutputLengths::default();
    for stream in [Stream::Stdout, Stream::Stderr] {
        let mut numbers = segments.numbers(stream)?;
        lengths.truncated |= has_gap(&numbers);
        let mut end = 0;
        // The last segment may not contain a complete frame.
        while let Some(number) = numbers.pop() {
            if let Some(frame) = Segment::load(segments, stream, number)?.and_then(Iterator::last) {
                end = frame.end();
                break;
            }
        }
        match stream {
            Stream::Stdout => lengths.stdout = end,
            Stream::Stderr => lengths.stderr = end,
        }
    }
    Ok(lengths)
}

/// Returns whether segments are missing. They are numbered from 0.
pub(super) fn has_gap(numbers: &[u32]) -> bool {
    numbers.last().is_some_and(|last| *last as usize + 1 != numbers.len())
}

fn has_gap_in_view(segments: &dyn Segments, view: View) -> io::Result<bool> {
    for stream in view.streams() {
        if has_gap(&segments.numbers(*stream)?) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the offset after the last byte of a segment; `None` if it has no complete frame.
pub(super) fn end_of(segment: Bytes) -> Option<u64> {
    Segment::parse(segment)?.last().map(|frame| frame.end())
}

/// Bytes of one stream that were written at once.
#[derive(Clone)]
struct Frame {
    /// The offset in its stream.
    offset: u64,
    /// The offset in both streams taken together.
    merged_offset: u64,
    data: Bytes,
    time: Option<UnixMs>,
}

impl Frame {
    fn end(&self) -> u64 {
        self.offset + self.data.len() as u64
    }

    /// Returns the bytes whose offsets are in a range, or `None` if there are none.
    fn within(&self, from: u64, to: u64) -> Option<Self> {
        let (start, end) = (self.offset.max(from), self.end().min(to));
        let range = start.checked_sub(self.offset)? as usize..end.checked_sub(self.offset)? as usize;
        let merged_offset = self.merged_offset + range.start as u64;
        (start < end).then(|| Self { offset: start, merged_offset, data: self.data.slice(range), time: self.time })
    }
}

/// The next output of a view: a gap, a frame, or both.
struct Part {
    stream: Stream,
    dropped: u64,
    frame: Frame,
}

/// Reads the streams of a view in the order in which the node received them.
struct Reader<'a> {
    streams: Vec<StreamFrames<'a>>,
    next: Position,
    lengths: OutputLengths,
}

impl<'a> Reader<'a> {
    fn open(segments: &'a dyn Segments, view: View, mut next: Position, lengths: OutputLengths) -> io::Result<Self> {
        let mut open = |stream: &Stream| {
            let stream = *stream;
            let from = *next.of_stream(stream);
            StreamFrames::open(segments, stream, |offset, _| offset <= from)
        };
        let streams = view.streams().iter().map(&mut open).collect::<io::Result<_>>()?;
        Ok(Self { streams, next, lengths })
    }

    /// Returns the next output, with at most `bytes_max` bytes.
    fn next_part(&mut self, bytes_max: usize) -> io::Result<Option<Part>> {
        let mut first: Option<Part> = None;
        for frames in &mut self.streams {
            let (stream, next) = (frames.stream, self.next.of_stream(frames.stream));
            let frame = match frames.first_after(*next)? {
                // Written after the lengths were taken. An earlier frame of the other stream may be missing.
                Some(frame) if self.lengths.running && frame.merged_offset >= self.lengths.of(View::Merged) => continue,
                Some(frame) => frame,
                None if self.lengths.running => continue,
                None => {
                    let end = self.lengths.of(View::Only(stream));
                    Frame { offset: end.max(*next), merged_offset: u64::MAX, time: None, data: Bytes::new() }
                }
            };
            let dropped = frame.offset - *next;
            if dropped > 0 {
                *next = frame.offset;
                return Ok(Some(Part { stream, dropped, frame: Frame { data: Bytes::new(), ..frame } }));
            }
            let is_first = first.as_ref().is_none_or(|first| frame.merged_offset < first.frame.merged_offset);
            if !frame.data.is_empty() && is_first {
                first = Some(Part { stream, dropped: 0, frame });
            }
        }
        let Some(mut part) = first else { return Ok(None) };
        part.frame.data.truncate(bytes_max);
        *self.next.of_stream(part.stream) = part.frame.end();
        Ok(Some(part))
    }
}

/// The frames of one stream. One segment at a time is in memory.
struct StreamFrames<'a> {
    segments: &'a dyn Segments,
    stream: Stream,
    numbers: std::vec::IntoIter<u32>,
    /// The number of the next segment, if there is no gap.
    expected: u32,
    segment: Option<Segment>,
    /// The frame that [`StreamFrames::first_after`] returned last.
    frame: Option<Frame>,
}

impl<'a> StreamFrames<'a> {
    /// Opens the last segment for whose first byte `begins_before` is true. Its arguments are the offset in the stream,
    /// and the one in both streams taken together.
    fn open(segments: &'a dyn Segments, stream: Stream, begins_before: impl Fn(u64, u64) -> bool) -> io::Result<Self> {
        let mut numbers = segments.numbers(stream)?;
        let mut first = 0;
        for (place, number) in numbers.iter().enumerate().skip(1) {
            // Offsets grow with the segment numbers.
            match segments.start(stream, *number)? {
                Some((offset, merged_offset)) if begins_before(offset, merged_offset) => first = place,
                Some(_) => break,
                None => {}
            }
        }
        let expected = numbers.drain(..first).next_back().map_or(0, |last| last + 1);
        let numbers = numbers.into_iter();
        Ok(Self { segments, stream, numbers, expected, segment: None, frame: None })
    }

    /// Returns the first frame that has bytes at or after `offset`, without the bytes before it.
    fn first_after(&mut self, offset: u64) -> io::Result<Option<Frame>> {
        loop {
            if let Some(rest) = self.frame.as_ref().and_then(|frame| frame.within(offset, u64::MAX)) {
                return Ok(Some(rest));
            }
            self.frame = self.next_frame()?;
            if self.frame.is_none() {
                return Ok(None);
            }
        }
    }

    fn next_frame(&mut self) -> io::Result<Option<Frame>> {
        loop {
            if let Some(frame) = self.segment.as_mut().and_then(Segment::next) {
                return Ok(Some(frame));
            }
            let Some(number) = self.numbers.next() else { return Ok(None) };
            // It may have been deleted meanwhile.
            let Some(mut segment) = Segment::load(self.segments, self.stream, number)? else { continue };
            if number != self.expected {
                segment.skip_to_line_start();
            }
            if self.numbers.as_slice().first().is_some_and(|next| *next != number + 1) {
                segment.stop_at_line_end();
            }
            self.expected = number + 1;
            self.segment = Some(segment);
        }
    }
}

/// The frames of a segment that was read into memory.
#[derive(Clone)]
struct Segment {
    bytes: Bytes,
    /// The offset of the next frame.
    offset: u64,
    /// The range of offsets to return.
    from: u64,
    to: u64,
    /// The time of the last mark.
    time: Option<UnixMs>,
}

impl Segment {
    fn load(segments: &dyn Segments, stream: Stream, number: u32) -> io::Result<Option<Self>> {
        Ok(segments.content(stream, number)?.and_then(Self::parse))
    }

    /// Returns `None` if the header is incomplete.
    fn parse(bytes: Bytes) -> Option<Self> {
        let is_segment = bytes.len() >= HEADER_BYTES && bytes.starts_with(&MAGIC);
        let offset = number_at(&bytes, 8);
        is_segment.then(|| Self { bytes: bytes.slice(HEADER_BYTES..), offset, from: 0, to: u64::MAX, time: None })
    }

    /// Leaves out the bytes before the first line that begins in this segment.
    fn skip_to_line_start(&mut self) {
        let start = self.clone().find_map(|frame| {
            let line_break = frame.data.iter().position(|byte| *byte == b'\n')?;
            Some(frame.offset + line_break as u64 + 1)
        });
        self.from = start.unwrap_or(self.from);
    }

    /// Leaves out the bytes after the last line that ends in this segment.
    fn stop_at_line_end(&mut self) {
        let ends = self.clone().filter_map(|frame| {
            let line_break = frame.data.iter().rposition(|byte| *byte == b'\n')?;
            Some(frame.offset + line_break as u64 + 1)
        });
        self.to = ends.last().unwrap_or(self.to);
    }
}

impl Iterator for Segment {
    type Item = Frame;

    fn next(&mut self) -> Option<Frame> {
        loop {
            let length = u32::from_le_bytes(*self.bytes.first_chunk::<4>()?) as usize;
            if self.bytes.len() < FRAME_HEADER_BYTES + length {
                return None;
            }
            let merged_offset = number_at(&self.bytes, 4);
            let data = self.bytes.slice(FRAME_HEADER_BYTES..FRAME_HEADER_BYTES + length);
            self.bytes = self.bytes.slice(FRAME_HEADER_BYTES + length..);
            self.time = marked_time(&self.bytes).or(self.time);
            let frame = Frame { offset: self.offset, merged_offset, data, time: self.time };
            self.offset = frame.end();
            if let Some(kept) = frame.within(self.from, self.to) {
                return Some(kept);
            }
        }
    }
}
