//! Secrets and connections. The ledger has no key, so it knows the values of secrets only in their sealed form.

use super::{Ledger, tables};
use relais_protocol::codec;
use relais_protocol::definition::{Definition, DefinitionChange, DefinitionId, DefinitionKind, DefinitionRow};
use relais_protocol::feature::Feature;
use relais_protocol::fields::Field;
use relais_protocol::history::Stamp;
use relais_protocol::ids::JobId;
use relais_protocol::merge::Merged;
use relais_protocol::record::{Outcome, Reseal};
use relais_protocol::secret::{CurrentKey, KEY_SETTING, PlacedRef, references};
use relais_protocol::spec::{BUILT_IN_KINDS, JobSpec};

fn row_key(id: &DefinitionId) -> Vec<u8> {
    [&[tables::DEFINITION, id.kind as u8], id.name.as_bytes()].concat()
}

impl Ledger {
    /// Returns a definition, unless it is deleted.
    #[must_use]
    pub fn definition(&self, id: &DefinitionId) -> Option<(&DefinitionRow, &Definition)> {
        let row = self.definitions.get(id)?;
        Some((row, row.content.as_ref()?))
    }

    /// Returns the definitions of a kind that are not deleted, by name.
    pub fn definitions(&self, kind: DefinitionKind) -> impl Iterator<Item = (&DefinitionRow, &Definition)> {
        let rows = self.definitions.values().filter(move |row| row.id.kind == kind);
        rows.filter_map(|row| Some((row, row.content.as_ref()?)))
    }

    /// Returns the version for the next change of a definition.
    #[must_use]
    pub fn next_version(&self, id: &DefinitionId) -> u64 {
        self.definitions.get(id).map_or(0, |row| row.version) + 1
    }

    /// Returns the key that seals new values, if the cluster has needed one yet.
    #[must_use]
    pub fn current_key(&self) -> Option<CurrentKey> {
        CurrentKey::parse(&self.settings.get(KEY_SETTING)?.value)
    }

    fn store_definition(&mut self, row: DefinitionRow) {
        let row = DefinitionRow { changed: self.stamp(), ..row };
        self.overlay.write(row_key(&row.id), Some(codec::encode(codec::FORMAT, &row)));
        self.definitions.insert(row.id.clone(), row);
    }

    pub(super) fn change_definition(&mut self, change: DefinitionChange) -> Outcome {
        let DefinitionChange { id, version, content } = change;
        let known = self.definitions.get(&id);
        if known.is_none_or(|known| known.version <= version) {
            let last_use = known.and_then(|known| known.last_use).filter(|_| content.is_some());
            let (updated_at, changed) = (self.head.now, self.stamp());
            let mut fields = self.set_now(known.map(|known| &known.fields));
            if self.entry_has(Feature::MergeByTime) {
                fields.set(Field::SetStamp(changed));
            }
            if self.entry_has(Feature::AddedFields) && known.is_none() {
                fields.set(Field::CreatedAt(updated_at));
            }
            self.store_definition(DefinitionRow { id, version, content, updated_at, last_use, changed, fields });
        }
        Outcome::Done
    }

    pub(super) fn note_definition_use(&mut self, id: &DefinitionId, job: JobId) -> Outcome {
        if let Some((row, _)) = self.definition(id) {
            self.store_definition(DefinitionRow { last_use: Some((self.head.now, job)), ..row.clone() });
        }
        Outcome::Done
    }

    pub(super) fn reseal_secret(&mut self, reseal: Reseal) -> Outcome {
        if let Some((row, secret)) = self.definition(&reseal.id).filter(|(_, secret)| secret.text == reseal.old) {
            let content = Some(Definition { text: reseal.new, ..secret.clone() });
            self.store_definition(DefinitionRow { content, ..row.clone() });
        }
        Outcome::Done
    }

    /// Merges a row of the other side of a split. The later change wins. Of rows that don't say when they were set, the
    /// higher version wins.
    pub(super) fn merge_definition(&mut self, row: DefinitionRow, since: Stamp, merged: &mut Merged) {
        let Some(own) = self.definitions.get(&row.id).cloned() else { return self.store_definition(row) };
        let was_set = |row: &DefinitionRow| row.fields.set_stamp().copied().filter(|stamp| *stamp > since);
        let is_conflict =
            was_set(&own).zip(was_set(&row)).is_some_and(|(ours, theirs)| ours != theirs) && own.content != row.content;
        let order = |row: &DefinitionRow| (row.fields.set_at().copied(), row.version, row.updated_at);
        let is_newer = (order(&row), &row.content) > (order(&own), &own.content);
        let (last_use, changed) = (own.last_use.max(row.last_use), own.changed);
        let joined = DefinitionRow { last_use, changed, ..if is_newer { row } else { own.clone() } };
        if is_conflict {
            self.note_conflict(&joined.id, &joined.fields, merged);
        }
        if joined != own {
            self.store_definition(joined);
        }
    }

    /// Returns whether `{"secret": …}` in the payload of a stored job stands for secrets.
    ///
    /// Version 0.1.0 had no secrets, so there it was data for the job's worker, and it stays that. Version 0.5.0 did not
    /// mark its jobs, but it accepted only names of secrets that existed, and the row of a name is never removed.
    #[must_use]
    pub fn names_secrets(&self, spec: &JobSpec) -> bool {
        let is_old = |placed: &PlacedRef<'_>| {
            let row = self.definitions.get(&DefinitionKind::Secret.named(&placed.reference.secret));
            row.is_some_and(|row| row.fields.created_at().is_none())
        };
        let named = references(&spec.kind, &spec.payload);
        // Version 0.1.0 accepted no such value in the payloads that it checked itself.
        let is_certain =
            BUILT_IN_KINDS.contains(&spec.kind.as_str()) || spec.options().fields.names_secrets().is_some();
        !named.is_empty() && (is_certain || named.iter().all(is_old))
    }

    /// Returns the rows that changed after `since`, in the order of their keys.
    pub(super) fn changed_definitions(&self, since: Stamp) -> impl Iterator<Item = (Vec<u8>, &DefinitionRow)> {
        self.definitions.values().filter(move |row| row.changed > since).map(|row| (row_key(&row.id), row))
    }
}
