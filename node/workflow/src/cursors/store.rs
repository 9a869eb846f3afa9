//! The documents of a cursor. All are of the kind `CopyMark`, and 0.7.0 wrote only the second and the third.
//!
//! ```text
//!   cursor_SLOT   what it is for, and its KEY
//!   KEY           its position
//!   seen_KEY      the files or the newest rows that it has passed; only the engine reads this text
//!   pending_KEY   both of these, as they will be once later steps have succeeded
//!   batch_KEY     the rows that it has passed, but that later steps haven't processed yet
//! ```
//!
//! The first cursor with a name has that name as its SLOT, as in 0.8.0. Cursors in other queues get `NAME@QUEUE`. A default
//! name is its own SLOT. A label from before 0.10.0 is one, too, and leads to the cursor that has replaced it.

use relais_core::ledger::Ledger;
use relais_formats::{Commit, FILES_REMEMBERED, STAMP, UNNAMED_PREFIX};
use relais_protocol::access::document::{DocumentChange, DocumentId, DocumentKind};
use relais_protocol::fields::Owner;
use relais_protocol::record::Record;
use relais_protocol::time::UnixMs;
use relais_spec::job::hash;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const CURSOR_PREFIX: &str = "cursor_";
/// No name can contain this character.
const SLOT_SEPARATOR: char = '@';
/// Joins the parts of a default name. No chosen name can contain it, so the two kinds never collide.
pub(super) const PART_SEPARATOR: &str = "~";
/// Starts every key that doesn't come from a source and a destination.
const OWN_KEY_PREFIX: &str = "position_";
pub(super) const MARK: &str = "high_water_mark";

/// A cursor, described by the copy that has used it last.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Cursor {
    /// Its chosen name, its default name, or its label from an earlier version.
    pub name: String,
    /// Names its document if another queue's cursor had the name first. It stays the same when the cursor changes queues.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) own_slot: Option<String>,
    /// Names the other documents. A person who sets the cursor gives it a new key, so that no running copy can undo that.
    pub(super) key: String,
    /// The [first name](Ledger::first_name) of the copy's workflow or schedule.
    pub definition: Option<String>,
    /// When that definition was created, which tells it from a later one with the same name. It is 0 if the copy ran without
    /// a stored definition. Version 0.8.0 didn't record it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) defined_at: Option<UnixMs>,
    /// The step, if the copy belongs to a workflow.
    pub step: Option<String>,
    /// The queue of the copy. Its tokens may see and set the cursor.
    pub queue: String,
    /// The source, in words.
    pub source: String,
    /// The target, in words.
    pub target: String,
    /// The column of `since`. A cursor for files has none.
    pub column: Option<String>,
    /// The success with which it moves.
    pub commit: Commit,
    /// The step in `commit: {after: STEP}`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit_after: Option<String>,
    /// Why no copy can use it until a person has set it.
    pub problem: Option<String>,
    /// The table that the source names.
    pub(super) table: Option<Vec<String>>,
    /// With a default name: the [first key](super::user::User::first_key) of the copy that used it last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) identity: Option<String>,
    /// Whether it has ever waited for later steps. A destination database doesn't learn of such moves.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_waited: bool,
    /// Without a chosen name: the latest different uses, oldest first.
    pub(super) uses: Vec<Use>,
    /// Without a chosen name: the cursors that have taken its place, by step.
    pub(super) successors: BTreeMap<String, String>,
}

/// A step with its values. A schedule has an empty step.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Use {
    pub(super) step: String,
    /// An object with `params` and `item`.
    pub(super) values: Value,
}

/// How far a cursor has come.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Position {
    /// When the last successful copy was submitted.
    pub(super) submitted_at: UnixMs,
    /// The part of its result that the next copy needs.
    pub(super) result: Value,
    /// The key of the cursor. The document of a schedule has another name.
    pub(super) increments_key: Option<String>,
    /// The key in a target database, if that is another one.
    pub(super) target_key: Option<String>,
    /// The key in a target database before somebody set the cursor to the position that it had.
    pub(super) former_target_key: Option<String>,
    /// The path at which the files were listed.
    pub(super) path: Option<String>,
    /// The time of the newest file that was taken.
    pub(super) newest_file: Option<String>,
    /// The copy that has moved it here.
    pub(super) job: Option<String>,
    /// The person who has set it here.
    pub(super) set_by: Option<String>,
}

/// The position that a copy has reached, while its cursor waits for later steps.
#[derive(Serialize, Deserialize)]
pub(super) struct Pending {
    pub(super) run: String,
    pub(super) round: u16,
    pub(super) fence: u64,
    /// The version of the position at which the copy has begun.
    pub(super) version: u64,
    pub(super) position: Position,
    /// `None` if the files are the same as before.
    pub(super) seen: Option<String>,
    /// Whether the copy found nothing new.
    #[serde(default)]
    pub(super) is_empty: bool,
    /// The copy's warning that a step has already had its data. It applies until the cursor moves.
    pub(super) warning: Option<String>,
}

pub(super) fn cursor_id(slot: &str) -> DocumentId {
    DocumentKind::CopyMark.named(&format!("{CURSOR_PREFIX}{slot}"))
}

/// Returns the slot for a new cursor, or `None` if it can use its plain name.
pub(super) fn free_slot(ledger: &Ledger, name: &str, queue: &str) -> Option<String> {
    let is_taken = |slot: &str| ledger.document(&cursor_id(slot)).is_some();
    let mut slot = format!("{name}{SLOT_SEPARATOR}{queue}");
    // A queue returns to the slot of its deleted cursor, whose version shows that the copy has to start over.
    let was_used = ledger.next_version(&cursor_id(&slot)) > 1;
    if !is_taken(name) && !was_used {
        return None;
    }

    // The cursor that was created in this slot may have moved to another queue.
    while is_taken(&slot) {
        slot.push(SLOT_SEPARATOR);
    }
    Some(slot)
}

pub(super) fn position_id(key: &str) -> DocumentId {
    DocumentKind::CopyMark.named(key)
}

pub(super) fn seen_id(key: &str) -> DocumentId {
    DocumentKind::CopyMark.named(&format!("seen_{key}"))
}

pub(super) fn pending_id(key: &str) -> DocumentId {
    DocumentKind::CopyMark.named(&format!("pending_{key}"))
}

pub(super) fn batch_id(key: &str) -> DocumentId {
    DocumentKind::CopyMark.named(&format!("batch_{key}"))
}

/// Returns the label under which earlier versions stored the cursor with this first key.
pub(super) fn label_of(key: &str) -> String {
    format!("{UNNAMED_PREFIX}{:.16}", hash(key.as_bytes()).to_string())
}

pub(super) fn is_default_name(name: &str) -> bool {
    name.contains(PART_SEPARATOR)
}

pub(super) fn new_key(seed: &str) -> String {
    format!("{OWN_KEY_PREFIX}{:.32}", hash(seed.as_bytes()).to_string())
}

pub(super) fn read<T: DeserializeOwned>(ledger: &Ledger, id: &DocumentId) -> Result<Option<T>, String> {
    let parsed = ledger.own_document(id).map(serde_json::from_str).transpose();
    parsed.map_err(|error| {
        format!("the cursor data in {id} can't be read ({error}); run the same Relais version on all nodes")
    })
}

pub(super) fn put(id: DocumentId, text: String, owner: Option<&String>) -> Record {
    Record::DocumentChanged(Box::new(DocumentChange::put(id, text, owner.cloned().map(Owner::Schedule))))
}

pub(super) fn remove(id: DocumentId) -> Record {
    Record::DocumentChanged(Box::new(DocumentChange { id, version: 0, content: None, fields: Default::default() }))
}

impl Cursor {
    /// Returns the cursor in a slot.
    ///
    /// # Errors
    /// If its document can't be read.
    pub fn find(ledger: &Ledger, slot: &str) -> Result<Option<Self>, String> {
        read(ledger, &cursor_id(slot))
    }

    /// Returns the cursors of all queues that have this name or label.
    ///
    /// # Errors
    /// If one of their documents can't be read.
    pub fn all_named(ledger: &Ledger, name: &str) -> Result<Vec<Self>, String> {
        let later = ledger.documents_with_prefix(cursor_id(&format!("{name}{SLOT_SEPARATOR}")));
        let ids = [cursor_id(name)].into_iter().chain(later.map(|(row, _)| row.id.clone()));
        let mut found: Vec<Self> = ids.filter_map(|id| read(ledger, &id).transpose()).collect::<Result<_, _>>()?;
        found.retain(|cursor| cursor.name == name);
        Ok(found)
    }

    /// Returns what identifies it in the whole cluster.
    #[must_use]
    pub fn slot(&self) -> &str {
        self.own_slot.as_ref().unwrap_or(&self.name)
    }

    /// Returns the slots of all cursors, in their order.
    pub fn slots(ledger: &Ledger) -> impl Iterator<Item = &str> {
        ledger.documents(DocumentKind::CopyMark).filter_map(|(row, _)| row.id.name.strip_prefix(CURSOR_PREFIX))
    }

    /// Returns the cursors of a workflow or a schedule that have no chosen name.
    pub(super) fn all_owned_by(ledger: &Ledger, definition: &str) -> Result<Vec<Self>, String> {
        let owner = Owner::Schedule(definition.to_owned());
        let owned = ledger.documents_with_prefix(cursor_id("")).filter(|(row, _)| row.fields.owner() == Some(&owner));
        owned.filter_map(|(row, _)| read(ledger, &row.id).transpose()).collect()
    }

    /// Returns whether a person has named it.
    #[must_use]
    pub fn is_named(&self) -> bool {
        !self.name.starts_with(UNNAMED_PREFIX) && !is_default_name(&self.name)
    }

    /// Returns whether other cursors have taken its place. Then it only leads older versions of a workflow to those.
    #[must_use]
    pub fn is_replaced(&self) -> bool {
        !self.successors.is_empty() && self.uses.iter().all(|one| self.successors.contains_key(&one.step))
    }

    /// Returns whether its key still comes from a source and a destination: nobody has named or set it.
    pub(super) fn has_first_key(&self) -> bool {
        !self.key.starts_with(OWN_KEY_PREFIX)
    }

    /// Returns the definition with which it is deleted. A named cursor outlasts its workflow, which may only get another name.
    pub(super) fn owner(&self) -> Option<&String> {
        if self.is_named() { None } else { self.definition.as_ref() }
    }

    /// Returns the record that stores it as this version, unless a later one is there.
    pub(super) fn record(&self, version: u64) -> Record {
        let owner = self.owner().cloned().map(Owner::Schedule);
        let change = DocumentChange::put(cursor_id(self.slot()), json!(self).to_string(), owner);
        Record::DocumentChanged(Box::new(DocumentChange { version, ..change }))
    }

    /// Returns that record if the ledger has something else.
    pub(super) fn change(&self, ledger: &Ledger) -> Option<Record> {
        let id = cursor_id(self.slot());
        (ledger.own_document(&id) != Some(&json!(self).to_string())).then(|| self.record(ledger.next_version(&id)))
    }
}

impl Position {
    pub(super) fn of_result(submitted_at: UnixMs, result: &Value) -> Self {
        let newest_file = if result[MARK].is_null() { result["range"]["to"].as_str().map(str::to_owned) } else { None };
        let result = json!({MARK: result[MARK], FILES_REMEMBERED: result[FILES_REMEMBERED], STAMP: result[STAMP]});
        Self { submitted_at, result, newest_file, ..Self::default() }
    }

    pub(super) fn mark(&self) -> Option<String> {
        self.result[MARK].as_str().map(str::to_owned)
    }

    /// Returns its mark, or the time of its newest file.
    pub(super) fn value(&self) -> Option<String> {
        self.mark().or_else(|| self.newest_file.clone())
    }

    pub(super) fn record(&self, key: &str, owner: Option<&String>) -> Record {
        put(position_id(key), json!(self).to_string(), owner)
    }
}
