//! Runs a copy from one database into another.

use super::load::{ALREADY_LOADED, Transaction};
use super::{Attempt, export};
use crate::error::{Error, Result};
use crate::host;
use crate::report::Stage;
use relais_copy_spec::Export;
use relais_copy_tables::{self as tables, Between, Login};

/// Returns the high-water mark.
pub(super) async fn run(
    attempt: &Attempt<'_>,
    source: Login,
    target: Login,
    export: &Export,
) -> Result<Option<String>> {
    let of_target = |error: tables::Error| Error::from(error).of_target();
    let (spec, job, tally) = (attempt.table.clone(), attempt.load_job(false), attempt.tally.clone());
    let export = export::expanded(attempt, export, &source)?;
    let schedule = attempt.task.increments_key.clone();
    let begun = host::blocking(move || Between::begin(target, spec, job, schedule.as_deref(), tally));
    let mut copy = attempt.timed(Stage::Write, begun).await.map_err(of_target)?;
    let now = (host::now().0 / 1_000) as i64;
    let exported = host::blocking(move || copy.export(&source, &export, now, &export::scratch_file).map(|()| copy));
    let copy = attempt.timed(Stage::Read, exported).await.map_err(|error| Error::from(error).of_source())?;
    let created = host::blocking(move || copy.create_table().map(|statement| (statement, copy)));
    let (statement, copy) = created.await.map_err(of_target)?;
    let mark = copy.mark();
    if statement.is_some_and(|statement| !attempt.note_new_table(statement)) {
        return Ok(mark);
    }
    match attempt.timed(Stage::Write, host::blocking(move || copy.load())).await.map_err(of_target)? {
        Some(loader) => Transaction::of(loader).commit(attempt).await.map(|()| mark),
        None => {
            attempt.report.borrow_mut().warnings.insert(ALREADY_LOADED);
            // That attempt may have ended at a lower mark. The next run finds it in the target.
            Ok(None)
        }
    }
}
