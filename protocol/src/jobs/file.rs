//! Files that travel with a job of kind `exec`.
//!
//! The ledger keeps the content of each file once, in pieces, however many jobs need it. The job itself has only
//! the list of its files.

use bytes::Bytes;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;

/// The most files of a job.
pub const FILES_MAX: usize = 1_000;
/// The most bytes in all files of a job together.
pub const FILES_BYTES_MAX: u64 = 16 << 20;
/// The most bytes in the list of a job's files, as JSON text.
pub const LIST_BYTES_MAX: usize = 256 << 10;
/// The size of all pieces of a file but the last one, in bytes.
pub const PIECE_BYTES: usize = 512 << 10;
/// The permissions of a file for which the client gives none.
pub const DEFAULT_MODE: u32 = 0o644;

/// The SHA-256 of a file's content. Its text has 64 hex digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileHash(pub [u8; 32]);

impl fmt::Display for FileHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for FileHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FileHash({self})")
    }
}

impl FromStr for FileHash {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const WRONG: &str = "must have 64 hex digits";
        if text.len() != 64 {
            return Err(WRONG);
        }

        // Each attempt reads the thousands of hashes of its sets, so this looks at each digit once.
        let digits = text.as_bytes();
        let value = |at: usize| match digits[at] {
            digit @ b'0'..=b'9' => Ok(digit - b'0'),
            digit @ b'a'..=b'f' => Ok(digit - b'a' + 10),
            digit @ b'A'..=b'F' => Ok(digit - b'A' + 10),
            _ => Err(WRONG),
        };
        let mut hash = [0; 32];
        for (at, byte) in hash.iter_mut().enumerate() {
            *byte = value(2 * at)? << 4 | value(2 * at + 1)?;
        }
        Ok(Self(hash))
    }
}

impl Serialize for FileHash {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if to.is_human_readable() { to.collect_str(self) } else { self.0.serialize(to) }
    }
}

impl<'de> Deserialize<'de> for FileHash {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        if from.is_human_readable() {
            String::deserialize(from)?.parse().map_err(D::Error::custom)
        } else {
            <[u8; 32]>::deserialize(from).map(Self)
        }
    }
}

/// A file of a job, without its content.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct JobFile {
    /// The path in the job's private folder.
    pub path: String,
    /// The permissions. JSON has them as four octal digits.
    #[serde(with = "octal")]
    pub mode: u32,
    /// The length in bytes.
    pub size: u64,
    /// The hash of the content.
    pub sha256: FileHash,
}

impl JobFile {
    /// The flag in `mode` of a kept file whose content is too large for the ledger. No client can set it.
    pub const OUTSIDE: u32 = 0o10_000;
    /// The flag of a kept folder without files.
    pub const FOLDER: u32 = 0o40_000;

    /// The flag of a kept file that was searched for the secrets of its attempt. Attempts without secrets don't set it.
    pub const SEARCHED: u32 = 0o100_000;
    /// The flag of a kept file in which that search found a secret.
    pub const HAS_SECRET: u32 = 0o200_000;

    /// The flag of an [outside](Self::OUTSIDE) file that stays on the node which made it, rather than in a store.
    pub const ON_NODE: u32 = 0o400_000;
    /// The flags that say where the content is.
    pub const LOCATION: u32 = Self::OUTSIDE | Self::ON_NODE;

    /// The path of an entry that stands for a set of files. No file can have it.
    pub const SET_PATH: &str = ".";

    /// Returns whether its content is the list of a set, whose files the job gets in its place.
    #[must_use]
    pub fn is_set(&self) -> bool {
        self.path == Self::SET_PATH
    }

    /// See [`Self::OUTSIDE`].
    #[must_use]
    pub fn is_outside(&self) -> bool {
        self.mode & Self::OUTSIDE != 0
    }

    /// See [`Self::ON_NODE`].
    #[must_use]
    pub fn is_on_node(&self) -> bool {
        self.mode & Self::ON_NODE != 0
    }

    /// See [`Self::FOLDER`].
    #[must_use]
    pub fn is_folder(&self) -> bool {
        self.mode & Self::FOLDER != 0
    }

    /// See [`Self::HAS_SECRET`].
    #[must_use]
    pub fn has_secret(&self) -> bool {
        self.mode & Self::HAS_SECRET != 0
    }

    /// Returns whether it is known not to contain the secrets of the attempt that kept it.
    #[must_use]
    pub fn is_free_of_secrets(&self) -> bool {
        self.size == 0 || self.mode & Self::SEARCHED != 0 && !self.has_secret()
    }

    /// Returns `mode` without the result of the search for secrets.
    #[must_use]
    pub fn unmarked_mode(&self) -> u32 {
        self.mode & !(Self::SEARCHED | Self::HAS_SECRET)
    }

    /// Returns `mode` without any flags.
    #[must_use]
    pub fn permissions(&self) -> u32 {
        self.mode & 0o777
    }
}

/// A piece of a file's content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilePiece {
    /// The file.
    pub sha256: FileHash,
    /// The length of the whole file, in bytes.
    pub size: u64,
    /// The number of the piece, from 0.
    pub index: u32,
    /// Its content: [`PIECE_BYTES`], or less if it is the last piece. JSON has only the length.
    #[serde(serialize_with = "length_or_bytes")]
    pub bytes: Bytes,
}

fn length_or_bytes<S: Serializer>(bytes: &Bytes, to: S) -> Result<S::Ok, S::Error> {
    if to.is_human_readable() { to.collect_str(&format_args!("{} bytes", bytes.len())) } else { bytes.serialize(to) }
}

/// Permissions as octal digits.
mod octal {
    use serde::de::Error as _;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(mode: &u32, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&format_args!("{mode:04o}"))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u32, D::Error> {
        u32::from_str_radix(&String::deserialize(from)?, 8).map_err(D::Error::custom)
    }
}

/// Returns the number of pieces of a file with this length.
#[must_use]
pub fn pieces_of(size: u64) -> u32 {
    u32::try_from(size.div_ceil(PIECE_BYTES as u64)).unwrap_or(u32::MAX)
}

/// Cuts the content of a file into pieces, without copying it.
pub fn cut(sha256: FileHash, content: &Bytes) -> impl Iterator<Item = FilePiece> + '_ {
    let size = content.len() as u64;
    (0..pieces_of(size)).map(move |index| {
        let from = index as usize * PIECE_BYTES;
        FilePiece { sha256, size, index, bytes: content.slice(from..content.len().min(from + PIECE_BYTES)) }
    })
}

/// Returns the length of a list of files as JSON text, in bytes.
#[must_use]
pub fn list_bytes(files: &[JobFile]) -> usize {
    serde_json::to_vec(files).map_or(0, |json| json.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use crate::fields::field;
    use crate::jobs::spec::{JobOptions, JobSpec, QueueName};
    use crate::record::Record;

    fn file(path: &str, size: u64) -> JobFile {
        JobFile { path: path.to_owned(), mode: 0o755, size, sha256: FileHash([0xab; 32]) }
    }

    fn spec(fields: Option<field::Files>) -> JobSpec {
        let (kind, queue, name, payload) = ("exec".into(), QueueName::default(), String::new(), "{}".into());
        JobSpec { kind, queue, priority: 50, name, payload, options: None, fields: fields.into_iter().collect() }
    }

    #[test]
    fn a_job_needs_the_files_of_its_follow_up_job_unless_they_are_empty() {
        let (plain, follows) = (spec(None), spec(Some(field::Files(vec![file("a", 3), file("c/d", 0)]))));
        assert!(!plain.needs_files() && plain.needed_files().is_empty());
        let before = plain.with_options(JobOptions { on_complete: Some(Box::new(follows)), ..JobOptions::default() });
        assert!(before.files().is_empty() && before.needs_files());
        assert_eq!(before.needed_files(), [(FileHash([0xab; 32]), 3)].into());
    }

    #[test]
    fn pieces_cover_the_whole_file() {
        for (size, pieces) in [(0, 0), (1, 1), (PIECE_BYTES, 1), (PIECE_BYTES + 1, 2), (5 * PIECE_BYTES - 1, 5)] {
            let content = Bytes::from((0..size).map(|n| n as u8).collect::<Vec<_>>());
            let cut: Vec<FilePiece> = cut(FileHash([1; 32]), &content).collect();
            assert_eq!(cut.len(), pieces);
            assert!(cut.iter().map(|piece| piece.bytes.as_ref()).collect::<Vec<_>>().concat() == content);
        }
    }

    /// The stored form must never change: journals contain it.
    #[test]
    fn the_record_of_a_piece_keeps_its_form() {
        let piece = FilePiece { sha256: FileHash([7; 32]), size: 3, index: 0, bytes: Bytes::from_static(b"abc") };
        let record = Record::FilePiece(Box::new(piece));
        let golden =
            [&[1, 35, 0, 0, 0][..], &[7; 32], &[3, 0, 0, 0, 0, 0, 0, 0], &[0; 4], &[3, 0, 0, 0, 0, 0, 0, 0], b"abc"];
        assert_eq!(codec::encode(codec::FORMAT, &record), golden.concat());
        assert_eq!(codec::decode::<Record>(codec::FORMAT, &golden.concat(), 1_000).unwrap(), record);
        let text = serde_json::to_string(&record).unwrap();
        assert!(text.contains("\"3 bytes\"") && text.contains(&"07".repeat(32)), "{text}");
    }

    #[test]
    fn hashes_have_64_hex_digits() {
        let hash = FileHash(std::array::from_fn(|n| n as u8 * 8));
        assert_eq!(hash.to_string().parse(), Ok(hash));
        for bad in ["", "0g", &"0".repeat(63), &"é".repeat(32)] {
            assert!(bad.parse::<FileHash>().is_err(), "{bad}");
        }
    }
}
