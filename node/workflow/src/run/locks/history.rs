//! Records which run used each resource last, so that a retry can tell whether its staged rows are still there.
//!
//! The records are documents, because retention may delete the other run. A missing or unreadable record means "somebody
//! else may have used it", which is always the safe answer.

use super::resources::{Locks, Mode, Resource};
use relais_core::ledger::Ledger;
use relais_protocol::access::document::{DocumentChange, DocumentId, DocumentKind};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::record::Record;
use serde_json::json;
use xxhash_rust::xxh3::xxh3_128;

const PREFIX: &str = "lock_";
/// Beyond this many records, the oldest are dropped. Table names with a date would otherwise pile up.
const RECORDS_MAX: usize = 5_000;

/// The run's id, its round, and whether it was interrupted.
type Stored = (String, u16, bool);

/// The last use of a resource that a run wants to lock.
pub(super) struct Use {
    id: DocumentId,
    /// How the asking run locks the resource.
    pub(super) wanted: Mode,
    pub(super) run: JobId,
    pub(super) round: u16,
    pub(super) was_interrupted: bool,
}

fn id_of(resource: &Resource) -> DocumentId {
    DocumentKind::CopyMark.named(&format!("{PREFIX}{:x}", xxh3_128(json!(resource).to_string().as_bytes())))
}

/// A dispatcher of version 0.8 reads and writes these records instead, so a mixed cluster keeps both kinds.
fn legacy_ids(locks: &Locks) -> impl Iterator<Item = DocumentId> {
    let id = |name: &String| DocumentKind::CopyMark.named(&format!("turn_{:x}", xxh3_128(name.as_bytes())));
    locks.legacy_names.iter().map(id)
}

impl Use {
    fn read(id: DocumentId, wanted: Mode, stored: Option<Stored>) -> Self {
        let known = stored.and_then(|(run, round, was_interrupted)| Some((run.parse().ok()?, round, was_interrupted)));
        // An unreadable record says nothing about the state of the data, so no run may rely on that data.
        let (run, round, was_interrupted) = known.unwrap_or((JobId(0), 0, true));
        Self { id, wanted, run, round, was_interrupted }
    }
}

pub(super) fn last_uses(ledger: &Ledger, locks: &Locks) -> Vec<Use> {
    let records = ledger.documents(DocumentKind::CopyMark).filter(|(row, _)| row.id.name.starts_with(PREFIX));
    let current =
        records.filter_map(|(row, document)| match serde_json::from_str::<(Resource, Stored)>(&document.text) {
            Ok((resource, stored)) => Some(Use::read(row.id.clone(), locks.mode_of(&resource)?, Some(stored))),
            Err(_) => (!locks.modes.is_empty()).then(|| Use::read(row.id.clone(), Mode::Exclusive, None)),
        });
    let legacy = legacy_ids(locks).filter_map(|id| {
        let stored = serde_json::from_str(ledger.own_document(&id)?).ok();
        Some(Use::read(id, Mode::Exclusive, stored))
    });
    current.chain(legacy).collect()
}

/// Returns whether no other run has used these resources since `run` locked them.
pub(crate) fn is_undisturbed(ledger: &Ledger, locks: &Locks, run: &Job) -> bool {
    let uses = last_uses(ledger, locks);
    let is_recorded = |id: DocumentId| uses.iter().any(|one| one.id == id);
    let has_legacy_records = !locks.legacy_names.is_empty() && legacy_ids(locks).all(is_recorded);

    uses.iter().all(|one| one.run == run.id && !one.was_interrupted)
        && (has_legacy_records || locks.modes.keys().map(id_of).all(is_recorded))
}

/// Returns the records that make `run` the last user of these resources, and of all that overlap with them.
pub(super) fn record_use(ledger: &Ledger, locks: &Locks, run: &Job, was_interrupted: bool) -> Vec<Record> {
    let stored: Stored = (run.id.to_string(), run.rerun, was_interrupted);
    let written: Vec<_> = locks.modes.keys().map(|resource| (id_of(resource), json!([resource, stored]))).collect();

    let all = ledger.documents(DocumentKind::CopyMark).filter(|(row, _)| row.id.name.starts_with(PREFIX));
    let mut by_age: Vec<_> = all.map(|(row, _)| (row.updated_at, &row.id)).collect();
    by_age.sort_unstable();
    by_age.truncate(by_age.len().saturating_sub(RECORDS_MAX));

    let mut removed: Vec<DocumentId> = last_uses(ledger, locks).into_iter().map(|one| one.id).collect();
    removed.extend(by_age.into_iter().map(|(_, id)| id.clone()));
    removed.retain(|id| written.iter().all(|(new, _)| new != id));

    let removals =
        removed.into_iter().map(|id| DocumentChange { id, version: 0, content: None, fields: Default::default() });
    let puts = written.into_iter().map(|(id, text)| DocumentChange::put(id, text.to_string(), None));
    removals.chain(puts).map(|change| Record::DocumentChanged(Box::new(change))).collect()
}
