//! Files that travel with jobs. Each is stored once, in pieces that are only read when a worker needs them.
//!
//! ```text
//!   first piece ─► more pieces ─► first user ─► more users ─► last user is deleted ─► file is deleted
//!       └ without a user, the file is deleted after an hour
//! ```
//!
//! The users of a file are jobs, groups, schedules and sets. Each counts once, however often its spec names the file. The
//! check of the ledger compares the counts with the rows.

use crate::ledger::Ledger;
use crate::rows::tables;
use bytes::Bytes;
use relais_protocol::cluster::history::Stamp;
use relais_protocol::codec;
use relais_protocol::feature::Feature;
use relais_protocol::jobs::file::{FileHash, FilePiece, pieces_of};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::record::{Outcome, Refusal};
use relais_protocol::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How long a file without a user is kept, in ms: much longer than a submit takes.
const UNUSED_KEPT_MS: u64 = 3_600_000;

/// A file, without its content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::ledger) struct FileRow {
    size: u64,
    /// The number of pieces that are stored. They are stored in their order.
    pieces: u32,
    /// The number of jobs, groups and schedules that need the file.
    users: u64,
    /// When the file is deleted if it has no user by then.
    expires_at: UnixMs,
    /// The last change of its pieces or users.
    changed: Stamp,
}

fn row_key(hash: FileHash) -> Vec<u8> {
    tables::key(tables::FILE, &hash.0)
}

fn piece_key(hash: FileHash, index: u32) -> Vec<u8> {
    tables::key(tables::FILE_PIECE, &[hash.0.as_slice(), &index.to_be_bytes()].concat())
}

fn expiry_key(at: UnixMs, hash: &[u8]) -> Vec<u8> {
    tables::key(tables::FILE_EXPIRY, &[at.0.to_be_bytes().as_slice(), hash].concat())
}

/// Returns the hash at the end of a key.
fn hash_of(key: &[u8]) -> Option<FileHash> {
    key.last_chunk().copied().map(FileHash)
}

impl Ledger {
    /// Returns whether the whole content of a file is stored.
    #[must_use]
    pub fn has_file(&self, hash: FileHash, size: u64) -> bool {
        size == 0 || self.file_row(hash).is_some_and(|row| row.size == size && row.pieces == pieces_of(size))
    }

    /// Returns the length of a file whose whole content is stored.
    #[must_use]
    pub fn file_size(&self, hash: FileHash) -> Option<u64> {
        self.file_row(hash).filter(|row| row.pieces == pieces_of(row.size)).map(|row| row.size)
    }

    /// Returns the whole content of a file.
    #[must_use]
    pub fn file_content(&self, hash: FileHash) -> Option<Vec<u8>> {
        let pieces = (0..pieces_of(self.file_size(hash)?)).map(|index| self.file_piece(hash, index));
        Some(pieces.collect::<Option<Vec<_>>>()?.concat())
    }

    /// Returns whether a piece of this file was stored within the last hour.
    pub(super) fn is_new_file(&self, hash: FileHash) -> bool {
        self.file_row(hash).is_some_and(|row| row.expires_at > self.now())
    }

    /// Returns a piece of a file.
    #[must_use]
    pub fn file_piece(&self, hash: FileHash, index: u32) -> Option<Bytes> {
        let key = piece_key(hash, index);
        tables::decode_row(&key, &self.overlay.read(&key)?).ok()
    }

    fn file_row(&self, hash: FileHash) -> Option<FileRow> {
        let key = row_key(hash);
        tables::decode_row(&key, &self.overlay.read(&key)?).ok()
    }

    /// Stores the row of a file, and its place among the files without a user.
    fn write_file_row(&mut self, hash: FileHash, before: Option<&FileRow>, row: &FileRow) {
        if let Some(before) = before.filter(|before| before.users == 0) {
            self.overlay.write(expiry_key(before.expires_at, &hash.0), None);
        }
        if row.users == 0 {
            self.overlay.write(expiry_key(row.expires_at, &hash.0), Some(Vec::new()));
        }
        self.overlay.write(row_key(hash), Some(codec::encode(codec::FORMAT, row)));
    }

    fn new_file_row(&self, size: u64) -> FileRow {
        let expires_at = self.now().plus(UNUSED_KEPT_MS);
        FileRow { size, pieces: 0, users: 0, expires_at, changed: self.stamp() }
    }

    /// Stores a piece unless it is already there.
    pub(in crate::ledger) fn store_file_piece(&mut self, piece: FilePiece) -> Outcome {
        let FilePiece { sha256: hash, size, index, bytes } = piece;
        let before = self.file_row(hash);
        let new = self.new_file_row(size);
        let stored = before.as_ref().map_or(0, |row| row.pieces);
        if index > stored {
            return Outcome::Refused(Refusal::FileMissing);
        }
        let pieces = if index == stored {
            self.overlay.write(piece_key(hash, index), Some(codec::encode(codec::FORMAT, &bytes)));
            stored + 1
        } else {
            stored
        };
        let users = before.as_ref().map_or(0, |row| row.users);
        self.write_file_row(hash, before.as_ref(), &FileRow { pieces, users, ..new });
        if self.entry_has(Feature::FileSets) {
            self.count_late_members(hash);
        }
        Outcome::Done
    }

    /// Returns whether a file is not stored that the job or its `on_complete` job needs.
    pub(in crate::ledger) fn lacks_file(&self, spec: &JobSpec) -> bool {
        if !spec.needs_files() {
            return false;
        }
        spec.needed_files().into_iter().any(|(hash, size)| !self.has_file(hash, size))
            || spec.file_sets().any(|set| self.lacks_member(set.sha256))
    }

    /// Counts a job, group or schedule as a user of its files. A merge can add a user before the file.
    pub(in crate::ledger) fn use_files(&mut self, spec: &JobSpec) {
        if !spec.needs_files() {
            return;
        }
        for (hash, size) in spec.needed_files() {
            self.use_file(hash, size);
        }
        spec.file_sets().for_each(|set| self.use_set(set));
    }

    pub(super) fn use_file(&mut self, hash: FileHash, size: u64) {
        let before = self.file_row(hash);
        let row = before.clone().unwrap_or_else(|| self.new_file_row(size));
        let row = FileRow { users: row.users + 1, changed: self.stamp(), ..row };
        self.write_file_row(hash, before.as_ref(), &row);
    }

    /// Stops counting a deleted job, group or schedule. Deletes the files that have no other user.
    pub(in crate::ledger) fn release_files(&mut self, spec: &JobSpec) {
        if !spec.needs_files() {
            return;
        }
        for hash in spec.needed_files().into_keys() {
            // One `apply` can move a file from one workflow to the next, and names it only by its hash.
            if self.entry_has(Feature::FileSets) && self.file_row(hash).is_some_and(|row| row.users <= 1) {
                self.documents.released_files.push(hash);
            } else {
                self.release_file(hash);
            }
        }
        spec.file_sets().for_each(|set| self.release_set(set.sha256));
    }

    /// Deletes the files that have lost their last user in this entry, unless they have got another one.
    pub(in crate::ledger) fn delete_released_files(&mut self) {
        for hash in std::mem::take(&mut self.documents.released_files) {
            self.release_file(hash);
        }
    }

    pub(super) fn release_file(&mut self, hash: FileHash) {
        let Some(before) = self.file_row(hash) else { return };
        if before.users <= 1 {
            self.delete_file(hash, &before);
        } else {
            let row = FileRow { users: before.users - 1, changed: self.stamp(), ..before.clone() };
            self.write_file_row(hash, Some(&before), &row);
        }
    }

    fn delete_file(&mut self, hash: FileHash, row: &FileRow) {
        for index in 0..row.pieces {
            self.overlay.write(piece_key(hash, index), None);
        }
        self.overlay.write(row_key(hash), None);
    }

    /// Deletes files that were stored for a submit that never came.
    pub(in crate::ledger) fn remove_unused_files(&mut self) {
        for end in self.expired_key_rows(&[tables::FILE_EXPIRY], &expiry_key(self.now().plus(1), &[])) {
            if let Some(hash) = hash_of(&end)
                && let Some(row) = self.file_row(hash).filter(|row| row.users == 0 && row.expires_at <= self.now())
            {
                self.delete_file(hash, &row);
            }
            self.overlay.write(end, None);
        }
    }

    /// Passes the pieces of all files that changed after `since` to `push`, with the key from which the export can
    /// continue. Begins behind the key `after`. Stops and returns `false` when `push` does.
    pub(in crate::ledger) fn export_files(
        &self,
        since: Stamp,
        after: Option<&[u8]>,
        mut push: impl FnMut(Vec<u8>, FilePiece) -> bool,
    ) -> bool {
        // A new user of a set changes only the row of its list, but the other side may have deleted the whole set.
        let members = self.members_of_used_sets(|list| self.file_row(list).is_some_and(|row| row.changed > since));
        let mut is_complete = true;
        let from = tables::key(tables::FILE, after.and_then(|after| after.get(..32)).unwrap_or_default());
        self.overlay.scan(&from, &[tables::FILE + 1], false, |key, row| {
            let (Some(sha256), Ok(row)) = (hash_of(key), tables::decode_row::<FileRow>(key, row)) else { return true };
            let is_wanted = row.changed > since || members.contains(&sha256);
            for index in 0..if is_wanted { row.pieces } else { 0 } {
                let next = piece_key(sha256, index).split_off(1);
                if after.is_some_and(|after| next.as_slice() <= after) {
                    continue;
                }
                let Some(bytes) = self.file_piece(sha256, index) else { continue };
                is_complete = push(next, FilePiece { sha256, size: row.size, index, bytes });
                if !is_complete {
                    return false;
                }
            }
            true
        });
        is_complete
    }

    /// Checks the users of all files against the rows. Returns a description of the violation.
    pub(in crate::ledger) fn check_files(&self, jobs: &[Job]) -> Option<String> {
        let mut expected: BTreeMap<FileHash, u64> = BTreeMap::new();
        let mut users_of_sets: BTreeMap<FileHash, u64> = BTreeMap::new();
        let mut count = |spec: &JobSpec| {
            spec.file_sets().for_each(|set| *users_of_sets.entry(set.sha256).or_default() += 1);
            spec.needed_files().into_keys().for_each(|hash| *expected.entry(hash).or_default() += 1);
        };
        jobs.iter().for_each(|job| count(&job.spec));
        self.schedules().flat_map(|(row, _)| row.jobs_with_files()).for_each(|job| count(&job));
        self.each_group_spec(count);
        if let Some(violation) = self.check_sets(&users_of_sets) {
            return Some(violation);
        }
        self.files_used_by_sets().into_iter().for_each(|hash| *expected.entry(hash).or_default() += 1);

        let mut stored = BTreeMap::new();
        self.overlay.scan(&[tables::FILE], &[tables::FILE + 1], false, |key, row| {
            if let (Some(hash), Ok(row)) = (hash_of(key), tables::decode_row::<FileRow>(key, row)) {
                stored.insert(hash, row.users);
            }
            true
        });
        stored.retain(|_, users| *users > 0);
        (stored != expected).then(|| format!("the users of files are {expected:?}, but their rows have {stored:?}"))
    }
}
