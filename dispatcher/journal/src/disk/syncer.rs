//! All syncs of the store go through here. They are counted, and the first failure stops the store for good.

use crate::disk::ballast;
use crate::disk::flush_progress::FlushProgress;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

/// Counters of the store since it was opened.
#[derive(Debug, Default)]
pub struct Counters {
    /// Syncs of the log.
    pub log_syncs: AtomicU64,
    /// Syncs of the high-water mark.
    pub mark_syncs: AtomicU64,
    /// Syncs of the vote state.
    pub vote_syncs: AtomicU64,
    /// Syncs of the checkpoint databases, the file that names the newest one, and the fallback snapshot.
    pub ledger_syncs: AtomicU64,
    /// Acknowledged appends. Each one needs its own sync of the log before it.
    pub appends_acknowledged: AtomicU64,
    /// Entries in the acknowledged appends.
    pub entries_acknowledged: AtomicU64,
    /// Bytes of the frames in the acknowledged appends.
    pub bytes_appended: AtomicU64,
    /// Checkpoints written.
    pub checkpoints: AtomicU64,
    /// Databases that were replaced by a compact copy.
    pub compactions: AtomicU64,
    /// Fallback snapshots written.
    pub fallback_snapshots: AtomicU64,
    /// Total time of all syncs of the log, in µs.
    pub log_sync_us: AtomicU64,
    /// Votes granted to other nodes.
    pub votes_granted: AtomicU64,
}

/// Called once, with the reason, when a write or a sync has failed. The process must then exit or restart. Nothing
/// is acknowledged after the failure.
pub type OnFatal = Arc<dyn Fn(String) + Send + Sync>;

/// Blocks until the disk has this many free bytes. Returns `false` if the store should stop waiting.
pub type AwaitSpace = Arc<dyn Fn(u64) -> bool + Send + Sync>;

/// The pause before a write to a full disk is repeated. A disk without free inodes seems to have space all along.
const FULL_DISK_PAUSE: Duration = Duration::from_millis(20);

/// Returns whether an error means that the disk or the user's quota is full.
#[must_use]
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// How the store syncs. Only tests change the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SyncMode {
    /// Additional time for each sync, to simulate a slow disk.
    pub delay: Duration,
    /// A deliberate bug.
    #[doc(hidden)]
    pub planted: PlantedBug,
}

/// A deliberate bug. Tests enable it to prove that they can find it.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PlantedBug {
    /// No bug.
    #[default]
    None,
    /// Acknowledges without a sync.
    SkipFsync,
    /// Never syncs the vote state.
    SkipVoteFsync,
    /// Writes each checkpoint over the newest one.
    CheckpointInPlace,
    /// Fails at this durable step of a fork, as if the process were killed there. The first step is 1.
    DieInFork(u32),
}

/// The kind of data that is synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Synced {
    /// Entries of the log.
    Log,
    /// The high-water mark of the log.
    LogMark,
    /// The vote state.
    Vote,
    /// A checkpoint of the ledger.
    Checkpoint,
    /// The file that names the newest checkpoint.
    NewestCheckpoint,
    /// The fallback snapshot.
    Fallback,
}

/// A simulated disk under the store. It sets the duration of writes, sees each sync, and can make it fail.
pub trait Disk: Send + Sync + 'static {
    /// Returns how long a writer takes for its next command. Only writers that run as tasks use it.
    fn pace(&self) -> Duration;

    /// Called before `path` is synced. If `path` is a folder, the names in it are synced.
    ///
    /// # Errors
    /// The sync fails and does not take place.
    fn before_sync(&self, what: Synced, path: &Path) -> io::Result<()>;

    /// Called after `path` was synced.
    ///
    /// # Errors
    /// The sync took place, but is reported as failed.
    fn after_sync(&self, what: Synced, path: &Path) -> io::Result<()>;
}

/// Syncs files and stops the store when that fails. Shared by all parts of the store that write.
pub(crate) struct Syncer {
    /// The counters.
    pub(crate) counters: Arc<Counters>,
    /// How far the log is synced.
    pub(crate) flush_progress: FlushProgress,
    mode: SyncMode,
    disk: Option<Arc<dyn Disk>>,
    dir: PathBuf,
    failed: AtomicBool,
    is_full: AtomicBool,
    steps: AtomicU32,
    on_fatal: OnFatal,
    await_space: Option<AwaitSpace>,
}

impl Syncer {
    /// A syncer for the journal in `dir`. If the disk is full, it deletes the ballast there.
    pub(crate) fn new(
        mode: SyncMode,
        disk: Option<Arc<dyn Disk>>,
        dir: PathBuf,
        on_fatal: OnFatal,
        counters: Arc<Counters>,
    ) -> Self {
        let (failed, is_full) = (AtomicBool::new(false), AtomicBool::new(false));
        let (flush_progress, steps) = (FlushProgress::default(), AtomicU32::new(0));
        Self { counters, flush_progress, mode, disk, dir, failed, is_full, steps, on_fatal, await_space: None }
    }

    /// Makes writes wait for space instead of failing.
    pub(crate) fn with_await_space(self, await_space: Option<AwaitSpace>) -> Self {
        Self { await_space, ..self }
    }

    /// Waits until the disk has `bytes` free. Returns `false` if this store doesn't wait.
    pub(crate) fn await_space(&self, bytes: u64) -> bool {
        self.await_space.as_ref().is_some_and(|wait| wait(bytes))
    }

    /// Repeats a write of `bytes` while the disk is full. Never use it for a sync: after a failed one, the kernel may have
    /// dropped the data.
    pub(crate) fn write_when_there_is_space<T>(
        &self,
        bytes: u64,
        mut write: impl FnMut() -> io::Result<T>,
    ) -> io::Result<T> {
        loop {
            match write() {
                Err(error) if is_disk_full(&error) && self.await_space(bytes) => std::thread::sleep(FULL_DISK_PAUSE),
                written => return written,
            }
        }
    }

    /// Returns how long a writer takes for its next command. Only writers that run as tasks use it.
    pub(crate) fn pace(&self) -> Duration {
        self.disk.as_ref().map_or(self.mode.delay, |disk| disk.pace())
    }

    /// Sets whether this node refuses entries from a leader because its disk is full.
    pub(crate) fn set_full(&self, is_full: bool) {
        self.is_full.store(is_full, Ordering::Release);
    }

    /// Returns whether this node refuses entries from a leader because its disk is full.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Acquire)
    }

    /// Syncs the log file at `path` by calling `sync`. Also measures the time.
    pub(crate) fn sync_log(&self, path: &Path, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let began = tokio::time::Instant::now();
        self.sync(Synced::Log, path, sync)?;
        let took = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.counters.log_sync_us.fetch_add(took, Ordering::Relaxed);
        Ok(())
    }

    /// Syncs the names in a folder, so that new files in it survive a power cut.
    pub(crate) fn sync_dir(&self, what: Synced, dir: &Path) -> io::Result<()> {
        self.sync(what, dir, || sync_dir(dir))
    }

    /// Syncs `path` by calling `sync`, and counts it.
    pub(crate) fn sync(&self, what: Synced, path: &Path, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        if !self.mode.delay.is_zero() && self.disk.is_none() {
            std::thread::sleep(self.mode.delay);
        }
        let skips_vote = self.mode.planted == PlantedBug::SkipVoteFsync && what == Synced::Vote;
        self.disk.as_ref().map_or(Ok(()), |disk| disk.before_sync(what, path))?;
        if self.mode.planted == PlantedBug::SkipFsync || skips_vote {
            return Ok(());
        }
        sync()?;
        self.counter(what).fetch_add(1, Ordering::Relaxed);
        self.disk.as_ref().map_or(Ok(()), |disk| disk.after_sync(what, path))
    }

    fn counter(&self, what: Synced) -> &AtomicU64 {
        match what {
            Synced::Log => &self.counters.log_syncs,
            Synced::LogMark => &self.counters.mark_syncs,
            Synced::Vote => &self.counters.vote_syncs,
            Synced::Checkpoint | Synced::NewestCheckpoint | Synced::Fallback => &self.counters.ledger_syncs,
        }
    }

    /// Returns whether a test has switched this bug on.
    pub(crate) fn has_planted(&self, bug: PlantedBug) -> bool {
        self.mode.planted == bug
    }

    /// Starts or stops the count of durable steps, for [`PlantedBug::DieInFork`].
    pub(crate) fn count_fork_steps(&self, on: bool) {
        self.steps.store(u32::from(on), Ordering::Relaxed);
    }

    /// Marks the end of a durable step of a fork. A test can make the store fail here.
    pub(crate) fn fork_step(&self) -> io::Result<()> {
        if self.steps.load(Ordering::Relaxed) == 0 {
            return Ok(());
        }
        let step = self.steps.fetch_add(1, Ordering::Relaxed);
        if self.mode.planted == PlantedBug::DieInFork(step) {
            return Err(io::Error::other("a test requested this failure"));
        }
        Ok(())
    }

    /// Stops the store for good, and reports `reason`.
    pub(crate) fn fail(&self, reason: String) {
        if self.failed.swap(true, Ordering::SeqCst) {
            return;
        }
        self.flush_progress.fail();
        // The next open needs space. The ballast is created again once there is enough.
        if reason.contains("No space") || reason.contains("os error 28") {
            let _ = ballast::release(&self.dir);
        }
        tracing::error!(%reason, "the journal's store has failed; this node no longer acknowledges writes");
        (self.on_fatal)(reason);
    }

    /// Returns whether [`Syncer::fail`] was called.
    pub(crate) fn has_failed(&self) -> bool {
        self.failed.load(Ordering::SeqCst)
    }
}

/// Syncs the names in a folder, so that new files in it survive a power cut.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_write_to_a_full_disk_is_repeated() {
        let is_written = |first_error: io::ErrorKind, keeps_waiting: bool| {
            let syncer = Syncer::new(SyncMode::default(), None, PathBuf::new(), Arc::new(drop), Arc::default());
            let syncer = syncer.with_await_space(Some(Arc::new(move |_| keeps_waiting)));
            let mut error = Some(first_error);
            syncer.write_when_there_is_space(1, || error.take().map_or(Ok(()), |kind| Err(kind.into()))).is_ok()
        };

        assert!(is_written(io::ErrorKind::StorageFull, true));
        assert!(!is_written(io::ErrorKind::StorageFull, false));
        assert!(!is_written(io::ErrorKind::ReadOnlyFilesystem, true));
    }
}
