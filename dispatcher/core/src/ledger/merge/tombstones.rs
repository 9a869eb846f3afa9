//! Tombstones of deleted jobs, tokens and schedules.
//!
//! During a split, the other side may still have the deleted row. Without a tombstone, a merge would bring the row
//! back. So a tombstone is kept until no such side can exist:
//!
//! - While this history has left another one behind that is not merged yet, all tombstones are kept.
//! - Otherwise, they are kept for one day of the ledger's time. By then, every voter that could start its own history
//!   has committed the deletion.

use crate::ledger::{Ledger, LoadError};
use crate::rows::{Rows, tables};
use relais_protocol::cluster::history::Stamp;
use relais_protocol::cluster::merge::{Tombstone, TombstoneId};
use relais_protocol::codec;
use relais_protocol::ids::JobId;
use relais_protocol::schedules::schedule::ScheduleName;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

/// How long a tombstone is kept if no merge is pending, in ms.
const RETENTION_MS: u64 = 24 * 3_600_000;

/// The table and the id of the deleted row.
pub(super) type TombstoneKey = (u8, u128);

/// All tombstones.
#[derive(Default)]
pub(in crate::ledger) struct Tombstones(BTreeMap<TombstoneKey, Tombstone>);

fn tombstone_key(id: TombstoneId) -> TombstoneKey {
    match id {
        TombstoneId::Job { job, .. } => (tables::JOB, job.0),
        TombstoneId::Token(id) => (tables::TOKEN, u128::from(id)),
        TombstoneId::Schedule { number, .. } => (tables::SCHEDULE, number),
    }
}

/// Encodes a key. The order of the keys is preserved.
pub(super) fn tombstone_key_bytes((table, id): TombstoneKey) -> Vec<u8> {
    let mut bytes = vec![table];
    bytes.extend_from_slice(&id.to_be_bytes());
    bytes
}

/// Decodes a key.
pub(super) fn parse_tombstone_key(bytes: &[u8]) -> Option<TombstoneKey> {
    let (table, id) = bytes.split_first()?;
    Some((*table, u128::from_be_bytes(id.try_into().ok()?)))
}

fn row_key(tombstone_key: TombstoneKey) -> Vec<u8> {
    tables::key(tables::TOMBSTONE, &tombstone_key_bytes(tombstone_key))
}

impl Tombstones {
    pub(in crate::ledger) fn load(rows: &dyn Rows) -> Result<Self, LoadError> {
        tables::load_table(rows, tables::TOMBSTONE, |tombstone: &Tombstone| tombstone_key(tombstone.id)).map(Self)
    }

    /// Returns all tombstones after the key `after`, in order.
    pub(in crate::ledger) fn after(
        &self,
        after: Option<TombstoneKey>,
    ) -> impl Iterator<Item = (TombstoneKey, &Tombstone)> {
        let from = after.map_or(Unbounded, Excluded);
        self.0.range((from, Unbounded)).map(|(tombstone_key, tombstone)| (*tombstone_key, tombstone))
    }

    /// Returns whether the job was deleted after this number of retries, or after more.
    pub(in crate::ledger) fn has_job(&self, job: JobId, rerun: u16) -> bool {
        let tombstone = self.0.get(&(tables::JOB, job.0)).map(|tombstone| tombstone.id);
        matches!(tombstone, Some(TombstoneId::Job { rerun: last, .. }) if rerun <= last)
    }

    /// Returns whether the token was revoked.
    pub(in crate::ledger) fn has_token(&self, id: u64) -> bool {
        self.0.contains_key(&(tables::TOKEN, u128::from(id)))
    }

    /// Returns whether this version of a schedule was removed.
    pub(in crate::ledger) fn has_schedule(&self, name: &ScheduleName, defined: Stamp) -> bool {
        let tombstone = self.0.get(&(tables::SCHEDULE, name.number())).map(|tombstone| tombstone.id);
        matches!(tombstone, Some(TombstoneId::Schedule { up_to, .. }) if defined <= up_to)
    }

    /// Returns the first retry number of a new job. It is higher than that of a deleted job with the same id.
    pub(in crate::ledger) fn first_retry_number(&self, job: JobId) -> u16 {
        match self.0.get(&(tables::JOB, job.0)).map(|tombstone| tombstone.id) {
            Some(TombstoneId::Job { rerun, .. }) => rerun.saturating_add(1),
            _ => 0,
        }
    }
}

impl Ledger {
    /// Adds a tombstone for a row that is deleted now.
    pub(in crate::ledger) fn add_tombstone(&mut self, id: TombstoneId) {
        let tombstone = Tombstone { id, at: self.now(), changed: self.stamp() };
        self.store_tombstone(tombstone);
    }

    /// Stores a tombstone, unless there is already a newer one for the same id. Returns whether it was stored.
    pub(super) fn store_tombstone(&mut self, tombstone: Tombstone) -> bool {
        let tombstone_key = tombstone_key(tombstone.id);
        if self.tombstones.0.get(&tombstone_key).is_some_and(|known| known.id >= tombstone.id) {
            return false;
        }
        self.overlay.write(row_key(tombstone_key), Some(codec::encode(codec::FORMAT, &tombstone)));
        self.tombstones.0.insert(tombstone_key, tombstone);
        true
    }

    /// Removes tombstones that are no longer needed.
    pub(in crate::ledger) fn remove_old_tombstones(&mut self) {
        if self.is_merge_pending() {
            return;
        }
        let now = self.now();
        let old: Vec<TombstoneKey> = self
            .tombstones
            .0
            .iter()
            .filter(|(_, tombstone)| now.since(tombstone.at) > RETENTION_MS)
            .map(|(tombstone_key, _)| *tombstone_key)
            .collect();
        for tombstone_key in old {
            self.tombstones.0.remove(&tombstone_key);
            self.overlay.write(row_key(tombstone_key), None);
        }
    }
}
