//! The databases of the checkpoints. Two databases take turns, so that no write touches the newest checkpoint.
//!
//! ```text
//!   checkpoint          the number of the newest database, in two copies
//!   checkpoints/7/      sled: rows, and the meta with their count and hash
//!   checkpoints/8/      receives the next checkpoint
//! ```
//!
//! After a power cut, some unsynced writes are on disk and others are not. A sled database does not survive this: sled
//! reuses parts of its file before the data that replaces them is synced, and it writes even while it is being opened.
//! The newest database is therefore neither written to nor opened. When a node starts, it works on a copy. The next
//! checkpoint goes to the other database. After that one is synced, a single small write makes it the newest.

pub(crate) mod snapshot_reader;

use crate::checkpoints::database::snapshot_reader::SnapshotReader;
use crate::checkpoints::kv_store::KvStore;
use crate::checkpoints::meta::{CheckpointMeta, META_KEY};
use crate::checkpoints::row_codec;
use crate::checkpoints::row_list::RowList;
use crate::disk::double_buffered_file::DoubleBufferedFile;
use crate::disk::syncer::{Synced, Syncer};
use crate::disk::{self, StoreError, is_environment};
use parking_lot::{Mutex, MutexGuard};
use relais_protocol::codec;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Weak;
use std::time::Duration;

/// The folder of the databases, relative to the journal's folder.
pub(crate) const FOLDER: &str = "checkpoints";
/// The file with the number of the newest database.
pub(crate) const NEWEST_FILE: &str = "checkpoint";
/// The maximum length of a key. It keeps sled's inner tree nodes small.
pub(crate) const KEY_BYTES_MAX: usize = 400;
/// How often, and at which interval, to try again to open a database that is still locked.
const LOCK_TRIES: u32 = 100;
const LOCK_WAIT: Duration = Duration::from_millis(50);
/// The files that make up a database. Sled creates the others again.
pub(crate) const FILES: [&str; 2] = ["conf", "db"];

/// An open database.
pub(crate) struct Database {
    /// The rows.
    pub(crate) kv: KvStore,
    /// The number of the database.
    pub(crate) number: u64,
    dir: PathBuf,
    /// The readers that send this database to a peer. Locked while rows change.
    readers: Mutex<Vec<Weak<SnapshotReader>>>,
}

impl Database {
    /// Opens the database with this number, or creates it.
    pub(crate) fn open(folder: &Path, number: u64) -> Result<Self, StoreError> {
        let dir = path(folder, number);
        // Sled caches in these files what it found at the last open. It can do without them, but not with a torn one.
        for entry in fs::read_dir(&dir).into_iter().flatten() {
            let entry = entry?;
            if entry.file_name().as_encoded_bytes().starts_with(b"snap.") {
                fs::remove_file(entry.path())?;
            }
        }
        let mut tries = 0;
        let kv = loop {
            match KvStore::open(&dir) {
                // Sled releases the lock a moment after the database was closed.
                Err(StoreError::Io(error)) if error.to_string().contains("acquire lock") && tries < LOCK_TRIES => {
                    tries += 1;
                    std::thread::sleep(LOCK_WAIT);
                }
                opened => break opened?,
            }
        };
        Ok(Self { kv, number, dir, readers: Mutex::default() })
    }

    /// Copies the database `from`, which must not be in use, and opens the copy. Does not sync.
    pub(crate) fn copy(folder: &Path, from: u64, number: u64) -> Result<Self, StoreError> {
        let (source, target) = (path(folder, from), path(folder, number));
        remove(folder, number)?;
        fs::create_dir(&target)?;
        for name in FILES {
            fs::copy(source.join(name), target.join(name))?;
        }
        Self::open(folder, number)
    }

    /// Writes all values to a new database, whose file is only as large as they need. Does not sync.
    pub(crate) fn compact_copy(&self, folder: &Path, number: u64) -> Result<Self, StoreError> {
        remove(folder, number)?;
        let copy = Self::open(folder, number)?;
        self.kv.scan(&[], &[], false, &mut |key, value| copy.kv.write(key, Some(value)).map(|()| true))?;
        Ok(copy)
    }

    /// Writes the next encoded rows of a snapshot, and adds them to `meta`. Returns `false` if they are malformed.
    pub(crate) fn add_snapshot_rows(&self, packed: &[u8], meta: &mut CheckpointMeta) -> Result<bool, StoreError> {
        let Ok(rows) = row_codec::unpack(packed) else { return Ok(false) };
        let is_whole = rows.iter().all(|(key, row)| row.is_some() && key.len() <= KEY_BYTES_MAX);
        if !is_whole || !rows.is_sorted_by(|one, next| one.0 < next.0) {
            return Ok(false);
        }
        self.write_rows(rows.iter().map(|(key, row)| (key.as_slice(), row.as_deref())), meta)?;
        Ok(true)
    }

    /// Writes and deletes rows, sorted by key, of a database that has no readers yet.
    pub(crate) fn write_rows<'c>(
        &self,
        rows: impl Iterator<Item = (&'c [u8], Option<&'c [u8]>)>,
        meta: &mut CheckpointMeta,
    ) -> Result<(), StoreError> {
        for batch in meta.space().write_batches(&self.kv, rows, meta)? {
            for (key, value) in batch.changes {
                self.kv.write(&key, value.as_deref())?;
            }
        }
        Ok(())
    }

    /// Locks the readers. No row may change without this lock.
    pub(crate) fn lock_readers(&self) -> MutexGuard<'_, Vec<Weak<SnapshotReader>>> {
        self.readers.lock()
    }

    /// Syncs the content of the database.
    pub(crate) fn sync(&self, syncer: &Syncer) -> Result<(), StoreError> {
        self.kv.flush()?;
        syncer.sync(Synced::Checkpoint, &self.dir.join("db"), || self.kv.file().sync_data())?;
        Ok(())
    }

    /// Syncs a new database, including the names of its files.
    pub(crate) fn sync_new(&self, syncer: &Syncer) -> Result<(), StoreError> {
        self.sync(syncer)?;
        let conf = self.dir.join("conf");
        syncer.sync(Synced::Checkpoint, &conf, || File::open(&conf)?.sync_all())?;
        syncer.sync_dir(Synced::Checkpoint, &self.dir)?;
        syncer.sync_dir(Synced::Checkpoint, self.dir.parent().unwrap_or(&self.dir))?;
        Ok(())
    }

    /// Cancels all readers, closes the database, and deletes it.
    pub(crate) fn discard(&self, folder: &Path) -> io::Result<()> {
        for reader in self.readers.lock().drain(..).filter_map(|reader| reader.upgrade()) {
            reader.cancel();
        }
        self.kv.close();
        remove(folder, self.number)
    }
}

/// Identifies the newest database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NewestCheckpoint {
    /// The number of the database.
    pub(crate) number: u64,
    /// The index after the last entry that it includes.
    pub(crate) next_index: u64,
}

/// The result of [`open`].
pub(crate) struct OpenedDatabase {
    /// A copy of the newest intact database.
    pub(crate) database: Database,
    /// The description of its checkpoint.
    pub(crate) meta: CheckpointMeta,
    /// The number of the database that was copied.
    pub(crate) origin: u64,
    /// The file with the number of the newest database.
    pub(crate) newest: DoubleBufferedFile,
}

/// Creates the first, empty database in the journal's folder `dir`. The caller must sync that folder.
pub(crate) fn create(dir: &Path) -> Result<(), StoreError> {
    let folder = dir.join(FOLDER);
    fs::create_dir(&folder)?;
    let database = Database::open(&folder, 1)?;
    database.kv.write(META_KEY, Some(&codec::encode(codec::FORMAT, &CheckpointMeta::default())))?;
    publish_first(dir, &database, &CheckpointMeta::default())
}

/// Syncs and closes the only database, and makes it the newest.
pub(crate) fn publish_first(dir: &Path, database: &Database, meta: &CheckpointMeta) -> Result<(), StoreError> {
    database.kv.flush()?;
    database.kv.file().sync_all()?;
    database.kv.close();
    File::open(database.dir.join("conf"))?.sync_all()?;
    for folder in [&database.dir, &dir.join(FOLDER)] {
        File::open(folder)?.sync_all()?;
    }
    let newest = NewestCheckpoint { number: database.number, next_index: meta.next_index() };
    DoubleBufferedFile::create(&dir.join(NEWEST_FILE), &codec::encode(codec::FORMAT, &newest))?;
    Ok(())
}

/// Opens the newest database in the journal's folder `dir`, or the one before it if that is damaged. The caller must
/// check that the log reaches back far enough.
pub(crate) fn open(dir: &Path, syncer: &Syncer) -> Result<OpenedDatabase, StoreError> {
    let folder = dir.join(FOLDER);
    let mut numbers = numbers(&folder)?;
    let work = numbers.iter().max().map_or(1, |last| last + 1);
    let (newest, bytes) = DoubleBufferedFile::open(&dir.join(NEWEST_FILE))?;
    let named: NewestCheckpoint = disk::decode("the newest checkpoint's number", Some(&bytes))?;
    // The name must be on disk before any other database is removed.
    syncer.sync(Synced::NewestCheckpoint, newest.path(), || newest.sync())?;
    // Sorted so that `pop` returns the newest one first, then the others by falling number.
    numbers.sort_unstable_by_key(|number| (*number == named.number, *number));
    let mut why = StoreError::Damaged("there is no checkpoint".to_owned());
    while let Some(origin) = numbers.pop() {
        let least = if origin == named.number { named.next_index } else { 0 };
        match open_copy(&folder, (origin, work), least, &numbers) {
            Ok((database, meta)) => {
                for number in numbers {
                    remove(&folder, number)?;
                }
                return Ok(OpenedDatabase { database, meta, origin, newest });
            }
            Err(other @ StoreError::Closed) => return Err(other),
            Err(StoreError::Io(error)) if is_environment(&error) => return Err(error.into()),
            Err(damaged) => {
                let reason = damaged.to_string();
                tracing::warn!(checkpoint = origin, %reason, "a checkpoint is damaged; trying the previous checkpoint");
                remove(&folder, work)?;
                if origin == named.number {
                    why = StoreError::Damaged(reason);
                }
            }
        }
    }
    Err(why)
}

/// Opens a copy and verifies its rows. If the disk is full, deletes the databases `others` first.
fn open_copy(
    folder: &Path,
    (origin, work): (u64, u64),
    least: u64,
    others: &[u64],
) -> Result<(Database, CheckpointMeta), StoreError> {
    let is_full =
        |error: &StoreError| matches!(error, StoreError::Io(error) if error.kind() == io::ErrorKind::StorageFull);
    let open = || {
        // Sled panics on some kinds of damage.
        let copied = catch_unwind(AssertUnwindSafe(|| Database::copy(folder, origin, work)));
        copied.unwrap_or_else(|_| Err(StoreError::Damaged("sled panicked while opening the database".to_owned())))
    };
    let database = match open() {
        Err(error) if is_full(&error) => {
            for number in others {
                remove(folder, *number)?;
            }
            open()?
        }
        opened => opened?,
    };
    let read = catch_unwind(AssertUnwindSafe(|| verify_rows(&database.kv)));
    let meta = read.unwrap_or_else(|_| Err(StoreError::Damaged("sled panicked while reading the database".to_owned())));
    let meta = meta.and_then(|meta| match meta.next_index() < least {
        true => Err(StoreError::Damaged(format!(
            "it ends before entry {}, but should contain every entry before {least}",
            meta.next_index()
        ))),
        false => Ok(meta),
    });
    match meta {
        Ok(meta) => Ok((database, meta)),
        Err(error) => {
            database.kv.close();
            Err(error)
        }
    }
}

fn path(folder: &Path, number: u64) -> PathBuf {
    folder.join(number.to_string())
}

/// Deletes a closed database, if it exists.
pub(crate) fn remove(folder: &Path, number: u64) -> io::Result<()> {
    match fs::remove_dir_all(path(folder, number)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn numbers(folder: &Path) -> Result<Vec<u64>, StoreError> {
    let names = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(StoreError::Damaged(format!("`{FOLDER}` is missing")));
        }
        names => names?,
    };
    let names = names.map(|entry| Ok(entry?.file_name().to_str().and_then(|name| name.parse().ok())));
    Ok(names.filter_map(io::Result::transpose).collect::<io::Result<_>>()?)
}

/// Reads all rows and checks them against the count and the hash in the meta. Also measures their stored size.
pub(crate) fn verify_rows(kv: &KvStore) -> Result<CheckpointMeta, StoreError> {
    let meta: CheckpointMeta = disk::decode("the checkpoint's metadata", kv.read(META_KEY)?.as_deref())?;
    if meta.space_id > 1 {
        return Err(StoreError::damaged("the checkpoint's metadata has an invalid key space"));
    }
    let mut found = CheckpointMeta::default();
    let rows = meta.space();
    let (mut last, mut bytes): (Option<Vec<u8>>, usize) = (None, 0);
    let mut block = RowList::default();
    kv.scan(&rows.key(&[]), &rows.end(), false, &mut |key, stored| {
        rows.read_block(kv, key, stored, &mut block)?;
        if block.first_key() <= last.as_deref() {
            return Err(StoreError::damaged("two blocks in the checkpoint overlap"));
        }
        block.iter().for_each(|(key, row)| found.add(key, row));
        // Only a single row has further chunks.
        bytes += block.iter().next().filter(|_| block.len() == 1).map_or(0, |(_, row)| row.len()).max(stored.len());
        last = block.last_key().map(<[u8]>::to_vec);
        Ok(true)
    })?;
    if (found.rows, found.hash) != (meta.rows, meta.hash) {
        return Err(StoreError::damaged(format!(
            "the row count or hash doesn't match what was written (found {} rows, expected {})",
            found.rows, meta.rows
        )));
    }
    kv.set_bytes(bytes as u64)?;
    Ok(meta)
}
