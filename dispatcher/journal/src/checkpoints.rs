//! The stored ledger. The newest checkpoint on disk is also the snapshot that peers receive.
//!
//! The ledger hands over its changed rows for each checkpoint. Reads see these rows at once, before they are on disk;
//! [`page`] merges them with the stored ones. [`writer`] writes the checkpoints. It never writes to the database that
//! reads use, see [`database`]. [`fallback`] keeps a copy that doesn't depend on sled.

pub(crate) mod blocks;
pub(crate) mod database;
pub(crate) mod fallback;
pub(crate) mod key_space;
pub(crate) mod kv_store;
pub(crate) mod meta;
pub(crate) mod page;
pub(crate) mod row_codec;
pub(crate) mod row_file;
pub(crate) mod row_list;
pub(crate) mod writer;

use crate::Rows;
use crate::checkpoints::blocks::BlockCache;
use crate::checkpoints::database::Database;
use crate::checkpoints::database::snapshot_reader::SnapshotReader;
use crate::checkpoints::meta::{Checkpoint, CheckpointMeta};
use crate::checkpoints::page::{Page, PageSize, read_page};
use crate::disk::StoreError;
use crate::disk::syncer::{Counters, Syncer};
use parking_lot::{Mutex, MutexGuard};
use relais_core::rows::Changes;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::watch;

/// A scan reads this much at a time. The ledger applies no entries meanwhile, and the scan may need only one row.
const SCAN_PAGE_BYTES: usize = 256 << 10;
/// Its first page has so many rows. Each further one has twice as many, because a page reads a part of its last block in vain.
const FIRST_PAGE_ROWS: usize = 256;

/// The newest checkpoint, and the changes that are not on disk yet.
pub(crate) struct CheckpointStore {
    /// Stops the store if a read fails.
    pub(crate) syncer: Arc<Syncer>,
    state: Mutex<State>,
    status: Arc<StoreStatus>,
}

/// Notifications and counters. They outlive the store when a reset replaces it.
pub(crate) struct StoreStatus {
    checkpoints: watch::Sender<Option<Checkpoint>>,
    hashes: watch::Sender<Option<Checkpoint>>,
    /// The counters.
    pub(crate) counters: Arc<Counters>,
}

impl Default for StoreStatus {
    fn default() -> Self {
        Self { checkpoints: watch::channel(None).0, hashes: watch::channel(None).0, counters: Arc::default() }
    }
}

/// The state that changes with each checkpoint.
pub(crate) struct State {
    /// The database of the newest checkpoint.
    pub(crate) database: Arc<Database>,
    /// The description of the newest checkpoint.
    pub(crate) meta: CheckpointMeta,
    /// The index after the last entry of the checkpoint before. That checkpoint is used if the newest one is damaged.
    pub(crate) before_next: u64,
    /// The changes of the checkpoints that are not on disk yet, oldest first.
    pub(crate) overlays: VecDeque<Arc<Changes>>,
    /// Recently read blocks of `database`.
    pub(crate) block_cache: BlockCache,
}

impl CheckpointStore {
    /// A store for the open `database`, whose rows were verified against `meta`.
    pub(crate) fn new(database: Database, syncer: Arc<Syncer>, meta: CheckpointMeta, status: Arc<StoreStatus>) -> Self {
        status.checkpoints.send_replace(meta.checkpoint());
        let state = State {
            database: Arc::new(database),
            before_next: meta.next_index(),
            meta,
            overlays: VecDeque::new(),
            block_cache: BlockCache::default(),
        };
        Self { syncer, state: Mutex::new(state), status }
    }

    /// Locks the state.
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns the description of the newest checkpoint on disk.
    pub(crate) fn meta(&self) -> CheckpointMeta {
        self.state.lock().meta.clone()
    }

    /// Returns a receiver for each new checkpoint.
    pub(crate) fn watch_checkpoints(&self) -> watch::Receiver<Option<Checkpoint>> {
        self.status.checkpoints.subscribe()
    }

    /// Returns a receiver for each checkpoint whose hash the replicas compare.
    pub(crate) fn watch_hashes(&self) -> watch::Receiver<Option<Checkpoint>> {
        self.status.hashes.subscribe()
    }

    /// Announces a new checkpoint.
    pub(crate) fn publish(&self, meta: &CheckpointMeta, is_compared: bool) {
        self.status.checkpoints.send_replace(meta.checkpoint());
        if is_compared {
            self.status.hashes.send_replace(meta.checkpoint());
        }
    }

    /// Returns the index after the last entry that all checkpoints on disk include.
    pub(crate) fn oldest_next_index(&self) -> u64 {
        let state = self.state.lock();
        state.before_next.min(state.meta.next_index())
    }

    /// Returns a reader for the rows of the newest checkpoint, or `None` if there is no checkpoint yet. See
    /// [`SnapshotReader::new`] for `preserved_max`.
    pub(crate) fn snapshot_reader(&self, preserved_max: Option<usize>) -> Option<Arc<SnapshotReader>> {
        let state = self.state.lock();
        state.meta.applied?;
        let reader = Arc::new(SnapshotReader::new(state.database.clone(), state.meta.clone(), preserved_max));
        let mut readers = state.database.lock_readers();
        readers.retain(|other| other.strong_count() > 0);
        readers.push(Arc::downgrade(&reader));
        Some(reader)
    }

    /// Closes the database. Reads find no rows from now on.
    pub(crate) fn close(&self) {
        self.state.lock().database.kv.close();
    }

    fn read_row(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let mut state = self.state.lock();
        let state = &mut *state;
        if let Some((_, row)) = state.overlays.iter().rev().find_map(|changes| changes.get(key)) {
            return Ok(row.map(<[u8]>::to_vec));
        }
        let space = state.meta.space();
        space.read_row_cached(&mut state.block_cache, &state.database.kv, key)
    }

    /// Reads the next rows of a scan.
    pub(crate) fn scan_page(&self, from: &[u8], to: &[u8], reverse: bool, rows: usize) -> Result<Page, StoreError> {
        let state = self.state.lock();
        let overlays =
            state.overlays.iter().rev().map(|changes| changes.range(from, Some(to).filter(|to| !to.is_empty())));
        read_page(
            &state.database.kv,
            state.meta.space(),
            overlays,
            (from, to),
            reverse,
            PageSize::Enough { rows, bytes: SCAN_PAGE_BYTES },
        )
    }

    /// Calls `read`. A failure stops the store, because a missing row would be a wrong answer. If the data seems
    /// damaged, it is read a second time, without the cache.
    fn read_or_fail<T: Default>(&self, read: impl Fn() -> Result<T, StoreError>) -> T {
        let result = match read() {
            Err(StoreError::Damaged(_)) => {
                self.state.lock().block_cache.clear();
                read()
            }
            result => result,
        };
        match result {
            Ok(value) => value,
            Err(StoreError::Closed) => T::default(),
            Err(e) => {
                self.syncer.fail(format!("cannot read the newest checkpoint: {e}"));
                T::default()
            }
        }
    }
}

impl Rows for CheckpointStore {
    fn read(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.read_or_fail(|| self.read_row(key))
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) {
        let (mut low, mut high) = (from.to_vec(), to.to_vec());
        let mut rows = FIRST_PAGE_ROWS;
        loop {
            let page = self.read_or_fail(|| self.scan_page(&low, &high, reverse, rows));
            rows = rows.saturating_mul(2);
            let Some(last) = page.rows.last_key() else { return };
            if reverse {
                high = last.to_vec();
            } else {
                low = [last, &[0]].concat();
            }
            for (key, value) in page.rows.iter() {
                if !visit(key, value) {
                    return;
                }
            }
            if page.is_last || (reverse && high.is_empty()) {
                return;
            }
        }
    }
}
