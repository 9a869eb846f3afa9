//! Reads a checkpoint page by page, for a peer, a backup or the fallback snapshot. The last page is returned only if the
//! rows match the checkpoint's count and hash.
//!
//! The reader returns the rows as they were when it was created. Rows that a later checkpoint changes in the meantime
//! are kept in memory until the reader has passed them. For a backup, their size is limited: the next checkpoint waits
//! until the reader has passed more of them.

use crate::checkpoints::database::Database;
use crate::checkpoints::meta::CheckpointMeta;
use crate::checkpoints::page::{PageSize, read_page};
use crate::checkpoints::row_codec;
use crate::disk::StoreError;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum size of a page, unless a single row is larger.
const PAGE_BYTES: usize = 1 << 20;

/// The memory that a preserved row takes in addition to its key and its value.
const ROW_OVERHEAD: usize = 100;

/// A reader for the rows of a checkpoint.
pub(crate) struct SnapshotReader {
    database: Arc<Database>,
    meta: CheckpointMeta,
    /// The size of the original rows from which on checkpoints wait for this reader.
    preserved_max: Option<usize>,
    state: Mutex<State>,
}

struct State {
    /// The next key to read.
    next_key: Vec<u8>,
    /// The original rows from `next_key` on that have changed since.
    preserved: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    preserved_bytes: usize,
    /// The count and the hash of the rows that were read so far.
    found: CheckpointMeta,
    is_done: bool,
    is_cancelled: bool,
}

fn size((key, row): (&Vec<u8>, &Option<Vec<u8>>)) -> usize {
    key.len() + row.as_ref().map_or(0, Vec::len) + ROW_OVERHEAD
}

impl SnapshotReader {
    /// A reader for the rows in `database`, which `meta` describes. With `preserved_max`, later checkpoints wait for it
    /// when it keeps more bytes of original rows. It must then read at the speed of a local disk.
    pub(crate) fn new(database: Arc<Database>, meta: CheckpointMeta, preserved_max: Option<usize>) -> Self {
        let (next_key, preserved) = (Vec::new(), BTreeMap::new());
        let found = CheckpointMeta::default();
        let state = State { next_key, preserved, preserved_bytes: 0, found, is_done: false, is_cancelled: false };
        Self { database, meta, preserved_max, state: Mutex::new(state) }
    }

    /// Returns the description of the checkpoint.
    pub(crate) fn meta(&self) -> &CheckpointMeta {
        &self.meta
    }

    /// Returns the size of the compressed rows in the database.
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.database.kv.bytes().0
    }

    /// Keeps the original row of `key`, which is about to change. The caller must hold [`Database::lock_readers`].
    pub(crate) fn preserve(&self, key: &[u8], row: Option<&[u8]>) {
        let mut state = self.state.lock();
        if !state.is_done && key >= state.next_key.as_slice() && !state.preserved.contains_key(key) {
            let (key, row) = (key.to_vec(), row.map(<[u8]>::to_vec));
            state.preserved_bytes += size((&key, &row));
            state.preserved.insert(key, row);
        }
    }

    /// Returns whether the next checkpoint must wait for this reader, because it keeps too many original rows.
    pub(crate) fn is_behind(&self) -> bool {
        let state = self.state.lock();
        let is_reading = !state.is_done && !state.is_cancelled;
        is_reading && self.preserved_max.is_some_and(|max| state.preserved_bytes > max)
    }

    /// Makes all further reads fail, because the database is going to be deleted.
    pub(crate) fn cancel(&self) {
        self.state.lock().is_cancelled = true;
    }

    /// Returns the next encoded rows, or `None` at the end. Blocks.
    pub(crate) fn next_page(&self) -> Result<Option<Vec<u8>>, StoreError> {
        // Lock in the same order as the writer does.
        let readers = self.database.lock_readers();
        let mut state = self.state.lock();
        if state.is_cancelled {
            return Err(StoreError::Closed);
        }
        if state.is_done {
            return Ok(None);
        }
        let range = (state.next_key.as_slice(), [].as_slice());
        let preserved = state.preserved.iter().map(|(key, row)| (key.as_slice(), row.as_deref()));
        let (overlay, max) = (std::iter::once(preserved), PageSize::AtMost(PAGE_BYTES));
        let page = read_page(&self.database.kv, self.meta.space(), overlay, range, false, max)?;
        drop(readers);
        let mut bytes = Vec::new();
        for (key, value) in page.rows.iter() {
            row_codec::push(&mut bytes, key, Some(value));
            state.found.add(key, value);
        }
        if page.is_last {
            self.meta.check_rows(&state.found)?;
        }
        if let Some(last) = page.rows.last_key() {
            state.next_key = [last, &[0]].concat();
            let from = state.next_key.clone();
            let later = state.preserved.split_off(&from);
            let passed = std::mem::replace(&mut state.preserved, later);
            state.preserved_bytes -= passed.iter().map(size).sum::<usize>();
        }
        state.is_done = page.is_last;
        Ok(Some(bytes))
    }
}
