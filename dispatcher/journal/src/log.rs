//! The replicated log, as openraft's [`RaftLogStorage`].
//!
//! Recent entries are in memory, all entries are on disk. An appended entry can be read at once. [`writer`] writes it
//! to disk and then acknowledges it.

pub(crate) mod frame;
pub(crate) mod memory_index;
pub(crate) mod state;
pub(crate) mod wal;
pub(crate) mod writer;

use crate::disk::StoreError;
use crate::disk::syncer::Syncer;
use crate::log::memory_index::{Append, MemoryIndex, payload_bytes};
use crate::log::state::{ForkPoint, VoteState};
use crate::log::wal::FrameReader;
use crate::log::writer::{LogCommand, LogWriterHandle};
use crate::type_config::{Entry, TypeConfig};
use crate::types::{LogId, Vote, storage_error};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{EntryPayload, LogState, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use relais_protocol::ids::{Generation, Index, RaftId};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::oneshot;

/// The maximum size of the entries that are read for one append to a follower.
const APPEND_BYTES: usize = 1 << 20;
/// Their maximum number.
pub(crate) const APPEND_ENTRIES: u64 = 64;

/// The log. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Log {
    memory: Arc<Mutex<MemoryIndex>>,
    frames: FrameReader,
    syncer: Arc<Syncer>,
    writer: LogWriterHandle,
    vote_state: Arc<Mutex<VoteState>>,
    committed: Arc<AtomicU64>,
    own_id: u64,
}

impl Log {
    /// A log that was read and verified, and whose writer is running.
    pub(crate) fn new(
        frames: FrameReader,
        syncer: Arc<Syncer>,
        writer: LogWriterHandle,
        memory: MemoryIndex,
        vote_state: VoteState,
    ) -> Self {
        let committed = Arc::new(AtomicU64::new(memory.committed.map_or(0, |id| id.index + 1)));
        let own_id = vote_state.raft_id;
        let vote_state = Arc::new(Mutex::new(vote_state));
        Self { memory: Arc::new(Mutex::new(memory)), frames, syncer, writer, vote_state, committed, own_id }
    }

    /// Returns the vote state.
    pub(crate) fn vote_state(&self) -> VoteState {
        *self.vote_state.lock()
    }

    /// Returns whether the log has never had an entry.
    pub(crate) fn is_empty(&self) -> bool {
        self.memory.lock().last().is_none()
    }

    /// Sets the history that the first entries will belong to. Does nothing if the log has entries.
    pub(crate) async fn set_history(&self, history: Generation) -> io::Result<()> {
        if self.vote_state().history == Some(history) || !self.is_empty() {
            return Ok(());
        }
        let (tx, rx) = oneshot::channel();
        self.send(LogCommand::SetHistory(history, tx)).map_err(storage_error)?;
        self.done(rx).await?;
        self.vote_state.lock().history = Some(history);
        Ok(())
    }

    /// Starts a new history that contains all entries of this log, and whose only voter is `new`. Nothing else may use
    /// the log meanwhile. Returns the log of the new journal, or `None` if the log is empty; nothing is changed then.
    pub(crate) async fn fork(
        &self,
        generation: Generation,
        new: RaftId,
        applied: Option<LogId>,
    ) -> io::Result<Option<(Self, ForkPoint)>> {
        let before = self.vote_state();
        let (append, mark) = {
            let mut memory = self.memory.lock();
            let Some(last) = memory.last() else { return Ok(None) };
            let voted = before.vote.map_or(0, |vote| vote.leader_id.term);
            let mark = ForkPoint {
                generation,
                index: Index(last.index + 1),
                hash: memory.last_hash(),
                term: voted.max(last.leader_id.term) + 1,
                common: Index(memory.committed.max(applied).map_or(0, |committed| committed.index)),
                old: RaftId(self.own_id),
                new,
            };
            (Append::new(vec![mark.entry()], &mut memory), mark)
        };
        let vote = Vote::new(mark.term, new.0);
        let vote_state = VoteState { raft_id: new.0, vote: Some(vote), history: Some(generation), fork: Some(mark) };
        let (tx, rx) = oneshot::channel();
        self.send(LogCommand::Fork(append, vote_state, tx)).map_err(storage_error)?;
        self.done(rx).await?;
        *self.vote_state.lock() = vote_state;
        Ok(Some((Self { own_id: new.0, ..self.clone() }, mark)))
    }

    /// Returns the index after the last entry that is known to be committed.
    pub(crate) fn committed_next(&self) -> u64 {
        self.committed.load(Ordering::Acquire).min(self.syncer.flush_progress.durable_next())
    }

    /// Returns the index up to which to purge so that at most `bytes` remain, or `None` if the log is not larger than
    /// that.
    pub(crate) fn purge_for_bytes(&self, bytes: u64) -> Option<u64> {
        let memory = self.memory.lock();
        let mut excess = memory.bytes.checked_sub(bytes).filter(|excess| *excess > 0)?;
        let last = memory.entries.iter().find(|entry| {
            let enough = excess <= u64::from(entry.bytes);
            excess = excess.saturating_sub(u64::from(entry.bytes));
            enough
        })?;
        Some(last.id.index)
    }

    /// Returns the id of the last entry.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.memory.lock().last()
    }

    /// Returns the index of the next entry.
    pub(crate) fn next_index(&self) -> u64 {
        self.memory.lock().next_index()
    }

    /// Returns the index of the first entry that was not purged.
    pub(crate) fn purged_next(&self) -> u64 {
        self.memory.lock().base.next_index()
    }

    /// Returns the size of all frames.
    pub(crate) fn bytes(&self) -> u64 {
        self.memory.lock().bytes
    }

    /// Tells the writer that there is a new checkpoint. It may then remove more entries.
    pub(crate) fn notify_checkpoint(&self) {
        self.writer.notify_checkpoint();
    }

    fn send(&self, command: LogCommand) -> Result<(), StoreError> {
        self.writer.send(command).ok_or(StoreError::Closed)
    }

    async fn done(&self, answer: oneshot::Receiver<()>) -> io::Result<()> {
        answer.await.map_err(|_| storage_error("the log has failed"))
    }

    /// Does not check for gaps: openraft ensures that there are none, and its own test suite creates some.
    fn take(&self, entries: Vec<Entry>) -> Append {
        for entry in &entries {
            if let EntryPayload::Normal(payload) = &entry.payload {
                payload.mark_appended();
            }
        }
        Append::new(entries, &mut self.memory.lock())
    }

    fn read(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<Entry>, StoreError> {
        let (from, to, cached) = {
            let memory = self.memory.lock();
            let from = from.max(memory.first_index());
            let to = to.min(memory.last().map_or(0, |last| last.index + 1));
            let cached: Vec<_> = (from..to).map_while(|index| memory.recent_at(index).cloned()).collect();
            (from, to, cached)
        };
        let mut entries = Vec::with_capacity(to.saturating_sub(from) as usize);
        let mut bytes = 0;
        let mut cached = cached.into_iter();
        for index in from..to {
            let entry = match cached.next() {
                Some(entry) => entry,
                None => match self.read_one(index)? {
                    Some(entry) => entry,
                    None => continue,
                },
            };
            bytes += payload_bytes(&entry);
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(entry);
        }
        Ok(entries)
    }

    /// Reads an entry from memory or disk. Returns `None` if it was purged or truncated meanwhile.
    fn read_one(&self, index: u64) -> Result<Option<Entry>, StoreError> {
        loop {
            let (known, cached) = {
                let memory = self.memory.lock();
                (memory.entry_info(index), memory.recent_at(index).cloned())
            };
            let Some(known) = known.filter(|_| cached.is_none()) else { return Ok(cached) };
            match self.read_stored(index, known.bytes, known.hash) {
                Ok(entry) => return Ok(Some(entry)),
                Err(StoreError::Closed) => return Err(StoreError::Closed),
                // The entry was purged or truncated meanwhile, and its file may be gone.
                Err(_) if self.memory.lock().entry_info(index) != Some(known) => {}
                Err(why) => {
                    let reason = format!("cannot read log entry {index}: {why}");
                    self.syncer.fail(reason.clone());
                    return Err(StoreError::Damaged(reason));
                }
            }
        }
    }

    fn read_stored(&self, index: u64, length: u32, hash: u64) -> Result<Entry, StoreError> {
        let damaged = |why: &dyn std::fmt::Display| StoreError::Damaged(why.to_string());
        let stored = self.frames.read(index, length)?.ok_or_else(|| damaged(&"it is missing"))?;
        let framed = frame::decode(&stored, None).map_err(|error| damaged(&error))?;
        if framed.hash == hash { Ok(framed.entry) } else { Err(damaged(&"it differs from what was written")) }
    }
}

/// Converts a range to `from..to`.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(from) => *from,
        Bound::Excluded(from) => from + 1,
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(to) => to + 1,
        Bound::Excluded(to) => *to,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl RaftLogReader<TypeConfig> for Log {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let (from, to) = bounds(&range);
        self.read(from, to, usize::MAX).map_err(storage_error)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, end, APPEND_BYTES).map_err(storage_error)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.vote_state().vote)
    }
}

impl RaftLogStorage<TypeConfig> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let memory = self.memory.lock();
        Ok(LogState { last_purged_log_id: memory.base.log_id, last_log_id: memory.last() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let (tx, rx) = oneshot::channel();
        self.send(LogCommand::Vote(*vote, tx)).map_err(storage_error)?;
        self.done(rx).await?;
        self.vote_state.lock().vote = Some(*vote);
        Ok(())
    }

    /// Keeps the value in memory. The next append writes it. This saves a sync, and the leader sends the value again
    /// anyway.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.memory.lock().committed = committed;
        self.committed.store(committed.map_or(0, |id| id.index + 1), Ordering::Release);
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.memory.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let append = self.take(entries.into_iter().collect());
        self.syncer.flush_progress.claim(append.next());
        self.send(LogCommand::Append(append, callback)).map_err(storage_error)
    }

    async fn truncate_after(&mut self, kept: Option<LogId>) -> io::Result<()> {
        let (last, mark) = {
            let mut memory = self.memory.lock();
            memory.truncate(kept.map_or(0, |kept| kept.index + 1));
            (memory.last_entry(), memory.entries.back().map(|entry| (entry.id.index, entry.hash)))
        };
        let (tx, rx) = oneshot::channel();
        self.send(LogCommand::Truncate { last, mark, done: tx }).map_err(storage_error)?;
        self.done(rx).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let next = {
            let mut memory = self.memory.lock();
            if memory.base.log_id.is_some_and(|purged| purged >= log_id) {
                return Ok(());
            }
            memory.purge(log_id);
            memory.base.next_index()
        };
        self.send(LogCommand::Purge(next)).map_err(storage_error)
    }
}
