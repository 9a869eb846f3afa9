//! Writes the log, its high-water mark and the vote state. A single thread does all of this, one command after the
//! other.
//!
//! An append is acknowledged after the log was synced and the high-water mark was written, in this order. When the
//! store is opened, all entries up to the mark must be there.
//!
//! The mark itself is synced only when the log is idle. If the process is killed, the mark is exact. After a power cut
//! it can be too low. Entries after it are then read as long as they are intact. One kind of loss would not be noticed:
//! damage by the same power cut to an entry that was acknowledged in the last [`MARK_SYNC_DELAY`] or so. To notice that
//! too, each append would need a second sync.

use crate::checkpoints::CheckpointStore;
use crate::disk::StoreError;
use crate::disk::double_buffered_file::DoubleBufferedFile;
use crate::disk::syncer::{Synced, Syncer};
use crate::log::memory_index::{Append, Predecessor};
use crate::log::state::{HighWaterMark, VoteState};
use crate::log::wal::Wal;
use crate::type_config::TypeConfig;
use crate::types::Vote;
use openraft::storage::IOFlushed;
use relais_protocol::codec;
use relais_protocol::ids::Generation;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvError, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// The maximum number of queued commands. Openraft waits for each command except purges, so the queue never fills up.
const QUEUED_COMMANDS: usize = 256;
/// How long the log must be idle before the high-water mark is synced.
const MARK_SYNC_DELAY: Duration = Duration::from_millis(100);
/// The interval at which an append that waits for a snapshot checks again.
const GAP_WAIT: Duration = Duration::from_millis(1);

/// Writes the log, the high-water mark and the vote state.
pub(crate) struct LogWriter {
    /// The entries.
    pub(crate) wal: Wal,
    /// Syncs the files.
    pub(crate) syncer: Arc<Syncer>,
    /// The index after the last entry on disk, for readers.
    pub(crate) written: Arc<AtomicU64>,
    /// The checkpoints. Entries that they don't include are not removed.
    pub(crate) checkpoints: Arc<CheckpointStore>,
    /// The file of the [`HighWaterMark`].
    pub(crate) mark_file: DoubleBufferedFile,
    /// The file of the [`VoteState`].
    pub(crate) vote_file: DoubleBufferedFile,
    /// The content of `vote_file`.
    pub(crate) vote_state: VoteState,
    /// The index after the last entry on disk.
    pub(crate) next_index: u64,
    /// Whether the high-water mark was written but not synced.
    pub(crate) is_mark_unsynced: bool,
}

impl LogWriter {
    /// Writes the vote state first. That makes the fork final: if the process ends before the entry is written, the
    /// next open writes it.
    pub(crate) fn fork(&mut self, append: Append, vote_state: VoteState) -> Result<(), StoreError> {
        self.syncer.count_fork_steps(true);
        self.syncer.fork_step()?;
        self.save_vote_state(vote_state)?;
        self.append(append)?;
        self.syncer.fork_step()?;
        self.syncer.count_fork_steps(false);
        Ok(())
    }

    /// Writes and syncs entries, then moves the high-water mark.
    pub(crate) fn append(&mut self, append: Append) -> Result<(), StoreError> {
        self.wal.append(&append)?;
        self.syncer.fork_step()?;
        self.mark_file.write(&codec::encode(codec::FORMAT, &HighWaterMark { last: append.mark }))?;
        self.is_mark_unsynced = true;
        self.advance(append.frames.last().map_or(self.next_index, |(index, _)| index + 1));
        let (counters, bytes) =
            (&self.syncer.counters, append.frames.iter().map(|(_, frame)| frame.len() as u64).sum());
        counters.bytes_appended.fetch_add(bytes, Ordering::Relaxed);
        counters.entries_acknowledged.fetch_add(append.frames.len() as u64, Ordering::Relaxed);
        counters.appends_acknowledged.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    fn advance(&mut self, next_index: u64) {
        self.next_index = next_index;
        self.written.store(next_index, Ordering::Release);
        self.syncer.flush_progress.advance(next_index);
    }

    /// Syncs the high-water mark if it was written since the last sync.
    pub(crate) fn sync_mark(&mut self) -> Result<(), StoreError> {
        if self.is_mark_unsynced {
            self.syncer.sync(Synced::LogMark, self.mark_file.path(), || self.mark_file.sync())?;
            self.is_mark_unsynced = false;
        }
        Ok(())
    }

    /// Removes all entries after `last`. Lowers the high-water mark first, because entries after it may be missing.
    pub(crate) fn truncate(&mut self, last: &Predecessor, mark: Option<(u64, u64)>) -> Result<(), StoreError> {
        self.mark_file.write(&codec::encode(codec::FORMAT, &HighWaterMark { last: mark }))?;
        self.is_mark_unsynced = true;
        self.sync_mark()?;
        self.wal.truncate(last)?;
        self.advance(self.next_index.min(last.next_index()));
        Ok(())
    }

    /// Removes entries before `index`, as far as every checkpoint includes them.
    pub(crate) fn remove_before(&mut self, index: u64) -> Result<(), StoreError> {
        Ok(self.wal.remove_before(index.min(self.checkpoints.oldest_next_index()))?)
    }

    /// Writes and syncs both copies of the vote state.
    pub(crate) fn save_vote_state(&mut self, vote_state: VoteState) -> Result<(), StoreError> {
        let bytes = codec::encode(codec::FORMAT, &vote_state);
        for _ in 0..2 {
            self.vote_file.write(&bytes)?;
            self.syncer.sync(Synced::Vote, self.vote_file.path(), || self.vote_file.sync())?;
            self.syncer.fork_step()?;
        }
        self.vote_state = vote_state;
        Ok(())
    }
}

/// A command for the writer. If the store has failed, the channel for the answer is dropped.
pub(crate) enum LogCommand {
    /// Writes and syncs entries, and acknowledges them unless that was done already.
    Append(Append, IOFlushed<TypeConfig>),
    /// Removes all entries after `last`.
    Truncate {
        /// The last entry that remains, or the last purged one.
        last: Predecessor,
        /// The index and the hash of the last entry that remains.
        mark: Option<(u64, u64)>,
        /// Notified when the command is done.
        done: oneshot::Sender<()>,
    },
    /// Entries before this index are no longer needed.
    Purge(u64),
    /// Stores a vote.
    Vote(Vote, oneshot::Sender<()>),
    /// Stores the history of the log.
    SetHistory(Generation, oneshot::Sender<()>),
    /// Stores the new vote state, then writes the first entry of the fork.
    Fork(Append, VoteState, oneshot::Sender<()>),
    /// There is a new checkpoint.
    CheckpointMade,
    /// Ends the writer.
    Close,
}

/// Sends commands to the writer.
#[derive(Clone)]
pub(crate) enum LogWriterHandle {
    /// The writer is a thread.
    Thread(SyncSender<LogCommand>),
    /// The writer is a task.
    Task(mpsc::UnboundedSender<LogCommand>),
}

impl LogWriterHandle {
    /// Sends a command. Returns `None` if the writer has ended.
    pub(crate) fn send(&self, command: LogCommand) -> Option<()> {
        match self {
            Self::Thread(commands) => commands.send(command).ok(),
            Self::Task(commands) => commands.send(command).ok(),
        }
    }

    /// Sends [`LogCommand::CheckpointMade`], unless the queue is full.
    pub(crate) fn notify_checkpoint(&self) {
        match self {
            Self::Thread(commands) => drop(commands.try_send(LogCommand::CheckpointMade)),
            Self::Task(commands) => drop(commands.send(LogCommand::CheckpointMade)),
        }
    }
}

/// Starts the writer as a thread. It ends on [`LogCommand::Close`].
pub(crate) fn spawn(writer: LogWriter) -> io::Result<(LogWriterHandle, JoinHandle<()>)> {
    let (commands, queue) = sync_channel(QUEUED_COMMANDS);
    let thread = std::thread::Builder::new().name("journal".to_owned()).spawn(move || {
        let syncer = writer.syncer.clone();
        let mut running = WriterLoop { writer, purge_before: 0 };
        if catch_unwind(AssertUnwindSafe(|| running.run(&queue))).is_err() {
            syncer.fail("cannot write the log: its writer panicked".to_owned());
        }
    })?;
    Ok((LogWriterHandle::Thread(commands), thread))
}

/// Starts the writer as a task of the current runtime. Simulations need this: a simulated clock does not wait for
/// threads.
pub(crate) fn spawn_task(writer: LogWriter) -> (LogWriterHandle, tokio::task::JoinHandle<()>) {
    let (commands, queue) = mpsc::unbounded_channel();
    (LogWriterHandle::Task(commands), tokio::spawn(WriterLoop { writer, purge_before: 0 }.run_as_task(queue)))
}

struct WriterLoop {
    writer: LogWriter,
    /// Entries before this index can be removed once every checkpoint includes them.
    purge_before: u64,
}

impl WriterLoop {
    fn run(&mut self, queue: &Receiver<LogCommand>) {
        while let Ok(command) = self.next(queue) {
            if matches!(command, LogCommand::Close) {
                return;
            }
            while let LogCommand::Append(append, _) = &command
                && self.must_wait_for_snapshot(append)
            {
                std::thread::sleep(GAP_WAIT);
            }
            self.handle(command);
        }
    }

    async fn run_as_task(mut self, mut queue: mpsc::UnboundedReceiver<LogCommand>) {
        loop {
            let command = match tokio::time::timeout(MARK_SYNC_DELAY, queue.recv()).await {
                Ok(Some(command)) => command,
                Ok(None) => return,
                Err(_) => {
                    self.sync_when_idle();
                    match queue.recv().await {
                        Some(command) => command,
                        None => return,
                    }
                }
            };
            if matches!(command, LogCommand::Close) {
                return;
            }
            tokio::time::sleep(self.writer.syncer.pace()).await;
            while let LogCommand::Append(append, _) = &command
                && self.must_wait_for_snapshot(append)
            {
                tokio::time::sleep(GAP_WAIT).await;
            }
            self.handle(command);
        }
    }

    /// After a failure, drops each command together with its channel, so that nothing is acknowledged.
    fn handle(&mut self, command: LogCommand) {
        if !self.writer.syncer.has_failed()
            && let Err(e) = self.execute(command)
        {
            self.writer.syncer.fail(format!("cannot write the log: {e}"));
        }
    }

    /// Returns the next command. Syncs the high-water mark if the log is idle.
    fn next(&mut self, queue: &Receiver<LogCommand>) -> Result<LogCommand, RecvError> {
        if !self.writer.is_mark_unsynced {
            return queue.recv();
        }
        match queue.recv_timeout(MARK_SYNC_DELAY) {
            Ok(command) => Ok(command),
            Err(RecvTimeoutError::Disconnected) => Err(RecvError),
            Err(RecvTimeoutError::Timeout) => {
                self.sync_when_idle();
                queue.recv()
            }
        }
    }

    /// Syncs the high-water mark.
    fn sync_when_idle(&mut self) {
        if !self.writer.syncer.has_failed()
            && let Err(e) = self.writer.sync_mark()
        {
            self.writer.syncer.fail(format!("cannot write the log: {e}"));
        }
    }

    fn execute(&mut self, command: LogCommand) -> Result<(), StoreError> {
        match command {
            LogCommand::Append(append, callback) => {
                let written = self.writer.append(append).map_err(|e| {
                    self.writer.syncer.fail(format!("cannot write the log: {e}"));
                    io::Error::other(e.to_string())
                });
                callback.io_completed(written);
            }
            LogCommand::Truncate { last, mark, done } => {
                self.writer.truncate(&last, mark)?;
                let _ = done.send(());
            }
            LogCommand::Purge(index) => {
                self.purge_before = index;
                self.writer.remove_before(self.purge_before)?;
            }
            LogCommand::Vote(vote, done) => {
                self.writer.save_vote_state(VoteState { vote: Some(vote), ..self.writer.vote_state })?;
                let _ = done.send(());
            }
            LogCommand::SetHistory(history, done) => {
                self.writer.save_vote_state(VoteState { history: Some(history), ..self.writer.vote_state })?;
                let _ = done.send(());
            }
            LogCommand::Fork(append, vote_state, done) => {
                self.writer.fork(append, vote_state)?;
                let _ = done.send(());
            }
            LogCommand::CheckpointMade => self.writer.remove_before(self.purge_before)?,
            LogCommand::Close => {}
        }
        Ok(())
    }

    /// Returns whether an append must wait until a snapshot is on disk. The append leaves a gap before it. If a crash
    /// came between the two writes, the journal would lack the entries of the gap.
    fn must_wait_for_snapshot(&self, append: &Append) -> bool {
        let next = append.before.next_index();
        next > self.writer.next_index
            && !self.writer.syncer.has_failed()
            && self.writer.checkpoints.meta().next_index() < next
    }
}
