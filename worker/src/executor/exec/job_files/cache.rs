//! The contents of sets that this node has fetched.
//!
//! Jobs get copies, and each read is compared with its hash. So a content that is half written, damaged, or changed by a job only
//! counts as missing, and nothing here needs a sync.
//!
//! Contents are added to the folder `new`. When that has half of the limit, it replaces the folder `old`. A content that is used
//! again moves back to `new`.

use aws_lc_rs::digest::{SHA256, digest};
use parking_lot::Mutex;
use relais_protocol::jobs::file::JobFile;
use rustix::fs::{Mode, OFlags};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// Half of it holds the largest set.
const BYTES_MAX: u64 = 512 << 20;
/// The cache shares its disk with the journal, and gives way when less is free.
const FREE_BYTES_MIN: u64 = 1 << 30;
const BLOCK_BYTES: u64 = 4 << 10;

/// Returns whether this is the content of a file.
pub(super) fn is_content_of(file: &JobFile, content: &[u8]) -> bool {
    digest(&SHA256, content).as_ref() == file.sha256.0
}

/// A bounded folder of contents, by hash. Its methods block.
pub(in crate::executor::exec) struct FileCache {
    place: PathBuf,
    bytes_max: u64,
    /// The space that `new` takes, once it has been measured.
    new_bytes: Mutex<Option<u64>>,
}

impl FileCache {
    pub(in crate::executor::exec) fn at(place: PathBuf) -> Self {
        Self { place, bytes_max: BYTES_MAX, new_bytes: Mutex::new(None) }
    }

    pub(super) fn get(&self, file: &JobFile) -> Option<Vec<u8>> {
        let name = file.sha256.to_string();
        let new = self.place.join("new").join(&name);
        if let Some(content) = read(&new, file) {
            return Some(content);
        }

        let old = self.place.join("old").join(&name);
        let content = read(&old, file)?;
        if self.make_room(file.size).and_then(|()| fs::rename(old, new)).is_err() {
            self.put(file, &content);
        }
        Some(content)
    }

    /// A job runs without the cache, too. So a failure is only logged.
    pub(super) fn put(&self, file: &JobFile, content: &[u8]) {
        let path = self.place.join("new").join(file.sha256.to_string());
        fs::remove_file(&path).ok();
        if let Err(error) = self.make_room(file.size).and_then(|()| File::create_new(&path)?.write_all(content)) {
            tracing::debug!(%error, "could not cache a job file");
            // Somebody may have deleted the folder. The next call creates it again.
            if error.kind() == io::ErrorKind::NotFound {
                *self.new_bytes.lock() = None;
            }
        }
    }

    /// Deletes all contents if the disk is nearly full. Returns whether it is.
    pub(super) fn gives_way(&self) -> bool {
        let disk = rustix::fs::statvfs(self.place.parent().unwrap_or(&self.place));
        let is_full = disk.is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_BYTES_MIN);
        if is_full {
            let mut new_bytes = self.new_bytes.lock();
            fs::remove_dir_all(&self.place).ok();
            *new_bytes = None;
        }
        is_full
    }

    fn make_room(&self, size: u64) -> io::Result<()> {
        let (new, old) = (self.place.join("new"), self.place.join("old"));
        let needed = size.next_multiple_of(BLOCK_BYTES);
        let mut new_bytes = self.new_bytes.lock();
        let mut used = new_bytes.map_or_else(|| create_and_measure(&new), Ok)?;
        if used + needed > self.bytes_max / 2 {
            if old.exists() {
                fs::remove_dir_all(&old)?;
            }
            fs::rename(&new, &old)?;
            used = create_and_measure(&new)?;
        }
        *new_bytes = Some(used + needed);
        Ok(())
    }
}

fn create_and_measure(folder: &Path) -> io::Result<u64> {
    // The users of isolated jobs must not read the files of other jobs.
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let mut bytes = 0;
    for entry in fs::read_dir(folder)? {
        bytes += entry?.metadata()?.len().next_multiple_of(BLOCK_BYTES);
    }
    Ok(bytes)
}

fn read(path: &Path, file: &JobFile) -> Option<Vec<u8>> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let mut opened = File::from(rustix::fs::open(path, flags, Mode::empty()).ok()?);
    let mut content = vec![0; usize::try_from(file.size).ok()?];
    opened.read_exact(&mut content).ok()?;
    is_content_of(file, &content).then_some(content)
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_protocol::jobs::file::FileHash;

    fn file(byte: u8) -> JobFile {
        let sha256 = FileHash(digest(&SHA256, &[byte]).as_ref().try_into().unwrap());
        JobFile { path: "a".to_owned(), mode: 0o644, size: 1, sha256 }
    }

    #[test]
    fn a_damaged_content_counts_as_missing_and_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let cache = FileCache::at(folder.path().to_owned());
        for damage in ["", "x"] {
            cache.put(&file(1), &[1]);
            assert_eq!(cache.get(&file(1)), Some(vec![1]));
            fs::write(folder.path().join("new").join(file(1).sha256.to_string()), damage).unwrap();
            assert_eq!(cache.get(&file(1)), None);
        }
    }

    #[test]
    fn the_limit_holds_through_restarts_and_spares_contents_in_use() {
        let folder = tempfile::tempdir().unwrap();
        for byte in 0..30 {
            let cache = FileCache { bytes_max: 8 * BLOCK_BYTES, ..FileCache::at(folder.path().to_owned()) };
            cache.put(&file(byte), &[byte]);
            assert!(cache.get(&file(0)).is_some(), "{byte}");
        }
        let count = |name: &str| fs::read_dir(folder.path().join(name)).unwrap().count();
        assert!(count("new") + count("old") <= 8);
    }
}
