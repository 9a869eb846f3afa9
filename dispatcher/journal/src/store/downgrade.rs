//! Writes a closed journal in format 2, so that versions up to 0.2 can open it. This reverses [`crate::store::upgrade`].
//!
//! The journal keeps its id, its vote and all entries. The old files are written beside the current ones, and take effect
//! when the `format` file is replaced. If the process ends in between, nothing is lost.

use crate::checkpoints::database;
use crate::checkpoints::kv_store::KvStore;
use crate::disk::double_buffered_file::DoubleBufferedFile;
use crate::disk::syncer::{SyncMode, Syncer, sync_dir};
use crate::disk::{self, StoreError};
use crate::log::memory_index::MemoryIndex;
use crate::log::state::HighWaterMark;
use crate::log::wal::{self, FrameReader, Wal};
use crate::store::format::{self, StoredFormat};
use crate::store::upgrade::{self, BASE_KEY, COMMITTED_KEY, FRAMES};
use relais_protocol::codec;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;

const OLD_FORMAT: u32 = 2;

/// Writes the closed journal in `dir` in the format of versions up to 0.2. [`open`](crate::open) upgrades it again.
///
/// # Errors
/// The journal can't be read, or the disk has no room for a second one. It is complete in one of the formats all the same.
pub fn downgrade(dir: &Path) -> io::Result<()> {
    if format::read(dir)? != StoredFormat::Current {
        return Ok(());
    }
    upgrade::finish(dir)?;
    if let Err(error) = prepare(dir) {
        upgrade::finish(dir)?;
        return Err(io::Error::other(error.to_string()));
    }
    format::put(dir, OLD_FORMAT)?;
    upgrade::remove(dir, &[wal::FOLDER, database::FOLDER, database::NEWEST_FILE])
}

/// Verifies the journal, and writes the files of the old format.
pub(crate) fn prepare(dir: &Path) -> Result<(), StoreError> {
    // Nothing is acknowledged here, so it is enough that a failed sync returns its error.
    let syncer = Arc::new(Syncer::new(SyncMode::default(), None, dir.to_path_buf(), Arc::new(|_| ()), Arc::default()));
    let checkpoints = dir.join(database::FOLDER);
    let opened = database::open(dir, &syncer)?;
    opened.database.discard(&checkpoints)?;
    let (_, bytes) = DoubleBufferedFile::open(&dir.join("log.mark"))?;
    let mark: HighWaterMark = disk::decode("the high-water mark", Some(&bytes))?;
    let (wal, recovered) = Wal::open(&dir.join(wal::FOLDER), syncer, opened.meta.next_index())?;
    let log = recovered.verify(mark, &opened.meta)?;
    // The old format needs the last acknowledged entry in the log, and the upgrade needs an entry to keep its position.
    let is_short = mark.last.is_some_and(|(index, _)| index >= log.next_index());
    if is_short || log.entries.is_empty() && log.next_index() > 0 {
        return Err(io::Error::other("the log has no entry since its last snapshot").into());
    }
    write_log(&dir.join("log"), &log, &wal.frames())?;
    let ledger = dir.join("ledger");
    fs::create_dir(&ledger)?;
    for name in database::FILES {
        fs::copy(checkpoints.join(opened.origin.to_string()).join(name), ledger.join(name))?;
    }
    sync_database(&ledger)?;
    DoubleBufferedFile::create(&dir.join("ledger.mark"), &codec::encode(codec::FORMAT, &opened.meta.next_index()))?;
    Ok(sync_dir(dir)?)
}

fn write_log(dir: &Path, log: &MemoryIndex, frames: &FrameReader) -> Result<(), StoreError> {
    let kv = KvStore::open(dir)?;
    kv.write(BASE_KEY, Some(&codec::encode(codec::FORMAT, &log.base)))?;
    if let Some(committed) = &log.committed {
        kv.write(COMMITTED_KEY, Some(&codec::encode(codec::FORMAT, committed)))?;
    }
    for entry in &log.entries {
        let frame = frames.read(entry.id.index, entry.bytes)?;
        let frame = frame.ok_or_else(|| StoreError::damaged("an entry of the log is missing"))?;
        for (key, value) in FRAMES.write(&entry.id.index.to_be_bytes(), &frame) {
            kv.write(&key, value.as_deref())?;
        }
    }
    kv.flush()?;
    kv.close();
    Ok(sync_database(dir)?)
}

/// Syncs all files of a closed database.
fn sync_database(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        File::open(entry?.path())?.sync_all()?;
    }
    sync_dir(dir)
}
