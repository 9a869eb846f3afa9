//! An ordered key-value store on disk. This is the only file that uses sled.
//!
//! Sled's own `flush` does not call `fsync`. The caller must also sync [`KvStore::file`].
//!
//! If its files are damaged, sled can panic, hang, or silently lose rows. So a store must be opened on a thread that
//! may fail, and its content must be verified.
//!
//! No value may be larger than a few KiB, see [`crate::checkpoints::key_space`]: sled stores large tree nodes in
//! separate files, which it never syncs.

use crate::disk::StoreError;
use parking_lot::RwLock;
use std::fs::{File, OpenOptions};
use std::ops::Bound;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

/// The size of sled's page cache.
const CACHE_BYTES: u64 = 8 << 20;

/// How often to read a value again after a scan has read it, or after a large value was written. Sled evicts pages only
/// at every 64th access to one of the 256 parts of its cache, whatever their size. A scan that reads each page once
/// would leave all of them in memory.
const TOUCHES: usize = 3;
/// The size from which on a value counts as large.
const LARGE: usize = 1_000;
/// Sled's file is up to about this many times as large as its values.
const FILE_FACTOR: u64 = 4;
/// How far a writer may be ahead of the disk. Sled writes each 512 KiB on one of seven threads. If all seven have such
/// work, it can deadlock: the writer holds a lock that they need, and waits for one of them to shorten the file.
const UNWRITTEN_BYTES_MAX: sled::Lsn = 1 << 20;

impl From<sled::Error> for StoreError {
    fn from(error: sled::Error) -> Self {
        match error {
            sled::Error::Io(e) => Self::Io(e),
            other => Self::Damaged(other.to_string()),
        }
    }
}

fn touch(db: &sled::Db, key: &[u8]) -> Result<(), StoreError> {
    for _ in 0..TOUCHES {
        db.get(key)?;
    }
    Ok(())
}

/// Returns the end of sled's log. Sled tells it only to a writer, so this reserves a message and cancels it, as sled
/// itself does when it loses a race.
fn end_of_log(db: &sled::Db) -> Result<sled::Lsn, StoreError> {
    let reservation = db.context.pagecache.log.reserve(sled::LogKind::Link, 0, &0_u8, &sled::pin())?;
    Ok(reservation.abort()?.0)
}

/// A key with its new value, or `None` to delete it.
pub(crate) type Change = (Vec<u8>, Option<Vec<u8>>);

/// Called with each key and value. Returns `false` to stop.
pub(crate) type Visit<'v> = &'v mut dyn FnMut(&[u8], &[u8]) -> Result<bool, StoreError>;

/// An open store.
#[derive(Debug)]
pub(crate) struct KvStore {
    db: RwLock<Option<sled::Db>>,
    file: File,
    /// The size of all values, and the largest such size that the file has held.
    bytes: AtomicU64,
    peak_bytes: AtomicU64,
}

impl KvStore {
    /// Opens the store in `dir`, or creates it. Can panic or hang if the files are damaged.
    pub(crate) fn open(dir: &Path) -> Result<Self, StoreError> {
        if relais_core::planted::is_planted("sled-loses-everything") && dir.join("db").exists() {
            std::fs::remove_dir_all(dir)?;
        }
        let db = sled::Config::new()
            .path(dir)
            .flush_every_ms(None)
            .cache_capacity(CACHE_BYTES)
            .mode(sled::Mode::HighThroughput)
            .open()?;
        let file = OpenOptions::new().read(true).write(true).open(dir.join("db"))?;
        Ok(Self { db: RwLock::new(Some(db)), file, bytes: AtomicU64::new(0), peak_bytes: AtomicU64::new(0) })
    }

    /// Returns the size of all values, and the largest such size that the file has held. The file hardly ever shrinks.
    pub(crate) fn bytes(&self) -> (u64, u64) {
        (self.bytes.load(Ordering::Relaxed), self.peak_bytes.load(Ordering::Relaxed))
    }

    /// Sets the size of the values of a store that was not empty when it was opened. Estimates the peak.
    pub(crate) fn set_bytes(&self, bytes: u64) -> Result<(), StoreError> {
        self.bytes.store(bytes, Ordering::Relaxed);
        self.peak_bytes.store(bytes.max(self.file.metadata()?.len() / FILE_FACTOR), Ordering::Relaxed);
        Ok(())
    }

    fn db(&self) -> Result<sled::Db, StoreError> {
        self.db.read().clone().ok_or(StoreError::Closed)
    }

    /// Reads the value of `key`.
    pub(crate) fn read(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.db()?.get(key)?.map(|value| value.to_vec()))
    }

    /// Returns the last key in `from..=to`, and its value.
    pub(crate) fn last_up_to(&self, from: &[u8], to: &[u8]) -> Result<Option<(Vec<u8>, Vec<u8>)>, StoreError> {
        let found = self.db()?.range::<&[u8], _>(from..=to).next_back().transpose()?;
        Ok(found.map(|(key, value)| (key.to_vec(), value.to_vec())))
    }

    /// Returns the first key after `after` and before `end`.
    pub(crate) fn first_after(&self, after: &[u8], end: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let found = self.db()?.range::<&[u8], _>((Bound::Excluded(after), Bound::Excluded(end))).next().transpose()?;
        Ok(found.map(|(key, _)| key.to_vec()))
    }

    /// Writes or deletes a value. Waits if the disk is behind, but does not sync.
    pub(crate) fn write(&self, key: &[u8], value: Option<&[u8]>) -> Result<(), StoreError> {
        let db = self.db()?;
        db.context.pagecache.log.make_stable(end_of_log(&db)? - UNWRITTEN_BYTES_MAX)?;
        let old = match value {
            Some(value) => db.insert(key, value)?,
            None => db.remove(key)?,
        };
        let (old_length, length) = (old.map_or(0, |old| old.len()), value.map_or(0, <[u8]>::len));
        // Only one thread writes.
        let bytes = (self.bytes.load(Ordering::Relaxed) + length as u64).saturating_sub(old_length as u64);
        self.bytes.store(bytes, Ordering::Relaxed);
        self.peak_bytes.fetch_max(bytes, Ordering::Relaxed);
        if length >= LARGE {
            touch(&db, key)?;
        }
        Ok(())
    }

    /// Hands all writes to the operating system. The caller must then sync [`KvStore::file`].
    pub(crate) fn flush(&self) -> Result<(), StoreError> {
        self.db()?.flush()?;
        Ok(())
    }

    /// Returns the database file.
    pub(crate) fn file(&self) -> &File {
        &self.file
    }

    /// Visits the keys in `from..to`, in order or in reverse order, until `visit` returns `false`. An empty `to` means
    /// no upper bound.
    pub(crate) fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), StoreError> {
        let end = if to.is_empty() { Bound::Unbounded } else { Bound::Excluded(to) };
        if !to.is_empty() && from >= to {
            return Ok(());
        }
        let db = self.db()?;
        let mut rows = db.range::<&[u8], _>((Bound::Included(from), end));
        while let Some(row) = if reverse { rows.next_back() } else { rows.next() } {
            let (key, value) = row?;
            touch(&db, &key)?;
            if !visit(&key, &value)? {
                break;
            }
        }
        Ok(())
    }

    /// Closes the store. All later calls fail, and the folder can be opened again.
    pub(crate) fn close(&self) {
        drop(self.db.write().take());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_writer_never_gives_work_to_all_threads_of_sled() {
        let dir = tempfile::tempdir().unwrap();
        let store = KvStore::open(dir.path()).unwrap();
        let db = store.db().unwrap();
        for number in 0..20_000_u32 {
            store.write(&(number % 2_000).to_be_bytes(), Some(&[number.to_le_bytes()[0]; 4_000])).unwrap();
            let unwritten = end_of_log(&db).unwrap() - db.context.pagecache.log.stable_offset();
            assert!(unwritten < 4 * 512 * 1024, "{unwritten} bytes wait for the disk after write {number}");
        }
    }
}
