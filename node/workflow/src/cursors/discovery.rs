//! Lists the cursors of earlier versions before their next run. Only their jobs tell which ones there are.

use super::schedules::{jobs_of, position_in_result, position_of};
use super::store::{Cursor, Position, cursor_id};
use super::user::User;
use crate::definition::Step;
use crate::run::state::Source;
use crate::run::versions::Versions;
use relais_formats::Payload;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::state::JobState;
use relais_protocol::record::Record;
use relais_protocol::schedules::schedule::ScheduleName;
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};

/// So many of the latest runs of a workflow are read.
const RUNS_MAX: usize = 200;

/// Returns the records that list the cursors of those workflows and schedules which have none yet.
///
/// # Errors
/// If a document of a cursor can't be read.
pub fn discover(source: &impl Source, versions: &Versions) -> Result<Vec<Record>, String> {
    let mut known = BTreeSet::new();
    let cursors: Vec<String> = Cursor::slots(&source.ledger()).map(str::to_owned).collect();
    for slot in cursors {
        known.extend(Cursor::find(&source.ledger(), &slot)?.and_then(|cursor| cursor.definition));
    }

    let definitions: Vec<ScheduleName> =
        source.ledger().schedules().map(|(row, _)| row.schedule.name.clone()).collect();
    let mut found = BTreeMap::new();
    for name in definitions.iter().filter(|name| !known.contains(source.ledger().first_name(name.as_str()))) {
        for id in copies_of(source, versions, name) {
            let job = source.ledger().job(id);
            if let Some(job) = job.filter(|job| job.state == JobState::Succeeded) {
                add(source, versions, &job, &mut found)?;
            }
        }
    }

    let ledger = source.ledger();
    let mut records = Vec::new();
    for (cursor, position) in found.into_values() {
        if ledger.document(&cursor_id(&cursor.name)).is_some() {
            continue;
        }
        // The position of a step that loads was only in its database.
        if position_of(&ledger, &cursor)?.is_none() {
            records.push(position.record(&cursor.key, cursor.owner()));
        }
        records.extend(cursor.change(&ledger));
    }
    Ok(records)
}

/// Returns the latest copies of a workflow or a schedule.
fn copies_of(source: &impl Source, versions: &Versions, name: &ScheduleName) -> Vec<JobId> {
    let stored = source.ledger().schedule(name).map(|(row, log)| (row.schedule.job.clone(), jobs_of(log).collect()));
    let Some((spec, jobs)) = stored else { return Vec::new() };
    if spec.kind() == JobKind::Copy {
        return jobs;
    }
    let has_cursor = |step: &Step| step.copy().is_some_and(|copy| copy.cursor.is_some());
    if !versions.of(source, &spec).is_ok_and(|workflow| workflow.steps.iter().any(has_cursor)) {
        return Vec::new();
    }

    let mut runs: Vec<JobId> =
        source.ledger().runs_for(name.as_str(), UnixMs(0)..=UnixMs(u64::MAX)).map(|(id, _)| id).collect();
    runs.sort_unstable();
    let of_run = |run: &JobId| source.ledger().step_jobs(*run, JobKind::Copy).map(|job| job.id).collect::<Vec<_>>();
    runs[runs.len().saturating_sub(RUNS_MAX)..].iter().flat_map(of_run).collect()
}

fn add(
    source: &impl Source,
    versions: &Versions,
    job: &Job,
    found: &mut BTreeMap<String, (Cursor, Position)>,
) -> Result<(), String> {
    let Ok(Payload::Copy(spec)) = Payload::parse(&job.spec.payload) else { return Ok(()) };
    if !spec.is_incremental() || spec.dry_run || spec.cursor_name().is_some() {
        return Ok(());
    }
    // The job of an earlier round can belong to a step that its run no longer has.
    let Ok(user) = User::of(source, versions, job, &spec) else { return Ok(()) };
    let Some(cursor) = user.labelled(&source.ledger())? else { return Ok(()) };

    let (cursor, position) = found.entry(cursor.name.clone()).or_insert((cursor, Position::default()));
    user.note_use(cursor);
    if job.created_at >= position.submitted_at {
        *position = Position { path: user.lasting_path(), ..position_in_result(job)? };
    }
    Ok(())
}
