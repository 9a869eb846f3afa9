//! Reads two kinds of files of formats 1 and 2.
//!
//! The tail file has the newest frames of the log. It is a sequence of pieces. Each piece refers to the checksum of the
//! one before. The file was reused from its beginning, so the pieces after the newest one are older and don't follow
//! it.
//!
//! A redo file has the changes of a checkpoint. It was synced before the first change was made. After a crash, all
//! changes are made again.

use crate::checkpoints::kv_store::Change;
use crate::checkpoints::row_codec;
use crate::types::LogId;
use relais_protocol::codec;
use std::fs;
use std::io;
use std::path::Path;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The name of the tail file, relative to the journal's folder.
pub(crate) const TAIL: &str = "log.tail";
/// The length of the content, the checksum of the piece before, and the checksum of this piece.
const HEADER: usize = 4 + 8 + 8;
/// The index and the length of a frame.
const FRAME_HEADER: usize = 8 + 4;
/// The maximum size of an encoded `Option<LogId>`.
const COMMITTED_BYTES_MAX: usize = 64;

/// The content of the tail file.
#[derive(Debug, Default)]
pub(crate) struct TailFrames {
    /// The index and the frame of each entry, in order.
    pub(crate) frames: Vec<(u64, Vec<u8>)>,
    /// The last entry that was known to be committed.
    pub(crate) committed: Option<LogId>,
}

/// Reads the tail file up to the first piece that is damaged or does not follow the one before.
pub(crate) fn read_tail(path: &Path) -> io::Result<TailFrames> {
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(TailFrames::default()),
        bytes => bytes?,
    };
    let (mut found, mut rest, mut previous) = (TailFrames::default(), bytes.as_slice(), None);
    while let Some((body, sum, after)) = piece(rest, previous) {
        if read_body(body, &mut found).is_none() {
            break;
        }
        (rest, previous) = (after, Some(sum));
    }
    Ok(found)
}

/// Parses the first piece in `bytes`. Returns its content, its checksum, and the rest. `previous` is the checksum of
/// the piece before.
fn piece(bytes: &[u8], previous: Option<u64>) -> Option<(&[u8], u64, &[u8])> {
    let (header, rest) = bytes.split_at_checked(HEADER)?;
    let number = |at: usize| header[at..at + 8].try_into().map(u64::from_le_bytes).ok();
    let length = u32::from_le_bytes(header[..4].try_into().ok()?) as usize;
    let (body, after) = rest.split_at_checked(length).filter(|_| length > 0)?;
    let (before, sum) = (number(4)?, number(12)?);
    let follows = previous.is_none_or(|previous| previous == before);
    (follows && xxh3_64_with_seed(body, before) == sum).then_some((body, sum, after))
}

fn read_body(body: &[u8], found: &mut TailFrames) -> Option<()> {
    let (length, rest) = body.split_first()?;
    let (committed, mut rest) = rest.split_at_checked(usize::from(*length))?;
    found.committed = codec::decode(codec::FORMAT, committed, COMMITTED_BYTES_MAX).ok()?;
    while !rest.is_empty() {
        let (header, after) = rest.split_at_checked(FRAME_HEADER)?;
        let index = u64::from_le_bytes(header[..8].try_into().ok()?);
        let length = u32::from_le_bytes(header[8..].try_into().ok()?) as usize;
        let (frame, after) = after.split_at_checked(length)?;
        found.frames.push((index, frame.to_vec()));
        rest = after;
    }
    Some(())
}

/// The names of the redo files. Format 2 has changes of blocks, format 1 has changes of rows.
pub(crate) const REDO: [&str; 2] = ["redo.blocks", "redo"];

/// Reads the redo file of format 2. Returns `None` if it is missing or damaged.
pub(crate) fn read_redo(dir: &Path) -> io::Result<Option<(Vec<u8>, Vec<Change>)>> {
    read_redo_file(&dir.join(REDO[0]))
}

/// Reads the redo file of format 1. Returns `None` if it is missing or damaged.
pub(crate) fn read_redo_of_rows(dir: &Path) -> io::Result<Option<(Vec<u8>, Vec<Change>)>> {
    read_redo_file(&dir.join(REDO[1]))
}

fn read_redo_file(path: &Path) -> io::Result<Option<(Vec<u8>, Vec<Change>)>> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(e),
    };
    let Some((sum, body)) = bytes.split_first_chunk::<8>() else { return Ok(None) };
    if xxh3_64(body).to_le_bytes() != *sum {
        return Ok(None);
    }
    let Ok(rows) = row_codec::unpack(body) else { return Ok(None) };
    let mut rows = rows.into_iter();
    Ok(rows.next().and_then(|(_, meta)| meta).map(|meta| (meta, rows.collect())))
}
