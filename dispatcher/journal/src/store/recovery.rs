//! Finds a checkpoint to start from, and opens the log that continues it.
//!
//! The newest database is tried first, then the older ones, and finally the [fallback snapshot](FallbackFile). Each must be
//! intact, and together with the log must reach at least as far as the newest checkpoint did.

use crate::checkpoints::database::{self, Database, NewestCheckpoint};
use crate::checkpoints::fallback::UsableSnapshot;
use crate::checkpoints::fallback::file::FallbackFile;
use crate::checkpoints::meta::CheckpointMeta;
use crate::disk::double_buffered_file::DoubleBufferedFile;
use crate::disk::syncer::{Synced, Syncer};
use crate::disk::{self, StoreError, retired_log};
use crate::log::memory_index::MemoryIndex;
use crate::log::state::HighWaterMark;
use crate::log::wal::{self, Wal};
use relais_protocol::codec;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// A verified checkpoint, and the log after it.
pub(super) struct Recovered {
    pub(super) database: Database,
    pub(super) meta: CheckpointMeta,
    /// The database that `database` was copied from, unless it was rebuilt from the fallback snapshot.
    pub(super) origin: Option<u64>,
    pub(super) wal: Wal,
    pub(super) memory: MemoryIndex,
    /// Why the newest database couldn't be used.
    pub(super) damage: Option<String>,
}

impl Recovered {
    /// Returns the fallback snapshot in `dir`, if the log leads from there to the checkpoint. That isn't the case after a
    /// restore, or after a release without fallback snapshots has purged the log.
    pub(super) fn usable_fallback(&self, dir: &Path) -> Option<UsableSnapshot> {
        let file = FallbackFile::open(dir)
            .inspect_err(|error| tracing::warn!(%error, "the fallback snapshot is unreadable; writing a new one"))
            .ok()?;
        let snapshot = UsableSnapshot { next_index: file.meta.next_index(), bytes: file.bytes };
        let checkpoint = self.meta.next_index();
        (snapshot.next_index <= checkpoint && self.wal.has_all(snapshot.next_index..checkpoint)).then_some(snapshot)
    }
}

/// Recovers the journal in `dir`, and deletes the databases that it doesn't need. Also returns the file that names the
/// newest database. Sled gets `limit` for each database.
pub(super) fn recover(
    dir: &Path,
    syncer: &Arc<Syncer>,
    acknowledged: HighWaterMark,
    limit: Duration,
) -> Result<(Recovered, DoubleBufferedFile), StoreError> {
    let (mut newest_file, bytes) = DoubleBufferedFile::open(&dir.join(database::NEWEST_FILE))?;
    let newest: NewestCheckpoint = disk::decode("the newest checkpoint's number", Some(&bytes))?;
    // The name must be on disk before any other database is removed.
    syncer.sync(Synced::NewestCheckpoint, newest_file.path(), || newest_file.sync())?;

    let folder = dir.join(database::FOLDER);
    fs::create_dir_all(&folder)?;
    // The previous process may have been killed before it synced the name of a new fallback snapshot.
    syncer.sync_dir(Synced::Fallback, dir)?;
    let mut older = database::numbers(&folder)?;
    let last_number = older.iter().copied().fold(newest.number, u64::max);
    older.retain(|number| *number != newest.number);

    let mut recovery = Recovery { dir, folder, syncer, acknowledged, limit, newest, older, last_number };
    let recovered = recovery.run()?;

    // A crash can leave the fallback snapshot ahead of the named database. Once the node has started from it, the node must
    // never go back, even if the named database becomes readable again.
    if recovered.meta.next_index() > newest.next_index {
        let raised = NewestCheckpoint { next_index: recovered.meta.next_index(), ..newest };
        newest_file.write(&codec::encode(codec::FORMAT, &raised))?;
        syncer.sync(Synced::NewestCheckpoint, newest_file.path(), || newest_file.sync())?;
    }
    for number in database::numbers(&recovery.folder)? {
        if number != recovered.database.number && Some(number) != recovered.origin {
            database::remove(&recovery.folder, number)?;
        }
    }
    Ok((recovered, newest_file))
}

struct Recovery<'a> {
    dir: &'a Path,
    /// The directory of the databases.
    folder: PathBuf,
    syncer: &'a Arc<Syncer>,
    acknowledged: HighWaterMark,
    limit: Duration,
    newest: NewestCheckpoint,
    /// The other databases, in ascending order.
    older: Vec<u64>,
    last_number: u64,
}

impl Recovery<'_> {
    fn run(&mut self) -> Result<Recovered, StoreError> {
        let damage = match self.copy_newest() {
            // If the log doesn't even continue the newest checkpoint, no older one can help.
            Ok((database, meta)) => return self.open_log(database, meta, Some(self.newest.number)),
            Err(error) => error.into_damage()?,
        };
        tracing::warn!(checkpoint = self.newest.number, reason = damage, "the newest checkpoint is damaged");

        while let Some(origin) = self.older.pop() {
            match self.open_older(origin) {
                Ok(recovered) => {
                    tracing::warn!(checkpoint = origin, "continuing from an earlier checkpoint; nothing was lost");
                    return Ok(Recovered { damage: Some(damage), ..recovered });
                }
                Err(error) => {
                    let reason = error.into_damage()?;
                    tracing::warn!(checkpoint = origin, reason, "an earlier checkpoint can't be used either");
                }
            }
        }

        let rebuilt = FallbackFile::open(self.dir).and_then(|snapshot| self.rebuild(snapshot));
        // A young log still reaches back to the first entry, so it can do without a damaged snapshot.
        match rebuilt.or_else(|error| self.rebuild(FallbackFile::empty()).map_err(|_| error)) {
            Ok(recovered) => {
                let replay_from = recovered.meta.next_index();
                tracing::warn!(
                    replay_from,
                    "rebuilt the databases; nothing was lost, but replaying the log can take a while"
                );
                Ok(Recovered { damage: Some(damage), ..recovered })
            }
            Err(error) => {
                let reason = error.into_damage()?;
                Err(StoreError::Damaged(format!("{damage}, and the fallback snapshot can't replace it: {reason}")))
            }
        }
    }

    fn copy_newest(&mut self) -> Result<(Database, CheckpointMeta), StoreError> {
        let (database, meta) = match self.copy(self.newest.number) {
            Err(StoreError::Io(error)) if error.kind() == io::ErrorKind::StorageFull => {
                for number in self.older.drain(..) {
                    database::remove(&self.folder, number)?;
                }
                self.copy(self.newest.number)?
            }
            copied => copied?,
        };
        self.check_reaches_newest(meta.next_index())?;
        Ok((database, meta))
    }

    fn open_older(&mut self, origin: u64) -> Result<Recovered, StoreError> {
        let (database, meta) = self.copy(origin)?;
        let recovered = self.open_log(database, meta, Some(origin))?;
        // Nobody relies on such a database, and the fallback snapshot may not cover it yet.
        if recovered.meta.next_index() > self.newest.next_index.max(recovered.memory.next_index()) {
            return Err(StoreError::damaged("it holds a peer's snapshot that was never installed"));
        }
        Ok(recovered)
    }

    /// Opens a copy of a database, and verifies its rows.
    fn copy(&mut self, origin: u64) -> Result<(Database, CheckpointMeta), StoreError> {
        self.with_new_database(|recovery, number| {
            let folder = recovery.folder.clone();
            isolate_sled(recovery.limit, move || {
                let database = Database::copy(&folder, origin, number)?;
                let meta = database::verify_rows(&database.kv)?;
                Ok((database, meta))
            })
        })
    }

    /// Creates a database from the fallback snapshot. It is used as it is, without asking sled to recover it.
    fn rebuild(&mut self, snapshot: FallbackFile) -> Result<Recovered, StoreError> {
        retired_log::revive(&self.dir.join(wal::FOLDER))?;
        self.with_new_database(|recovery, number| {
            let database = Database::open(&recovery.folder, number)?;
            let meta = snapshot.import_into(&database)?;
            database.sync_new(recovery.syncer)?;
            recovery.open_log(database, meta, None)
        })
    }

    /// Calls `create` with an unused number, and deletes that database if it fails. Numbers aren't reused, because sled
    /// may still be hanging in an earlier attempt.
    fn with_new_database<T>(
        &mut self,
        create: impl FnOnce(&Self, u64) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.last_number += 1;
        let created = create(self, self.last_number);
        if created.is_err() {
            database::remove(&self.folder, self.last_number)?;
        }
        created
    }

    fn open_log(&self, database: Database, meta: CheckpointMeta, origin: Option<u64>) -> Result<Recovered, StoreError> {
        let (wal, log) = Wal::open(&self.dir.join(wal::FOLDER), self.syncer.clone(), meta.next_index())?;
        let memory = log.verify(self.acknowledged, &meta)?;
        // The high-water mark doesn't cover entries that arrived in a peer's snapshot.
        self.check_reaches_newest(memory.next_index().max(meta.next_index()))?;
        Ok(Recovered { database, meta, origin, wal, memory, damage: None })
    }

    fn check_reaches_newest(&self, next_index: u64) -> Result<(), StoreError> {
        let expected = self.newest.next_index;
        if next_index >= expected {
            return Ok(());
        }
        Err(StoreError::Damaged(format!(
            "it ends before entry {next_index}, but should contain every entry before {expected}"
        )))
    }
}

/// Runs `work` on its own thread, because sled can panic or hang on damaged files. A thread that hangs is abandoned.
pub(super) fn isolate_sled<T: Send + 'static>(
    limit: Duration,
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    let (sender, result) = mpsc::channel();
    let spawned = std::thread::Builder::new().name("journal-open".to_owned()).spawn(move || drop(sender.send(work())));
    // Running out of threads says nothing about the data, so it must not count as damage.
    spawned.map_err(|error| io::Error::new(io::ErrorKind::OutOfMemory, error))?;
    match result.recv_timeout(limit) {
        Ok(result) => result,
        Err(RecvTimeoutError::Disconnected) => Err(StoreError::damaged("sled panicked while opening the database")),
        Err(RecvTimeoutError::Timeout) => {
            Err(StoreError::Damaged(format!("the database could not be opened within {} s", limit.as_secs())))
        }
    }
}
