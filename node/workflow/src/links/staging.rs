//! Finds staging tables and cursors that two workflows share. Cursors and locks only cover their own run.

use crate::definition::Workflow;
use crate::definition::copy_step::Write;
use crate::expression::template::OPEN;

/// `filler` is called or followed by the first of `users`. The others are the workflows which that one calls. A caller holds
/// the lock for the workflow that it calls.
pub(super) fn unprotected_load(filler: &Workflow, users: &[&Workflow], is_called: bool) -> Option<String> {
    let steps = || users.iter().copied().chain([filler]).flat_map(|workflow| &workflow.steps);
    let load = filler.loads().find(|load| {
        let copy = load.copy;
        let is_emptied = copy.write == Write::Replace || steps().any(|step| step.visibly_empties(copy));
        let is_used = users[0].steps.iter().any(|step| step.could_consume(copy));
        // A table that every run fills from the same source is a snapshot, and any run's rows will do.
        let differs_by_run = copy.cursor.is_some() || copy.has_variable_source() && is_used && !is_called;
        copy.is_load() && differs_by_run && !load.has_consumers() && is_emptied
    })?;

    let (step, workflow, table) = (&load.step.name, &filler.name, &load.copy.target.table);
    Some(match load.copy.cursor {
        Some(_) => format!(
            "the cursor for `{step}` in `{workflow}` advances before `{table}` is merged, so a failed merge would lose \
             those rows; put the copy and the merge in one workflow, and add `cursor: {{commit: {{after: STEP}}}}`"
        ),
        None => format!(
            "the next run of `{workflow}` could replace the rows in `{table}` before this workflow uses them; put \
             the copy and the merge in one workflow, or call `{workflow}` from a step here"
        ),
    })
}

/// Checks whether two workflows give the same name to the cursors of different copies in one queue. Returns the place in `own`, and the error.
pub(super) fn shared_cursor(own: &Workflow, other: &Workflow) -> Option<(String, String)> {
    own.steps.iter().find_map(|step| {
        let copy = step.copy()?;
        let name = copy.cursor_name().filter(|name| !name.contains(OPEN))?;
        let mut theirs =
            other.steps.iter().filter(|twin| twin.queue == step.queue).filter_map(|twin| twin.copy());
        theirs.any(|twin| twin.cursor_name() == Some(name) && twin.ends != copy.ends).then(|| {
            let detail = format!(
                "the workflow `{}` also has a cursor named `{name}`, so both workflows would miss rows; choose another name",
                other.name
            );
            (step.pointer("/payload/cursor/name"), detail)
        })
    })
}
