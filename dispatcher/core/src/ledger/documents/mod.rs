//! The table of documents. The ledger has no key, so it knows the values of secrets only in their sealed form.

mod file_sets;
mod files;
mod old_form;

pub(in crate::ledger) use file_sets::SetRow;
pub(in crate::ledger) use files::FileRow;

use crate::ledger::merge::ChunkBuilder;
use crate::ledger::{Ledger, LoadError};
use crate::rows::{Rows, tables};
use relais_protocol::access::document::{
    BACKUP_STATE, CA_ROTATION, Document, DocumentChange, DocumentId, DocumentKind, DocumentRow, LEASE_EXTENSION,
    SECRET_KEY,
};
use relais_protocol::access::secret::{CurrentKey, PlacedRef, references};
use relais_protocol::cluster::authority::CaRotation;
use relais_protocol::cluster::backup::BackupState;
use relais_protocol::cluster::history::Stamp;
use relais_protocol::cluster::merge::{MergeRow, Merged};
use relais_protocol::codec;
use relais_protocol::feature::Feature;
use relais_protocol::fields::{Owner, field};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::file::FileHash;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::queues::queue::QueuePattern;
use relais_protocol::record::{Outcome, Reseal};
use relais_protocol::schedules::schedule::ScheduleName;
use relais_protocol::workflows::reading::reading_of;
use std::collections::BTreeMap;

fn row_key(id: &DocumentId) -> Vec<u8> {
    [&[tables::DOCUMENT, id.kind as u8], id.name.as_bytes()].concat()
}

/// The table of documents. [`files`] are only in rows.
#[derive(Default)]
pub(in crate::ledger) struct Documents {
    rows: BTreeMap<DocumentId, DocumentRow>,
    /// The files whose last user the current entry has deleted. It is empty between entries.
    released_files: Vec<FileHash>,
}

#[cfg(test)]
impl Documents {
    /// Returns all rows, also those of deleted documents.
    pub(in crate::ledger) fn all_rows(&self) -> Vec<DocumentRow> {
        self.rows.values().cloned().collect()
    }
}

impl Ledger {
    /// Returns a document, unless it is deleted.
    #[must_use]
    pub fn document(&self, id: &DocumentId) -> Option<(&DocumentRow, &Document)> {
        let row = self.documents.rows.get(id)?;
        Some((row, row.content.as_ref()?))
    }

    /// Returns the queues that a deleted channel was limited to; none for all, or if they are unknown.
    #[must_use]
    pub fn queues_of_deleted_channel(&self, name: &str) -> Option<&[QueuePattern]> {
        let row = self.documents.rows.get(&DocumentKind::Channel.named(name)).filter(|row| row.content.is_none())?;
        Some(row.fields.scope().map_or(&[], Vec::as_slice))
    }

    /// Returns the text of a document that the cluster writes itself.
    #[must_use]
    pub fn own_document(&self, id: &DocumentId) -> Option<&str> {
        self.old_document(id).or_else(|| Some(&self.document(id)?.1.text))
    }

    /// Returns the text of a document of the cluster's state.
    pub(in crate::ledger) fn state(&self, name: &str) -> Option<&str> {
        self.own_document(&DocumentKind::State.named(name))
    }

    /// Returns the documents of a kind that are not deleted, by name.
    pub fn documents(&self, kind: DocumentKind) -> impl Iterator<Item = (&DocumentRow, &Document)> {
        let rows =
            self.documents.rows.range(kind.named("")..).map(|(_, row)| row).take_while(move |row| row.id.kind == kind);
        rows.filter_map(|row| Some((row, row.content.as_ref()?)))
    }

    /// Like [`Ledger::documents`], for those whose name begins with that of `prefix`.
    pub fn documents_with_prefix(&self, prefix: DocumentId) -> impl Iterator<Item = (&DocumentRow, &Document)> {
        let rows = self.documents.rows.range(prefix.clone()..).map(|(_, row)| row);
        let matching = rows.take_while(move |row| row.id.kind == prefix.kind && row.id.name.starts_with(&prefix.name));
        matching.filter_map(|row| Some((row, row.content.as_ref()?)))
    }

    /// Returns the version for the next change of a document.
    #[must_use]
    pub fn next_version(&self, id: &DocumentId) -> u64 {
        self.documents.rows.get(id).map_or(0, |row| row.version) + 1
    }

    /// Returns the key that seals new values, if the cluster has needed one yet.
    #[must_use]
    pub fn current_key(&self) -> Option<CurrentKey> {
        CurrentKey::parse(self.state(SECRET_KEY)?)
    }

    /// Returns the time by which [leases are longer](crate::network::LeaseExtension), in ms.
    #[must_use]
    pub fn lease_extension_ms(&self) -> u64 {
        self.state(LEASE_EXTENSION).and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    fn store_document(&mut self, row: DocumentRow) {
        let row = DocumentRow { changed: self.stamp(), ..row };
        self.overlay.write(row_key(&row.id), Some(codec::encode(codec::FORMAT, &row)));
        self.alerts.index_document(&row.id, Some(&row));
        self.documents.rows.insert(row.id.clone(), row);
    }

    pub(in crate::ledger) fn remove_document(&mut self, id: &DocumentId) {
        self.overlay.write(row_key(id), None);
        self.alerts.index_document(id, None);
        self.documents.rows.remove(id);
    }

    /// Deletes the list of the file versions that a copy step read.
    pub(in crate::ledger) fn delete_reading(&mut self, job: &Job) {
        let id = (job.spec.kind() == JobKind::Copy).then(|| reading_of(job.id));
        if let Some(id) = id.filter(|id| self.documents.rows.contains_key(id)) {
            self.remove_document(&id);
        }
    }

    pub(in crate::ledger) fn change_document(&mut self, change: DocumentChange) -> Outcome {
        let DocumentChange { id, version, content, fields: given } = change;
        if content.is_none() && id.kind.is_short_lived() {
            self.remove_document(&id);
            return Outcome::Done;
        }
        let version = if version == 0 { self.next_version(&id) } else { version };
        let known = self.documents.rows.get(&id);
        if known.is_none_or(|known| known.version <= version) && !self.lacks_owner(given.owner()) {
            let last_use = known.and_then(|known| known.last_use).filter(|_| content.is_some());
            // A new scope is no new value, so nothing that uses the secret is out of date.
            let text = |content: &Option<Document>| content.as_ref().map(|content| content.text.clone());
            let may_keep_time = id.kind == DocumentKind::Secret && self.entry_has(Feature::ClosedAccess);
            let same_value = known
                .filter(|known| may_keep_time && known.version == version && text(&known.content) == text(&content));
            let (updated_at, changed) = (same_value.map_or(self.now(), |known| known.updated_at), self.stamp());
            let mut fields = self.set_now(known.map(|known| &known.fields));
            fields.inherit(&given);
            if self.entry_has(Feature::MergeByTime) {
                fields.set(field::SetStamp(changed));
            }
            if self.entry_has(Feature::AddedFields) && known.is_none() {
                fields.set(field::CreatedAt(updated_at));
            }

            // Jobs may still name a deleted channel, and another team must not get their alerts by taking its name.
            if self.entry_has(Feature::QueueAdmins) && id.kind == DocumentKind::Channel {
                let deleted = known.and_then(|known| known.content.as_ref()).filter(|_| content.is_none());
                fields.extend(deleted.map(|channel| field::Scope(channel.queues.clone())));
            }
            self.store_document(DocumentRow { id, version, content, updated_at, last_use, changed, fields });
        }
        Outcome::Done
    }

    fn lacks_owner(&self, owner: Option<&Owner>) -> bool {
        owner.is_some_and(|Owner::Schedule(name)| {
            ScheduleName::parse(name).ok().and_then(|name| self.schedule(&name)).is_none()
        })
    }

    /// Must be called when an owner may be gone. In a merge, that is at the end: documents come before their owners.
    pub(in crate::ledger) fn delete_documents_without_owner(&mut self) {
        let orphans = self.documents.rows.values().filter(|row| self.lacks_owner(row.fields.owner()));
        for id in orphans.map(|row| row.id.clone()).collect::<Vec<_>>() {
            self.remove_document(&id);
        }
    }

    pub(in crate::ledger) fn note_document_use(&mut self, id: &DocumentId, job: JobId) -> Outcome {
        if let Some((row, _)) = self.document(id) {
            self.store_document(DocumentRow { last_use: Some((self.now(), job)), ..row.clone() });
        }
        Outcome::Done
    }

    pub(in crate::ledger) fn reseal_secret(&mut self, reseal: Reseal) -> Outcome {
        if let Some((row, secret)) = self.document(&reseal.id).filter(|(_, secret)| secret.text == reseal.old) {
            let content = Some(Document { text: reseal.new, ..secret.clone() });
            self.store_document(DocumentRow { content, ..row.clone() });
        }
        Outcome::Done
    }

    /// Merges a row of the other side of a split. The later change wins. Of rows that don't say when they were set, the
    /// higher version wins.
    pub(in crate::ledger) fn merge_document(&mut self, row: DocumentRow, since: Stamp, merged: &mut Merged) {
        let Some(own) = self.documents.rows.get(&row.id).cloned() else { return self.store_document(row) };
        let was_set = |row: &DocumentRow| row.fields.set_stamp().copied().filter(|stamp| *stamp > since);
        let is_conflict =
            was_set(&own).zip(was_set(&row)).is_some_and(|(ours, theirs)| ours != theirs) && own.content != row.content;
        let order = |row: &DocumentRow| (row.fields.set_at().copied(), row.version, row.updated_at);
        let is_newer = (order(&row), &row.content) > (order(&own), &own.content);
        let (last_use, changed) = (own.last_use.max(row.last_use), own.changed);
        let joined = DocumentRow { last_use, changed, ..if is_newer { row } else { own.clone() } };
        // Nobody needs to hear of the documents that the cluster writes itself.
        if is_conflict && !joined.id.kind.is_own() {
            self.note_conflict(&joined.id, &joined.fields, merged);
        }
        if joined != own {
            self.store_document(joined);
        }
    }

    /// Returns whether the attempts of a stored job receive named secrets.
    #[must_use]
    pub fn names_secrets(&self, spec: &JobSpec) -> bool {
        spec.fields.secrets().is_some() || self.payload_names_secrets(spec)
    }

    /// Returns whether `{"secret": …}` in the payload of a stored job stands for secrets.
    ///
    /// Version 0.1.0 had no secrets, so there it was data for the job's worker, and it stays that. Version 0.5.0 did not
    /// mark its jobs, but it accepted only names of secrets that existed, and the row of a name is never removed.
    #[must_use]
    pub fn payload_names_secrets(&self, spec: &JobSpec) -> bool {
        let is_old = |placed: &PlacedRef<'_>| {
            let row = self.documents.rows.get(&DocumentKind::Secret.named(&placed.reference.secret));
            row.is_some_and(|row| row.fields.created_at().is_none())
        };
        let named = references(&spec.kind, &spec.payload);
        // Version 0.1.0 accepted no such value in the payloads that it checked itself.
        let is_certain = spec.kind().is_built_in() || spec.options().fields.names_secrets().is_some();
        !named.is_empty() && (is_certain || named.iter().all(is_old))
    }

    /// Returns the rows that changed after `since`, in the order of their keys.
    fn changed_documents(&self, since: Stamp) -> impl Iterator<Item = (Vec<u8>, &DocumentRow)> {
        self.documents.rows.values().filter(move |row| row.changed > since).map(|row| (row_key(&row.id), row))
    }

    /// Returns the last or current replacement of the certificate authority.
    #[must_use]
    pub fn ca_rotation(&self) -> Option<CaRotation> {
        CaRotation::parse(self.state(CA_ROTATION)?)
    }

    /// Returns what became of the last scheduled backups.
    #[must_use]
    pub fn backup_state(&self) -> BackupState {
        self.state(BACKUP_STATE).map(BackupState::parse).unwrap_or_default()
    }

    pub(in crate::ledger) fn load_documents(&mut self, rows: &dyn Rows) -> Result<(), LoadError> {
        self.documents.rows = tables::load_table(rows, tables::DOCUMENT, |row: &DocumentRow| row.id.clone())?;
        self.documents.rows.values().for_each(|row| self.alerts.index_document(&row.id, Some(row)));
        Ok(())
    }

    pub(in crate::ledger) fn export_documents(
        &self,
        since: Stamp,
        after: Option<&[u8]>,
        chunk: &mut ChunkBuilder,
    ) -> bool {
        let mut rows = self.changed_documents(since).filter(|(key, _)| Some(key.as_slice()) > after);
        rows.all(|(key, row)| chunk.push(key, MergeRow::Document(Box::new(row.clone()))))
    }
}
