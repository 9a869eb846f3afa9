//! The documents that version 0.5.0 has in [another form](relais_protocol::old_form).
//!
//! An entry with the rules of that version writes them as it did, so that a replay gives the same rows. The first entry with
//! later rules moves the settings into documents. It is an entry like any other, so a power cut can't leave it half done.

use crate::ledger::Ledger;
use relais_protocol::access::document::{Document, DocumentId, DocumentKind, DocumentRow};
use relais_protocol::cluster::settings::SettingRow;
use relais_protocol::feature::Feature;
use relais_protocol::fields::{Fields, Owner, field};
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::old_form::{copy_mark_name, document_in_setting};
use std::collections::BTreeMap;

impl Ledger {
    /// Returns the text of a document that is still in a setting.
    pub(super) fn old_document(&self, id: &DocumentId) -> Option<&str> {
        let row = self.setting_row(&id.name)?;
        (document_in_setting(&row.key).as_ref() == Some(id)).then_some(&row.value)
    }

    /// Returns the cluster's state as nodes without a replica get it.
    pub(in crate::ledger) fn state_as_settings(&self) -> impl Iterator<Item = SettingRow> {
        self.documents(DocumentKind::State).map(|(row, state)| SettingRow {
            key: row.id.name.clone(),
            value: state.text.clone(),
            changed: row.changed,
            fields: Default::default(),
        })
    }

    /// Moves the settings that stand for documents, once the cluster can't go back.
    pub(in crate::ledger) fn move_settings_to_documents(&mut self) {
        if !self.entry_has(Feature::OwnDocuments) {
            return;
        }
        let ids: Vec<DocumentId> = self.setting_rows().filter_map(|row| document_in_setting(&row.key)).collect();
        if ids.is_empty() {
            return;
        }
        // The name of a mark does not tell its schedule. The mark of an earlier payload is kept without an owner.
        let copies = self.schedules().map(|(row, _)| row).filter(|row| row.schedule.job.kind() == JobKind::Copy);
        let mut owners: BTreeMap<String, Owner> = copies
            .map(|row| (copy_mark_name(row, &row.schedule.job.payload), Owner::Schedule(row.schedule.name.to_string())))
            .collect();
        for id in ids {
            let Some(SettingRow { key, value, changed, fields: of_setting }) = self.take_old_setting(&id.name) else {
                continue;
            };

            // The other side of a split may have finished the upgrade first, and changed the document since.
            if self.documents.rows.get(&id).is_some_and(|known| known.fields.set_at() > of_setting.set_at()) {
                continue;
            }
            let mut fields = Fields::default().with_optional(owners.remove(&key).map(field::Owner));
            fields.inherit(&of_setting);
            let (version, content) = (self.next_version(&id), Some(Document { text: value, ..Document::default() }));
            let updated_at = self.now();
            self.store_document(DocumentRow { id, version, content, updated_at, last_use: None, changed, fields });
        }
    }
}
