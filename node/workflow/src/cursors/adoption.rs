//! Finds the cursor whose place a new name takes, whether that name was chosen or is the default.
//!
//! A wrong choice costs rows either way: a shop that starts anew gets its rows twice, and a new shop that takes the place of
//! another one misses its history. So if the past is unclear, a person must set the new cursor.

use super::schedules::position_of;
use super::store::{Cursor, PART_SEPARATOR, Use, is_default_name, label_of};
use super::user::{USES_MAX, User};
use relais_core::ledger::Ledger;
use serde_json::{Value, json};
use std::collections::BTreeSet;

type Paths = BTreeSet<Vec<String>>;

pub(super) enum Past {
    /// The copy is new.
    None,
    /// The copy continues at this cursor, which already names its successor. `is_shared` says that other steps use it, too.
    At { earlier: Box<Cursor>, is_shared: bool },
    /// The copy is tried before its workflow is stored. In the target database, it uses the key that real runs will adopt.
    InTarget,
    /// The copy has shared the cursor with this name.
    Shared(String),
}

pub(super) fn find(ledger: &Ledger, user: &User<'_>, name: &str) -> Result<Past, String> {
    let of_name = user.paths_in_name();
    let of_ends = user.paths_in(|copy| copy.ends.clone());
    let Some(exact) = user.labelled(ledger)? else {
        let is_before_apply = user.is_trial() && of_name.is_subset(&of_ends);
        return Ok(if is_before_apply { Past::InTarget } else { Past::None });
    };

    let mut earlier = match candidates(ledger, user, &exact, &of_ends)?.as_slice() {
        [] => exact,
        [only] => only.clone(),
        [first, ..] => return Ok(Past::Shared(first.name.clone())),
    };
    let uses: Vec<Use> = earlier.uses.iter().filter(|one| is_same_step(user, one)).cloned().collect();
    if uses.iter().any(|one| earlier.successors.contains_key(&one.step)) {
        return Ok(Past::None);
    }

    let verdicts: Vec<Option<bool>> = uses.iter().map(|one| has_same_values(user, one, &of_name)).collect();
    let has_all_uses = earlier.uses.len() < USES_MAX;
    let is_own = match &verdicts[..] {
        // The default name tells apart exactly what the source and the destination do.
        [_, ..] if is_default_name(name) && has_same_ends(user, &earlier) => true,
        // Only the target database may know of a cursor of 0.7.0. Its key must tell apart all that the name does.
        [] => earlier.uses.is_empty() && of_name.is_subset(&of_ends),
        all if all.iter().all(|same| *same == Some(true)) => true,
        all if all.iter().all(|same| *same == Some(false)) && has_all_uses => false,
        _ => return Ok(Past::Shared(earlier.name)),
    };
    if !is_own {
        return Ok(Past::None);
    }

    let is_shared = uses.len() < earlier.uses.len();
    user.note_use(&mut earlier);
    let steps = uses.iter().chain([&user.own_use]).map(|one| (one.step.clone(), name.to_owned()));
    earlier.successors.extend(steps);
    Ok(Past::At { earlier: Box::new(earlier), is_shared })
}

/// A step that is gone may only have got another name.
fn is_same_step(user: &User<'_>, other: &Use) -> bool {
    other.step == user.own_use.step || user.run.as_ref().is_some_and(|(_, new)| new.position(&other.step).is_err())
}

fn has_same_ends(user: &User<'_>, cursor: &Cursor) -> bool {
    Some(cursor.identity.as_ref().unwrap_or(&cursor.key)) == user.first_key.as_ref()
        || user.first_key.as_ref().is_some_and(|key| cursor.name == label_of(key))
}

/// Returns the cursors that the copy may have used so far. `exact` is the one that earlier versions would give it.
fn candidates(ledger: &Ledger, user: &User<'_>, exact: &Cursor, of_ends: &Paths) -> Result<Vec<Cursor>, String> {
    let default_name = user.default_name.as_deref().unwrap_or_default();
    if let Some(own) = Cursor::find(ledger, default_name)?.filter(|own| !has_default_successor(user, own)) {
        return Ok(vec![own]);
    }

    let mut all = Cursor::all_owned_by(ledger, user.definition.as_deref().unwrap_or_default())?;
    all.retain(|cursor| cursor.uses.iter().any(|one| is_same_step(user, one)) && !has_default_successor(user, cursor));
    if let Some(same) = all.iter().find(|cursor| has_same_ends(user, cursor)) {
        return Ok(vec![same.clone()]);
    }

    // The copy was edited, so only its values and its data tell which cursor it had.
    let has_same_data = |cursor: &Cursor| {
        let has_other_table =
            cursor.table.as_ref().zip(user.table()).is_some_and(|(old, new)| old.last() != new.last());
        !has_other_table && cursor.column.as_deref() == user.spec.since_column()
    };
    let verdicts = |cursor: &Cursor| -> Vec<Option<bool>> {
        let is_renamed_too = is_default_name(&cursor.name) && cursor.target == exact.target;
        let own =
            cursor.uses.iter().filter(|one| one.step == user.own_use.step || is_renamed_too && is_same_step(user, one));
        own.map(|one| has_same_values(user, one, of_ends)).collect()
    };
    all.retain(|cursor| has_same_data(cursor) && verdicts(cursor).iter().any(|same| *same != Some(false)));
    let (mut defaults, mut labelled): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|cursor| is_default_name(&cursor.name));

    defaults.retain(|cursor| !are_siblings(&cursor.name, default_name));
    if !defaults.is_empty() {
        return Ok(defaults);
    }

    // A label doesn't show whether it belongs to another value of the same definition, so a default name needs proof.
    if user.spec.cursor_name().is_none() {
        let varies = user.load().is_some_and(|load| load.copy.has_table_per_run())
            || of_ends.iter().any(|path| path[0] == "index");
        labelled.retain(|cursor| !varies && verdicts(cursor).contains(&Some(true)));
    }
    let mut found = Vec::new();
    for cursor in labelled {
        found.push((position_of(ledger, &cursor)?.map(|position| position.submitted_at), cursor));
    }
    Ok(found.into_iter().max_by_key(|(moved_at, _)| *moved_at).map(|(_, cursor)| cursor).into_iter().collect())
}

/// Such a successor is a candidate itself.
fn has_default_successor(user: &User<'_>, cursor: &Cursor) -> bool {
    let successor = |one: &Use| cursor.successors.get(&one.step);
    cursor.uses.iter().filter(|one| is_same_step(user, one)).filter_map(successor).any(|name| is_default_name(name))
}

/// Returns whether two default names belong to one step with different values.
fn are_siblings(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|name| name.split(PART_SEPARATOR).collect::<Vec<_>>());
    one.len() == other.len() && (one.get(1) == other.get(1) || one.get(2..) != other.get(2..))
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
