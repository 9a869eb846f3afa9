//! A nameless file in the data directory. It disappears when it is closed, also if the process is killed.

use relais_host::metrics::free_bytes;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The name that the file has for a moment.
const NAME: &str = "backup.new";
/// How much is written between two checks of the free space.
const CHECKED_BYTES: u64 = 16 << 20;

/// A file that is being written. It leaves `min_free` bytes of the disk to the journal.
pub(super) struct Spool {
    file: File,
    folder: PathBuf,
    min_free: u64,
    written: u64,
    /// The size at which the free space is checked again.
    next_check: u64,
}

impl Spool {
    pub(super) fn create(folder: &Path, min_free: u64) -> io::Result<Self> {
        let path = folder.join(NAME);
        let _ = fs::remove_file(&path);
        let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        fs::remove_file(&path)?;
        Ok(Self { file, folder: folder.to_path_buf(), min_free, written: 0, next_check: 0 })
    }

    /// Returns the file from its beginning, and its size.
    pub(super) fn into_file(mut self) -> io::Result<(File, u64)> {
        self.file.rewind()?;
        Ok((self.file, self.written))
    }
}

impl Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.written >= self.next_check {
            let free = free_bytes(&self.folder).map_err(io::Error::other)?;
            if free < self.min_free.saturating_add(CHECKED_BYTES) {
                let why = "not enough free disk space; free some space, or request the backup from another voter";
                return Err(io::Error::new(io::ErrorKind::StorageFull, why));
            }
            self.next_check = self.written + CHECKED_BYTES;
        }
        let written = self.file.write(bytes)?;
        self.written += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    #[test]
    fn the_file_has_no_name_and_leaves_space_to_the_journal() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(NAME), "the remains of a crash").unwrap();
        let mut spool = Spool::create(dir.path(), 0).unwrap();
        spool.write_all(b"content").unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        let (mut file, length) = spool.into_file().unwrap();
        let mut content = String::new();
        file.read_to_string(&mut content).unwrap();
        assert_eq!((content.as_str(), length), ("content", 7));
        let error = Spool::create(dir.path(), u64::MAX).unwrap().write(b"x").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    }
}
