//! The store of a journal on disk: its log, its checkpoints, and some small files.
//!
//! ```text
//!   journal/wal/          the log                         journal/log.mark     the high-water mark of the log
//!   journal/checkpoints/  the databases (sled)            journal/checkpoint   the number of the newest database
//!   journal/vote          the vote state and the raft id  journal/format       the format of this folder
//!   journal/fallback      a checkpoint as a plain file    journal/ballast      reserved space for a full disk
//! ```
//!
//! A power cut may keep any part of the unsynced data, in any order. So data that was synced is never overwritten:
//! small values have two copies, the log is only appended to, and two databases take turns for the checkpoints. A new
//! store is created under another name and renamed when it is complete. A missing file is therefore always damage.

pub(crate) mod folder;
pub(crate) mod format;
mod recovery;
mod upgrade;
pub(crate) mod writers;

use crate::checkpoints::fallback::{FallbackDisk, FallbackWriter, HasSpace};
use crate::checkpoints::writer::{CheckpointWriter, CheckpointWriterHandle};
use crate::checkpoints::{CheckpointStore, StoreStatus, database};
use crate::disk::double_buffered_file::DoubleBufferedFile;
use crate::disk::syncer::{AwaitSpace, Disk, OnFatal, SyncMode, Synced, Syncer};
use crate::disk::{self, StoreError, ballast};
use crate::log::Log;
use crate::log::memory_index::{Append, MemoryIndex};
use crate::log::state::{HighWaterMark, VoteState};
use crate::log::writer::LogWriter;
use crate::store::format::StoredFormat;
use crate::store::recovery::{Recovered, isolate_sled};
use crate::store::writers::Writers;
use relais_protocol::ids::RaftId;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// The default for [`StoreOptions::kept_entries`].
const KEPT_ENTRIES: u64 = 5_000;
/// The default for [`StoreOptions::compact_from_bytes`].
const COMPACT_FROM_BYTES: u64 = 2 << 20;
/// How often to try again, every 50 ms, to open a store that is still locked.
const LOCK_TRIES: u32 = 100;

/// Options for [`open`].
#[derive(Clone)]
pub struct StoreOptions {
    /// The folder of the journal. Its parent must exist.
    pub dir: PathBuf,
    /// The raft id of the journal. A new journal is created with this id. A journal of another node is refused.
    pub id: RaftId,
    /// How to sync.
    pub sync: SyncMode,
    /// If sled hasn't opened a database after this time, that database counts as damaged.
    pub open_limit: Duration,
    /// Called once when a write or a sync fails.
    pub on_fatal: OnFatal,
    /// Called when the disk may be full. Without it, a write to a full disk fails.
    pub await_space: Option<AwaitSpace>,
    /// Asked before a fallback snapshot is written.
    pub has_space: HasSpace,
    /// The number of log entries to keep although a checkpoint includes them, for followers that are behind.
    pub kept_entries: u64,
    /// A database that has never held this many bytes keeps its free space.
    pub compact_from_bytes: u64,
    /// A simulated disk. The writers are then tasks of the runtime instead of threads, because a simulated clock does
    /// not wait for threads.
    pub disk: Option<Arc<dyn Disk>>,
    /// Notifications and counters, which survive a reset of the journal.
    pub(crate) status: Arc<StoreStatus>,
}

impl StoreOptions {
    /// Options with normal syncs and two minutes to open a database.
    pub fn new(dir: impl Into<PathBuf>, id: RaftId, on_fatal: OnFatal) -> Self {
        let (sync, open_limit) = (SyncMode::default(), Duration::from_secs(120));
        let (kept_entries, compact_from_bytes, disk, status) = (KEPT_ENTRIES, COMPACT_FROM_BYTES, None, Arc::default());
        Self {
            dir: dir.into(),
            id,
            sync,
            open_limit,
            on_fatal,
            await_space: None,
            has_space: Arc::new(|_| true),
            kept_entries,
            compact_from_bytes,
            disk,
            status,
        }
    }
}

/// The result of [`open`].
pub enum Opened {
    /// The store has everything that was acknowledged.
    Clean(Store),
    /// The data is not what was written. Move the folder away with [`put_aside`](crate::put_aside), and never vote
    /// under this id again.
    Damaged {
        /// The first problem that was found.
        reason: String,
        /// The raft id of the journal, if it can be read. It can be newer than the requested one. The next journal
        /// needs a number above both.
        found: Option<RaftId>,
    },
}

/// Why an undamaged store cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The operating system reported an error.
    #[error("cannot open the journal in {dir}: {error}")]
    Io {
        /// The folder of the journal.
        dir: PathBuf,
        /// The error.
        error: io::Error,
    },
    /// Another process uses the store.
    #[error("the journal in {dir} is in use by another process")]
    Locked {
        /// The folder of the journal.
        dir: PathBuf,
    },
    /// A newer version wrote the store. Nothing was changed.
    #[error(
        "the journal in {dir} uses format {found}, but this version only supports formats up to {known}; go back to the \
         newer version, or move the directory aside to start without this journal"
    )]
    TooNew {
        /// The folder of the journal.
        dir: PathBuf,
        /// The format of the folder.
        found: u32,
        /// The newest format that this version can read.
        known: u32,
    },
    /// The journal belongs to another node, or is older than the requested one.
    #[error("the journal in {dir} belongs to {found}, not to {wanted}")]
    Foreign {
        /// The folder of the journal.
        dir: PathBuf,
        /// The raft id of the journal.
        found: RaftId,
        /// The requested raft id.
        wanted: RaftId,
    },
}

/// An open store with running writers.
pub struct Store {
    pub(crate) id: RaftId,
    pub(crate) options: StoreOptions,
    last: Option<u64>,
    /// Why the newest checkpoint had to be replaced when the store was opened.
    pub(crate) checkpoint_damage: Option<String>,
    pub(crate) log: Log,
    pub(crate) checkpoints: Arc<CheckpointStore>,
    pub(crate) checkpoint_writer: CheckpointWriterHandle,
    pub(crate) syncer: Arc<Syncer>,
    pub(crate) writers: Writers,
}

impl Store {
    /// Returns the index of the last log entry at the time of opening.
    #[must_use]
    pub fn last_index(&self) -> Option<u64> {
        self.last
    }

    /// Returns the raft id of the journal. It can be newer than the requested one: after a fork or a reset, the process
    /// may have ended before the node had stored the new id.
    #[must_use]
    pub fn id(&self) -> RaftId {
        self.id
    }
}

/// Opens the store in `options.dir`, or creates it. Reads and verifies all data, on a separate thread.
///
/// # Errors
/// See [`OpenError`]. Damage is not an error, but a result.
pub async fn open(options: StoreOptions) -> Result<Opened, OpenError> {
    let (tx, rx) = oneshot::channel();
    let dir = options.dir.clone();
    let io_error = |error| OpenError::Io { dir: dir.clone(), error };
    let is_simulated = options.disk.is_some();
    let opening = move || {
        // Sled panics on some kinds of damage.
        let opened = catch_unwind(AssertUnwindSafe(|| open_with_retries(&options))).unwrap_or_else(|panic| {
            Ok(Opened::Damaged { reason: panic_text(panic.as_ref()), found: folder::read_raft_id(&options.dir) })
        });
        drop(tx.send(opened));
    };
    if is_simulated {
        // A simulated clock only stands still for blocking tasks of the runtime, not for other threads.
        drop(tokio::task::spawn_blocking(opening));
    } else {
        std::thread::Builder::new().name("journal-open".to_owned()).spawn(opening).map_err(io_error)?;
    }
    rx.await.unwrap_or_else(|_| Err(io_error(io::Error::other("the thread that was opening it exited"))))
}

fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message");
    format!("the database panicked: {text}")
}

/// Checks that no newer version wrote the journal in `dir`. Changes nothing.
///
/// # Errors
/// Returns [`OpenError::TooNew`], or an I/O error.
pub fn check_format(dir: &Path) -> Result<(), OpenError> {
    let dir = dir.to_path_buf();
    match format::read(&dir) {
        Ok(StoredFormat::Newer(found)) => Err(OpenError::TooNew { dir, found, known: format::FORMAT }),
        Ok(StoredFormat::Current | StoredFormat::Older | StoredFormat::Missing | StoredFormat::Damaged) => Ok(()),
        Err(error) => Err(OpenError::Io { dir, error }),
    }
}

fn open_with_retries(options: &StoreOptions) -> Result<Opened, OpenError> {
    let dir = options.dir.clone();
    check_format(&dir)?;
    let (mut tries, mut released) = (0, false);
    loop {
        let error = match open_once(options) {
            Ok(store) => {
                // If the ballast was just deleted, there is no room for it. It is created again later.
                if let Err(error) = if released { Ok(()) } else { ballast::keep(&dir) } {
                    tracing::warn!(%error, "not enough disk space for the journal's ballast file");
                }
                return Ok(Opened::Clean(store));
            }
            Err(OpenOnceError::Foreign(found)) => return Err(OpenError::Foreign { dir, found, wanted: options.id }),
            Err(OpenOnceError::Store(StoreError::Io(error))) => error,
            Err(OpenOnceError::Store(e)) => {
                return Ok(Opened::Damaged { reason: e.to_string(), found: folder::read_raft_id(&options.dir) });
            }
        };
        tries += 1;
        let is_locked = error.to_string().contains("acquire lock");
        let is_full = error.kind() == io::ErrorKind::StorageFull;
        if is_locked && tries < LOCK_TRIES {
            std::thread::sleep(Duration::from_millis(50));
        } else if is_locked {
            return Err(OpenError::Locked { dir });
        } else if is_full && ballast::release(&dir) {
            released = true;
            tracing::warn!("the disk is full; deleted the ballast file to make room for opening the journal");
        } else if disk::is_environment(&error) {
            return Err(OpenError::Io { dir, error });
        } else {
            return Ok(Opened::Damaged { reason: error.to_string(), found: folder::read_raft_id(&options.dir) });
        }
    }
}

enum OpenOnceError {
    Store(StoreError),
    Foreign(RaftId),
}

impl<E: Into<StoreError>> From<E> for OpenOnceError {
    fn from(error: E) -> Self {
        Self::Store(error.into())
    }
}

/// Returns whether a journal belongs to the wanted one's node. Its number may be higher: after a fork or a reset, the
/// process may have ended before the node had stored the new number.
fn is_own(found: RaftId, wanted: RaftId) -> bool {
    found.node() == wanted.node() && found.journal() >= wanted.journal()
}

fn open_once(options: &StoreOptions) -> Result<Store, OpenOnceError> {
    let dir = &options.dir;
    folder::replace(dir)?;
    if !dir.exists() {
        folder::create(dir, options.id)?;
    }
    let counters = options.status.counters.clone();
    let disk = options.disk.clone();
    let syncer = Syncer::new(options.sync, disk, dir.clone(), options.on_fatal.clone(), counters);
    let syncer = Arc::new(syncer.with_await_space(options.await_space.clone()));
    match format::read(dir)? {
        // Only the format file is missing.
        StoredFormat::Missing if !upgrade::is_due(dir) => format::write(dir)?,
        StoredFormat::Missing | StoredFormat::Older => {
            let (old_dir, syncer) = (dir.clone(), syncer.clone());
            isolate_sled(options.open_limit, move || upgrade::prepare(&old_dir, &syncer))?;
            format::write(dir)?;
        }
        StoredFormat::Damaged => {
            return Err(OpenOnceError::Store(StoreError::Damaged("the file `format` is damaged".to_owned())));
        }
        StoredFormat::Current | StoredFormat::Newer(_) => {}
    }
    upgrade::finish(dir)?;
    let (vote_file, bytes) = DoubleBufferedFile::open(&dir.join("vote"))?;
    // The process before may have been killed between the write and the sync. Sync before anyone relies on the value.
    syncer.sync(Synced::Vote, vote_file.path(), || vote_file.sync())?;
    let vote_state = VoteState::decode(&bytes)?;
    let id = RaftId(vote_state.raft_id);
    if !is_own(id, options.id) {
        return Err(OpenOnceError::Foreign(id));
    }
    let (mark_file, bytes) = DoubleBufferedFile::open(&dir.join("log.mark"))?;
    syncer.sync(Synced::LogMark, mark_file.path(), || mark_file.sync())?;
    let acknowledged: HighWaterMark = disk::decode("the high-water mark", Some(&bytes))?;
    let (recovered, newest) = recovery::recover(dir, &syncer, acknowledged, options.open_limit)?;
    let fallback_disk = FallbackDisk {
        dir: dir.clone(),
        retired: recovered.wal.retired(),
        syncer: syncer.clone(),
        has_space: options.has_space.clone(),
    };
    let fallback = FallbackWriter::new(fallback_disk, recovered.usable_fallback(dir), options.disk.is_none())?;
    let Recovered { database, meta, origin, wal, mut memory, damage } = recovered;

    let checkpoints = Arc::new(CheckpointStore::new(database, syncer.clone(), meta, options.status.clone()));
    let frames = wal.frames();
    let mut log_writer = LogWriter {
        wal,
        syncer: syncer.clone(),
        written: memory.written.clone(),
        checkpoints: checkpoints.clone(),
        mark_file,
        vote_file,
        vote_state,
        next_index: memory.next_index(),
        is_mark_unsynced: false,
    };
    finish_fork(&mut log_writer, &mut memory)?;
    let checkpoint_writer = CheckpointWriter::new(
        checkpoints.clone(),
        dir.join(database::FOLDER),
        newest,
        origin,
        fallback,
        options.compact_from_bytes,
    );
    let (log_handle, checkpoint_writer, writers) =
        Writers::start(log_writer, checkpoint_writer, options.disk.is_some())?;
    let last = memory.last().map(|last| last.index);
    let log = Log::new(frames, syncer.clone(), log_handle, memory, vote_state);
    let options = options.clone();
    Ok(Store { id, last, checkpoint_damage: damage, options, log, checkpoints, checkpoint_writer, syncer, writers })
}

/// Writes the first entry of the last fork if it is missing.
fn finish_fork(log_writer: &mut LogWriter, memory: &mut MemoryIndex) -> Result<(), StoreError> {
    let Some(mark) = log_writer.vote_state.fork else { return Ok(()) };
    if !memory.is_fork_missing(&mark).map_err(StoreError::Damaged)? {
        return Ok(());
    }
    // The vote state may have been written to only one of its two copies.
    log_writer.save_vote_state(log_writer.vote_state)?;
    log_writer.append(Append::new(vec![mark.entry()], memory))
}
