//! The log in memory: the id and the hash of each entry, and the most recent entries themselves. Does no I/O.

use crate::log::frame;
use crate::log::state::ForkPoint;
use crate::type_config::Entry;
use crate::types::LogId;
use openraft::EntryPayload;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The maximum number of entries in memory.
const RECENT_ENTRIES_MAX: usize = 160;
/// The maximum size of the entries in memory.
const RECENT_BYTES_MAX: usize = 8 << 20;

/// The entry before a range of entries. The first frame of the range refers to its hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Predecessor {
    /// The id of the entry, or `None` if the range begins with the first entry of the journal.
    pub(crate) log_id: Option<LogId>,
    /// The hash of its frame, or 0 if this node never had the entry.
    pub(crate) hash: u64,
}

impl Predecessor {
    /// Returns the index of the entry that follows.
    pub(crate) fn next_index(&self) -> u64 {
        self.log_id.map_or(0, |id| id.index + 1)
    }
}

/// Describes an entry that is on disk or about to be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EntryInfo {
    /// The id of the entry.
    pub(crate) id: LogId,
    /// The hash of its frame.
    pub(crate) hash: u64,
    /// The size of its frame.
    pub(crate) bytes: u32,
}

/// The log in memory.
#[derive(Debug, Default)]
pub(crate) struct MemoryIndex {
    /// The last purged entry.
    pub(crate) base: Predecessor,
    /// All entries after `base`.
    pub(crate) entries: VecDeque<EntryInfo>,
    /// The size of all frames.
    pub(crate) bytes: u64,
    /// The most recent entries, in order.
    recent: VecDeque<Entry>,
    recent_bytes: usize,
    /// The index after the last entry that can be read from disk. The writer updates it.
    pub(crate) written: Arc<AtomicU64>,
    /// The last entry that is known to be committed.
    pub(crate) committed: Option<LogId>,
}

impl MemoryIndex {
    /// An index of a log that was read from disk.
    pub(crate) fn new(base: Predecessor, entries: VecDeque<EntryInfo>, committed: Option<LogId>) -> Self {
        let bytes = entries.iter().map(|entry| u64::from(entry.bytes)).sum();
        let memory = Self { base, entries, bytes, committed, ..Self::default() };
        memory.written.store(memory.next_index(), Ordering::Release);
        memory
    }

    /// Returns the id of the last entry, which may be purged.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.entries.back().map(|entry| entry.id).or(self.base.log_id)
    }

    /// Returns the index of the next entry.
    pub(crate) fn next_index(&self) -> u64 {
        self.last().map_or(0, |last| last.index + 1)
    }

    /// Returns the hash of the last frame. The next frame refers to it.
    pub(crate) fn last_hash(&self) -> u64 {
        self.entries.back().map_or(self.base.hash, |entry| entry.hash)
    }

    /// Returns the last entry, which may be purged, as the predecessor of the next one.
    pub(crate) fn last_entry(&self) -> Predecessor {
        self.entries.back().map_or(self.base, |entry| Predecessor { log_id: Some(entry.id), hash: entry.hash })
    }

    /// Adds `entries`, in order. Returns the index and the frame of each one.
    pub(crate) fn frame(&mut self, entries: Vec<Entry>) -> Vec<(u64, Vec<u8>)> {
        let mut frames = Vec::with_capacity(entries.len());
        for entry in entries {
            let index = entry.log_id.index;
            let (bytes, hash) = frame::encode(&entry, self.last_hash());
            self.push(entry, hash, bytes.len() as u32);
            frames.push((index, bytes));
        }
        self.evict();
        frames
    }

    /// Returns whether the first entry of the fork `mark` is missing at the end of the log, so that it must be written.
    ///
    /// # Errors
    /// This is not the log that was forked. The error says why.
    pub(crate) fn is_fork_missing(&self, mark: &ForkPoint) -> Result<bool, String> {
        let next = self.next_index();
        if next < mark.index.0 {
            return Err(format!(
                "the journal was forked at entry {}, but its log ends before entry {next}",
                mark.index
            ));
        }
        let id = mark.log_id();
        if next == mark.index.0 {
            if self.last_hash() != mark.hash {
                return Err(format!("the entry before {}, where the journal was forked, was replaced", mark.index));
            }
            return Ok(true);
        }
        match self.entry_info(mark.index.0) {
            Some(known) if known.id != id => {
                Err(format!("entry {}, the first entry of the fork, was replaced", mark.index))
            }
            _ => Ok(false),
        }
    }

    /// Returns the index of the first entry, or of the next one if there is none.
    pub(crate) fn first_index(&self) -> u64 {
        self.entries.front().map_or(self.base.next_index(), |entry| entry.id.index)
    }

    fn position(&self, index: u64) -> Option<usize> {
        self.entries.binary_search_by_key(&index, |entry| entry.id.index).ok()
    }

    /// Returns the description of the entry at `index`.
    pub(crate) fn entry_info(&self, index: u64) -> Option<EntryInfo> {
        self.position(index).map(|position| self.entries[position])
    }

    /// Adds an entry.
    pub(crate) fn push(&mut self, entry: Entry, hash: u64, bytes: u32) {
        self.entries.push_back(EntryInfo { id: entry.log_id, hash, bytes });
        self.bytes += u64::from(bytes);
        self.recent_bytes += payload_bytes(&entry);
        self.recent.push_back(entry);
    }

    /// Removes the oldest entries from memory, but only those that can already be read from disk.
    fn evict(&mut self) {
        let written = self.written.load(Ordering::Acquire);
        while self.recent.len() > RECENT_ENTRIES_MAX || self.recent_bytes > RECENT_BYTES_MAX {
            let Some(entry) = self.recent.pop_front_if(|entry| entry.log_id.index < written) else { return };
            self.recent_bytes -= payload_bytes(&entry);
        }
    }

    /// Removes the entries from `since` on.
    pub(crate) fn truncate(&mut self, since: u64) {
        while let Some(entry) = self.entries.pop_back_if(|entry| entry.id.index >= since) {
            self.bytes -= u64::from(entry.bytes);
        }
        while let Some(entry) = self.recent.pop_back_if(|entry| entry.log_id.index >= since) {
            self.recent_bytes -= payload_bytes(&entry);
        }
    }

    /// Removes the entries up to and including `upto`.
    pub(crate) fn purge(&mut self, upto: LogId) {
        let hash = self.entry_info(upto.index).map_or(0, |entry| entry.hash);
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.id.index <= upto.index) {
            self.bytes -= u64::from(entry.bytes);
        }
        while let Some(entry) = self.recent.pop_front_if(|entry| entry.log_id.index <= upto.index) {
            self.recent_bytes -= payload_bytes(&entry);
        }
        self.base = Predecessor { log_id: Some(upto), hash };
    }

    /// Returns the entry at `index` if it is in memory.
    pub(crate) fn recent_at(&self, index: u64) -> Option<&Entry> {
        let position = self.recent.binary_search_by_key(&index, |entry| entry.log_id.index);
        position.ok().and_then(|position| self.recent.get(position))
    }
}

/// Returns the size of an entry in memory.
pub(crate) fn payload_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(payload) => payload.bytes.len() + 64,
        _ => 64,
    }
}

/// Entries to be written to disk.
#[derive(Debug)]
pub(crate) struct Append {
    /// The entry before the first one.
    pub(crate) before: Predecessor,
    /// The index and the frame of each entry, in order.
    pub(crate) frames: Vec<(u64, Vec<u8>)>,
    /// The index and the hash of the last entry.
    pub(crate) mark: Option<(u64, u64)>,
    /// The last entry that was known to be committed.
    pub(crate) committed: Option<LogId>,
}

impl Append {
    /// Returns the index after the last entry, or 0 if there are no entries.
    pub(crate) fn next(&self) -> u64 {
        self.frames.last().map_or(0, |(index, _)| index + 1)
    }

    /// Encodes `entries` and adds them to `memory`.
    pub(crate) fn new(entries: Vec<Entry>, memory: &mut MemoryIndex) -> Self {
        let before = memory.last_entry();
        let frames = memory.frame(entries);
        let mark = memory.entries.back().filter(|_| !frames.is_empty()).map(|entry| (entry.id.index, entry.hash));
        Self { before, frames, mark, committed: memory.committed }
    }
}
