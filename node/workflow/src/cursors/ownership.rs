//! Finds the cursor that a name refers to.
//!
//! A named cursor belongs to a queue, so two teams can use the same name. It only changes queues together with the workflow or
//! schedule that uses it. A definition that merely reuses the name of a deleted one inherits nothing.

use super::store::{Cursor, cursor_id};
use relais_core::ledger::Ledger;

/// What a copy finds under the name of its cursor.
pub(super) enum Lookup {
    Found(Box<Cursor>),
    /// Its queue has no such cursor yet.
    New,
    /// A cursor in another queue may be this copy's. Taking it could skip rows, and starting over could duplicate them.
    Unclear,
}

/// `copy` describes the copy that asks. `has_own_target` says that it delivers artifacts, which no other run receives.
pub(super) fn look_up(ledger: &Ledger, name: &str, copy: &Cursor, has_own_target: bool) -> Result<Lookup, String> {
    let (mut in_queue, elsewhere): (Vec<_>, Vec<_>) =
        Cursor::all_named(ledger, name)?.into_iter().partition(|cursor| cursor.queue == copy.queue);
    let moved = elsewhere.iter().find(|cursor| is_of_same_definition(ledger, cursor, copy) == Some(true));

    match (in_queue.pop(), moved) {
        (Some(own), Some(moved)) if own.definition != copy.definition => Err(format!(
            "this copy used the cursor `{name}` in queue `{}`, but queue `{}` already has a cursor with that name; \
             delete whichever cursor you no longer need, or choose another name",
            moved.queue, own.queue
        )),
        (Some(own), _) => Ok(Lookup::Found(Box::new(own))),
        (None, Some(moved)) => Ok(Lookup::Found(Box::new(moved.clone()))),
        (None, None) => {
            let may_be_own = |cursor: &Cursor| {
                has_same_ends(cursor, copy) && !has_own_target || is_of_same_definition(ledger, cursor, copy).is_none()
            };
            Ok(if elsewhere.iter().any(may_be_own) { Lookup::Unclear } else { Lookup::New })
        }
    }
}

fn has_same_ends(one: &Cursor, other: &Cursor) -> bool {
    one.source == other.source && one.target == other.target
}

/// Returns `None` if a cursor from 0.8.0 doesn't show it.
fn is_of_same_definition(ledger: &Ledger, cursor: &Cursor, copy: &Cursor) -> Option<bool> {
    let Some(created_at) = copy.defined_at.filter(|at| at.0 > 0 && cursor.definition == copy.definition) else {
        return Some(false);
    };
    if let Some(defined_at) = cursor.defined_at {
        return Some(defined_at == created_at);
    }

    // A cursor that was last written before the definition existed can't be from it. A later write may have been a person's.
    let (row, _) = ledger.document(&cursor_id(cursor.slot()))?;
    if row.updated_at < created_at { Some(false) } else { has_same_ends(cursor, copy).then_some(true) }
}
