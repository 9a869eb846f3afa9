//! The file of the fallback snapshot.
//!
//! ```text
//!   length · checksum · meta    the checkpoint's position and members, and the count and hash of its rows
//!   length · rows               compressed pages, sorted by key, as in a backup
//!   …
//! ```
//!
//! A missing file stands for the empty ledger, which is where every log begins.

use crate::checkpoints::database::Database;
use crate::checkpoints::database::snapshot_reader::SnapshotReader;
use crate::checkpoints::meta::CheckpointMeta;
use crate::checkpoints::row_file;
use crate::disk::syncer::{Synced, Syncer};
use crate::disk::{self, StoreError};
use relais_protocol::codec;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;
use xxhash_rust::xxh3::xxh3_64;

/// The file's name in the journal's directory.
pub(crate) const NAME: &str = "fallback";
const UNFINISHED_NAME: &str = "fallback.new";

/// How many pages are written between syncs. One large sync at the end would stall the log's syncs on the same disk.
const PAGES_PER_SYNC: usize = 16;

/// A fallback snapshot whose header has been verified.
pub(crate) struct FallbackFile {
    pub(crate) meta: CheckpointMeta,
    /// The size of the file.
    pub(crate) bytes: u64,
    pages: Box<dyn Read>,
}

impl FallbackFile {
    /// Returns the snapshot that precedes the log's first entry.
    pub(crate) fn empty() -> Self {
        Self { meta: CheckpointMeta::default(), bytes: 0, pages: Box::new(io::empty()) }
    }

    /// Opens the snapshot of the journal in `dir`.
    pub(crate) fn open(dir: &Path) -> Result<Self, StoreError> {
        let mut file = match File::open(dir.join(NAME)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::empty()),
            opened => opened?,
        };
        let header = row_file::read_part(&mut file)?.ok_or_else(|| StoreError::damaged("its file is empty"))?;
        let (_, encoded) = header
            .split_first_chunk()
            .filter(|(checksum, encoded)| u64::from_le_bytes(**checksum) == xxh3_64(encoded))
            .ok_or_else(|| StoreError::damaged("its header has the wrong checksum"))?;
        let meta = disk::decode("its header", Some(encoded))?;
        Ok(Self { meta, bytes: file.metadata()?.len(), pages: Box::new(file) })
    }

    /// Copies the rows into an empty database and verifies them. Returns the database's description. Does not sync.
    pub(crate) fn import_into(mut self, database: &Database) -> Result<CheckpointMeta, StoreError> {
        let mut imported = CheckpointMeta::default();
        while let Some(page) = row_file::read_page(&mut self.pages)? {
            if !database.add_snapshot_rows(&page, &mut imported)? {
                return Err(StoreError::damaged("it contains malformed rows"));
            }
        }
        self.meta.check_rows(&imported)?;

        let meta = CheckpointMeta { applied: self.meta.applied, membership: self.meta.membership, ..imported };
        database.write_meta(&meta)?;
        Ok(meta)
    }
}

/// Replaces the snapshot in `dir` atomically and durably. Returns the size of the new file.
pub(super) fn write(dir: &Path, reader: &SnapshotReader, syncer: &Syncer) -> Result<u64, StoreError> {
    let path = dir.join(UNFINISHED_NAME);
    let mut file = File::create(&path)?;
    let meta = codec::encode(codec::FORMAT, reader.meta());
    row_file::write_part(&mut file, &[&xxh3_64(&meta).to_le_bytes()[..], &meta].concat())?;

    let mut pages = 0;
    while let Some(page) = reader.next_page()? {
        row_file::write_page(&mut file, &page)?;
        pages += 1;
        if pages % PAGES_PER_SYNC == 0 {
            syncer.sync(Synced::Fallback, &path, || file.sync_data())?;
        }
    }
    syncer.sync(Synced::Fallback, &path, || file.sync_all())?;

    fs::rename(&path, dir.join(NAME))?;
    syncer.sync_dir(Synced::Fallback, dir)?;
    Ok(file.metadata()?.len())
}

/// Deletes what an interrupted [`write()`] has left behind.
pub(super) fn remove_unfinished(dir: &Path) -> io::Result<()> {
    remove_if_exists(&dir.join(UNFINISHED_NAME))
}

/// Returns the size of the snapshot, even if it is damaged.
pub(super) fn size(dir: &Path) -> io::Result<u64> {
    match fs::metadata(dir.join(NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        metadata => Ok(metadata?.len()),
    }
}

pub(super) fn remove(dir: &Path) -> io::Result<()> {
    remove_if_exists(&dir.join(NAME))
}

fn remove_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
