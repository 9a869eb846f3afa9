//! Rejects a new version of a workflow that would copy old data again, or take the cursor of another workflow.

use super::store::Cursor;
use crate::definition::Workflow;
use crate::definition::copy_step::Write;
use crate::definition::staging::Load;
use crate::expression::template::paths_in;
use crate::run::state::Source;
use crate::run::versions::Versions;
use relais_protocol::jobs::spec::JobSpec;
use relais_spec::Warning;
use relais_spec::fields::{FieldErrors, push};
use relais_spec::json::Json;
use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Compares a workflow with those stored workflows that the caller may see. Returns a warning for each step whose next run will
/// ask where to continue. `stored_name` is the name of its stored version, and `pruned` has the workflows that are deleted with
/// this change.
///
/// # Errors
/// Says which steps would copy data twice or skip it.
pub fn review_change(
    source: &impl Source,
    versions: &Versions,
    new: &Workflow,
    (stored_name, pruned): (&str, &[String]),
    is_visible: impl Fn(&JobSpec) -> bool,
) -> Result<Vec<Warning>, FieldErrors> {
    if copies(new).next().is_none() {
        return Ok(Vec::new());
    }
    let stored = |name: &str| {
        let spec = source.ledger().workflow(name).map(|stored| stored.job.clone()).filter(&is_visible)?;
        versions.of(source, &spec).ok()
    };
    let old = stored(stored_name);
    let first_name = source.ledger().first_name(stored_name).to_owned();

    let (mut warnings, mut errors) = (Vec::new(), Vec::new());
    let cursors = LazyCell::new(|| stored_cursors(source));
    let has_cursor = |step: &str| {
        cursors
            .iter()
            .any(|cursor| cursor.definition.as_ref() == Some(&first_name) && cursor.step.as_deref() == Some(step))
    };
    let mut others = None;
    for load in copies(new) {
        if old.iter().flat_map(|old| copies(old)).any(|before| shares_cursor(before, load)) {
            continue;
        }

        let others: &Vec<Arc<Workflow>> = others.get_or_insert_with(|| {
            let names: BTreeSet<&String> = cursors.iter().filter_map(|cursor| cursor.definition.as_ref()).collect();
            names.into_iter().filter(|name| **name != first_name).filter_map(|name| stored(name)).collect()
        });
        let pointer = load.step.pointer("/payload");
        if let Some(why) = others.iter().find_map(|other| of_twin(load, other, pruned.contains(&other.name))) {
            push(&mut errors, &pointer, &why);
        }

        let before = old.as_ref().and_then(|old| predecessor(load, old, new));
        let Some(before) = before.filter(|before| has_cursor(&before.step.name)) else { continue };
        match of_edit(before, load) {
            Ok(advice) => warnings.extend(advice.map(|detail| Warning::new(&pointer, detail))),
            Err(why) => push(&mut errors, &pointer, &why),
        }
    }
    if errors.is_empty() { Ok(warnings) } else { Err(errors) }
}

fn copies(workflow: &Workflow) -> impl Iterator<Item = Load<'_>> {
    workflow.steps.iter().enumerate().filter_map(move |(at, step)| {
        let copy = step.copy().filter(|copy| copy.cursor.is_some() && !copy.is_dry_run)?;
        Some(Load { workflow, at, step, copy })
    })
}

fn stored_cursors(source: &impl Source) -> Vec<Cursor> {
    let ledger = source.ledger();
    Cursor::slots(&ledger)
        .filter_map(|slot| Cursor::find(&ledger, slot).ok()?)
        .filter(|cursor| !cursor.is_replaced())
        .collect()
}

fn has_same_ends(one: Load<'_>, other: Load<'_>) -> bool {
    one.copy.ends == other.copy.ends
}

fn shares_cursor(one: Load<'_>, other: Load<'_>) -> bool {
    let [first, second] = [one, other].map(|load| load.copy.cursor_name().map(|name| name.replace(' ', "")));
    first == second && (first.is_some() || has_same_ends(one, other))
}

/// Returns the step of the old version that this one replaces.
fn predecessor<'a>(load: Load<'_>, old: &'a Workflow, new: &Workflow) -> Option<Load<'a>> {
    let left_behind = || copies(old).filter(|before| !copies(new).any(|now| shares_cursor(*before, now)));
    let is_renamed =
        |before: &Load<'_>| new.position(&before.step.name).is_err() && before.copy.target == load.copy.target;
    left_behind().find(|before| before.step.name == load.step.name).or_else(|| left_behind().find(is_renamed))
}

fn of_edit(before: Load<'_>, load: Load<'_>) -> Result<Option<String>, String> {
    let column = |load: Load<'_>| load.copy.cursor.as_ref().map(|cursor| cursor.column.clone());
    let table =
        |load: Load<'_>| load.copy.source.table.rsplit('.').find(|name| !name.is_empty()).map(str::to_lowercase);
    let has_other_table = table(before).zip(table(load)).is_some_and(|(old, new)| old != new);
    let has_same_target = before.copy.target == load.copy.target;

    if has_same_target && !has_other_table {
        check_new_values(before, load)?;
    }
    match (before.copy.cursor_name(), load.copy.cursor_name()) {
        (Some(name), _) if has_same_target && !has_other_table => Err(format!(
            "after this edit, the step would no longer use the cursor `{name}`, so it would copy old data again; keep that \
             name. To start over, or from `since.after`, first remove the old cursor with `relais cursors delete`"
        )),
        (None, None) if before.step.name == load.step.name => {
            let is_staged = load.copy.target.is_artifact || load.copy.is_load() && load.copy.defers_commit();
            let is_other_data = has_other_table || column(before) != column(load) || !has_same_target && !is_staged;
            Ok(is_other_data.then(|| {
                "the table, the column or the destination has changed, so the next run may stop and ask where to continue; \
                 decide that now with `relais cursors set` or `relais cursors reset`"
                    .to_owned()
            }))
        }
        _ => Ok(None),
    }
}

/// A new value of a parameter gets a new cursor. That is right for a new shop, but not if the old cursor already covered its rows.
fn check_new_values(before: Load<'_>, load: Load<'_>) -> Result<(), String> {
    let [old_start, start] = [before, load].map(|load| load.copy.fields.from.since.after.json());
    if !load.copy.reads_rows || load.copy.write == Write::Upsert || old_start != start {
        return Ok(());
    }

    let in_name =
        |load: Load<'_>| paths_in(&load.copy.cursor_name().map_or_else(|| load.copy.ends.clone(), Json::from));
    let [old_paths, paths] = [before, load].map(in_name);
    for param in &load.workflow.params {
        let path = vec!["params".to_owned(), param.name.clone()];
        let old_param = before.workflow.params.iter().find(|old| old.name == param.name);
        let default = param.default.as_ref().map(|value| value.as_str().unwrap_or(value.text().into()).into_owned());

        // A parameter that replaces a literal value leaves the other values untouched.
        let replaces_literal = default.is_some_and(|value| before.copy.ends.text().contains(&value));
        let is_renamed = old_paths.len() >= paths.len();
        let is_split = !old_paths.contains(&path) && !is_renamed && !replaces_literal;
        let is_new_bound = param.kind != "string" && old_param.is_some_and(|old| old.default != param.default);
        if paths.contains(&path) && (is_split || is_new_bound) {
            return Err(format!(
                "after this edit, another value of `params.{}` would get a new cursor, and copy rows again that this step has \
                 already delivered; add `upsert`, or set `since.after` to the position from which new cursors start",
                param.name
            ));
        }
    }
    Ok(())
}

fn of_twin(load: Load<'_>, other: &Workflow, is_pruned: bool) -> Option<String> {
    let workflow = &other.name;
    // Two workflows may each want the data as artifacts, and an upsert changes nothing the second time.
    let is_harmless = load.copy.target.is_artifact && !is_pruned || load.copy.write == Write::Upsert;
    copies(other).find_map(|twin| match twin.copy.cursor_name() {
        None if has_same_ends(twin, load) && load.copy.cursor_name().is_none() && !is_harmless => Some(format!(
            "this step would copy data that workflow `{workflow}` has already copied. If you are renaming that \
             workflow, add `renamed_from: {workflow}`. To copy everything again, give this cursor a name"
        )),
        Some(name) if twin.step.queue == load.step.queue && shares_cursor(twin, load) && !has_same_ends(twin, load) => Some(format!(
            "workflow `{workflow}` uses cursor `{name}` for a different source or destination, so each workflow would \
             skip data that the other has read; choose another cursor name, or delete that workflow first"
        )),
        _ => None,
    })
}
