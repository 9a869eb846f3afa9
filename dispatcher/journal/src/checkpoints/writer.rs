//! Writes the checkpoints. A single thread does this, one command after the other.
//!
//! A checkpoint goes to the database that is not the newest. That first gets the blocks of the last checkpoint, so both are
//! equal key by key, and no row is packed twice. Then it gets the new changes, is synced, and becomes the newest again by
//! one small write. A snapshot from a peer is written to a new database. So is a ledger that has become small: sled never
//! returns disk space.

use crate::checkpoints::blocks::{BlockCache, WriteBatch};
use crate::checkpoints::database::{Database, KEY_BYTES_MAX, NewestCheckpoint};
use crate::checkpoints::fallback::FallbackWriter;
use crate::checkpoints::meta::CheckpointMeta;
use crate::checkpoints::{CheckpointStore, database};
use crate::disk::StoreError;
use crate::disk::double_buffered_file::DoubleBufferedFile;
use crate::disk::syncer::{PlantedBug, Synced, Syncer};
use crate::types::{LogId, Membership};
use relais_core::rows::Changes;
use relais_protocol::codec;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// The maximum number of queued commands. Further senders wait.
const QUEUED_COMMANDS: usize = 1;
/// The interval at which a checkpoint that waits for a backup checks again.
const BACKUP_PAUSE: Duration = Duration::from_millis(1);
/// A database is replaced by a compact copy once its values have shrunk by this factor.
const SHRINK_FACTOR: u64 = 4;
/// The most bytes of such a copy. The next checkpoint waits for it, and the ledger waits for that one.
const COMPACT_BYTES_MAX: u64 = 32 << 20;
/// The disk space that sled may need besides the rows: it allocates whole segments.
const SLED_OVERHEAD_BYTES: u64 = 1 << 20;

/// The content of a new checkpoint.
pub(crate) struct CheckpointDraft {
    /// The rows that changed since the checkpoint before.
    pub(crate) changes: Arc<Changes>,
    /// The last entry that is included.
    pub(crate) applied: Option<LogId>,
    /// The members at that entry.
    pub(crate) membership: Membership,
    /// Whether the replicas compare the hash of this checkpoint.
    pub(crate) is_compared: bool,
}

/// A command for the writer. If the store has failed, the channel for the answer is dropped.
pub(crate) enum CheckpointCommand {
    /// Writes a checkpoint.
    Checkpoint(CheckpointDraft, oneshot::Sender<CheckpointMeta>),
    /// Starts to receive a snapshot. The answer is its number, or `None` while another snapshot waits to be installed.
    BeginSnapshot(oneshot::Sender<Option<u64>>),
    /// Stores rows of the snapshot with this number. The answer is `false` if a newer snapshot was started or if the
    /// rows are malformed.
    SnapshotRows(u64, bytes::Bytes, oneshot::Sender<bool>),
    /// Checks the number of rows and the hash of the snapshot with this number. If they are right, the snapshot is kept
    /// until [`CheckpointCommand::ReleaseSnapshot`].
    VerifySnapshot(u64, (u64, u128), oneshot::Sender<bool>),
    /// Replaces the ledger by the snapshot with this number. The answer is `false` if there is no such snapshot.
    InstallSnapshot(u64, Option<LogId>, Membership, oneshot::Sender<bool>),
    /// The snapshot with this number was installed or is not needed.
    ReleaseSnapshot(u64, oneshot::Sender<()>),
    /// Ends the writer.
    Close,
}

/// Sends commands to the writer.
#[derive(Clone)]
pub(crate) struct CheckpointWriterHandle {
    commands: mpsc::Sender<CheckpointCommand>,
}

impl CheckpointWriterHandle {
    /// Sends a command and waits for the answer. Returns `None` if the writer has ended.
    pub(crate) async fn call<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> CheckpointCommand) -> Option<T> {
        self.send(command).await?.await.ok()
    }

    /// Ends the writer after all queued commands.
    pub(crate) async fn close(&self) {
        let _ = self.commands.send(CheckpointCommand::Close).await;
    }

    /// Sends a command. Returns the receiver for the answer, or `None` if the writer has ended.
    pub(crate) async fn send<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> CheckpointCommand,
    ) -> Option<oneshot::Receiver<T>> {
        Some(self.clone().reserve().await?.send(command))
    }

    /// Waits until the queue has room. Returns `None` if the writer has ended.
    pub(crate) async fn reserve(self) -> Option<Permit> {
        self.commands.reserve_owned().await.ok().map(Permit)
    }
}

/// A reserved place in the queue.
pub(crate) struct Permit(mpsc::OwnedPermit<CheckpointCommand>);

impl Permit {
    /// Sends the command.
    pub(crate) fn send<T>(self, command: impl FnOnce(oneshot::Sender<T>) -> CheckpointCommand) -> oneshot::Receiver<T> {
        let (tx, rx) = oneshot::channel();
        self.0.send(command(tx));
        rx
    }
}

/// Starts the writer as a thread. It ends on [`CheckpointCommand::Close`], or when all handles are dropped.
pub(crate) fn spawn(mut writer: CheckpointWriter) -> std::io::Result<(CheckpointWriterHandle, JoinHandle<()>)> {
    let (commands, mut queue) = mpsc::channel(QUEUED_COMMANDS);
    let thread = std::thread::Builder::new().name("ledger".to_owned()).spawn(move || {
        let syncer = writer.checkpoints.syncer.clone();
        let run = || {
            writer.fallback.rewrite_if_due(&writer.checkpoints);
            while let Some(command) = queue.blocking_recv() {
                if matches!(command, CheckpointCommand::Close) {
                    return;
                }
                writer.handle(command);
            }
        };
        if catch_unwind(AssertUnwindSafe(run)).is_err() {
            syncer.fail("cannot write a checkpoint: the database panicked".to_owned());
        }
    })?;
    Ok((CheckpointWriterHandle { commands }, thread))
}

/// Starts the writer as a task of the current runtime, for simulations.
pub(crate) fn spawn_task(mut writer: CheckpointWriter) -> (CheckpointWriterHandle, tokio::task::JoinHandle<()>) {
    let (commands, mut queue) = mpsc::channel(QUEUED_COMMANDS);
    let task = tokio::spawn(async move {
        writer.fallback.rewrite_if_due(&writer.checkpoints);
        while let Some(command) = queue.recv().await {
            if matches!(command, CheckpointCommand::Close) {
                return;
            }
            tokio::time::sleep(writer.checkpoints.syncer.pace()).await;
            writer.handle(command);
        }
    });
    (CheckpointWriterHandle { commands }, task)
}

/// A snapshot that is being received.
#[derive(Default)]
struct IncomingSnapshot {
    number: u64,
    database: Option<Database>,
    meta: CheckpointMeta,
    is_verified: bool,
}

/// The database for the next checkpoint.
enum Spare {
    /// There is none. It will be copied from the newest one.
    Missing,
    /// The newest database at the time when the node started. It is closed. The node works on a copy of it, and it must
    /// not be written to before that copy is synced.
    Origin(u64),
    /// An open database that lacks the changes of the last checkpoint, with the batches that wrote them.
    Outdated(Arc<Database>, Arc<Changes>, Vec<WriteBatch>),
}

/// Writes the checkpoints.
pub(crate) struct CheckpointWriter {
    checkpoints: Arc<CheckpointStore>,
    folder: PathBuf,
    newest: DoubleBufferedFile,
    /// The number of the next new database.
    next_number: u64,
    spare: Spare,
    incoming: IncomingSnapshot,
    fallback: FallbackWriter,
    /// See [`StoreOptions::compact_from_bytes`](crate::StoreOptions::compact_from_bytes).
    compact_from_bytes: u64,
}

impl CheckpointWriter {
    /// A writer for the databases in `folder`. The open database is a copy of the database `origin`, unless it was
    /// rebuilt from the fallback snapshot.
    pub(crate) fn new(
        checkpoints: Arc<CheckpointStore>,
        folder: PathBuf,
        newest: DoubleBufferedFile,
        origin: Option<u64>,
        fallback: FallbackWriter,
        compact_from_bytes: u64,
    ) -> Self {
        let next_number = checkpoints.lock().database.number + 1;
        Self {
            checkpoints,
            folder,
            newest,
            next_number,
            spare: origin.map_or(Spare::Missing, Spare::Origin),
            incoming: IncomingSnapshot::default(),
            fallback,
            compact_from_bytes,
        }
    }

    fn handle(&mut self, command: CheckpointCommand) {
        let syncer = self.checkpoints.syncer.clone();
        if !syncer.has_failed()
            && let Err(e) = self.execute(command)
        {
            syncer.fail(format!("cannot write a checkpoint: {e}"));
        }
    }

    fn execute(&mut self, command: CheckpointCommand) -> Result<(), StoreError> {
        // The receiver of the answer may be gone. The command is executed anyway.
        match command {
            CheckpointCommand::Checkpoint(draft, answer) => drop(answer.send(self.checkpoint(draft)?)),
            CheckpointCommand::BeginSnapshot(answer) => drop(answer.send(self.begin_snapshot()?)),
            CheckpointCommand::SnapshotRows(number, rows, answer) => {
                let is_taken = self.add_snapshot_rows(number, &rows)?;
                let _ = answer.send(is_taken);
            }
            CheckpointCommand::VerifySnapshot(number, expected, answer) => {
                let meta = &self.incoming.meta;
                let is_right = self.is_incoming(number) && (meta.rows, meta.hash) == expected;
                self.incoming.is_verified |= is_right;
                let _ = answer.send(is_right);
            }
            CheckpointCommand::InstallSnapshot(number, applied, membership, answer) => {
                let incoming = if self.is_incoming(number) { self.incoming.database.take() } else { None };
                let is_there = incoming.is_some();
                if let Some(database) = incoming {
                    self.install_snapshot(database, applied, membership)?;
                }
                let _ = answer.send(is_there);
            }
            CheckpointCommand::ReleaseSnapshot(number, answer) => {
                self.incoming.is_verified &= self.incoming.number != number;
                let _ = answer.send(());
            }
            CheckpointCommand::Close => {}
        }
        Ok(())
    }

    fn is_incoming(&self, number: u64) -> bool {
        self.incoming.database.is_some() && self.incoming.number == number
    }

    fn syncer(&self) -> &Syncer {
        &self.checkpoints.syncer
    }

    fn new_number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number - 1
    }

    /// Makes a synced database the newest.
    fn set_newest(&mut self, number: u64, meta: &CheckpointMeta) -> Result<(), StoreError> {
        self.newest
            .write(&codec::encode(codec::FORMAT, &NewestCheckpoint { number, next_index: meta.next_index() }))?;
        self.checkpoints.syncer.sync(Synced::NewestCheckpoint, self.newest.path(), || self.newest.sync())?;
        Ok(())
    }

    /// Returns the database for the next checkpoint, equal to the newest one, and its description.
    fn take_spare(&mut self) -> Result<(Arc<Database>, CheckpointMeta), StoreError> {
        let (present, meta) = {
            let state = self.checkpoints.lock();
            (state.database.clone(), state.meta.clone())
        };
        let database = match std::mem::replace(&mut self.spare, Spare::Missing) {
            Spare::Outdated(..) if self.syncer().has_planted(PlantedBug::CheckpointInPlace) => {
                return Ok((present, meta));
            }
            Spare::Outdated(database, ..) if self.is_mostly_free(&database, &present) => {
                database.discard(&self.folder)?;
                let number = self.new_number();
                let copy = present.compact_copy(&self.folder, number)?;
                copy.sync_new(self.syncer())?;
                self.syncer().counters.compactions.fetch_add(1, Ordering::Relaxed);
                return Ok((Arc::new(copy), meta));
            }
            Spare::Outdated(database, changes, batches) => {
                apply_batches(&database, &meta, &changes, &batches)?;
                return Ok((database, meta));
            }
            Spare::Origin(number) => {
                present.sync_new(self.syncer())?;
                self.set_newest(present.number, &meta)?;
                let origin = Database::open(&self.folder, number)?;
                if database::read_meta(&origin.kv)? != meta {
                    return Err(StoreError::damaged("the database differs from the copy that was verified"));
                }
                origin.sync_new(self.syncer())?;
                origin
            }
            Spare::Missing => {
                let number = self.new_number();
                // Copying the files of an open database would rely on sled's recovery without checking the result.
                let copy = present.compact_copy(&self.folder, number)?;
                copy.sync_new(self.syncer())?;
                copy
            }
        };
        database.kv.set_bytes(present.kv.bytes().0)?;
        Ok((Arc::new(database), meta))
    }

    /// Returns whether to replace `spare` by a compact copy of `present`. Snapshots and backups may still read it.
    fn is_mostly_free(&self, spare: &Database, present: &Database) -> bool {
        let ((bytes, _), (_, peak)) = (present.kv.bytes(), spare.kv.bytes());
        let is_read = spare.lock_readers().iter().any(|reader| reader.strong_count() > 0);
        peak >= self.compact_from_bytes && bytes <= (peak / SHRINK_FACTOR).min(COMPACT_BYTES_MAX) && !is_read
    }

    fn checkpoint(&mut self, draft: CheckpointDraft) -> Result<CheckpointMeta, StoreError> {
        if let Some((key, _)) = draft.changes.iter().find(|(key, _)| key.len() > KEY_BYTES_MAX) {
            return Err(StoreError::Damaged(format!("a key of {} bytes is too long", key.len())));
        }
        // Sled can't repeat a failed write, so wait for the space first. The spare database also gets the previous changes.
        let bytes: usize = draft.changes.iter().map(|(key, value)| key.len() + value.map_or(0, <[u8]>::len)).sum();
        self.syncer().await_space(2 * bytes as u64 + SLED_OVERHEAD_BYTES);

        let (database, mut meta) = self.take_spare()?;
        meta.applied = draft.applied;
        meta.membership = draft.membership;
        let batches = meta.space().write_batches(&database.kv, draft.changes.iter(), &mut meta)?;
        apply_batches(&database, &meta, &draft.changes, &batches)?;
        database.write_meta(&meta)?;
        database.sync(self.syncer())?;
        self.set_newest(database.number, &meta)?;
        let database = {
            let mut state = self.checkpoints.lock();
            state.overlays.retain(|overlay| !Arc::ptr_eq(overlay, &draft.changes));
            state.block_cache.clear();
            state.before_next = state.meta.next_index();
            state.meta = meta.clone();
            std::mem::replace(&mut state.database, database)
        };
        self.spare = Spare::Outdated(database, draft.changes, batches);
        self.syncer().counters.checkpoints.fetch_add(1, Ordering::Relaxed);
        self.checkpoints.publish(&meta, draft.is_compared);
        self.fallback.rewrite_if_due(&self.checkpoints);
        Ok(meta)
    }

    fn begin_snapshot(&mut self) -> Result<Option<u64>, StoreError> {
        if self.incoming.is_verified {
            return Ok(None);
        }
        if let Some(database) = self.incoming.database.take() {
            database.discard(&self.folder)?;
        }
        let new = self.new_number();
        let database = Database::open(&self.folder, new)?;
        let number = self.incoming.number + 1;
        self.incoming = IncomingSnapshot { number, database: Some(database), ..IncomingSnapshot::default() };
        Ok(Some(number))
    }

    fn add_snapshot_rows(&mut self, number: u64, packed: &[u8]) -> Result<bool, StoreError> {
        let Some(database) = self.incoming.database.as_ref().filter(|_| self.incoming.number == number) else {
            return Ok(false);
        };
        Ok(!self.incoming.is_verified && database.add_snapshot_rows(packed, &mut self.incoming.meta)?)
    }

    /// Replaces the ledger by a snapshot, and deletes the older databases.
    fn install_snapshot(
        &mut self,
        database: Database,
        applied: Option<LogId>,
        membership: Membership,
    ) -> Result<(), StoreError> {
        let meta = CheckpointMeta { applied, membership, ..std::mem::take(&mut self.incoming.meta) };
        self.incoming.is_verified = false;
        let database = Arc::new(database);
        database.write_meta(&meta)?;
        database.sync_new(self.syncer())?;
        self.fallback.rewrite_now(database.clone(), meta.clone());
        if self.syncer().has_failed() {
            return Err(StoreError::Closed);
        }
        self.set_newest(database.number, &meta)?;
        let before = {
            let mut state = self.checkpoints.lock();
            state.overlays.clear();
            state.block_cache.clear();
            state.before_next = meta.next_index();
            state.meta = meta.clone();
            std::mem::replace(&mut state.database, database)
        };
        before.discard(&self.folder)?;
        match std::mem::replace(&mut self.spare, Spare::Missing) {
            Spare::Outdated(spare, ..) => spare.discard(&self.folder)?,
            Spare::Origin(number) => database::remove(&self.folder, number)?,
            Spare::Missing => {}
        }
        self.checkpoints.publish(&meta, false);
        Ok(())
    }
}

impl Drop for CheckpointWriter {
    fn drop(&mut self) {
        if let Spare::Outdated(database, ..) = &self.spare {
            database.kv.close();
        }
    }
}

/// Writes the batches that were made for `changes`.
fn apply_batches(
    database: &Database,
    meta: &CheckpointMeta,
    changes: &Changes,
    batches: &[WriteBatch],
) -> Result<(), StoreError> {
    let mut keys = changes.iter().map(|(key, _)| key);
    batches
        .iter()
        .try_for_each(|batch| apply_batch(database, meta, &keys.by_ref().take(batch.rows).collect::<Vec<_>>(), batch))
}

/// Waits while a backup keeps too many old rows in memory. It passes them at the speed of a local disk.
fn wait_for_backups(database: &Database) {
    let is_behind = || database.lock_readers().iter().filter_map(Weak::upgrade).any(|reader| reader.is_behind());
    while is_behind() {
        std::thread::sleep(BACKUP_PAUSE);
    }
}

/// Writes a batch. Before that, hands the old rows to all readers that still need them.
fn apply_batch(
    database: &Database,
    meta: &CheckpointMeta,
    keys: &[&[u8]],
    batch: &WriteBatch,
) -> Result<(), StoreError> {
    wait_for_backups(database);
    let readers_lock = database.lock_readers();
    let readers: Vec<_> = readers_lock.iter().filter_map(Weak::upgrade).collect();
    let mut blocks = BlockCache::default();
    for key in keys.iter().filter(|_| !readers.is_empty()) {
        let old = if batch.is_append { None } else { meta.space().read_row_cached(&mut blocks, &database.kv, key)? };
        readers.iter().for_each(|reader| reader.preserve(key, old.as_deref()));
    }
    for (key, value) in &batch.changes {
        database.kv.write(key, value.as_deref())?;
    }
    Ok(())
}
