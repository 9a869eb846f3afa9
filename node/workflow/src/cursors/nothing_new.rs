//! An incremental copy often finds nothing new. The steps after it must accept that, but a repair must not rely on it.

use super::moves::is_empty;
use crate::definition::{Step, Workflow};
use crate::expression::template::paths_in;
use crate::run::state::{Source, last_jobs_of};
use crate::run::versions::Versions;
use relais_protocol::jobs::job::Job;

fn is_incremental(step: &Step) -> bool {
    step.copy().is_some_and(|copy| !copy.may_be_full() && !copy.is_dry_run)
}

/// Returns whether a load gets its files from incremental copies of the same run, and these all found nothing new.
///
/// # Errors
/// If the definition of its run can't be read.
pub fn expects_no_rows(source: &impl Source, versions: &Versions, load: &Job) -> Result<bool, String> {
    let step = load.role().step();
    let Some((step, run)) = step.and_then(|step| Some((step, source.ledger().job(step.run.id)?))) else {
        return Ok(false);
    };
    let workflow = versions.of(source, &run.spec)?;
    let step = &workflow.steps[workflow.position(&step.name)?];
    let Some(read) = step.copy().filter(|copy| !copy.reads_rows).map(|copy| &copy.source) else {
        return Ok(false);
    };

    let provides_files = |other: &&Step| {
        let written = other.copy().map(|copy| &copy.target).filter(|_| is_incremental(other));
        written.is_some_and(|written| {
            let is_inside = read.path.starts_with(written.path.trim_end_matches('/'));
            written.table.is_empty() && written.connection == read.connection && is_inside
        })
    };
    let earlier = workflow.steps.iter().zip(&step.before).filter_map(|(other, is_before)| is_before.then_some(other));
    let mut copies = earlier.filter(provides_files).flat_map(|other| last_jobs_of(source, &run, other)).peekable();

    let found_nothing = |copy: Job| {
        serde_json::from_str(copy.result.as_deref().unwrap_or_default()).is_ok_and(|result| is_empty(&result))
    };
    Ok(copies.peek().is_some() && copies.all(found_nothing))
}

/// Checks a backfill that repeats successful runs. Returns a warning if only some of its steps can do their work again.
///
/// # Errors
/// If no step depends on the run's time, so that all the runs would succeed without repairing anything.
pub fn check_repeat(workflow: &Workflow) -> Result<Option<String>, String> {
    let may_resume = |step: &&Step| step.copy().is_some_and(|copy| copy.cursor.is_some() && !copy.is_dry_run);
    let Some(copy) = workflow.steps.iter().find(may_resume) else { return Ok(None) };
    let advice = format!(
        "`{}` resumes from its cursor, so rerunning past dates won't copy their data again; to reload \
         that data, move the cursor back with `relais cursors set NAME VALUE` and run the workflow once",
        copy.name
    );

    // A script can read the date from its environment.
    let may_use_time =
        |step: &Step| step.kind().runs_program() || paths_in(step.own.json()).iter().any(|path| path[0] == "run");
    if !is_incremental(copy) || workflow.steps.iter().filter(|step| !is_incremental(step)).any(may_use_time) {
        Ok(Some(advice))
    } else {
        Err(advice)
    }
}
