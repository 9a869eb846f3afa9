//! Warns if one workflow fills a staging table, and another one merges it. A cursor waits only for its own run.

use crate::definition::Workflow;
use crate::definition::copy_step::Write;

/// `filler` is called or followed by the first of `users`. The others are the workflows which that one calls.
pub(super) fn unprotected_load(filler: &Workflow, users: &[&Workflow]) -> Option<String> {
    let steps = || users.iter().copied().chain([filler]).flat_map(|workflow| &workflow.steps);
    let load = filler.loads().find(|load| {
        let is_emptied = load.copy.write == Write::Replace || steps().any(|step| step.visibly_empties(load.copy));
        load.copy.is_load() && load.copy.cursor.is_some() && !load.has_consumers() && is_emptied
    })?;

    Some(format!(
        "the cursor of `{}` in `{}` moves before `{}` is merged, so a failed merge loses those rows; put the copy and the \
         merge into one workflow, and add `commit: {{after: STEP}}` to the cursor",
        load.step.name, filler.name, load.copy.target.table
    ))
}
