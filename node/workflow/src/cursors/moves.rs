//! Moves a cursor: after its copy, or after the whole run.

use super::arrival;
use super::store::{Cursor, Pending, Position, new_key, pending_id, position_id, put, read, remove, seen_id};
use crate::definition::{Step, Workflow};
use crate::run::locks;
use crate::run::state::{Source, each_job_of};
use crate::run::versions::Versions;
use relais_copy_spec::{Commit, CopyTask};
use relais_core::ledger::Ledger;
use relais_protocol::job::Job;
use relais_protocol::record::Record;
use relais_protocol::state::JobState;
use relais_spec::json::Json;
use serde_json::{Value, json};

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
        let run = run.id.to_string();
        let pending = Pending { run, round: cursor.round, fence: task.fence, version: cursor.version, position, seen };
        return vec![put(pending_id(key), json!(pending).to_string(), owner)];
    }

    let of_files = seen.map(|text| put(seen_id(key), text, owner));
    of_files.into_iter().chain(position.map(|position| position.record(document, owner))).collect()
}

fn position_after(task: &CopyTask, result: &Value) -> Position {
    // The retry of an old job follows the runs after it.
    let submitted_at = task.last_success.map_or(task.submitted_at, |last| task.submitted_at.max(last.plus(1)));
    let mut position = Position::of_result(submitted_at, result);
    position.increments_key.clone_from(&task.increments_key);
    position.job = Some(task.job_id.clone());
    let Some(cursor) = &task.cursor else { return position };

    position.path.clone_from(&cursor.path);
    position.newest_file = position.newest_file.take().max(cursor.newest_file.clone());
    // A mark that the target database still has from `commit: step` must not count any more.
    let overtakes_target = cursor.commit == Commit::Run && position.mark().is_some();
    position.target_key = Some(if overtakes_target { new_key(&task.job_id) } else { cursor.target_key.clone() });
    position
}

/// Returns the cursor of a successful copy and the position that it has reached, if that is still pending.
fn pending_of(ledger: &Ledger, job: &Job) -> Result<Option<(Cursor, Pending)>, String> {
    let payload = Json::parse(&job.spec.payload).map_err(|error| error.to_string())?;
    let name = payload.get("cursor").get("name");
    let name = name.as_str().unwrap_or(name.text().into());
    let Some(cursor) = Cursor::find(ledger, &name)? else { return Ok(None) };

    // An attempt that was given up may have read further than the one whose rows the run has used.
    let is_own = |pending: &Pending| {
        pending.position.job == Some(job.id.to_string()) && job.ended_by.map(|fence| fence.0) == Some(pending.fence)
    };
    Ok(read(ledger, &pending_id(&cursor.key))?.filter(is_own).map(|pending| (cursor, pending)))
}

/// Returns the records that move the cursors of a run which has its turn, and whose steps have all ended well.
pub(crate) fn at_success(
    source: &impl Source,
    versions: &Versions,
    workflow: &Workflow,
    run: &Job,
) -> Result<Vec<Record>, String> {
    let mut records = Vec::new();

    for (at, step) in workflow.steps.iter().enumerate() {
        if !step.commits_with_run() || arrival::doubt(source, versions, workflow, run, at)?.is_some() {
            continue;
        }
        each_job_of(source, run, step, |job| {
            let ledger = source.ledger();
            let Some((Cursor { key, .. }, pending)) = pending_of(&ledger, &job)? else { return Ok(()) };

            let is_unmoved = pending.version == ledger.next_version(&position_id(&key));
            if job.state == JobState::Succeeded && is_unmoved && pending.round >= locks::first_round(run) {
                records.extend(pending.seen.map(|text| put(seen_id(&key), text, None)));
                records.push(pending.position.record(&key, None));
                records.push(remove(pending_id(&key)));
            }
            Ok(())
        })?;
    }
    Ok(records)
}

/// Says why the cursor of a step's job has stayed behind, although its run has succeeded.
#[must_use]
pub fn why_not_moved(ledger: &Ledger, workflow: &Workflow, run: &Job, step: &Step, job: &Job) -> Option<String> {
    if run.state != JobState::Succeeded || !step.commits_with_run() {
        return None;
    }
    let name = match pending_of(ledger, job) {
        Ok(found) => found?.0.name,
        Err(why) => return Some(why),
    };

    let at = workflow.position(&step.name).ok()?;
    let why = arrival::doubt(&|| ledger, &Versions::default(), workflow, run, at).unwrap_or_else(Some);
    let why = why.unwrap_or_else(|| "the cursor or its target was changed after this step".to_owned());
    Some(format!("the cursor `{name}` has not moved, because {why}; the next run takes this data again"))
}
