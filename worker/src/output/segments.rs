//! The segment files of captured output: their names and their format.
//!
//! ```text
//!   segment = "RLO1", 4 zero bytes, the stream position of its first byte (u64)
//!             then frames: length (u32), merged position (u64), data         all little-endian
//! ```
//!
//! A frame without data can be a time mark: it then has [`TIME_FLAG`] and a time in place of the position. The time is that of
//! the frame before the mark, and of the later ones without a mark. Version 0.6.0 skips empty frames, but needs the position of
//! a segment's first frame. That is why the mark comes second.
//!
//! If the node crashes during a write, the segment ends with an incomplete frame. Readers ignore it.

use super::Stream;
use bytes::Bytes;
use relais_protocol::ids::JobId;
use relais_protocol::time::UnixMs;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// A job, and the number of one of its attempts.
pub(super) type Attempt = (JobId, u16);

/// The first bytes of a segment.
pub(super) const MAGIC: [u8; 8] = *b"RLO1\0\0\0\0";
/// The size of the header: magic bytes and stream position.
pub(super) const HEADER_BYTES: usize = 16;
/// The size of a frame's header: length and merged position.
pub(super) const FRAME_HEADER_BYTES: usize = 12;

/// The bit that tells a time from a position.
const TIME_FLAG: u64 = 1 << 62;

/// The segments of one attempt: its files, or a copy of them.
pub(super) trait Segments {
    /// Returns the numbers of a stream's segments, in order.
    fn numbers(&self, stream: Stream) -> io::Result<Vec<u32>>;
    /// Returns the offsets of a segment's first byte, in its stream and in both streams taken together. `None` if the
    /// segment is empty or deleted.
    fn start(&self, stream: Stream, number: u32) -> io::Result<Option<(u64, u64)>>;
    /// Returns the bytes of a segment; `None` if it is deleted.
    fn content(&self, stream: Stream, number: u32) -> io::Result<Option<Bytes>>;
}

/// The segments of an attempt that ran on this node.
pub(super) struct SegmentFiles<'a> {
    /// The folder of the job.
    pub(super) folder: &'a Path,
    /// The attempt.
    pub(super) attempt: u16,
}

impl Segments for SegmentFiles<'_> {
    fn numbers(&self, stream: Stream) -> io::Result<Vec<u32>> {
        let all = list(self.folder)?.into_iter();
        let mut numbers: Vec<u32> =
            all.filter(|(a, s, _)| (*a, *s) == (self.attempt, stream)).map(|(.., n)| n).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    fn start(&self, stream: Stream, number: u32) -> io::Result<Option<(u64, u64)>> {
        let mut head = [0; HEADER_BYTES + FRAME_HEADER_BYTES];
        let read =
            File::open(path(self.folder, self.attempt, stream, number)).and_then(|mut f| f.read_exact(&mut head));
        match read {
            Ok(()) => Ok(start_of(&head)),
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn content(&self, stream: Stream, number: u32) -> io::Result<Option<Bytes>> {
        match fs::read(path(self.folder, self.attempt, stream, number)) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Returns the offsets of the first byte of a segment that begins with `bytes`; `None` if it has no frame.
pub(super) fn start_of(bytes: &[u8]) -> Option<(u64, u64)> {
    let has_frame = bytes.len() >= HEADER_BYTES + FRAME_HEADER_BYTES;
    has_frame.then(|| (number_at(bytes, 8), number_at(bytes, HEADER_BYTES + 4)))
}

/// Returns the little-endian number at `place`, or 0 after the end.
pub(super) fn number_at(bytes: &[u8], place: usize) -> u64 {
    bytes.get(place..).and_then(<[u8]>::first_chunk::<8>).map_or(0, |eight| u64::from_le_bytes(*eight))
}

/// Returns the header of a segment whose first byte has this offset in its stream.
pub(super) fn header(offset: u64) -> Vec<u8> {
    [MAGIC, offset.to_le_bytes()].concat()
}

/// Adds a frame to a segment. `merged_offset` is the offset of its first byte in both streams taken together.
pub(super) fn push_frame(segment: &mut Vec<u8>, merged_offset: u64, data: &[u8]) {
    segment.reserve(FRAME_HEADER_BYTES + data.len());
    segment.extend((data.len() as u32).to_le_bytes());
    segment.extend(merged_offset.to_le_bytes());
    segment.extend(data);
}

/// Adds the time of the last frame to a segment.
pub(super) fn push_time(segment: &mut Vec<u8>, time: UnixMs) {
    push_frame(segment, TIME_FLAG | time.0, &[]);
}

/// Returns the time of the mark with which `frames` begin, if they do.
pub(super) fn marked_time(frames: &[u8]) -> Option<UnixMs> {
    let number = number_at(frames, 4);
    let is_mark = frames.starts_with(&[0; 4]) && number & TIME_FLAG != 0;
    is_mark.then_some(UnixMs(number & !TIME_FLAG))
}

impl Stream {
    fn extension(self) -> &'static str {
        match self {
            Stream::Stdout => "out",
            Stream::Stderr => "err",
        }
    }
}

/// Returns the path of a segment.
pub(super) fn path(folder: &Path, attempt: u16, stream: Stream, number: u32) -> PathBuf {
    folder.join(format!("{attempt}.{}.{number}", stream.extension()))
}

/// Parses the name of a segment file.
pub(super) fn parse_name(name: &str) -> Option<(u16, Stream, u32)> {
    let mut parts = name.split('.');
    let attempt = parts.next()?.parse().ok()?;
    let stream = match parts.next()? {
        "out" => Stream::Stdout,
        "err" => Stream::Stderr,
        _ => return None,
    };
    let number = parts.next()?.parse().ok()?;
    parts.next().is_none().then_some((attempt, stream, number))
}

/// Lists all segments in a job's folder. If the folder does not exist, there are none.
///
/// # Errors
/// If the folder exists and can't be read.
pub(super) fn list(folder: &Path) -> io::Result<Vec<(u16, Stream, u32)>> {
    let entries = match fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    Ok(entries.flatten().filter_map(|entry| parse_name(entry.file_name().to_str()?)).collect())
}

/// Returns the attempts that have segments in a job's folder, in order.
///
/// # Errors
/// See [`list`].
pub(super) fn attempts(folder: &Path) -> io::Result<Vec<u16>> {
    let mut attempts: Vec<u16> = list(folder)?.into_iter().map(|(attempt, ..)| attempt).collect();
    attempts.sort_unstable();
    attempts.dedup();
    Ok(attempts)
}
