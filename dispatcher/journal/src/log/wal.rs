//! The write-ahead log on disk.
//!
//! ```text
//!   wal/0000000000000007    record* · zeros
//!   record                  length · checksum of the record before, or the file's number · checksum · kind · content
//! ```
//!
//! The log is a sequence of files. A file is only appended to, so that no write touches data that was synced before. It
//! holds about 4 MiB. Its first record describes the entry before its first one. The file is [retired](RetiredLog)
//! when Raft no longer needs any of its entries.
//!
//! To truncate the log, a new file is begun after the last entry that remains. It makes all later entries of the older
//! files void.
//!
//! A power cut can at worst damage the newest record. When the log is opened, records are read as long as each one is
//! intact and follows the one before it. Files grow by blocks of zeros that have room for many records, because a sync
//! takes twice as long if the length of the file has changed.

use crate::checkpoints::meta::CheckpointMeta;
use crate::disk::StoreError;
use crate::disk::retired_log::RetiredLog;
use crate::disk::syncer::{Synced, Syncer, is_disk_full};
use crate::log::frame;
use crate::log::memory_index::{Append, EntryInfo, MemoryIndex, Predecessor};
use crate::log::state::HighWaterMark;
use crate::types::LogId;
use parking_lot::Mutex;
use relais_protocol::codec;
use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The name of the folder, relative to the journal's folder.
pub(crate) const FOLDER: &str = "wal";
/// The size at which the next record begins a new file.
const FILE_BYTES: u64 = 4 << 20;
/// The number of bytes by which a file grows.
const GROWTH: u64 = 256 << 10;
/// The length of kind and content, the checksum of the record before, and the checksum of this record.
const HEADER: usize = 4 + 8 + 8;
/// The index and the length of a frame.
const FRAME_HEADER: usize = 8 + 4;
/// The maximum size of an encoded log id or [`Predecessor`].
const SMALL_BYTES_MAX: usize = 64;

/// The kind of the first record of a file. It holds the [`Predecessor`] of the first entry.
const START: u8 = 0;
/// The kind of a record with entries. It holds the last committed log id, then the frames.
const APPEND: u8 = 1;

/// The location of an entry's frame.
#[derive(Debug, Clone, Copy)]
struct FrameLocation {
    index: u64,
    file: u64,
    at: u64,
}

/// Reads single frames. Clones share the same state.
#[derive(Debug, Clone)]
pub(crate) struct FrameReader {
    dir: PathBuf,
    locations: Arc<Mutex<VecDeque<FrameLocation>>>,
}

impl FrameReader {
    /// Reads the frame of the entry at `index`, which has `length` bytes. Returns `None` if there is no such entry.
    pub(crate) fn read(&self, index: u64, length: u32) -> Result<Option<Vec<u8>>, StoreError> {
        let location = {
            let locations = self.locations.lock();
            locations.binary_search_by_key(&index, |location| location.index).ok().map(|position| locations[position])
        };
        let Some(location) = location else { return Ok(None) };
        let mut frame = vec![0; length as usize];
        File::open(path(&self.dir, location.file))?.read_exact_at(&mut frame, location.at)?;
        Ok(Some(frame))
    }

    fn add(&self, index: u64, file: u64, at: u64) {
        let mut locations = self.locations.lock();
        while locations.pop_back_if(|location| location.index >= index).is_some() {}
        locations.push_back(FrameLocation { index, file, at });
    }

    fn truncate(&self, since: u64) {
        let mut locations = self.locations.lock();
        while locations.pop_back_if(|location| location.index >= since).is_some() {}
    }

    fn forget_file(&self, file: u64) {
        let mut locations = self.locations.lock();
        while locations.pop_front_if(|location| location.file <= file).is_some() {}
    }
}

/// A file of the log.
#[derive(Debug)]
struct Segment {
    number: u64,
    /// The index of its first entry.
    first: u64,
    /// The index after its last entry.
    next_index: u64,
}

/// The write-ahead log, open for writing.
pub(crate) struct Wal {
    dir: PathBuf,
    syncer: Arc<Syncer>,
    frames: FrameReader,
    segments: VecDeque<Segment>,
    retired: Arc<RetiredLog>,
    /// The newest file. `None` until there is an entry.
    file: Option<File>,
    /// The offset of the next record.
    end: u64,
    /// The length of the newest file.
    length: u64,
    /// The checksum of the last record.
    previous: u64,
    /// Files without a valid entry. They are removed later.
    leftovers: Vec<u64>,
}

/// The log as it was read from disk.
#[derive(Debug, Default)]
pub(crate) struct RecoveredLog {
    /// The entry before the first one.
    pub(crate) base: Predecessor,
    /// All entries after `base`.
    pub(crate) entries: VecDeque<EntryInfo>,
    /// The last entry that was known to be committed.
    pub(crate) committed: Option<LogId>,
}

impl RecoveredLog {
    fn next_index(&self) -> u64 {
        self.entries.back().map_or(self.base.next_index(), |entry| entry.id.index + 1)
    }

    fn last(&self) -> Predecessor {
        self.entries.back().map_or(self.base, |entry| Predecessor { log_id: Some(entry.id), hash: entry.hash })
    }

    /// Removes all entries after `last`. If `last` is not in the log, returns `false` and changes nothing.
    fn truncate_after(&mut self, last: &Predecessor) -> bool {
        let next = last.next_index();
        let is_here = match next.checked_sub(self.base.next_index()) {
            None => false,
            Some(0) => self.base == *last,
            Some(nth) => self
                .entries
                .get(nth as usize - 1)
                .is_some_and(|entry| (Some(entry.id), entry.hash) == (last.log_id, last.hash)),
        };
        if is_here {
            self.entries.truncate((next - self.base.next_index()) as usize);
        }
        is_here
    }

    /// Checks the log against the high-water mark and against the checkpoint that `meta` describes.
    pub(crate) fn verify(self, mark: HighWaterMark, meta: &CheckpointMeta) -> Result<MemoryIndex, StoreError> {
        let RecoveredLog { base, entries, committed } = self;
        let end = entries.back().map_or(base.next_index(), |last| last.id.index + 1);
        let at = |index: u64| entries.get(usize::try_from(index.checked_sub(base.next_index())?).ok()?);
        if let Some((index, hash)) = mark.last {
            match at(index) {
                // An entry that the checkpoint includes may be missing.
                None if index >= meta.next_index() => {
                    return Err(StoreError::damaged(format!(
                        "acknowledged entries {end} to {index} are missing from the end of the log"
                    )));
                }
                Some(entry) if entry.hash != hash => {
                    return Err(StoreError::damaged(format!("entry {index} differs from the acknowledged one")));
                }
                _ => {}
            }
        }
        if committed.is_some_and(|committed| at(committed.index).is_some_and(|entry| entry.id != committed)) {
            return Err(StoreError::damaged("a committed entry was overwritten"));
        }
        if meta.applied.is_some_and(|applied| at(applied.index).is_some_and(|entry| entry.id != applied)) {
            return Err(StoreError::damaged("the last applied entry differs between the checkpoint and the log"));
        }
        let last = entries.back().map(|entry| entry.id).or(base.log_id);
        let committed = committed.and_then(|committed| last.map(|last| last.min(committed)));
        Ok(MemoryIndex::new(base, entries, committed))
    }
}

impl Wal {
    /// Reads the log in the existing folder `dir`. `covered` is the index after the last entry that the checkpoint
    /// includes: entries before it may be missing.
    pub(crate) fn open(dir: &Path, syncer: Arc<Syncer>, covered: u64) -> Result<(Self, RecoveredLog), StoreError> {
        let frames = FrameReader { dir: dir.to_path_buf(), locations: Arc::default() };
        let mut wal = Self {
            dir: dir.to_path_buf(),
            syncer,
            frames,
            segments: VecDeque::new(),
            retired: Arc::new(RetiredLog::open(dir)?),
            file: None,
            end: 0,
            length: 0,
            previous: 0,
            leftovers: Vec::new(),
        };
        let mut recovered = RecoveredLog::default();
        for number in numbers(dir)? {
            if !wal.read_file(number, covered, &mut recovered)? {
                // The power failed before the file was complete, or it is damaged. In the second case the high-water
                // mark shows the loss.
                wal.leftovers.push(number);
            }
        }
        // The process before may have written all of this without a sync.
        if let Some(file) = &wal.file {
            wal.syncer.sync(Synced::Log, &path(dir, wal.number()), || file.sync_all())?;
        }
        wal.syncer.sync_dir(Synced::Log, dir)?;
        Ok((wal, recovered))
    }

    /// Returns a reader for single frames.
    pub(crate) fn frames(&self) -> FrameReader {
        self.frames.clone()
    }

    pub(crate) fn retired(&self) -> Arc<RetiredLog> {
        self.retired.clone()
    }

    /// Returns whether the files, including the retired ones, contain all these entries.
    pub(crate) fn has_all(&self, entries: Range<u64>) -> bool {
        let live = self.segments.iter().map(|segment| segment.first..segment.next_index);
        let mut reached = entries.start;
        for file in self.retired.entries().into_iter().chain(live) {
            if file.contains(&reached) {
                reached = file.end;
            }
        }
        reached >= entries.end
    }

    /// Reads the next file. Returns `false` if it has no valid content.
    fn read_file(&mut self, number: u64, covered: u64, recovered: &mut RecoveredLog) -> Result<bool, StoreError> {
        let file = OpenOptions::new().read(true).write(true).open(path(&self.dir, number))?;
        let bytes = fs::read(path(&self.dir, number))?;
        let Some((START, content, sum, mut at)) = record(&bytes, 0, number) else { return Ok(false) };
        let Ok(base) = codec::decode::<Predecessor>(codec::FORMAT, content, SMALL_BYTES_MAX) else { return Ok(false) };
        if recovered.truncate_after(&base) {
            self.frames.truncate(base.next_index());
        } else if base.next_index() <= covered {
            // This file follows a snapshot, or the entries before it are no longer needed.
            *recovered = RecoveredLog { base, committed: recovered.committed, ..RecoveredLog::default() };
            self.frames.truncate(0);
        } else {
            let (from, to) = (recovered.next_index(), base.next_index());
            return Err(StoreError::Damaged(format!("entries from {from} to {} are missing", to.saturating_sub(1))));
        }
        self.previous = sum;
        while let Some((APPEND, content, sum, next)) = record(&bytes, at, self.previous) {
            self.read_append(number, (next - content.len()) as u64, content, recovered)?;
            (self.previous, at) = (sum, next);
        }
        (self.end, self.length, self.file) = (at as u64, bytes.len() as u64, Some(file));
        self.segments.push_back(Segment { number, first: base.next_index(), next_index: recovered.next_index() });
        Ok(true)
    }

    fn read_append(
        &self,
        file: u64,
        start: u64,
        content: &[u8],
        recovered: &mut RecoveredLog,
    ) -> Result<(), StoreError> {
        let malformed = || StoreError::Damaged(format!("log file {file} contains a malformed record"));
        let (length, rest) = content.split_first().ok_or_else(malformed)?;
        let (committed, mut rest) = rest.split_at_checked(usize::from(*length)).ok_or_else(malformed)?;
        let committed: Option<LogId> =
            codec::decode(codec::FORMAT, committed, SMALL_BYTES_MAX).map_err(|_| malformed())?;
        recovered.committed = committed.or(recovered.committed);
        while !rest.is_empty() {
            let (header, after) = rest.split_at_checked(FRAME_HEADER).ok_or_else(malformed)?;
            let length = u32::from_le_bytes(header[8..].try_into().expect("four bytes"));
            let (bytes, after) = after.split_at_checked(length as usize).ok_or_else(malformed)?;
            let expected = recovered.next_index();
            let framed = frame::decode(bytes, Some(recovered.last().hash))
                .map_err(|why| StoreError::Damaged(format!("entry {expected}: {why}")))?;
            let id = framed.entry.log_id;
            if id.index != expected {
                return Err(StoreError::Damaged(format!("found entry {} instead of entry {expected}", id.index)));
            }
            self.frames.add(id.index, file, start + (content.len() - after.len() - bytes.len()) as u64);
            recovered.entries.push_back(EntryInfo { id, hash: framed.hash, bytes: length });
            rest = after;
        }
        Ok(())
    }

    fn number(&self) -> u64 {
        self.segments.back().map_or(0, |segment| segment.number)
    }

    /// Writes and syncs entries. There may be a gap before them if a snapshot was installed; the older entries are then
    /// removed.
    pub(crate) fn append(&mut self, append: &Append) -> io::Result<()> {
        if append.frames.is_empty() {
            return Ok(());
        }
        let first = append.before.next_index();
        let is_gap = self.segments.back().is_some_and(|segment| segment.next_index < first);
        if self.file.is_none() || is_gap || self.end >= FILE_BYTES {
            self.start_file(&append.before)?;
        }
        let mut record = Record::new(APPEND);
        let committed = codec::encode(codec::FORMAT, &append.committed);
        record.bytes.push(committed.len() as u8);
        record.bytes.extend_from_slice(&committed);
        for (index, frame) in &append.frames {
            record.bytes.extend_from_slice(&index.to_le_bytes());
            record.bytes.extend_from_slice(&(frame.len() as u32).to_le_bytes());
            self.frames.add(*index, self.number(), self.end + record.bytes.len() as u64);
            record.bytes.extend_from_slice(frame);
        }
        self.write(record)?;
        if let Some(segment) = self.segments.back_mut() {
            segment.next_index = append.next();
        }
        if is_gap { self.remove_before(first) } else { Ok(()) }
    }

    /// Makes all entries after `last` void, and syncs that.
    pub(crate) fn truncate(&mut self, last: &Predecessor) -> io::Result<()> {
        let since = last.next_index();
        if self.segments.back().is_none_or(|segment| segment.next_index <= since) {
            return Ok(());
        }
        self.start_file(last)?;
        self.frames.truncate(since);
        // A file of which all entries are void must not outlive the files before it. So remove the last one first, and
        // sync after each one.
        let newest = self.number();
        let is_cancelled = |segment: &Segment| segment.first >= since && segment.number != newest;
        for segment in self.segments.iter().rev().filter(|segment| is_cancelled(segment)) {
            fs::remove_file(path(&self.dir, segment.number))?;
            self.syncer.sync_dir(Synced::Log, &self.dir)?;
        }
        self.segments.retain(|segment| !is_cancelled(segment));
        self.segments.iter_mut().for_each(|segment| segment.next_index = segment.next_index.min(since));
        Ok(())
    }

    /// Retires the files that only have entries before `index`, except the newest file.
    pub(crate) fn remove_before(&mut self, index: u64) -> io::Result<()> {
        while self.segments.len() > 1
            && let Some(segment) = self.segments.pop_front_if(|segment| segment.next_index <= index)
        {
            self.frames.forget_file(segment.number);
            self.retired.retire(&path(&self.dir, segment.number), segment.first..segment.next_index)?;
            for number in std::mem::take(&mut self.leftovers) {
                fs::remove_file(path(&self.dir, number))?;
            }
        }
        Ok(())
    }

    fn start_file(&mut self, before: &Predecessor) -> io::Result<()> {
        let number = self.number() + 1;
        self.leftovers.retain(|leftover| *leftover != number);
        let path = path(&self.dir, number);
        let create = || OpenOptions::new().read(true).write(true).create(true).truncate(true).open(&path);
        let file = self.syncer.write_when_there_is_space(GROWTH, create)?;
        let next = before.next_index();
        self.segments.push_back(Segment { number, first: next, next_index: next });
        (self.file, self.end, self.length, self.previous) = (Some(file), 0, 0, number);
        let mut record = Record::new(START);
        record.bytes.extend_from_slice(&codec::encode(codec::FORMAT, before));
        self.write(record)?;
        self.syncer.sync_dir(Synced::Log, &self.dir)
    }

    /// Writes and syncs a record.
    fn write(&mut self, record: Record) -> io::Result<()> {
        let (mut bytes, sum) = record.finish(self.previous);
        let end = self.end + bytes.len() as u64;
        if end > self.length {
            self.length = end.next_multiple_of(GROWTH);
            bytes.resize((self.length - self.end) as usize, 0);
        }
        let file = self.file.as_ref().expect("a file was begun");
        self.syncer.write_when_there_is_space(bytes.len() as u64, || file.write_all_at(&bytes, self.end))?;
        let start = self.end;
        (self.end, self.previous) = (end, sum);

        let synced = self.syncer.sync_log(&path(&self.dir, self.number()), || file.sync_data());
        if synced.as_ref().is_err_and(is_disk_full) {
            // The node restarts by itself now. It must not read this record from the kernel's cache and take it for stored.
            file.set_len(start)?;
        }
        synced
    }
}

/// A record that is being built.
struct Record {
    bytes: Vec<u8>,
}

impl Record {
    fn new(kind: u8) -> Self {
        let mut bytes = vec![0; HEADER];
        bytes.push(kind);
        Self { bytes }
    }

    /// Completes the record. `previous` is the checksum of the record before. Returns the bytes and the checksum of
    /// this one.
    fn finish(mut self, previous: u64) -> (Vec<u8>, u64) {
        let length = (self.bytes.len() - HEADER) as u32;
        let sum = xxh3_64_with_seed(&self.bytes[HEADER..], previous);
        self.bytes[..4].copy_from_slice(&length.to_le_bytes());
        self.bytes[4..12].copy_from_slice(&previous.to_le_bytes());
        self.bytes[12..HEADER].copy_from_slice(&sum.to_le_bytes());
        (self.bytes, sum)
    }
}

fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016}"))
}

/// Returns the numbers of the files in `dir`, in order.
fn numbers(dir: &Path) -> io::Result<Vec<u64>> {
    let names = fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name().to_str().and_then(|name| name.parse().ok())));
    let mut numbers: Vec<u64> = names.filter_map(io::Result::transpose).collect::<io::Result<_>>()?;
    numbers.sort_unstable();
    Ok(numbers)
}

/// Parses the record at `at`. Returns its kind, its content, its checksum, and the offset of the next record. The
/// record must refer to the checksum `previous`, or, at the start of a file, to the file's number: a new file can
/// contain old blocks of a removed file.
fn record(bytes: &[u8], at: usize, previous: u64) -> Option<(u8, &[u8], u64, usize)> {
    let (header, rest) = bytes.get(at..)?.split_at_checked(HEADER)?;
    let number = |at: usize| header[at..at + 8].try_into().map(u64::from_le_bytes).ok();
    let length = u32::from_le_bytes(header[..4].try_into().ok()?) as usize;
    let body = rest.get(..length)?;
    let (kind, content) = body.split_first()?;
    let (before, sum) = (number(4)?, number(12)?);
    (before == previous && xxh3_64_with_seed(body, before) == sum).then_some((
        *kind,
        content,
        sum,
        at + HEADER + length,
    ))
}

#[cfg(test)]
mod tests;
