//! Warns if a new version of a workflow would start a cursor anew, or take that of another workflow.

use super::store::Cursor;
use crate::definition::Workflow;
use crate::definition::staging::Load;
use crate::run::state::Source;
use crate::run::versions::Versions;
use relais_protocol::jobs::spec::JobSpec;
use relais_spec::Warning;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Compares a workflow with those stored workflows that the caller may see.
pub fn warnings_of_change(
    source: &impl Source,
    versions: &Versions,
    new: &Workflow,
    is_visible: impl Fn(&JobSpec) -> bool,
) -> Vec<Warning> {
    if copies(new).next().is_none() {
        return Vec::new();
    }
    let stored = |name: &str| {
        let spec = source.ledger().workflow(name).map(|stored| stored.job.clone()).filter(&is_visible)?;
        versions.of(source, &spec).ok()
    };
    let old = stored(&new.name);

    let mut warnings = Vec::new();
    let mut others = None;
    for load in copies(new) {
        if old.iter().flat_map(|old| copies(old)).any(|before| shares_cursor(before, load)) {
            continue;
        }

        let others: &Vec<Arc<Workflow>> = others.get_or_insert_with(|| {
            workflows_with_cursors(source)
                .iter()
                .filter(|name| **name != new.name)
                .filter_map(|name| stored(name))
                .collect()
        });
        let of_others = others.iter().find_map(|other| of_twin(load, other));
        let details = old.iter().filter_map(|old| of_edit(load, old, new)).chain(of_others);
        warnings.extend(details.map(|detail| Warning::new(&load.step.pointer("/payload"), detail)));
    }
    warnings
}

fn copies(workflow: &Workflow) -> impl Iterator<Item = Load<'_>> {
    workflow.steps.iter().enumerate().filter_map(move |(at, step)| {
        let copy = step.copy().filter(|copy| copy.cursor.is_some() && !copy.is_dry_run)?;
        Some(Load { workflow, at, step, copy })
    })
}

fn workflows_with_cursors(source: &impl Source) -> BTreeSet<String> {
    let ledger = source.ledger();
    Cursor::slots(&ledger).filter_map(|slot| Cursor::find(&ledger, slot).ok()??.definition).collect()
}

fn has_same_ends(one: Load<'_>, other: Load<'_>) -> bool {
    one.copy.ends == other.copy.ends
}

fn shares_cursor(one: Load<'_>, other: Load<'_>) -> bool {
    let [first, second] = [one, other].map(|load| load.copy.cursor_name().map(|name| name.replace(' ', "")));
    first == second && (first.is_some() || has_same_ends(one, other))
}

fn of_edit(load: Load<'_>, old: &Workflow, new: &Workflow) -> Option<String> {
    let left_behind = || copies(old).filter(|before| !copies(new).any(|now| shares_cursor(*before, now)));
    let renamed = || left_behind().find(|before| new.position(&before.step.name).is_err());
    let before = left_behind().find(|before| before.step.name == load.step.name).or_else(renamed)?;

    let anew = "so the next run will copy old data again";
    let keep_step = format!("let step `{}` run one more time before you rename it", before.step.name);
    let column = |load: Load<'_>| load.copy.cursor.as_ref().map(|cursor| cursor.column.clone());
    let table =
        |load: Load<'_>| load.copy.source.table.rsplit('.').find(|name| !name.is_empty()).map(str::to_lowercase);
    let has_other_table = table(before).zip(table(load)).is_some_and(|(old, new)| old != new);

    match (before.copy.cursor_name(), load.copy.cursor_name()) {
        (Some(name), _) => Some(format!(
            "after this edit, the step no longer uses cursor `{name}`, {anew}; to keep the current position, don't \
             change the cursor's name"
        )),
        _ if has_other_table || column(before) != column(load) => Some(format!(
            "changing the table or column resets the cursor, {anew}; to start from a later point, set `since.after`"
        )),
        (None, None) => {
            let line = new.cursor_line(load.step, load.copy, "");
            let also = if before.step.name == load.step.name { String::new() } else { format!(", and {keep_step}") };
            Some(format!(
                "this edit resets the cursor, {anew}; to keep the current position, add `{line}` before the next run{also}"
            ))
        }
        (None, Some(_)) if before.step.name == load.step.name || has_same_ends(before, load) => None,
        (None, Some(_)) => {
            Some(format!("this edit resets the cursor, {anew}; to keep the current position, {keep_step}"))
        }
    }
}

fn of_twin(load: Load<'_>, other: &Workflow) -> Option<String> {
    let workflow = &other.name;
    copies(other).find_map(|twin| match twin.copy.cursor_name() {
        None if has_same_ends(twin, load) => Some(format!(
            "this step will copy data that workflow `{workflow}` has already copied. If you are renaming that \
             workflow, add `{}` to its old definition first. Run the old workflow once, then add the same line to this step",
            other.cursor_line(twin.step, twin.copy, "")
        )),
        Some(name) if twin.step.queue == load.step.queue && shares_cursor(twin, load) && !has_same_ends(twin, load) => Some(format!(
            "workflow `{workflow}` uses cursor `{name}` for a different source or destination, so each workflow would \
             skip data that the other has read; choose another cursor name, unless you are replacing that workflow"
        )),
        _ => None,
    })
}
