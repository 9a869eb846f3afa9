//! The quota for the captured output of all jobs on this node.
//!
//! Before a new segment is created, there must be room for it, both in the quota and on the disk. To make room, output
//! is deleted in this order:
//!
//! 1. copies of other nodes' output, those of the oldest jobs first
//! 2. the output of ended attempts, as the [shelves](super::shelves) choose it
//! 3. old segments of the running attempt with the most segments
//!
//! Protected output and its copies are spared, as long as they leave a quarter of the room to other output.
//!
//! Deleting only removes files, so it works on a full disk. The record of an attempt still tells that there was output.

use super::copies::{Copies, CopyPart};
use super::copy_queue::CopyQueue;
use super::segments::Attempt;
use super::shelves::{Entry, Protection, Shelf, Shelves};
use super::{LiveAttempts, Stream, protected, segments};
use nix::sys::statvfs::statvfs;
use parking_lot::Mutex;
use relais_protocol::ids::JobId;
use std::cell::LazyCell;
use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::SystemTime;
use tokio::sync::Notify;

/// The block size of a typical file system. Files take up whole blocks.
const BLOCK_BYTES: u64 = 4_096;
/// The default quota is the size of the file system divided by this.
const DISK_SHARE: u64 = 4;
/// Protected output leaves one part in so many of the room to other output.
const UNPROTECTED_SHARE: u64 = 4;

/// Limits for the output of all jobs on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Quota {
    /// The highest number of bytes. `None` means a quarter of the file system.
    pub max_bytes: Option<u64>,
    /// The number of bytes to leave free on the file system.
    pub free_bytes: u64,
}

/// The disk usage of the stored output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// Bytes on disk.
    pub bytes: u64,
    /// The highest allowed number of bytes.
    pub max_bytes: u64,
    /// Bytes that were deleted to make room since this node was started, without copies.
    pub dropped_bytes: u64,
}

/// All segment files of a node, and their total size.
pub(super) struct SegmentStore {
    folder: Arc<Path>,
    quota: Quota,
    live: LiveAttempts,
    /// Negative only until the files of earlier runs are counted.
    bytes: AtomicI64,
    dropped_bytes: AtomicU64,
    /// The output of attempts that no longer run.
    pub(super) shelves: Mutex<Shelves>,
    pub(super) has_unsorted: Notify,
    /// Attempts started in this run. `None` once the output of earlier runs is counted.
    begun: Mutex<Option<HashSet<Attempt>>>,
    /// Ended attempts whose output waits to be copied to another node.
    pub(super) copy_queue: CopyQueue,
    /// Copies of other nodes' output.
    pub(super) copies: Copies,
    /// Held while files of ended attempts are counted or removed.
    cleanup_lock: Mutex<()>,
}

impl SegmentStore {
    pub(super) fn new(folder: Arc<Path>, quota: Quota, live: LiveAttempts) -> Self {
        Self {
            copies: Copies::new(&folder),
            folder,
            quota,
            live,
            bytes: AtomicI64::new(0),
            dropped_bytes: AtomicU64::new(0),
            shelves: Mutex::default(),
            has_unsorted: Notify::new(),
            begun: Mutex::new(Some(HashSet::new())),
            copy_queue: CopyQueue::default(),
            cleanup_lock: Mutex::new(()),
        }
    }

    /// Registers that an attempt starts to write.
    pub(super) fn begin(&self, attempt: Attempt) {
        if let Some(begun) = &mut *self.begun.lock() {
            begun.insert(attempt);
        }
    }

    /// Registers that an attempt with output has ended.
    pub(super) fn end(&self, attempt: Attempt, bytes: u64) {
        self.shelves.lock().add_newest(Shelf::unnamed(Protection::Unsorted), Entry::original(attempt, bytes));
        self.has_unsorted.notify_one();
        self.copy_queue.push(attempt);
    }

    /// Moves output to another shelf, unless it was deleted meanwhile.
    pub(super) fn move_entry(&self, entry: Entry, from: &Shelf, to: Shelf) {
        let _guard = self.cleanup_lock.lock();
        let is_protected = to.is_protected();

        let mut shelves = self.shelves.lock();
        if !shelves.take(from, entry) {
            return;
        }
        if is_protected || !entry.is_copy {
            shelves.put(to, entry);
        }
        drop(shelves);

        if entry.is_copy {
            self.copies.set_protected((entry.job, entry.attempt), is_protected);
        } else if is_protected != from.is_protected() {
            protected::mark(&self.folder.join(entry.job.to_string()), is_protected);
        }
    }

    /// Puts a whole copy on a protected shelf, unless it is on one.
    pub(super) fn protect_copy(&self, attempt: Attempt, shelf: Shelf) {
        let _guard = self.cleanup_lock.lock();
        if let Some(bytes) = self.copies.set_protected(attempt, true) {
            self.shelves.lock().add_newest(shelf, Entry::copy(attempt, on_disk(bytes)));
        }
    }

    /// Returns all ended attempts that have output here, the newest first; `None` until those of earlier runs are
    /// counted.
    pub(super) fn ended(&self) -> Option<Vec<Attempt>> {
        let is_counted = self.begun.lock().is_none();
        is_counted.then(|| self.shelves.lock().originals())
    }

    /// Returns for each attempt whether [`SegmentStore::store_copy`] would add a copy.
    pub(super) fn wants_copies(&self, attempts: &[Attempt]) -> Vec<bool> {
        let (has_room, oldest) = (self.shortfall(BLOCK_BYTES) == 0, self.copies.oldest());
        let has_room_for = |attempt: &Attempt| has_room || oldest.is_some_and(|oldest| oldest < *attempt);
        attempts.iter().map(|attempt| !self.copies.has(*attempt) && has_room_for(attempt)).collect()
    }

    /// Stores a part of a copy. Unless its shelf is protected, it replaces only copies of older jobs. Returns `false` if there is
    /// no room, or an earlier part is missing.
    pub(super) fn store_copy(&self, part: &CopyPart, shelf: Shelf) -> io::Result<bool> {
        let attempt = (part.job, part.attempt);
        let is_protected = shelf.is_protected() && !part.is_end;
        if part.offset == 0 {
            let has_room = if is_protected {
                part.total <= self.capacity() / UNPROTECTED_SHARE && self.make_room(part.total)
            } else {
                self.delete_until(part.total, || self.delete_oldest_copy(Some(attempt)))
            };
            if !has_room && self.shortfall(part.total) > 0 {
                return Ok(false);
            }
        }

        // Nothing may delete the copy before it is protected.
        let _guard = is_protected.then(|| self.cleanup_lock.lock());
        let Some((before, after)) = self.copies.store(part)? else { return Ok(false) };
        self.record_size(before, after);
        if is_protected && self.copies.set_protected(attempt, true).is_some() {
            self.shelves.lock().add_newest(shelf, Entry::copy(attempt, on_disk(part.total)));
        }
        Ok(true)
    }

    /// Registers that the size of a file has changed.
    pub(super) fn record_size(&self, before: u64, after: u64) {
        self.bytes.fetch_add(on_disk(after) as i64 - on_disk(before) as i64, Ordering::Relaxed);
    }

    pub(super) fn usage(&self) -> Usage {
        self.usage_of(disk(&self.folder))
    }

    fn usage_of(&self, disk: Option<Disk>) -> Usage {
        let bytes = self.bytes.load(Ordering::Relaxed).max(0) as u64;
        let share = disk.map_or(u64::MAX, |disk| disk.bytes / DISK_SHARE);
        let dropped_bytes = self.dropped_bytes.load(Ordering::Relaxed);
        Usage { bytes, max_bytes: self.quota.max_bytes.unwrap_or(share), dropped_bytes }
    }

    /// Returns how many bytes must be deleted to make room for `wanted` more.
    pub(super) fn shortfall(&self, wanted: u64) -> u64 {
        let (disk, wanted) = (disk(&self.folder), on_disk(wanted));
        let (usage, free) = (self.usage_of(disk), disk.map_or(u64::MAX, |disk| disk.free_bytes));
        let over = (usage.bytes + wanted).saturating_sub(usage.max_bytes);
        over.max((self.quota.free_bytes + wanted).saturating_sub(free))
    }

    /// Deletes output until there is room for `wanted` more bytes. Returns whether there is.
    pub(super) fn make_room(&self, wanted: u64) -> bool {
        // It is measured once, since some file systems report free space only after a delay.
        let protected_max = LazyCell::new(|| {
            let capacity = self.capacity();
            capacity.saturating_sub(on_disk(wanted).max(capacity / UNPROTECTED_SHARE))
        });

        self.delete_until(wanted, || {
            let protected_max = *protected_max;
            let has_too_much_protected = self.shelves.lock().protected_bytes() > protected_max;
            if !has_too_much_protected && let Some(bytes) = self.delete_oldest_copy(None) {
                return Some(bytes);
            }

            let next = self.shelves.lock().take_next(protected_max);
            let bytes = match next {
                Some(entry) if entry.is_copy => return Some(self.delete_copy((entry.job, entry.attempt))),
                Some(entry) => self.delete_ended((entry.job, entry.attempt)),
                None => self.delete_from_running()?,
            };
            self.dropped_bytes.fetch_add(bytes, Ordering::Relaxed);
            Some(bytes)
        })
    }

    /// Returns how many bytes the quota and the disk allow for all output.
    fn capacity(&self) -> u64 {
        let disk = disk(&self.folder);
        let usage = self.usage_of(disk);
        let available = disk.map_or(u64::MAX, |disk| disk.free_bytes.saturating_add(usage.bytes));
        usage.max_bytes.min(available.saturating_sub(self.quota.free_bytes))
    }

    /// Calls `delete`, which returns how many bytes it has freed, until there is room for `wanted` more bytes. Returns
    /// whether there is.
    fn delete_until(&self, wanted: u64, delete: impl Fn() -> Option<u64>) -> bool {
        if self.shortfall(wanted) == 0 {
            return true;
        }
        let _guard = self.cleanup_lock.lock();
        // The freed bytes are counted here: some file systems report free space only after a delay.
        let (shortfall, mut freed) = (self.shortfall(wanted), 0);
        while freed < shortfall {
            let Some(bytes) = delete() else { break };
            freed += bytes;
        }
        freed >= shortfall
    }

    /// Deletes the unprotected copy of the oldest job, if that is older than `than`.
    fn delete_oldest_copy(&self, than: Option<Attempt>) -> Option<u64> {
        let oldest = self.copies.oldest().filter(|oldest| than.is_none_or(|than| *oldest < than))?;
        Some(self.delete_copy(oldest))
    }

    fn delete_copy(&self, attempt: Attempt) -> u64 {
        let bytes = self.copies.remove(attempt);
        self.record_size(bytes, 0);
        on_disk(bytes)
    }

    fn delete_ended(&self, (job, attempt): Attempt) -> u64 {
        if self.live.lock().contains_key(&(job, attempt)) {
            // The attempt was started again, and will be queued when it ends.
            return 0;
        }
        let folder = self.folder.join(job.to_string());
        let own = segments::list(&folder).unwrap_or_default().into_iter().filter(|(number, ..)| *number == attempt);
        let freed = own.map(|(_, stream, number)| {
            let path = segments::path(&folder, attempt, stream, number);
            self.remove_file(&path).unwrap_or_else(|error| {
                tracing::warn!(path = %path.display(), %error, "failed to delete old output");
                0
            })
        });
        let freed = freed.sum();
        // This fails if the folder contains output of other attempts.
        let _ = fs::remove_dir(&folder);
        freed
    }

    /// Deletes the oldest segment of the running attempt with the most segments. The newest segment of each stream is
    /// in use.
    fn delete_from_running(&self) -> Option<u64> {
        let running: Vec<Attempt> = self.live.lock().keys().copied().collect();
        let most = running.into_iter().map(|attempt| self.old_segments(attempt)).max_by_key(Vec::len)?;
        self.remove_file(most.first()?).ok()
    }

    fn old_segments(&self, (job, attempt): Attempt) -> Vec<PathBuf> {
        let folder = self.folder.join(job.to_string());
        let mut own = segments::list(&folder).unwrap_or_default();
        own.retain(|(number, ..)| *number == attempt);
        own.sort_unstable_by_key(|(.., number)| *number);
        for stream in [Stream::Stdout, Stream::Stderr] {
            if let Some(newest) = own.iter().rposition(|(_, of, _)| *of == stream) {
                own.remove(newest);
            }
        }
        own.into_iter().map(|(_, stream, number)| segments::path(&folder, attempt, stream, number)).collect()
    }

    /// Removes a segment and returns how many bytes that freed. It is fine if the file does not exist.
    pub(super) fn remove_file(&self, path: &Path) -> io::Result<u64> {
        let removed = fs::metadata(path).and_then(|meta| fs::remove_file(path).map(|()| on_disk(meta.len())));
        match removed {
            Ok(bytes) => {
                self.bytes.fetch_sub(bytes as i64, Ordering::Relaxed);
                Ok(bytes)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(error),
        }
    }

    /// Removes all output of a job.
    pub(super) fn remove_job(&self, job: JobId) -> io::Result<()> {
        let _guard = self.cleanup_lock.lock();
        let mut freed: u64 = self.copies.of_job(job).into_iter().map(|attempt| self.delete_copy(attempt)).sum();
        let folder = self.folder.join(job.to_string());
        for (attempt, stream, number) in segments::list(&folder)? {
            freed += self.remove_file(&segments::path(&folder, attempt, stream, number))?;
        }
        if freed > 0 {
            self.shelves.lock().forget(job, freed);
        }

        match fs::remove_dir_all(folder) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Counts the output of earlier runs of this node. Until then, no output is deleted.
    pub(super) fn count_stored(&self) -> io::Result<()> {
        let _guard = self.cleanup_lock.lock();
        let mut found = Vec::new();
        for copy in self.copies.load()? {
            self.record_size(0, copy.meta.len());
            if protected::is_marked(&copy.meta) {
                found.push((
                    copy.meta.modified().ok(),
                    Protection::Kept,
                    Entry::copy(copy.attempt, on_disk(copy.meta.len())),
                ));
            }
        }

        for folder in fs::read_dir(&self.folder)?.flatten() {
            let Some(job) = folder.file_name().to_str().and_then(|name| name.parse::<JobId>().ok()) else { continue };
            let is_protected = folder.metadata().is_ok_and(|meta| protected::is_marked(&meta));
            let protection = if is_protected { Protection::Kept } else { Protection::Unsorted };
            for (attempt, (changed_at, bytes)) in self.count_job(job, &folder.path()) {
                found.push((changed_at, protection, Entry::original((job, attempt), bytes)));
            }
        }

        found.sort_unstable_by_key(|(changed_at, _, entry)| (*changed_at, entry.job, entry.attempt));
        for (_, protection, entry) in found.into_iter().rev() {
            self.shelves.lock().add_oldest(Shelf::unnamed(protection), entry);
        }
        *self.begun.lock() = None;
        Ok(())
    }

    /// Counts what earlier runs have left of a job. Returns the last change and the size of each attempt.
    fn count_job(&self, job: JobId, folder: &Path) -> BTreeMap<u16, (Option<SystemTime>, u64)> {
        let mut attempts = BTreeMap::new();
        for (attempt, stream, number) in segments::list(folder).unwrap_or_default() {
            if self.begun.lock().as_ref().is_some_and(|begun| begun.contains(&(job, attempt))) {
                continue;
            }
            let Ok(meta) = fs::metadata(segments::path(folder, attempt, stream, number)) else { continue };
            self.record_size(0, meta.len());

            let (changed_at, bytes) = attempts.entry(attempt).or_insert((None, 0));
            *changed_at = meta.modified().ok().max(*changed_at);
            *bytes += on_disk(meta.len());
        }
        attempts
    }
}

/// Returns the disk space that a file of this size takes up.
pub(super) fn on_disk(bytes: u64) -> u64 {
    bytes.next_multiple_of(BLOCK_BYTES)
}

/// The size of a file system.
#[derive(Clone, Copy)]
struct Disk {
    bytes: u64,
    free_bytes: u64,
}

/// Returns the size of the file system that contains `folder`, if it is known.
fn disk(folder: &Path) -> Option<Disk> {
    let stat = statvfs(folder).ok()?;
    #[expect(clippy::useless_conversion, reason = "the widths differ between platforms")]
    let (all, free, unit) =
        (u64::from(stat.blocks()), u64::from(stat.blocks_available()), u64::from(stat.fragment_size()));
    Some(Disk { bytes: all.saturating_mul(unit), free_bytes: free.saturating_mul(unit) })
}
