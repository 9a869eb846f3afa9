//! Upgrades a journal folder of format 1 or 2, which versions up to 0.2 wrote.
//!
//! ```text
//!   log.tail   the newest frames, which were not in sled yet
//!   log/       sled: frames, base, committed        log.mark     the high-water mark (still used)
//!   ledger/    sled: rows of the checkpoint, meta   ledger.mark  index after the last installed snapshot
//!   ledger/redo.blocks, redo   the changes of an unfinished checkpoint
//! ```
//!
//! Both databases are copied, and unfinished changes are completed in the copies, as those versions did it. The copy of
//! the ledger becomes the first checkpoint. The log is written to new files. The upgrade takes effect when the `format`
//! file is replaced, and the old files are deleted after that. If the process ends in between, nothing is lost.

mod old_files;

use crate::checkpoints::database::Database;
use crate::checkpoints::key_space::KeySpace;
use crate::checkpoints::kv_store::KvStore;
use crate::checkpoints::meta::{CheckpointMeta, space};
use crate::checkpoints::{database, meta::META_KEY};
use crate::disk::double_buffered_file::DoubleBufferedFile;
use crate::disk::syncer::{Syncer, sync_dir};
use crate::disk::{self, StoreError};
use crate::log::frame::DecodedFrame;
use crate::log::memory_index::{Append, Predecessor};
use crate::log::wal::Wal;
use crate::log::{frame, wal};
use crate::types::LogId;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// The key space of the frames.
pub(super) const FRAMES: KeySpace = KeySpace { main: b'l', overflow: b'L' };
/// The key of the entry before the first one.
const BASE_KEY: &[u8] = b"m.base";
/// The key of the last log id that was known to be committed.
const COMMITTED_KEY: &[u8] = b"m.committed";
/// The name for the copy of the log's database.
const LOG_COPY: &str = "log.old";
/// The size of the frames to write at a time.
const WRITTEN_BYTES: usize = 1 << 20;

/// Returns whether a folder without a format file has an older format.
pub(crate) fn is_due(dir: &Path) -> bool {
    dir.join("ledger.mark").exists()
}

/// Writes the data in `dir` in the current format, beside the old files. The caller must then write the format file.
pub(crate) fn prepare(dir: &Path, syncer: &Arc<Syncer>) -> Result<(), StoreError> {
    remove(dir, &[wal::FOLDER, database::FOLDER, LOG_COPY, database::NEWEST_FILE])?;
    let (_, bytes) = DoubleBufferedFile::open(&dir.join("ledger.mark"))?;
    let installed: u64 = disk::decode("the ledger's mark", Some(&bytes))?;
    let meta = upgrade_checkpoints(dir, installed)?;
    let log_copy = dir.join(LOG_COPY);
    copy(&dir.join("log"), &log_copy)?;
    let kv = KvStore::open(&log_copy)?;
    fs::create_dir(dir.join(wal::FOLDER))?;
    let (mut wal, _) = Wal::open(&dir.join(wal::FOLDER), syncer.clone(), 0)?;
    upgrade_log(&kv, &old_files::read_tail(&dir.join(old_files::TAIL))?, &meta, &mut wal)?;
    kv.close();
    remove(dir, &[LOG_COPY])?;
    sync_dir(dir)?;
    Ok(())
}

/// Deletes the old files. Must be called after the format file was written.
pub(crate) fn finish(dir: &Path) -> io::Result<()> {
    remove(dir, &["ledger.mark", "log", "ledger", old_files::TAIL, LOG_COPY])
}

pub(super) fn remove(dir: &Path, names: &[&str]) -> io::Result<()> {
    for path in names.iter().map(|name| dir.join(name)) {
        let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        match removed {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Copies the files of a closed database.
fn copy(from: &Path, to: &Path) -> Result<(), StoreError> {
    let opened = File::open(from.join("db"))?;
    match opened.try_lock() {
        Ok(()) => {}
        Err(fs::TryLockError::WouldBlock) => return Err(io::Error::other("could not acquire lock").into()),
        Err(fs::TryLockError::Error(error)) => return Err(error.into()),
    }
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            fs::copy(entry.path(), to.join(entry.file_name()))?;
        }
    }
    Ok(())
}

/// Copies the ledger, completes an unfinished checkpoint, and makes the copy the first checkpoint.
fn upgrade_checkpoints(dir: &Path, installed: u64) -> Result<CheckpointMeta, StoreError> {
    let folder = dir.join(database::FOLDER);
    let own = folder.join("1");
    copy(&dir.join("ledger"), &own)?;
    let database = Database::open(&folder, 1)?;
    let kv = &database.kv;
    let mut meta: CheckpointMeta = database::read_meta(kv)?;
    if let Some((encoded, changes)) = old_files::read_redo(&own)? {
        let redone: CheckpointMeta = disk::decode("the redo file's metadata", Some(&encoded))?;
        if redone.space_id == meta.space_id && redone.next_index() >= meta.next_index() {
            for (key, value) in changes {
                kv.write(&key, value.as_deref())?;
            }
            kv.write(META_KEY, Some(&encoded))?;
            meta = redone;
        }
    }
    // The redo file of format 1 has rows instead of blocks.
    if let Some((encoded, changes)) = old_files::read_redo_of_rows(&own)? {
        let redone: CheckpointMeta = disk::decode("the redo file's metadata", Some(&encoded))?;
        if redone.space_id == meta.space_id && redone.next_index() >= meta.next_index() {
            for (key, row) in changes {
                for (key, value) in redone.space().replace(kv, &key, row.as_deref())? {
                    kv.write(&key, value.as_deref())?;
                }
            }
            kv.write(META_KEY, Some(&encoded))?;
            meta = redone;
        }
    }
    if meta.space_id > 1 {
        return Err(StoreError::damaged("the checkpoint's metadata has an invalid key space"));
    }
    // Rows of a snapshot that was never installed.
    space(1 - meta.space_id).clear(kv)?;
    let meta = database::verify_rows(kv)?;
    if meta.next_index() < installed {
        return Err(StoreError::damaged("an installed snapshot is missing"));
    }
    remove(&own, &old_files::REDO)?;
    database::publish_first(dir, &database, &meta)?;
    Ok(meta)
}

/// Writes the entries of the old log and of its tail file to `wal`.
fn upgrade_log(
    kv: &KvStore,
    tail: &old_files::TailFrames,
    meta: &CheckpointMeta,
    wal: &mut Wal,
) -> Result<(), StoreError> {
    let base: Predecessor = disk::decode("the start of the log", kv.read(BASE_KEY)?.as_deref())?;
    if base.next_index() > meta.next_index() {
        return Err(StoreError::damaged("entries between the checkpoint and the log are missing"));
    }
    let known: Option<LogId> = match kv.read(COMMITTED_KEY)? {
        Some(bytes) => Some(disk::decode("the committed log id", Some(&bytes))?),
        None => None,
    };
    for (index, frame) in tail.frames.iter().filter(|(index, _)| *index >= base.next_index()) {
        let key = index.to_be_bytes();
        if FRAMES.read(kv, &key)?.as_ref() != Some(frame) {
            for (key, value) in FRAMES.replace(kv, &key, Some(frame))? {
                kv.write(&key, value.as_deref())?;
            }
        }
    }
    let new =
        |before: Predecessor| Append { before, frames: Vec::new(), mark: None, committed: known.max(tail.committed) };
    let (mut append, mut last, mut bytes) = (new(base), base, 0);
    let from = FRAMES.key(&base.next_index().to_be_bytes());
    kv.scan(&from, &FRAMES.end(), false, &mut |key, stored| {
        // A torn entry at the end was never acknowledged. The high-water mark ensures that.
        let Ok((framed, frame)) = read_frame(kv, &key[1..], stored, &last) else { return Ok(false) };
        last = Predecessor { log_id: Some(framed.entry.log_id), hash: framed.hash };
        bytes += frame.len();
        append.frames.push((framed.entry.log_id.index, frame));
        if bytes > WRITTEN_BYTES {
            wal.append(&append)?;
            (append, bytes) = (new(last), 0);
        }
        Ok(true)
    })?;
    Ok(wal.append(&append)?)
}

fn read_frame(
    kv: &KvStore,
    key: &[u8],
    stored: &[u8],
    last: &Predecessor,
) -> Result<(DecodedFrame, Vec<u8>), StoreError> {
    let bytes = FRAMES.assemble(kv, key, stored)?;
    let framed = frame::decode(&bytes, Some(last.hash)).map_err(|e| StoreError::damaged(e.to_string()))?;
    if framed.entry.log_id.index != last.next_index() || key != last.next_index().to_be_bytes() {
        return Err(StoreError::damaged("an entry has the wrong index"));
    }
    Ok((framed, bytes))
}
