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
//!
//! Sled's `snap.*` file looks like a cache, but is part of the database. Without it, recovery starts at the segment that
//! the newest segment's header points to. After saving that file, sled feels free to erase, reuse or truncate any older
//! segment without live pages, including that one. Recovery would take the gap for a torn log, and erase everything.

pub(crate) mod snapshot_reader;

use crate::checkpoints::database::snapshot_reader::SnapshotReader;
use crate::checkpoints::kv_store::KvStore;
use crate::checkpoints::meta::{CheckpointMeta, META_KEY};
use crate::checkpoints::row_codec;
use crate::checkpoints::row_list::RowList;
use crate::disk::double_buffered_file::DoubleBufferedFile;
use crate::disk::syncer::{Synced, Syncer};
use crate::disk::{self, StoreError};
use parking_lot::{Mutex, MutexGuard};
use relais_protocol::codec;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io;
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
/// The files in which sled keeps its settings and its data.
const CONFIG_FILE: &str = "conf";
const LOG_FILE: &str = "db";
/// The start of the name under which sled saves its page table when it opens a database.
const PAGE_TABLE_PREFIX: &str = "snap.";
/// The end of that name while the file is being written.
const UNFINISHED: &str = ".generating";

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
        fs::create_dir_all(&dir)?;
        // Sled would pick a page table that it didn't finish writing, and then refuse to open.
        for name in file_names(&dir)?.iter().filter(|name| name.ends_with(UNFINISHED)) {
            fs::remove_file(dir.join(name))?;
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
        fs::copy(source.join(LOG_FILE), target.join(LOG_FILE))?;
        for name in small_files(&source)? {
            fs::copy(source.join(&name), target.join(&name))?;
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

    /// Stores the description of the rows. Does not sync.
    pub(crate) fn write_meta(&self, meta: &CheckpointMeta) -> Result<(), StoreError> {
        self.kv.write(META_KEY, Some(&codec::encode(codec::FORMAT, meta)))
    }

    /// Locks the readers. No row may change without this lock.
    pub(crate) fn lock_readers(&self) -> MutexGuard<'_, Vec<Weak<SnapshotReader>>> {
        self.readers.lock()
    }

    /// Syncs the content of the database.
    pub(crate) fn sync(&self, syncer: &Syncer) -> Result<(), StoreError> {
        self.kv.flush()?;
        syncer.sync(Synced::Checkpoint, &self.dir.join(LOG_FILE), || self.kv.file().sync_data())?;
        Ok(())
    }

    /// Syncs a new database, including the names of its files.
    pub(crate) fn sync_new(&self, syncer: &Syncer) -> Result<(), StoreError> {
        self.sync(syncer)?;
        for name in small_files(&self.dir)? {
            let path = self.dir.join(name);
            syncer.sync(Synced::Checkpoint, &path, || File::open(&path)?.sync_all())?;
        }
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

/// Creates the first, empty database in the journal's folder `dir`. The caller must sync that folder.
pub(crate) fn create(dir: &Path) -> Result<(), StoreError> {
    let folder = dir.join(FOLDER);
    fs::create_dir(&folder)?;
    let database = Database::open(&folder, 1)?;
    database.write_meta(&CheckpointMeta::default())?;
    publish_first(dir, &database, &CheckpointMeta::default())
}

/// Syncs and closes the only database, and makes it the newest.
pub(crate) fn publish_first(dir: &Path, database: &Database, meta: &CheckpointMeta) -> Result<(), StoreError> {
    database.kv.flush()?;
    database.kv.file().sync_all()?;
    database.kv.close();
    for name in small_files(&database.dir)? {
        File::open(database.dir.join(name))?.sync_all()?;
    }
    for folder in [&database.dir, &dir.join(FOLDER)] {
        File::open(folder)?.sync_all()?;
    }
    let newest = NewestCheckpoint { number: database.number, next_index: meta.next_index() };
    DoubleBufferedFile::create(&dir.join(NEWEST_FILE), &codec::encode(codec::FORMAT, &newest))?;
    Ok(())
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

/// Returns the numbers of the databases in `folder`, in ascending order.
pub(crate) fn numbers(folder: &Path) -> io::Result<Vec<u64>> {
    let mut numbers: Vec<u64> = file_names(folder)?.iter().filter_map(|name| name.parse().ok()).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

fn file_names(dir: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

/// Returns the names of the files that make up the database in `dir`, apart from [`LOG_FILE`].
fn small_files(dir: &Path) -> io::Result<Vec<String>> {
    let mut names = file_names(dir)?;
    names.retain(|name| name == CONFIG_FILE || (name.starts_with(PAGE_TABLE_PREFIX) && !name.ends_with(UNFINISHED)));
    Ok(names)
}

pub(crate) fn read_meta(kv: &KvStore) -> Result<CheckpointMeta, StoreError> {
    disk::decode("the checkpoint's metadata", kv.read(META_KEY)?.as_deref())
}

/// Reads all rows and checks them against the count and the hash in the meta. Also measures their stored size.
pub(crate) fn verify_rows(kv: &KvStore) -> Result<CheckpointMeta, StoreError> {
    let meta = read_meta(kv)?;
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
    meta.check_rows(&found)?;
    kv.set_bytes(bytes as u64)?;
    Ok(meta)
}
