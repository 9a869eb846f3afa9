//! Sets of files. A set is one user of its list and of each of its members, however many jobs use the set. So a job with 10,000
//! files changes two rows.
//!
//! A set without users is removed later, a few at a time, because retention can delete the last users of very many in one entry.

use crate::ledger::Ledger;
use crate::rows::tables;
use relais_protocol::jobs::file::{FileHash, JobFile};
use relais_protocol::{codec, jobs::file_set};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// One entry removes no further set after so many files.
const RELEASED_FILES_MAX: usize = 20_000;

/// A set that has or had users.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::ledger) struct SetRow {
    /// How often jobs, groups and schedules name it.
    users: u64,
    /// Whether it counts as a user of its members. A merge can bring a job before the list of its set.
    counts_members: bool,
}

fn row_key(list: FileHash) -> Vec<u8> {
    tables::key(tables::FILE_SET, &list.0)
}

impl Ledger {
    fn set_row(&self, list: FileHash) -> Option<SetRow> {
        let key = row_key(list);
        tables::decode_row(&key, &self.overlay.read(&key)?).ok()
    }

    fn write_set_row(&mut self, list: FileHash, row: SetRow) {
        self.overlay.write(row_key(list), Some(codec::encode(codec::FORMAT, &row)));
    }

    fn set_rows(&self) -> Vec<(FileHash, SetRow)> {
        let mut rows = Vec::new();
        self.overlay.scan(&[tables::FILE_SET], &[tables::FILE_SET + 1], false, |key, row| {
            if let (Some(hash), Ok(row)) = (key.last_chunk(), tables::decode_row(key, row)) {
                rows.push((FileHash(*hash), row));
            }
            true
        });
        rows
    }

    /// Returns the hash and length of each content in a set, in the order of their rows. `None` if no such list is stored.
    fn contents_of_set(&self, list: FileHash) -> Option<BTreeSet<(FileHash, u64)>> {
        let files = file_set::read(&self.file_content(list)?).ok()?;
        Some(files.into_iter().filter(|file| file.size > 0).map(|file| (file.sha256, file.size)).collect())
    }

    /// Returns whether a set keeps its files stored already. A further user then costs nearly nothing.
    #[must_use]
    pub fn holds_set(&self, list: FileHash) -> bool {
        self.set_row(list).is_some_and(|row| row.counts_members)
    }

    pub(super) fn lacks_member(&self, list: FileHash) -> bool {
        if self.holds_set(list) {
            return false;
        }
        self.contents_of_set(list)
            .is_none_or(|contents| contents.iter().any(|(hash, size)| !self.has_file(*hash, *size)))
    }

    pub(super) fn use_set(&mut self, set: &JobFile) {
        let before = self.set_row(set.sha256);
        if before.is_none() {
            self.use_file(set.sha256, set.size);
        }
        let row = before.unwrap_or_default();
        self.count_members(set.sha256, SetRow { users: row.users + 1, ..row });
    }

    /// If this content is the list of a set that has waited for it, counts the set as a user of its members.
    pub(super) fn count_late_members(&mut self, content: FileHash) {
        if let Some(row) = self.set_row(content) {
            self.count_members(content, row);
        }
    }

    fn count_members(&mut self, list: FileHash, mut row: SetRow) {
        if !row.counts_members
            && let Some(contents) = self.contents_of_set(list)
        {
            contents.into_iter().for_each(|(hash, size)| self.use_file(hash, size));
            row.counts_members = true;
        }
        self.write_set_row(list, row);
    }

    pub(super) fn release_set(&mut self, list: FileHash) {
        if let Some(row) = self.set_row(list) {
            self.write_set_row(list, SetRow { users: row.users.saturating_sub(1), ..row });
        }
    }

    /// Returns the contents that count a set as a user: its list and its members.
    fn files_used_by_set(&self, list: FileHash, row: SetRow) -> Vec<FileHash> {
        let members = if row.counts_members { self.contents_of_set(list) } else { None };
        members.into_iter().flatten().map(|(hash, _)| hash).chain([list]).collect()
    }

    /// Removes some sets without users, and deletes the files that only they have.
    pub(in crate::ledger) fn remove_unused_sets(&mut self) {
        let mut released = 0;
        for (list, row) in self.set_rows() {
            // A client or a merge that has just sent the list is about to use it.
            if row.users > 0 || self.is_new_file(list) {
                continue;
            }
            for hash in self.files_used_by_set(list, row) {
                self.release_file(hash);
                released += 1;
            }
            self.overlay.write(row_key(list), None);
            if released >= RELEASED_FILES_MAX {
                return;
            }
        }
    }

    /// Returns the contents of those sets with users whose lists pass a test.
    pub(super) fn members_of_used_sets(&self, is_wanted: impl Fn(FileHash) -> bool) -> BTreeSet<FileHash> {
        let wanted = self.set_rows().into_iter().filter(|(list, row)| row.users > 0 && is_wanted(*list));
        wanted.flat_map(|(list, row)| self.files_used_by_set(list, row)).collect()
    }

    /// Returns each content once for each set that uses it.
    pub(super) fn files_used_by_sets(&self) -> Vec<FileHash> {
        self.set_rows().into_iter().flat_map(|(list, row)| self.files_used_by_set(list, row)).collect()
    }

    /// Compares the users of all sets with the rows. Returns a description of the violation.
    pub(super) fn check_sets(&self, expected: &BTreeMap<FileHash, u64>) -> Option<String> {
        let used = self.set_rows().into_iter().filter(|(_, row)| row.users > 0);
        let stored: BTreeMap<_, _> = used.map(|(list, row)| (list, row.users)).collect();
        (stored != *expected).then(|| format!("the users of sets are {expected:?}, but their rows have {stored:?}"))
    }
}
