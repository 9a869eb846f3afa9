//! Moves a cursor: after its copy, or after the steps that it waits for.

use super::store::{Cursor, Pending, Position, new_key, pending_id, position_id, put, read, remove, seen_id};
use super::unconsumed;
use super::user::User;
use crate::definition::copy_step::CommitPoint;
use crate::definition::staging::Load;
use crate::definition::{Step, Workflow};
use crate::run::consumption::Consumption;
use crate::run::locks;
use crate::run::state::{Source, each_job_of, item_of};
use crate::run::versions::Versions;
use relais_formats::{Commit, CopyTask, Payload, STAMP};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::state::JobState;
use relais_protocol::record::Record;
use relais_spec::json::Json;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// A run lists this many warnings at most. Each of a thousand items could have its own.
const WARNINGS_MAX: usize = 20;

/// Returns the records that store how far an attempt has come. `result` is that of a success, and `seen` the text that the engine
/// has written. An attempt that has failed may have taken some files, too.
#[must_use]
pub fn after_attempt(task: &CopyTask, result: Option<&Value>, seen: Option<String>) -> Vec<Record> {
    let (Some(document), Some(key)) = (&task.success_key, &task.increments_key) else { return Vec::new() };
    let owner = task.schedule.as_ref();
    let seen = seen.filter(|text| text.ends_with('\n'));
    let position = result.map(|result| position_after(task, result));

    if let (Commit::Run, Some(cursor), Some(run)) = (task.commit(), &task.cursor, &task.run) {
        let Some(position) = position else { return Vec::new() };
        let is_empty = result.is_some_and(is_empty);
        let pending = Pending {
            run: run.id.to_string(),
            round: cursor.round,
            fence: task.fence,
            version: cursor.version,
            position,
            seen,
            is_empty,
            warning: cursor.warning.clone(),
        };
        return vec![put(pending_id(key), json!(pending).to_string(), owner)];
    }

    let of_files = seen.map(|text| put(seen_id(key), text, owner));
    of_files.into_iter().chain(position.map(|position| position.record(document, owner))).collect()
}

/// Returns whether the result of a copy says that it found nothing new.
pub(super) fn is_empty(result: &Value) -> bool {
    *result.get("rows").unwrap_or(&result["files"]["copied"]) == 0
}

fn position_after(task: &CopyTask, result: &Value) -> Position {
    // The retry of an old job follows the runs after it.
    let submitted_at = task.last_success.map_or(task.submitted_at, |last| task.submitted_at.max(last.plus(1)));
    let mut position = Position::of_result(submitted_at, result);
    position.increments_key.clone_from(&task.increments_key);
    position.job = Some(task.job_id.clone());
    let Some(cursor) = &task.cursor else { return position };

    // A load that found its receipt, or no file for its new table, has left the destination as it was.
    if let Some(last) = task.last_result.as_ref().filter(|_| result[STAMP].is_null()) {
        position.result[STAMP] = last[STAMP].clone();
    }
    position.path.clone_from(&cursor.path);
    position.newest_file = position.newest_file.take().max(cursor.newest_file.clone());
    // A mark that the target database still has from `commit: step` must not count any more.
    let overtakes_target = cursor.commit == Commit::Run && position.mark().is_some();
    position.target_key = Some(if overtakes_target { new_key(&task.job_id) } else { cursor.target_key.clone() });
    position
}

/// Returns the cursor of a successful copy and the position that it has reached, if that is still pending.
fn pending_of(source: &impl Source, versions: &Versions, job: &Job) -> Result<Option<(Cursor, Pending)>, String> {
    let Ok(Payload::Copy(copy)) = Payload::parse(&job.spec.payload) else { return Ok(None) };
    let cursors = match copy.cursor_name() {
        _ if copy.commit() == Commit::Step => return Ok(None),
        Some(name) => Cursor::all_named(&source.ledger(), name)?,
        None => Vec::from_iter(User::of(source, versions, job, &copy)?.stored_cursor(&source.ledger())?),
    };

    // An attempt that was given up may have read further than the one whose rows the run has used.
    let is_own = |pending: &Pending| {
        pending.position.job == Some(job.id.to_string()) && job.ended_by.map(|fence| fence.0) == Some(pending.fence)
    };
    for cursor in cursors {
        if let Some(pending) = read(&source.ledger(), &pending_id(&cursor.key))?.filter(is_own) {
            return Ok(Some((cursor, pending)));
        }
    }
    Ok(None)
}

/// Returns the records that are due once the merges of a load have ended. For each job whose data they all processed, that
/// moves the pending cursor and closes the batch.
pub(crate) fn settle(
    source: &impl Source,
    versions: &Versions,
    run: &Job,
    load: Load<'_>,
    has_run_succeeded: bool,
) -> Result<Vec<Record>, String> {
    let mut records = Vec::new();
    let first_valid_round = if load.awaits_use_of_artifacts() { 0 } else { locks::undisturbed_since(run) };
    if run.round_of(&load.step.name) < first_valid_round || run.reused_from(&load.step.name).is_some() {
        return Ok(records);
    }

    let consumption = Consumption::read(source, versions, run, load, load.named_merge())?;
    each_job_of(source, run, load.step, |job| {
        let tally = consumption.of(item_of(&job).map(|(_, item)| item));
        // The steps that such a run left out were optional, and the others must not get the data again.
        let is_enough =
            has_run_succeeded && tally.used_by.is_some() && load.copy.commit() == Some(&CommitPoint::Consumers);
        if job.state != JobState::Succeeded || tally.missing.is_some() && !is_enough {
            return Ok(());
        }
        records.extend(unconsumed::close_batch(source, versions, &job)?);

        let Some((cursor, pending)) = pending_of(source, versions, &job)? else { return Ok(()) };
        let (key, owner) = (&cursor.key, cursor.owner());
        let is_unmoved = pending.version == source.ledger().next_version(&position_id(key));
        if is_unmoved && !run.is_trial() && pending.round >= first_valid_round {
            records.extend(pending.seen.map(|text| put(seen_id(key), text, owner)));
            records.push(pending.position.record(key, owner));
            records.push(remove(pending_id(key)));
        }
        Ok(())
    })?;
    Ok(records)
}

/// Returns the warnings of a run's incremental loads, and says which of its cursors have stayed behind.
#[must_use]
pub fn warnings(source: &impl Source, workflow: &Workflow, run: &Job) -> Vec<String> {
    let (mut found, versions) = (BTreeSet::new(), Versions::default());
    for load in workflow.loads().filter(|load| load.copy.cursor.is_some() && run.reused_from(&load.step.name).is_none())
    {
        let mut add =
            |text: String| found.len() < WARNINGS_MAX && found.insert(format!("`{}`: {text}", load.step.name));
        let mut consumption = None;
        let read = each_job_of(source, run, load.step, |job| {
            let result = Json::parse(job.result.as_deref().unwrap_or("null")).map_err(|error| error.to_string())?;
            result.get("warning").as_str().map(|text| add(text.into_owned()));
            explain_pending(source, &versions, run, load, &mut consumption, &job)?.map(&mut add);
            Ok(())
        });
        read.err().map(add);
    }
    found.into_iter().collect()
}

/// Says why the cursor of a step's job has stayed behind, although its run succeeded.
#[must_use]
pub fn why_not_moved(source: &impl Source, workflow: &Workflow, run: &Job, step: &Step, job: &Job) -> Option<String> {
    let load = workflow.load_at(workflow.position(&step.name).ok()?)?;
    explain_pending(source, &Versions::default(), run, load, &mut None, job).unwrap_or_else(Some)
}

/// `consumption` is read on first use, and shared between the items of a step.
fn explain_pending(
    source: &impl Source,
    versions: &Versions,
    run: &Job,
    load: Load<'_>,
    consumption: &mut Option<Consumption>,
    job: &Job,
) -> Result<Option<String>, String> {
    if run.state != JobState::Succeeded || !load.copy.defers_commit() {
        return Ok(None);
    }
    let Some((cursor, _)) = pending_of(source, versions, job)?.filter(|(_, pending)| !pending.is_empty) else {
        return Ok(None);
    };
    let consumption = match consumption {
        Some(known) => known,
        None => consumption.insert(Consumption::read(source, versions, run, load, load.named_merge())?),
    };

    let mut advice = String::new();
    let why = match consumption.of(item_of(job).map(|(_, item)| item)).missing {
        _ if run.is_trial() => "this run is a trial".to_owned(),
        Some(missing) => {
            if load.merges().len() > 1 {
                advice = format!(
                    ". If that step doesn't merge the data, {}",
                    load.workflow.advise_named_merge(load.at, load.copy)
                );
            }
            missing
        }
        None => "the cursor or its destination was changed after this step ran".to_owned(),
    };
    Ok(Some(format!(
        "cursor `{}` didn't advance, because {why}; the next run will read this data again{advice}",
        cursor.name
    )))
}
