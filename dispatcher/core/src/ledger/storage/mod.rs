//! Loads the ledger from a checkpoint, and collects the changes for the next one. Each subject handles its own rows.

mod check;
pub mod dump;

pub use check::Violation;

use crate::ledger::cluster::Cluster;
use crate::ledger::groups::Groups;
use crate::ledger::merge::{Review, Tombstones};
use crate::ledger::nodes::Nodes;
use crate::ledger::schedules::Schedules;
use crate::ledger::workflows::Workflows;
use crate::ledger::{Ledger, LoadError};
use crate::rows::{Changes, Rows, tables};
use relais_protocol::ids::Index;
use std::sync::Arc;

/// The maximum number of keys of one kind that an entry removes.
const EXPIRED_KEYS_MAX: usize = 1_000;

impl Ledger {
    /// Loads a ledger from checkpointed rows that include the entry `applied`.
    ///
    /// # Errors
    /// If a row can't be decoded.
    pub fn load(rows: Arc<dyn Rows>, applied: Index) -> Result<Self, LoadError> {
        let mut ledger = Self::new(rows.clone());
        ledger.applied = applied;

        ledger.cluster = Cluster::load(&*rows)?;
        ledger.nodes = Nodes::load(&*rows)?;
        ledger.load_documents(&*rows)?;
        ledger.update_typed_settings();
        ledger.tombstones = Tombstones::load(&*rows)?;
        ledger.review = Review::load(&*rows)?;
        ledger.schedules = Schedules::load(&*rows)?;
        ledger.groups = Groups::load(&*rows)?;
        ledger.workflows = Workflows::load(&*rows)?;
        ledger.follow_renames();

        ledger.load_queues(&*rows)?;
        let blocked = ledger.load_jobs(&*rows)?;
        ledger.load_queue_flows(&*rows)?;
        ledger.load_blocked(&blocked);
        ledger.groups.find_due();
        ledger.load_services();
        Ok(ledger)
    }

    /// Returns the approximate size of the changes that are not checkpointed yet, in bytes.
    #[must_use]
    pub fn changed_bytes(&self) -> usize {
        self.overlay.changed_bytes()
            + self.jobs.changed_bytes()
            + self.schedules.changed_bytes()
            + self.groups.changed_bytes()
    }

    /// Writes the tables that keep their changes in memory to the overlay.
    fn write_changed(&mut self) {
        self.nodes.write_changed(&mut self.overlay);
        self.schedules.write_changed(&mut self.overlay);
        self.groups.write_changed(&mut self.overlay);
        // They are the most, and the last ones are not copied.
        self.jobs.write_changed(&mut self.overlay);
    }

    /// Returns all rows that changed since the last call.
    pub fn drain_changes(&mut self) -> Arc<Changes> {
        self.write_changed();
        let mut changes = self.overlay.drain();
        for (bug, kind) in [("keys-not-kept", tables::HASHED_KEY), ("unique-not-kept", tables::UNIQUE_KEY)] {
            if crate::planted::is_planted(bug) {
                changes = Arc::new(changes.iter().filter(|(key, _)| key[0] != kind).collect());
            }
        }
        changes
    }

    /// Must be called when all drained changes are stored, so that they can be read from the checkpointed rows.
    pub fn kept(&mut self) {
        self.overlay.kept();
    }

    /// Returns a digest of all rows. It does not depend on their order, and equal journals give equal digests. This
    /// reads all rows and is meant for tests: the store updates its own digest with each change.
    #[must_use]
    pub fn digest(&mut self) -> u128 {
        self.write_changed();
        let mut digest = 0u128;
        self.overlay.scan(&[0], &[0xff], false, |key, row| {
            let mut whole = key.to_vec();
            whole.extend_from_slice(row);
            digest = digest.wrapping_add(xxhash_rust::xxh3::xxh3_128(&whole));
            true
        });
        digest
    }

    /// Returns the size of all rows before compression. Like the digest, it is meant for tests.
    #[must_use]
    pub fn stored_bytes(&mut self) -> usize {
        self.write_changed();
        let mut bytes = 0;
        self.overlay.scan(&[0], &[0xff], false, |key, row| {
            bytes += key.len() + row.len();
            true
        });
        bytes
    }

    /// Returns the rows of an expiry index between two keys, up to the limit of an entry.
    pub(in crate::ledger) fn expired_key_rows(&self, from: &[u8], to: &[u8]) -> Vec<Vec<u8>> {
        let limit = if self.is_limited() { EXPIRED_KEYS_MAX } else { usize::MAX };
        let mut ended = Vec::new();
        self.overlay.scan(from, to, false, |key, _| {
            ended.push(key.to_vec());
            ended.len() < limit
        });
        ended
    }
}
