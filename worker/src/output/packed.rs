//! The output of an attempt in one piece, for a copy on another node.
//!
//! ```text
//!   packed output = "RLC1", length of the index (u32, little-endian), index, segments
//! ```
//!
//! Each segment is compressed, unless that makes it longer. Of a running attempt, only the end is packed: as segments
//! whose numbers show that others are missing before them. So [`read`] reads all output in the same way.

use super::read::{self, end_of, has_gap};
use super::segments::{Segments, header, push_frame, push_time, start_of};
use super::{OutputLengths, Position, Start, Stream, TAIL_BYTES, View};
use bytes::Bytes;
use relais_protocol::codec;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

const MAGIC: [u8; 4] = *b"RLC1";
/// The magic bytes and the length of the index.
const HEAD_BYTES: usize = 8;
/// The most bytes of an index. It has a hundred bytes for each of the 42 segments that a node keeps at most.
const INDEX_BYTES_MAX: usize = 64 << 10;
/// The most bytes of an uncompressed segment.
const SEGMENT_BYTES_MAX: u32 = 4 << 20;
/// Compression does not make shorter segments any shorter.
const COMPRESSED_BYTES_MIN: usize = 128;
const ZSTD_LEVEL: i32 = 1;

#[derive(Debug, Default, Serialize, Deserialize)]
struct Index {
    lengths: OutputLengths,
    segments: Vec<Entry>,
}

/// A packed segment.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Entry {
    stream: Stream,
    number: u32,
    /// The offset of its first byte in the stream.
    offset: u64,
    /// The offset of its first byte in both streams taken together.
    merged_offset: u64,
    /// Where it begins after the index.
    place: u64,
    /// Its packed size.
    bytes: u32,
    /// Its original size. If both are equal, it is not compressed.
    bytes_before: u32,
}

/// Packs all output that is stored of an ended attempt; `None` if there is none.
pub(super) fn pack(segments: &dyn Segments) -> io::Result<Option<Vec<u8>>> {
    let mut packer = Packer::default();
    for &stream in View::Merged.streams() {
        let numbers = segments.numbers(stream)?;
        packer.index.lengths.truncated |= has_gap(&numbers);
        for number in numbers {
            if let Some(content) = segments.content(stream, number)? {
                packer.push(stream, number, content)?;
            }
        }
    }
    Ok(packer.finish())
}

/// Packs the end of a running attempt's output; `None` if there is none.
pub(super) fn pack_end(segments: &dyn Segments, lengths: OutputLengths) -> io::Result<Option<Vec<u8>>> {
    let from = lengths.of(View::Merged).saturating_sub(TAIL_BYTES as u64);
    let start = read::merged_position(segments, from)?;
    // If the byte before is a line break, readers know that the first line is whole.
    let start = Position { stdout: start.stdout.saturating_sub(1), stderr: start.stderr.saturating_sub(1) };
    let end = read::read(segments, View::Merged, Start::After(start), usize::MAX, Some(lengths))?;
    let mut next = end.start();
    let mut built: Vec<(Stream, u32, Vec<u8>)> = Vec::new();
    for piece in &end.pieces {
        *next.of_stream(piece.stream) = piece.offset;
        let last = built.iter().rposition(|(stream, ..)| *stream == piece.stream);
        let at = match last.filter(|_| piece.dropped == 0) {
            Some(at) => at,
            None => {
                // A number that does not follow the one before it shows the gap.
                let number = last.map_or(u32::from(piece.offset > 0), |last| built[last].1 + 2);
                built.push((piece.stream, number, header(piece.offset)));
                built.len() - 1
            }
        };
        let segment = &mut built[at].2;
        if piece.data.is_empty() {
            push_frame(segment, next.of(View::Merged), &[]);
        }
        for (time, data) in piece.timed_parts(piece.data.len()) {
            push_frame(segment, next.of(View::Merged), data);
            if let Some(time) = time {
                push_time(segment, time);
            }
            *next.of_stream(piece.stream) += data.len() as u64;
        }
    }
    let mut packer = Packer::default();
    for (stream, number, content) in built {
        packer.push(stream, number, content.into())?;
    }
    packer.index.lengths = OutputLengths { running: false, ..lengths };
    Ok(packer.finish())
}

#[derive(Default)]
struct Packer {
    index: Index,
    content: Vec<u8>,
}

impl Packer {
    fn push(&mut self, stream: Stream, number: u32, segment: Bytes) -> io::Result<()> {
        let Some((offset, merged_offset)) = start_of(&segment) else { return Ok(()) };
        let compressed = if segment.len() < COMPRESSED_BYTES_MIN {
            None
        } else {
            Some(zstd::bulk::compress(&segment, ZSTD_LEVEL)?).filter(|compressed| compressed.len() < segment.len())
        };
        let packed = compressed.as_deref().unwrap_or(&segment);
        let (place, bytes, bytes_before) = (self.content.len() as u64, packed.len() as u32, segment.len() as u32);
        self.index.segments.push(Entry { stream, number, offset, merged_offset, place, bytes, bytes_before });
        self.content.extend_from_slice(packed);
        let end = end_of(segment).unwrap_or(offset);
        match stream {
            Stream::Stdout => self.index.lengths.stdout = end,
            Stream::Stderr => self.index.lengths.stderr = end,
        }
        Ok(())
    }

    fn finish(self) -> Option<Vec<u8>> {
        if self.index.segments.is_empty() {
            return None;
        }
        let index = codec::encode(codec::FORMAT, &self.index);
        let length = (index.len() as u32).to_le_bytes();
        Some([&MAGIC[..], &length, &index, &self.content].concat())
    }
}

/// A file with packed output.
pub(super) struct PackedFile {
    file: File,
    index: Index,
    /// Where the segments begin.
    start: u64,
}

impl PackedFile {
    /// Opens a file and reads its index.
    ///
    /// # Errors
    /// If the file does not exist, can't be read, or is not packed output.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let mut head = [0; HEAD_BYTES];
        file.read_exact_at(&mut head, 0)?;
        let [a, b, c, d, length @ ..] = head;
        let length = u32::from_le_bytes(length) as usize;
        if [a, b, c, d] != MAGIC || length > INDEX_BYTES_MAX {
            return Err(malformed("it does not have a valid output copy header"));
        }
        let mut index = vec![0; length];
        file.read_exact_at(&mut index, HEAD_BYTES as u64)?;
        let index = codec::decode(codec::FORMAT, &index, INDEX_BYTES_MAX).map_err(malformed)?;
        Ok(Self { file, index, start: (HEAD_BYTES + length) as u64 })
    }

    /// The lengths of both streams when the output was packed.
    pub(super) fn lengths(&self) -> OutputLengths {
        self.index.lengths
    }

    fn entry(&self, stream: Stream, number: u32) -> Option<&Entry> {
        self.index.segments.iter().find(|entry| (entry.stream, entry.number) == (stream, number))
    }
}

fn malformed(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

impl Segments for PackedFile {
    fn numbers(&self, stream: Stream) -> io::Result<Vec<u32>> {
        let own = self.index.segments.iter().filter(|entry| entry.stream == stream);
        Ok(own.map(|entry| entry.number).collect())
    }

    fn start(&self, stream: Stream, number: u32) -> io::Result<Option<(u64, u64)>> {
        Ok(self.entry(stream, number).map(|entry| (entry.offset, entry.merged_offset)))
    }

    fn content(&self, stream: Stream, number: u32) -> io::Result<Option<Bytes>> {
        let Some(entry) = self.entry(stream, number) else { return Ok(None) };
        if entry.bytes_before > SEGMENT_BYTES_MAX || entry.bytes > entry.bytes_before {
            return Err(malformed("a segment has an invalid size"));
        }
        let mut packed = vec![0; entry.bytes as usize];
        self.file.read_exact_at(&mut packed, self.start.saturating_add(entry.place))?;
        if entry.bytes < entry.bytes_before {
            packed = zstd::bulk::decompress(&packed, entry.bytes_before as usize)?;
        }
        Ok(Some(packed.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Segments in memory.
    struct Memory(Vec<(Stream, u32, Vec<u8>)>);

    impl Segments for Memory {
        fn numbers(&self, stream: Stream) -> io::Result<Vec<u32>> {
            Ok(self.0.iter().filter(|(of, ..)| *of == stream).map(|(_, number, _)| *number).collect())
        }

        fn start(&self, stream: Stream, number: u32) -> io::Result<Option<(u64, u64)>> {
            Ok(self.content(stream, number)?.and_then(|content| start_of(&content)))
        }

        fn content(&self, stream: Stream, number: u32) -> io::Result<Option<Bytes>> {
            let found = self.0.iter().find(|(of, own, _)| (*of, *own) == (stream, number));
            Ok(found.map(|(.., content)| content.clone().into()))
        }
    }

    /// Writes parts to both streams, 20 frames in each segment, and returns the segments.
    fn written(parts: &[(bool, Vec<u8>)]) -> (Memory, OutputLengths) {
        let (mut segments, mut lengths) = (Vec::<(Stream, u32, Vec<u8>)>::new(), OutputLengths::default());
        for (at, (is_stderr, data)) in parts.iter().enumerate().filter(|(_, (_, data))| !data.is_empty()) {
            let merged = lengths.of(View::Merged);
            let (stream, length) = match is_stderr {
                true => (Stream::Stderr, &mut lengths.stderr),
                false => (Stream::Stdout, &mut lengths.stdout),
            };
            let last = segments.iter().rposition(|(of, ..)| *of == stream);
            let at = match last.filter(|_| at % 20 != 0) {
                Some(at) => at,
                None => {
                    segments.push((stream, last.map_or(0, |last| segments[last].1 + 1), header(*length)));
                    segments.len() - 1
                }
            };
            push_frame(&mut segments[at].2, merged, data);
            *length += data.len() as u64;
        }
        (Memory(segments), lengths)
    }

    fn stored(packed: &[u8]) -> PackedFile {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("copy");
        std::fs::write(&path, packed).unwrap();
        PackedFile::open(&path).unwrap()
    }

    fn whole(segments: &dyn Segments, lengths: OutputLengths) -> read::Chunk {
        read::read(segments, View::Merged, Start::Offset(0), usize::MAX, Some(lengths)).unwrap()
    }

    proptest! {
        #[test]
        fn packed_output_reads_like_the_original(
            parts in proptest::collection::vec((any::<bool>(), proptest::collection::vec(0u8..20, 0..400)), 0..60),
        ) {
            let (original, lengths) = written(&parts);
            let Some(packed) = pack(&original).unwrap() else {
                prop_assert!(original.0.is_empty());
                return Ok(());
            };
            let copy = stored(&packed);
            prop_assert_eq!(copy.lengths(), lengths);
            prop_assert_eq!(whole(&copy, lengths), whole(&original, lengths));
        }

        #[test]
        fn the_end_of_running_output_is_whole_lines_in_order(
            lines in proptest::collection::vec((any::<bool>(), 1usize..300), 1..100),
        ) {
            let line = |(at, (is_stderr, length)): (usize, &(bool, usize))| {
                (*is_stderr, format!("{at} {}\n", "x".repeat(*length)).into_bytes())
            };
            let lines: Vec<(bool, Vec<u8>)> = lines.iter().enumerate().map(line).collect();
            let (original, lengths) = written(&lines);
            let copy = stored(&pack_end(&original, OutputLengths { running: true, ..lengths }).unwrap().unwrap());
            let end = whole(&copy, copy.lengths());
            let all: Vec<u8> = lines.iter().flat_map(|(_, line)| line.clone()).collect();
            let (kept, dropped) = (end.bytes(), end.dropped.unwrap() as usize);
            prop_assert_eq!(kept.len() + dropped, all.len());
            // One more byte of each stream is packed, to show whether the first line is whole.
            prop_assert!(dropped > 0 || all.len() <= TAIL_BYTES + 2);
            prop_assert!(dropped == 0 || all.len() > TAIL_BYTES);
            prop_assert!(all.ends_with(&kept) && (dropped == 0 || all[..dropped].ends_with(b"\n")));
            prop_assert!(kept.len() + 310 > TAIL_BYTES.min(all.len()), "only the line that was cut is missing");
            prop_assert_eq!(copy.lengths(), lengths);
        }

        #[test]
        fn damaged_copies_are_errors_or_stay_within_the_read_limit(place: usize, byte: u8, length: usize) {
            let (original, lengths) = written(&[(false, vec![b'x'; 1_000]), (true, b"oh\n".to_vec())]);
            let mut packed = pack(&original).unwrap().unwrap();
            let folder = tempfile::tempdir().unwrap();
            let read_copy = |content: &[u8]| {
                let path = folder.path().join("copy");
                std::fs::write(&path, content).unwrap();
                read::read(&PackedFile::open(&path)?, View::Merged, Start::Offset(0), 5_000, Some(lengths))
            };
            prop_assert!(read_copy(&packed[..length % packed.len()]).is_err(), "a truncated copy was accepted");

            // Copies have no checksum, so a changed byte is only certain to be noticed in the magic number.
            let place = place % packed.len();
            packed[place] = byte;
            if let Ok(chunk) = read_copy(&packed) {
                prop_assert!(packed.starts_with(&MAGIC) && chunk.bytes().len() <= 5_000);
            }
        }
    }
}
