//! Chooses which output of ended attempts is deleted when there is no room.
//!
//! Output lies on shelves: one for each queue, and one for the last runs of each schedule, workflow and service. Among equals, the
//! fullest shelf loses its oldest output. So a busy queue pushes out only its own.

use super::segments::Attempt;
use relais_protocol::ids::JobId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashSet, VecDeque};

/// Removed output may make up one part in so many of the counted bytes. Each clean-up is a pass over all entries.
const BYTES_PER_REMOVED_BYTE: u64 = 32;
/// Queues with a longer retention can always use one part in so many of the protected bytes.
const BYTES_PER_RETAINED_BYTE: u64 = 4;

/// How well output is protected from being deleted for lack of room.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Protection {
    /// It goes first.
    Ordinary,
    /// Its job was not looked up yet.
    Unsorted,
    /// Its queue has a longer retention than the cluster.
    Retained,
    /// Its job stays beyond the limits of retention, or may do so when it has ended.
    Kept,
}

/// Output that shares its room. Nodes send this to each other.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Shelf {
    /// The protection of all that is on it.
    pub protection: Protection,
    /// The name of the queue, schedule, workflow or service; empty if it is unknown.
    pub owner: String,
}

impl Shelf {
    /// Returns the shelf for output whose owner is unknown.
    #[must_use]
    pub fn unnamed(protection: Protection) -> Self {
        Self { protection, owner: String::new() }
    }

    /// Returns whether other output goes before this.
    #[must_use]
    pub fn is_protected(&self) -> bool {
        self.protection >= Protection::Retained
    }
}

/// The output of an attempt that ran here, or a protected copy.
#[derive(Debug, Clone, Copy)]
pub(super) struct Entry {
    pub(super) job: JobId,
    pub(super) attempt: u16,
    pub(super) is_copy: bool,
    bytes: u32,
    /// Higher is newer.
    order: i64,
}

/// Some neighbours on a shelf.
#[derive(Debug)]
pub struct Batch {
    pub(super) shelf: Shelf,
    pub(super) entries: Vec<Entry>,
}

impl Batch {
    /// Returns the job of each output.
    #[must_use]
    pub fn jobs(&self) -> Vec<JobId> {
        self.entries.iter().map(|entry| entry.job).collect()
    }
}

#[derive(Default)]
struct Contents {
    oldest_first: VecDeque<Entry>,
    bytes: u64,
}

/// All shelves of a node. None is empty.
#[derive(Default)]
pub(super) struct Shelves {
    all: BTreeMap<Shelf, Contents>,
    added: i64,
    /// Jobs whose output was removed while their entries are still there.
    removed: HashSet<JobId>,
    removed_bytes: u64,
}

impl Entry {
    pub(super) fn original((job, attempt): Attempt, bytes: u64) -> Self {
        Self { job, attempt, is_copy: false, bytes: u32::try_from(bytes).unwrap_or(u32::MAX), order: 0 }
    }

    pub(super) fn copy(attempt: Attempt, bytes: u64) -> Self {
        Self { is_copy: true, ..Self::original(attempt, bytes) }
    }
}

impl Shelves {
    pub(super) fn add_newest(&mut self, shelf: Shelf, entry: Entry) {
        self.added += 1;
        self.put(shelf, Entry { order: self.added, ..entry });
    }

    pub(super) fn add_oldest(&mut self, shelf: Shelf, entry: Entry) {
        self.added += 1;
        self.put(shelf, Entry { order: -self.added, ..entry });
    }

    /// Adds an entry at the place for its age.
    pub(super) fn put(&mut self, shelf: Shelf, entry: Entry) {
        if self.removed.contains(&entry.job) {
            self.clean_up();
        }

        let contents = self.all.entry(shelf).or_default();
        let place = contents.oldest_first.partition_point(|other| other.order < entry.order);
        contents.oldest_first.insert(place, entry);
        contents.bytes += u64::from(entry.bytes);
    }

    /// Takes an entry from a shelf. Returns whether its output is still stored.
    pub(super) fn take(&mut self, shelf: &Shelf, entry: Entry) -> bool {
        let Some(contents) = self.all.get_mut(shelf) else { return false };
        let Ok(place) = contents.oldest_first.binary_search_by_key(&entry.order, |other| other.order) else {
            return false;
        };

        contents.oldest_first.remove(place);
        contents.bytes -= u64::from(entry.bytes);
        if contents.oldest_first.is_empty() {
            self.all.remove(shelf);
        }
        !self.removed.contains(&entry.job)
    }

    /// Takes the entry whose output goes next. It is a protected one only while those have more than `protected_max` bytes.
    pub(super) fn take_next(&mut self, protected_max: u64) -> Option<Entry> {
        if self.protected_bytes() <= protected_max {
            return self.take_oldest(Protection::Ordinary).or_else(|| self.take_oldest(Protection::Unsorted));
        }

        let has_share = self.bytes(Protection::Retained) > self.protected_bytes() / BYTES_PER_RETAINED_BYTE;
        self.take_oldest(if has_share { Protection::Retained } else { Protection::Kept })
    }

    fn take_oldest(&mut self, protection: Protection) -> Option<Entry> {
        let (shelf, contents) = self.with(protection).max_by_key(|(_, contents)| contents.bytes)?;
        let shelf = shelf.clone();
        let oldest = *contents.oldest_first.front()?;

        self.take(&shelf, oldest);
        Some(oldest)
    }

    fn with(&self, protection: Protection) -> impl Iterator<Item = (&Shelf, &Contents)> {
        self.all.range(Shelf::unnamed(protection)..).take_while(move |(shelf, _)| shelf.protection == protection)
    }

    fn bytes(&self, protection: Protection) -> u64 {
        self.with(protection).map(|(_, contents)| contents.bytes).sum()
    }

    pub(super) fn protected_bytes(&self) -> u64 {
        self.bytes(Protection::Retained) + self.bytes(Protection::Kept)
    }

    /// Returns all entries with this protection, at most `size` in a batch.
    pub(super) fn batches(&self, protection: Protection, size: usize) -> Vec<Batch> {
        let mut batches = Vec::new();
        for (shelf, contents) in self.with(protection) {
            let entries: Vec<Entry> = self.stored(contents).copied().collect();
            batches.extend(entries.chunks(size).map(|part| Batch { shelf: shelf.clone(), entries: part.to_vec() }));
        }
        batches
    }

    fn stored<'a>(&'a self, contents: &'a Contents) -> impl Iterator<Item = &'a Entry> {
        contents.oldest_first.iter().filter(|entry| !self.removed.contains(&entry.job))
    }

    /// Returns the attempts that ran here, the newest first.
    pub(super) fn originals(&self) -> Vec<Attempt> {
        let stored = self.all.values().flat_map(|contents| self.stored(contents));
        let mut own: Vec<&Entry> = stored.filter(|entry| !entry.is_copy).collect();
        own.sort_by_key(|entry| -entry.order);
        own.into_iter().map(|entry| (entry.job, entry.attempt)).collect()
    }

    /// Notes that all output of a job was removed, which has freed `bytes`.
    pub(super) fn forget(&mut self, job: JobId, bytes: u64) {
        self.removed.insert(job);
        self.removed_bytes += bytes;

        let counted: u64 = self.all.values().map(|contents| contents.bytes).sum();
        if self.removed_bytes > counted / BYTES_PER_REMOVED_BYTE {
            self.clean_up();
        }
    }

    fn clean_up(&mut self) {
        let removed = std::mem::take(&mut self.removed);
        self.removed_bytes = 0;

        self.all.retain(|_, contents| {
            contents.oldest_first.retain(|entry| !removed.contains(&entry.job));
            contents.bytes = contents.oldest_first.iter().map(|entry| u64::from(entry.bytes)).sum();
            !contents.oldest_first.is_empty()
        });
    }
}
