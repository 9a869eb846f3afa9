//! Objects that both sides of a split have changed. The later change wins, and the audit trail lists the object.

use crate::ledger::Ledger;
use relais_protocol::access::audit::{AuditEntry, AuditRecord, AuditResult};
use relais_protocol::cluster::merge::Merged;
use relais_protocol::feature::Feature;
use relais_protocol::fields::{FieldOf, Fields, Holder, field};
use relais_protocol::ids::{AuditId, JobId};
use std::fmt::Display;
use xxhash_rust::xxh3::xxh3_128;

impl Ledger {
    /// Returns the fields of an object that is set now, from its fields until now.
    pub(in crate::ledger) fn set_now<H: Holder + Clone>(&self, before: Option<&Fields<H>>) -> Fields<H>
    where
        field::SetAt: FieldOf<H>,
    {
        let mut fields = before.cloned().unwrap_or_default();
        if self.entry_has(Feature::MergeByTime) {
            // A change beats the one that it replaces, even if the clock was set back in between.
            let at = fields.set_at().map_or(self.now(), |last| self.now().max(last.plus(1)));
            fields.set(field::SetAt(at));
        }
        fields
    }

    /// Counts a conflict, and lists it in the audit trail at the time of the change that wins, whose fields are `later`.
    pub(in crate::ledger) fn note_conflict<H: Holder>(
        &mut self,
        object: impl Display,
        later: &Fields<H>,
        merged: &mut Merged,
    ) where
        field::SetAt: FieldOf<H>,
    {
        let Some(at) = later.set_at().filter(|_| self.entry_has(Feature::MergeByTime)) else {
            merged.conflicts += 1;
            return;
        };
        let target = object.to_string();
        // The id does not depend on the merge, so a chunk that is sent again makes no second entry.
        let id = AuditId(JobId::v7(at.0, xxh3_128(target.as_bytes())).0);
        if self.audit_row(id).is_some() {
            return;
        }
        merged.conflicts += 1;
        let (action, result) = ("mergeConflict".to_owned(), AuditResult::Done);
        let entry = AuditEntry {
            id,
            token: String::new(),
            token_id: None,
            address: String::new(),
            action,
            target,
            result,
            fields: Fields::default(),
        };
        self.add_audit_entry(AuditRecord { entry, part: 0, records: 0, others: 1 }, &[]);
    }
}
