//! Finds the cursor without a name whose place a new name takes.
//!
//! A wrong choice costs rows either way: a shop that starts anew gets its rows twice, and a new shop that takes the place of
//! another one misses its history. So if the past is unclear, a person must set the new cursor.

use super::schedules::position_of;
use super::store::{Cursor, Use};
use super::user::{USES_MAX, User};
use relais_core::ledger::Ledger;
use serde_json::{Value, json};
use std::collections::BTreeSet;

type Paths = BTreeSet<Vec<String>>;

pub(super) enum Past {
    /// The copy is new.
    None,
    /// The copy goes on at this cursor, which already names its successor.
    At(Box<Cursor>),
    /// The copy is tried before its workflow is stored. In the target database, it uses the key that real runs will adopt.
    InTarget,
    /// The copy has shared the cursor with this label.
    Shared(String),
}

pub(super) fn find(ledger: &Ledger, user: &User<'_>, name: &str) -> Result<Past, String> {
    let of_name = user.paths_in_name();
    let of_ends = user.paths_in(|copy| copy.ends.clone());
    let Some(exact) = user.unnamed(ledger)? else {
        let is_before_apply = user.is_trial() && of_name.is_subset(&of_ends);
        return Ok(if is_before_apply { Past::InTarget } else { Past::None });
    };

    let edited = if exact.uses.is_empty() { before_edit(ledger, user, &of_ends)? } else { None };
    let mut earlier = edited.unwrap_or(exact);
    let uses: Vec<Use> = earlier.uses.iter().filter(|one| is_same_step(user, one)).cloned().collect();
    if uses.iter().any(|one| earlier.successors.contains_key(&one.step)) {
        return Ok(Past::None);
    }

    let verdicts: Vec<Option<bool>> = uses.iter().map(|one| has_same_values(user, one, &of_name)).collect();
    let has_all_uses = earlier.uses.len() < USES_MAX;
    let is_own = match &verdicts[..] {
        // Only the target database may know of a cursor of 0.7.0. Its key must tell apart all that the name does.
        [] => earlier.uses.is_empty() && of_name.is_subset(&of_ends),
        all if all.iter().all(|same| *same == Some(true)) => true,
        all if all.iter().all(|same| *same == Some(false)) && has_all_uses => false,
        _ => return Ok(Past::Shared(earlier.name)),
    };
    if !is_own {
        return Ok(Past::None);
    }

    user.note_use(&mut earlier);
    let steps = uses.iter().chain([&user.own_use]).map(|one| (one.step.clone(), name.to_owned()));
    earlier.successors.extend(steps);
    Ok(Past::At(Box::new(earlier)))
}

/// A step that is gone may only have got another name.
fn is_same_step(user: &User<'_>, other: &Use) -> bool {
    other.step == user.own_use.step || user.run.as_ref().is_some_and(|(_, new)| new.position(&other.step).is_err())
}

/// People add the name when an edit gets a warning. By then, the copy has another key.
fn before_edit(ledger: &Ledger, user: &User<'_>, of_ends: &Paths) -> Result<Option<Cursor>, String> {
    let is_own = |one: &Use| one.step == user.own_use.step && has_same_values(user, one, of_ends) != Some(false);

    let mut found = Vec::new();
    for cursor in Cursor::all_unnamed(ledger)? {
        let has_other_table =
            cursor.table.as_ref().zip(user.table()).is_some_and(|(old, new)| old.last() != new.last());
        let has_same_data = !has_other_table && cursor.column.as_deref() == user.spec.since_column();
        if cursor.definition == user.definition && has_same_data && cursor.uses.iter().any(is_own) {
            found.push((position_of(ledger, &cursor)?.map(|position| position.submitted_at), cursor));
        }
    }
    Ok(found.into_iter().max_by_key(|(moved_at, _)| *moved_at).map(|(_, cursor)| cursor))
}

/// Compares the parameters and the parts of the item at these paths. Returns `None` if the other use does not have them all.
fn has_same_values(user: &User<'_>, other: &Use, paths: &Paths) -> Option<bool> {
    let mut values = other.values.clone();
    // A parameter that was added has had its default, as far as the copy is concerned.
    for param in user.run.iter().flat_map(|(_, workflow)| &workflow.params) {
        if values["params"][&param.name].is_null() {
            values["params"][&param.name] = json!(param.default);
        }
    }

    let at = |values: &Value, path: &[String]| path.iter().fold(values, |value, name| &value[name]).clone();
    let mut verdict = Some(true);
    for path in paths.iter().filter(|path| path[0] == "params" || path[0] == "item") {
        match at(&values, path) {
            Value::Null => verdict = None,
            theirs if theirs != at(&user.own_use.values, path) => return Some(false),
            _ => {}
        }
    }
    verdict
}
