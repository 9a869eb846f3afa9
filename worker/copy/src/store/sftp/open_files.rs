//! Keeps one handle for each file that is read. A mailbox removes a file when its first handle is closed.

use super::Handle;
use crate::store::Entry;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// So many files stay open after their last byte, because a copy may read a file again.
const FINISHED_MAX: usize = 16;
/// The limit for all. It holds only if reads break off, because a copy works on 64 files at most.
const FILES_MAX: usize = 128;

pub(super) type Shared = Arc<OnceCell<Handle>>;

struct OpenFile {
    version: Entry,
    handle: Shared,
    bytes_read: u64,
}

impl OpenFile {
    fn is_finished(&self) -> bool {
        self.bytes_read >= self.version.size && Arc::strong_count(&self.handle) == 1
    }
}

/// The file that was used last is at the back.
#[derive(Default)]
pub(super) struct OpenFiles(VecDeque<OpenFile>);

impl OpenFiles {
    /// Returns the handle of this version of a file, for a read of so many bytes.
    pub(super) fn get(&mut self, version: &Entry, bytes: u64) -> Shared {
        let known = self.0.iter().position(|file| file.version.name == version.name).and_then(|at| self.0.remove(at));
        // A file that was listed as empty may have been measured since.
        let is_same =
            |file: &OpenFile| file.version.tag == version.tag && [0, file.version.size].contains(&version.size);
        let mut file = known.filter(is_same).unwrap_or_else(|| OpenFile {
            version: version.clone(),
            handle: Shared::default(),
            bytes_read: 0,
        });
        if self.0.iter().filter(|file| file.is_finished()).count() >= FINISHED_MAX || self.0.len() >= FILES_MAX {
            self.0.remove(self.0.iter().position(OpenFile::is_finished).unwrap_or(0));
        }
        file.bytes_read += bytes;
        let handle = file.handle.clone();
        self.0.push_back(file);
        handle
    }

    /// Corrects the size of an open file, so that it doesn't count as read to its end.
    pub(super) fn set_size(&mut self, name: &str, size: u64) {
        if let Some(file) = self.0.iter_mut().find(|file| file.version.name == name) {
            file.version.size = size;
        }
    }

    /// Takes the handles of one file, or of all that were read to their end.
    pub(super) fn take(&mut self, name: Option<&str>) -> Vec<Handle> {
        let is_taken = |file: &OpenFile| name.map_or_else(|| file.is_finished(), |name| file.version.name == name);
        let (taken, kept): (VecDeque<_>, _) = std::mem::take(&mut self.0).into_iter().partition(is_taken);
        self.0 = kept;
        taken.into_iter().filter_map(|file| Arc::into_inner(file.handle)?.into_inner()).collect()
    }
}
