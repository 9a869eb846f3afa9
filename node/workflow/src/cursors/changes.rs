//! Warns if a new version of a workflow would start a cursor anew, or take that of another workflow.

use super::store::Cursor;
use crate::definition::kinds::copy::written_ends;
use crate::definition::{Step, Workflow};
use crate::run::state::Source;
use crate::run::versions::Versions;
use relais_protocol::spec::JobSpec;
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
    for step in copies(new) {
        if old.iter().flat_map(|old| copies(old)).any(|before| shares_cursor(before, step)) {
            continue;
        }

        let others: &Vec<Arc<Workflow>> = others.get_or_insert_with(|| {
            workflows_with_cursors(source)
                .iter()
                .filter(|name| **name != new.name)
                .filter_map(|name| stored(name))
                .collect()
        });
        let of_others = others.iter().find_map(|other| of_twin(step, other));
        let details = old.iter().filter_map(|old| of_edit(step, old, new)).chain(of_others);
        warnings.extend(details.map(|detail| Warning::new(&step.pointer("/payload"), detail)));
    }
    warnings
}

fn copies(workflow: &Workflow) -> impl Iterator<Item = &Step> {
    workflow.steps.iter().filter(|step| step.is_incremental() && step.work().get("dry_run").as_bool() != Some(true))
}

fn workflows_with_cursors(source: &impl Source) -> BTreeSet<String> {
    let ledger = source.ledger();
    Cursor::names(&ledger).filter_map(|name| Cursor::find(&ledger, name).ok()??.definition).collect()
}

fn has_same_ends(one: &Step, other: &Step) -> bool {
    written_ends(&one.work()) == written_ends(&other.work())
}

fn shares_cursor(one: &Step, other: &Step) -> bool {
    let [first, second] = [one, other].map(|step| step.cursor_name().map(|name| name.replace(' ', "")));
    first == second && (first.is_some() || has_same_ends(one, other))
}

fn of_edit(step: &Step, old: &Workflow, new: &Workflow) -> Option<String> {
    let left_behind = || copies(old).filter(|before| !copies(new).any(|now| shares_cursor(before, now)));
    let renamed = || left_behind().find(|before| new.position(&before.name).is_err());
    let before = left_behind().find(|before| before.name == step.name).or_else(renamed)?;

    let anew = "so the next run takes again what earlier runs have taken";
    let keep_step = format!("keep the step's name `{}` until it has run once", before.name);
    let column = |step: &Step| step.work().get("from").get("since").get("column");
    let has_other_table = before.table_of("from").zip(step.table_of("from")).is_some_and(|(old, new)| old != new);

    match (before.cursor_name(), step.cursor_name()) {
        (Some(name), _) => Some(format!("this leaves the cursor `{name}` behind, {anew}; to go on, keep that name")),
        _ if has_other_table || column(before) != column(step) => Some(format!(
            "with another table or column, its cursor begins anew, {anew}; to begin later, give a value in `since.after`"
        )),
        (None, None) => {
            let line = new.cursor_line(step, "");
            let also = if before.name == step.name { String::new() } else { format!(", and {keep_step}") };
            Some(format!("this edit starts its cursor anew, {anew}; to go on, add `{line}` before that run{also}"))
        }
        (None, Some(_)) if before.name == step.name || has_same_ends(before, step) => None,
        (None, Some(_)) => Some(format!("its cursor begins anew, {anew}; to go on, {keep_step}")),
    }
}

fn of_twin(step: &Step, other: &Workflow) -> Option<String> {
    let workflow = &other.name;
    copies(other).find_map(|twin| match twin.cursor_name() {
        None if has_same_ends(twin, step) => Some(format!(
            "this takes again what the workflow `{workflow}` has taken; if that is only renamed, first add `{}` there and \
             run it once, and then use the same line here",
            other.cursor_line(twin, "")
        )),
        Some(name) if shares_cursor(twin, step) && !has_same_ends(twin, step) => Some(format!(
            "the workflow `{workflow}` has the cursor `{name}` for another source or target, so each would skip what the \
             other has read; choose another name, unless this workflow replaces that one"
        )),
        _ => None,
    })
}
