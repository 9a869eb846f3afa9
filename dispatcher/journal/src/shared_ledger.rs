//! The ledger as the state machine of the journal. Applies entries under a lock, and reports the resulting events.
//!
//! A node without a replica of the journal gets an overview of the cluster from another node instead. Readers of the
//! small tables, such as nodes and settings, can use it like the ledger itself.

use crate::{Applied, LoadError, StateMachine};
use parking_lot::{RecursiveRwLock, RecursiveRwLockReadGuard};
use relais_core::ledger::{Event, Ledger};
use relais_core::rows::{Changes, MemoryRows, Rows};
use relais_protocol::cluster::metadata::ClusterMetadata;
use relais_protocol::ids::Index;
use relais_protocol::time::UnixMs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Called with the events of each applied entry, in order. It runs on the task of the journal, so it must be fast.
pub type AppliedSink = Box<dyn Fn(Index, Vec<Event>) + Send + Sync>;

/// The ledger, shared between the journal and all readers.
pub struct SharedLedger {
    ledger: RecursiveRwLock<Ledger>,
    /// The overview from another node.
    cluster_metadata: RecursiveRwLock<Ledger>,
    uses_cluster_metadata: AtomicBool,
    sink: AppliedSink,
}

impl SharedLedger {
    /// An empty ledger. The journal loads it.
    #[must_use]
    pub fn new(sink: AppliedSink) -> Self {
        let empty = || RecursiveRwLock::new(Ledger::new(Arc::new(MemoryRows::default())));
        Self { ledger: empty(), cluster_metadata: empty(), uses_cluster_metadata: AtomicBool::new(false), sink }
    }

    /// Replaces the overview. `applied` is the journal index that it reflects.
    pub fn set_cluster_metadata(&self, cluster_metadata: &ClusterMetadata, applied: Index) {
        *self.cluster_metadata.write() = Ledger::from_cluster_metadata(cluster_metadata, applied);
    }

    /// Sets whether [`SharedLedger::read`] returns the overview, which has no jobs, instead of the ledger.
    pub fn use_cluster_metadata(&self, uses_cluster_metadata: bool) {
        self.uses_cluster_metadata.store(uses_cluster_metadata, Ordering::Release);
    }

    /// Returns whether [`SharedLedger::read`] returns the overview.
    #[must_use]
    pub fn uses_cluster_metadata(&self) -> bool {
        self.uses_cluster_metadata.load(Ordering::Acquire)
    }

    /// Counts only records from this time on, see [`Ledger::start_metrics_at`].
    pub fn start_metrics_at(&self, since: UnixMs) {
        self.ledger.write().start_metrics_at(since);
    }

    /// Locks the ledger of this node for reading, even if the overview is in use. Dispatching, healing and recovery
    /// need this one.
    pub fn own(&self) -> RecursiveRwLockReadGuard<'_, Ledger> {
        self.ledger.read()
    }

    /// Locks the ledger or the overview for reading. The journal applies nothing until the guard is dropped. A thread
    /// that holds a guard may call this again: the lock is recursive, so it does not wait for a waiting writer.
    pub fn read(&self) -> RecursiveRwLockReadGuard<'_, Ledger> {
        if self.uses_cluster_metadata() { self.cluster_metadata.read() } else { self.own() }
    }
}

impl StateMachine for SharedLedger {
    fn apply(&self, index: Index, payload: &[u8]) -> Applied {
        let effects = self.ledger.write().apply(index, payload);
        (self.sink)(index, effects.events);
        Applied { outcomes: effects.outcomes, checkpoint: effects.hash_rows, too_new: effects.too_new }
    }

    fn drain_changes(&self) -> Arc<Changes> {
        self.ledger.write().drain_changes()
    }

    fn drained(&self) {
        self.ledger.write().kept();
    }

    fn pending_bytes(&self) -> usize {
        self.ledger.read().changed_bytes()
    }

    fn load(&self, rows: Arc<dyn Rows>) -> Result<(), LoadError> {
        let mut loaded = Ledger::load(rows, Index(0)).map_err(|error| LoadError(error.to_string()))?;
        let mut ledger = self.ledger.write();
        loaded.take_metrics_of(&ledger);
        *ledger = loaded;
        drop(ledger);
        (self.sink)(Index(0), vec![Event::Loaded]);
        Ok(())
    }
}
