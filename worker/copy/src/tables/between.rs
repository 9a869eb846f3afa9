//! Runs a copy from one database into another.

use super::transaction::{ALREADY_LOADED, Transaction};
use super::{Attempt, export};
use crate::error::{Error, Result};
use crate::host;
use crate::report::Stage;
use relais_copy_tables::{self as tables, Between, Login, RowCursor, RowRange};
use relais_formats::{CopyTask, Export, Load};

pub(super) async fn run(attempt: &Attempt<'_>, source: Login, target: Login, export: &Export) -> Result<RowRange> {
    let of_target = |error: tables::Error| Error::from(error).of_target();
    let (spec, job, tally) = (attempt.table.clone(), attempt.load_job(&target, false), attempt.tally.clone());
    let export = export::expanded(attempt, export, &source)?;
    let cursor = cursor_of(attempt.task);
    let destination = target.clone();
    let begun = host::blocking(move || Between::begin(destination, spec, job, cursor, tally));
    let mut copy = attempt.timed(Stage::Write, begun).await.map_err(of_target)?;
    let now = (host::now().0 / 1_000) as i64;
    let exported = host::blocking(move || copy.export(&source, &export, now, &export::scratch_file).map(|()| copy));
    let copy = attempt.timed(Stage::Read, exported).await.map_err(|error| Error::from(error).of_source())?;
    let created = host::blocking(move || copy.create_table().map(|statement| (statement, copy)));
    let (statement, copy) = created.await.map_err(of_target)?;
    if statement.is_some_and(|statement| !attempt.note_new_table(statement)) {
        return Ok(copy.outcome().range);
    }

    let (loader, outcome) =
        attempt.timed(Stage::Write, host::blocking(move || copy.load())).await.map_err(of_target)?;
    match loader {
        Some(loader) => {
            Transaction::of(loader).commit(attempt).await?;
            attempt.note_stamp(&target);
        }
        None => _ = attempt.report.borrow_mut().warnings.insert(ALREADY_LOADED),
    }
    attempt.verification.replace(outcome.verification);
    Ok(outcome.range)
}

/// Compares the rows instead of copying them.
pub(super) async fn check(
    attempt: &Attempt<'_>,
    source: Login,
    target: Login,
    export: &Export,
    load: &Load,
) -> Result<()> {
    let (export, load) = (export::expanded(attempt, export, &source)?, load.clone());
    let checked = host::blocking(move || tables::check(&source, &export, &target, &load, &export::scratch_file));
    attempt.verification.replace(Some(attempt.timed(Stage::Read, checked).await?));
    Ok(())
}

fn cursor_of(task: &CopyTask) -> Option<RowCursor> {
    Some(RowCursor {
        key: task.target_key()?.to_owned(),
        key_of_range: format!("{} range", task.increments_key.as_ref()?),
        mark: task.cursor.as_ref().and_then(|cursor| cursor.mark.clone()),
        boundary: task.seen.clone(),
        name: task.cursor.as_ref().map(|cursor| cursor.name.clone()).unwrap_or_default(),
        batch: task.cursor.as_ref().and_then(|cursor| cursor.batch.clone()),
        has_consumers: task.cursor.as_ref().is_some_and(|cursor| cursor.has_consumers),
        was_set: task.cursor.as_ref().is_some_and(|cursor| cursor.was_set),
        former_key: task.cursor.as_ref().and_then(|cursor| cursor.former_target_key.clone()),
    })
}
