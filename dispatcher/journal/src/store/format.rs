//! The format number of a journal folder. It is in a file of its own, and is checked before anything is opened for
//! writing. If a newer version wrote the folder, nothing is changed.
//!
//! Folders without this file have format 1, in which each row of the ledger has its own key. In format 2, rows are
//! packed into blocks. Both formats have the log in sled, and a single database for the ledger, see
//! [`crate::store::upgrade`].
//!
//! The number has a checksum, so that a flipped bit is not mistaken for a newer version.

use crate::disk::double_buffered_file;
use crate::disk::syncer::sync_dir;
use relais_protocol::codec;
use std::cmp::Ordering;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use xxhash_rust::xxh3::xxh3_64;

/// The format that this version writes. It reads this format and all older ones.
pub const FORMAT: u32 = 3;
const NAME: &str = "format";

/// The format that a folder has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoredFormat {
    /// The current format.
    Current,
    /// An older format. It must be upgraded.
    Older,
    /// There is no format file, or no folder.
    Missing,
    /// A format of a newer version.
    Newer(u32),
    /// The file is damaged.
    Damaged,
}

fn line(format: u32) -> String {
    let text = format!("relais journal {format}");
    format!("{text} {:016x}\n", xxh3_64(text.as_bytes()))
}

/// Reads the format of the journal folder `dir`.
pub(crate) fn read(dir: &Path) -> io::Result<StoredFormat> {
    let stored = match fs::read(dir.join(NAME)) {
        Ok(bytes) => {
            String::from_utf8(bytes).ok().and_then(|text| number(&text)).map_or(StoredFormat::Damaged, compare)
        }
        Err(e) if e.kind() == io::ErrorKind::NotFound => StoredFormat::Missing,
        Err(e) => return Err(e),
    };
    // The format file can be missing. The vote file also tells the format, in its first byte.
    match double_buffered_file::peek(&dir.join("vote")) {
        Some(first) if first > codec::FORMAT => Ok(StoredFormat::Newer(u32::from(first))),
        _ => Ok(stored),
    }
}

fn number(text: &str) -> Option<u32> {
    let format = text.split(' ').nth(2)?.parse().ok()?;
    (text == line(format)).then_some(format)
}

fn compare(format: u32) -> StoredFormat {
    match format.cmp(&FORMAT) {
        Ordering::Less => StoredFormat::Older,
        Ordering::Equal => StoredFormat::Current,
        Ordering::Greater => StoredFormat::Newer(format),
    }
}

/// Writes the current format.
pub(crate) fn write(dir: &Path) -> io::Result<()> {
    put(dir, FORMAT)
}

/// Writes any format.
///
/// # Errors
/// Any I/O error.
#[doc(hidden)]
pub fn put(dir: &Path, format: u32) -> io::Result<()> {
    let temporary = dir.join("format.new");
    let mut file = File::create(&temporary)?;
    file.write_all(line(format).as_bytes())?;
    file.sync_all()?;
    fs::rename(&temporary, dir.join(NAME))?;
    sync_dir(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_format_is_distinguished_from_damage() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(read(dir.path()).unwrap(), StoredFormat::Missing);
        write(dir.path()).unwrap();
        assert_eq!(read(dir.path()).unwrap(), StoredFormat::Current);
        fs::write(dir.path().join(NAME), line(1)).unwrap();
        assert_eq!(read(dir.path()).unwrap(), StoredFormat::Older);
        fs::write(dir.path().join(NAME), line(FORMAT + 1)).unwrap();
        assert_eq!(read(dir.path()).unwrap(), StoredFormat::Newer(FORMAT + 1));
        fs::write(dir.path().join(NAME), line(FORMAT).replace(" 3 ", " 4 ")).unwrap();
        assert_eq!(read(dir.path()).unwrap(), StoredFormat::Damaged);
    }

    #[test]
    fn without_a_format_file_the_vote_file_tells_the_format() {
        let dir = tempfile::tempdir().unwrap();
        double_buffered_file::DoubleBufferedFile::create(&dir.path().join("vote"), &[codec::FORMAT + 1, 0]).unwrap();
        assert_eq!(read(dir.path()).unwrap(), StoredFormat::Newer(u32::from(codec::FORMAT) + 1));
    }
}
