//! Finds the position of a cursor, also in the places where earlier versions have left that of a schedule.
//!
//! There, the name of the document comes from the whole payload, as it did in version 0.5.0. Its `increments_key` lets a run find
//! it after a change that leaves source and target alone. If the document is missing, the last successful job has the position.

use super::store::{Cursor, Position, position_id, read};
use relais_core::ledger::Ledger;
use relais_formats::increments_identity;
use relais_protocol::access::document::DocumentKind;
use relais_protocol::fields::Owner;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::state::JobState;
use relais_protocol::old_form::copy_mark_name;
use relais_protocol::schedules::schedule::{FiringLog, FiringOutcome, ScheduleName, ScheduleRow};

pub(super) fn jobs_of(log: &FiringLog) -> impl Iterator<Item = JobId> {
    log.firings.iter().filter_map(|firing| if let FiringOutcome::Job(id) = firing.outcome { Some(id) } else { None })
}

/// Returns the schedule that has started a copy.
pub(super) fn schedule_of<'a>(ledger: &'a Ledger, job: &Job) -> Option<&'a ScheduleRow> {
    let has_job = |log: &FiringLog| match job.role().scheduled() {
        Some(run) => run.id == job.id && ledger.is_same_name(&run.schedule, log.name.as_str()),
        None => jobs_of(log).any(|id| id == job.id),
    };
    let mut copies = ledger.schedules().filter(|(row, _)| row.schedule.job.kind() == JobKind::Copy);
    copies.find(|(_, log)| has_job(log)).map(|(row, _)| row)
}

/// Returns the key of a schedule's copy that has no name.
pub(super) fn key_of(row: &ScheduleRow, payload: &str) -> Option<String> {
    increments_identity(payload).map(|identity| copy_mark_name(row, &identity))
}

/// Returns the position that the result of a job shows. Secrets are masked in it, so a document is better.
pub(super) fn position_in_result(job: &Job) -> Result<Position, String> {
    let result = serde_json::from_str(job.result.as_deref().unwrap_or("null"));
    let result = result.map_err(|error| format!("the result of job {} can't be read: {error}", job.id))?;
    Ok(Position { job: Some(job.id.to_string()), ..Position::of_result(job.created_at, &result) })
}

pub(super) fn position_of(ledger: &Ledger, cursor: &Cursor) -> Result<Option<Position>, String> {
    let name = cursor.definition.as_deref().and_then(|name| ScheduleName::parse(name).ok());
    let (row, log) = match name.and_then(|name| ledger.schedule(&name)) {
        Some(schedule) if cursor.step.is_none() && cursor.has_first_key() => schedule,
        _ => return read(ledger, &position_id(&cursor.key)),
    };
    let is_same = |payload: &str| key_of(row, payload).as_ref() == Some(&cursor.key);

    let runs: Vec<Job> =
        jobs_of(log).filter_map(|id| ledger.job(id)).filter(|run| is_same(&run.spec.payload)).collect();
    let successes = runs.iter().filter(|run| run.state == JobState::Succeeded);
    let mut all = successes.map(position_in_result).collect::<Result<Vec<_>, _>>()?;

    let current = Some(&row.schedule.job.payload).filter(|payload| is_same(payload));
    for payload in runs.iter().map(|run| &run.spec.payload).chain(current) {
        all.extend(read(ledger, &position_id(&copy_mark_name(row, payload)))?);
    }

    // The schedule also owns documents that are no positions.
    let owner = Owner::Schedule(row.first_name().to_owned());
    let owned = ledger.documents(DocumentKind::CopyMark).filter(|(mark, _)| mark.fields.owner() == Some(&owner));
    let positions = owned.filter_map(|(_, mark)| serde_json::from_str::<Position>(&mark.text).ok());
    all.extend(positions.filter(|position| position.increments_key.as_ref() == Some(&cursor.key)));

    // Of equal times the last one wins, which is a document.
    Ok(all.into_iter().max_by_key(|position| position.submitted_at))
}
