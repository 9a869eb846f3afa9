//! The fallback snapshot: a copy of one checkpoint in a plain file, from which a node can rebuild its databases.
//!
//! Replication is no protection against a bug in sled, because all replicas have nearly the same history and fail
//! together. The snapshot and the log since then can be read without sled.
//!
//! The snapshot is rewritten:
//! - when it takes twice as much space as the ledger, together with the
//!   [log files that are kept only for it](crate::disk::retired_log). Each rewrite then frees at least as many bytes as it
//!   writes, whether the log has grown or the ledger has shrunk
//! - every hour, so that deleted rows leave the disk
//! - a minute after a start, because restarts must not postpone that
//! - before a snapshot from a peer is installed, because the log has a gap from then on
//!
//! The rows come from sled, and are checked against the checkpoint's count and hash on the way. A database that has gone
//! bad therefore stops the store instead of replacing a good snapshot.

pub(crate) mod file;

use crate::checkpoints::CheckpointStore;
use crate::checkpoints::database::Database;
use crate::checkpoints::database::snapshot_reader::SnapshotReader;
use crate::checkpoints::meta::CheckpointMeta;
use crate::disk::StoreError;
use crate::disk::retired_log::RetiredLog;
use crate::disk::syncer::Syncer;
use parking_lot::Mutex;
use std::fmt::Display;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::time::Instant;

/// The longest time between two rewrites.
pub(crate) const MAX_AGE: Duration = Duration::from_secs(3_600);
/// How long the first rewrite waits after a start, and the next one after a failure.
pub(crate) const DELAY: Duration = Duration::from_secs(60);
/// A rewrite isn't worth its syncs if it frees less than this.
const MIN_SAVING: u64 = 1 << 20;
/// How much memory the rows that change during a rewrite may take, before checkpoints have to wait.
const PRESERVED_MAX: usize = 32 << 20;

/// Returns whether the disk has room for this many more bytes.
pub type HasSpace = Arc<dyn Fn(u64) -> bool + Send + Sync>;

/// A snapshot on disk that the log connects to the newest checkpoint.
#[derive(Clone, Copy)]
pub(crate) struct UsableSnapshot {
    /// The index after the last entry that it includes.
    pub(crate) next_index: u64,
    pub(crate) bytes: u64,
}

/// Where the snapshot is written.
pub(crate) struct FallbackDisk {
    /// The journal's directory.
    pub(crate) dir: PathBuf,
    pub(crate) retired: Arc<RetiredLog>,
    pub(crate) syncer: Arc<Syncer>,
    pub(crate) has_space: HasSpace,
}

struct Schedule {
    usable: Option<UsableSnapshot>,
    rewrite_at: Instant,
    /// After a failure, wasted space doesn't trigger a rewrite, which would otherwise follow every checkpoint.
    has_failed: bool,
}

/// The part of the writer that its background thread uses.
struct Shared {
    disk: FallbackDisk,
    schedule: Mutex<Schedule>,
}

struct Rewrite {
    /// Weak, because a database isn't compacted while it has readers.
    reader: Weak<SnapshotReader>,
    thread: JoinHandle<()>,
}

/// Keeps the snapshot up to date. Only the checkpoints' writer calls it, so the newest checkpoint can't change during a
/// call, and the log still has every entry after that checkpoint.
pub(crate) struct FallbackWriter {
    shared: Arc<Shared>,
    /// Simulations use no thread, because their clock wouldn't wait for it.
    uses_thread: bool,
    running: Option<Rewrite>,
}

impl FallbackWriter {
    /// Must be called before the log's writer starts, which would delete entries that the snapshot needs.
    pub(crate) fn new(disk: FallbackDisk, usable: Option<UsableSnapshot>, uses_thread: bool) -> io::Result<Self> {
        file::remove_unfinished(&disk.dir)?;
        let delay = match usable {
            Some(snapshot) => disk.retired.keep_from(snapshot.next_index).map(|()| DELAY)?,
            None => disk.retired.keep_nothing().map(|()| Duration::ZERO)?,
        };
        let schedule = Mutex::new(Schedule { usable, rewrite_at: Instant::now() + delay, has_failed: false });
        Ok(Self { shared: Arc::new(Shared { disk, schedule }), uses_thread, running: None })
    }

    /// Starts to copy the newest checkpoint, if the snapshot is due for a rewrite.
    pub(crate) fn rewrite_if_due(&mut self, checkpoints: &CheckpointStore) {
        let is_running = self.running.as_ref().is_some_and(|rewrite| !rewrite.thread.is_finished());
        let ledger_bytes = checkpoints.lock().database.kv.bytes().0;
        if is_running || !self.shared.is_due(ledger_bytes) {
            return;
        }
        let Some(reader) = checkpoints.snapshot_reader(Some(PRESERVED_MAX)) else { return };
        if let Err(error) = self.shared.prepare(&reader).and_then(|()| self.start(reader)) {
            self.shared.postpone(&error);
        }
    }

    /// Copies a database that is about to replace the whole ledger, and waits for that.
    pub(crate) fn rewrite_now(&mut self, database: Arc<Database>, meta: CheckpointMeta) {
        self.cancel();
        // The log will never connect the old snapshot to this database.
        self.shared.schedule.lock().usable = None;
        let reader = SnapshotReader::new(database, meta, None);
        match self.shared.prepare(&reader) {
            Ok(()) => self.shared.write(&reader),
            Err(error) => self.shared.postpone(&error),
        }
    }

    fn start(&mut self, reader: Arc<SnapshotReader>) -> io::Result<()> {
        if !self.uses_thread {
            self.shared.write(&reader);
            return Ok(());
        }
        let shared = self.shared.clone();
        let weak_reader = Arc::downgrade(&reader);
        let thread = std::thread::Builder::new().name("fallback".to_owned()).spawn(move || shared.write(&reader))?;
        self.running = Some(Rewrite { reader: weak_reader, thread });
        Ok(())
    }

    fn cancel(&mut self) {
        let Some(rewrite) = self.running.take() else { return };
        if let Some(reader) = rewrite.reader.upgrade() {
            reader.cancel();
        }
        drop(rewrite.thread.join());
    }
}

impl Drop for FallbackWriter {
    fn drop(&mut self) {
        self.cancel();
    }
}

impl Shared {
    fn is_due(&self, ledger_bytes: u64) -> bool {
        let schedule = self.schedule.lock();
        let used_bytes = schedule.usable.map_or(0, |snapshot| snapshot.bytes + self.disk.retired.bytes());
        let is_wasteful = used_bytes > 2 * ledger_bytes + MIN_SAVING;
        Instant::now() >= schedule.rewrite_at || (is_wasteful && !schedule.has_failed)
    }

    /// Makes sure that there is room for the new snapshot, and that the log after it will be kept.
    fn prepare(&self, reader: &SnapshotReader) -> io::Result<()> {
        let FallbackDisk { dir, retired, has_space, .. } = &self.disk;
        let mut schedule = self.schedule.lock();
        let needed = reader.stored_bytes();
        if !has_space(needed) {
            let reclaimable = file::size(dir)? + retired.bytes();
            if !has_space(needed.saturating_sub(reclaimable)) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            // Waiting for space instead would let the retired log fill the rest of the disk.
            tracing::warn!("the disk has no room for two fallback snapshots, so the old one is deleted first");
            schedule.usable = None;
            file::remove(dir)?;
        }
        if schedule.usable.is_none() {
            retired.keep_from(reader.meta().next_index())?;
        }
        Ok(())
    }

    fn write(&self, reader: &SnapshotReader) {
        let FallbackDisk { dir, retired, syncer, .. } = &self.disk;
        let next_index = reader.meta().next_index();
        let written = catch_unwind(AssertUnwindSafe(|| -> Result<(), StoreError> {
            let bytes = file::write(dir, reader, syncer)?;
            let usable = Some(UsableSnapshot { next_index, bytes });
            *self.schedule.lock() = Schedule { usable, rewrite_at: Instant::now() + MAX_AGE, has_failed: false };
            syncer.counters.fallback_snapshots.fetch_add(1, Ordering::Relaxed);
            Ok(retired.keep_from(next_index)?)
        }));
        let Err(error) = written.unwrap_or_else(|_| Err(StoreError::damaged("sled panicked"))) else { return };
        match error.into_damage() {
            // The next start rebuilds the databases from the old snapshot.
            Ok(reason) => syncer.fail(format!("cannot copy the newest checkpoint: {reason}")),
            // The rewrite was cancelled. The next one removes what it has written.
            Err(StoreError::Closed) => {}
            Err(error) => self.postpone(&error),
        }
    }

    /// The journal works without a new snapshot, so a shortage of space or file descriptors doesn't stop the store.
    fn postpone(&self, error: &dyn Display) {
        tracing::warn!(%error, "cannot write the journal's fallback snapshot; trying again in a minute");
        let is_usable = {
            let mut schedule = self.schedule.lock();
            schedule.rewrite_at = Instant::now() + DELAY;
            schedule.has_failed = true;
            schedule.usable.is_some()
        };
        let released = if is_usable { Ok(()) } else { self.disk.retired.keep_nothing() };
        if let Err(error) = file::remove_unfinished(&self.disk.dir).and(released) {
            tracing::warn!(%error, "cannot clean up after the failed fallback snapshot");
        }
    }
}
