//! The audit trail: who changed what, and which requests were refused.
//!
//! A record of the trail follows the changes of its request in the same journal entry. Applying it looks at their
//! outcomes, so the trail has exactly the requests that changed something. The oldest entries are deleted when there are
//! too many, or when they are too old.

use crate::ledger::{Ledger, LoadError};
use crate::rows::{Rows, tables};
use relais_protocol::access::audit::{AuditRecord, AuditRow};
use relais_protocol::cluster::history::Stamp;
use relais_protocol::codec;
use relais_protocol::ids::AuditId;
use relais_protocol::queues::queue::Purged;
use relais_protocol::record::Outcome;
use std::collections::BTreeSet;

/// The maximum number of entries that one journal entry deletes.
const REMOVED_MAX: usize = 1_000;

/// The ids of all entries, oldest first. Their rows are read when they are needed.
#[derive(Debug, Default)]
pub(super) struct AuditTrail(BTreeSet<AuditId>);

fn row_key(id: AuditId) -> Vec<u8> {
    tables::key(tables::AUDIT_ENTRY, &id.0.to_be_bytes())
}

impl AuditTrail {
    pub(super) fn load(rows: &dyn Rows) -> Result<Self, LoadError> {
        let mut ids = BTreeSet::new();
        tables::each_row(rows, tables::AUDIT_ENTRY, |row: AuditRow| {
            ids.insert(row.entry.id);
        })?;
        Ok(Self(ids))
    }
}

/// Returns the number of changes that a record has made.
fn changes(outcome: &Outcome) -> u64 {
    match outcome {
        Outcome::Refused(_) => 0,
        Outcome::Purged(Purged { jobs, .. }) => (*jobs).into(),
        _ => 1,
    }
}

impl Ledger {
    /// Returns up to `limit` entries with ids below `before`, newest first.
    #[must_use]
    pub fn audit_entries(&self, before: Option<AuditId>, limit: usize) -> Vec<AuditRow> {
        let ids = self.cluster.audit_trail.0.range(..before.unwrap_or(AuditId(u128::MAX))).rev();
        ids.filter_map(|id| self.audit_row(*id)).take(limit).collect()
    }

    /// Returns the entry with this id.
    #[must_use]
    pub fn audit_row(&self, id: AuditId) -> Option<AuditRow> {
        let key = row_key(id);
        self.cluster
            .audit_trail
            .0
            .contains(&id)
            .then(|| tables::decode_row(&key, &self.overlay.read(&key)?).ok())
            .flatten()
    }

    fn store_audit_row(&mut self, row: &AuditRow) {
        self.overlay.write(row_key(row.entry.id), Some(codec::encode(codec::FORMAT, row)));
        self.cluster.audit_trail.0.insert(row.entry.id);
    }

    /// Adds a request to the trail, unless all of its changes were refused. `before` has the outcomes of the records
    /// before this one.
    pub(in crate::ledger) fn add_audit_entry(&mut self, record: AuditRecord, before: &[Outcome]) -> Outcome {
        let AuditRecord { entry, part, records, others } = record;
        let outcomes = &before[before.len().saturating_sub(records as usize)..];
        if !outcomes.is_empty() && outcomes.iter().all(|outcome| matches!(outcome, Outcome::Refused(_))) {
            return Outcome::Done;
        }
        let more = others + outcomes.iter().map(changes).sum::<u64>();
        let (at, changed) = (self.now(), self.stamp());
        let row = match self.audit_row(entry.id) {
            Some(known) if known.part == part => return Outcome::Done,
            Some(known) => AuditRow { count: known.count + more, part, changed, ..known },
            None => AuditRow { entry, at, count: more, part, changed },
        };
        self.store_audit_row(&row);
        self.remove_old_audit_entries();
        Outcome::Done
    }

    /// Deletes entries that are too old or too many, up to the limit of a journal entry.
    pub(in crate::ledger) fn remove_old_audit_entries(&mut self) {
        let settings = &self.cluster.typed_settings;
        let (count, oldest) =
            (settings.audit_retention_count, self.now().0.saturating_sub(settings.audit_retention_ms));
        for _ in 0..REMOVED_MAX {
            let is_over = |id: &&AuditId| self.cluster.audit_trail.0.len() as u64 > count || id.unix_ms() < oldest;
            let Some(id) = self.cluster.audit_trail.0.first().filter(is_over).copied() else { return };
            self.cluster.audit_trail.0.remove(&id);
            self.overlay.write(row_key(id), None);
        }
    }

    /// Merges an entry of the other side of a split. Both sides have an entry of the same request only if the request
    /// was forwarded twice; then the one with more changes is kept.
    pub(in crate::ledger) fn merge_audit_row(&mut self, row: AuditRow) {
        let order = |row: &AuditRow| (row.count, row.part);
        if self.audit_row(row.entry.id).is_none_or(|own| order(&own) < order(&row)) {
            self.store_audit_row(&AuditRow { changed: self.stamp(), ..row });
        }
    }

    /// Passes the entries that changed after `since` to `push`, with their keys. Begins behind the key `after`. Stops
    /// and returns `false` when `push` does.
    pub(in crate::ledger) fn export_audit_rows(
        &self,
        since: Stamp,
        after: Option<AuditId>,
        mut push: impl FnMut(Vec<u8>, AuditRow) -> bool,
    ) -> bool {
        let ids = self.cluster.audit_trail.0.iter().filter(|id| Some(**id) > after);
        let mut rows = ids.filter_map(|id| self.audit_row(*id)).filter(|row| row.changed > since);
        rows.all(|row| push(row.entry.id.0.to_be_bytes().to_vec(), row))
    }
}
