//! Remembers how far the incremental copy of each schedule has come.
//!
//! The last successful job says so, but retention may delete it before the next run. So its node also stores a
//! [`Success`] in a document, which is deleted with the schedule. The document's name comes from the whole payload, as it
//! did in version 0.5.0. Its `increments_key` lets a run find it after a change that leaves source and target alone.

use relais_copy_spec::{CopyTask, FILES_REMEMBERED, increments_identity};
use relais_core::ledger::Ledger;
use relais_protocol::document::{DocumentChange, DocumentId, DocumentKind};
use relais_protocol::fields::Owner;
use relais_protocol::job::Job;
use relais_protocol::kind::JobKind;
use relais_protocol::old_form::copy_mark_name;
use relais_protocol::record::Record;
use relais_protocol::schedule::{Firing, FiringLog, FiringOutcome};
use relais_protocol::state::JobState;
use relais_protocol::time::UnixMs;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Serialize, Deserialize)]
struct Success {
    submitted_at: UnixMs,
    /// The part of the result that the next run needs.
    result: Value,
    #[serde(default)]
    increments_key: Option<String>,
}

impl Success {
    fn new(submitted_at: UnixMs, result: Option<&str>) -> Self {
        let result: Value = result.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default();
        let result = json!({"high_water_mark": result["high_water_mark"], FILES_REMEMBERED: result[FILES_REMEMBERED]});
        Self { submitted_at, result, increments_key: None }
    }
}

/// Tells a task about the last success of the same copy in its schedule, if it has one.
pub(crate) fn recall(ledger: &Ledger, job: &Job, task: &mut CopyTask) {
    let job_of = |firing: &Firing| if let FiringOutcome::Job(id) = firing.outcome { Some(id) } else { None };
    let mut copies = ledger.schedules().filter(|(row, _)| row.schedule.job.kind() == JobKind::Copy);
    let has_job = |log: &FiringLog| match job.role().scheduled() {
        Some(run) => run.id == job.id && run.schedule == log.name.as_str(),
        None => log.firings.iter().filter_map(job_of).any(|id| id == job.id),
    };
    let Some((row, log)) = copies.find(|(_, log)| has_job(log)) else { return };
    let id = DocumentKind::CopyMark.named(&copy_mark_name(row, &job.spec.payload));
    let identity = increments_identity(&job.spec.payload);
    let key = identity.as_deref().map(|identity| copy_mark_name(row, identity));
    let read = |text: &str| serde_json::from_str::<Success>(text).ok();
    let owner = Owner::Schedule(row.schedule.name.to_string());
    let owned = ledger.documents(DocumentKind::CopyMark).filter(|(mark, _)| mark.fields.owner() == Some(&owner));
    let before_edits = owned.filter_map(|(_, mark)| read(&mark.text)).filter(|success| success.increments_key == key);
    let stored = ledger.own_document(&id).and_then(read).into_iter().chain(before_edits);
    let runs = log.firings.iter().filter_map(|firing| ledger.job(job_of(firing)?));
    let is_same = |payload: &str| *payload == *job.spec.payload || increments_identity(payload) == identity;
    let kept = runs.filter(|run| run.state == JobState::Succeeded && is_same(&run.spec.payload));
    // Of equal times the last one wins. That must be the document, because the job's result may be masked.
    let all = kept.map(|run| Success::new(run.created_at, run.result.as_deref())).chain(stored);
    let last = all.max_by_key(|success| success.submitted_at);
    (task.last_success, task.last_result) = last.map(|success| (success.submitted_at, success.result)).unzip();
    (task.success_key, task.schedule) = (Some(id.name), Some(row.schedule.name.to_string()));
    task.increments_key = key;
}

/// The same for a step of a workflow. Its job succeeds only after the document is stored.
pub(crate) fn recall_step(ledger: &Ledger, key: &str, task: &mut CopyTask) {
    let stored = ledger.own_document(&DocumentKind::CopyMark.named(key));
    if let Some(last) = stored.and_then(|text| serde_json::from_str::<Success>(text).ok()) {
        task.last_success = Some(last.submitted_at);
        task.last_result = Some(last.result);
    }
}

/// Returns the record that stores the success of a task, if it belongs to a schedule and is incremental.
pub(crate) fn remember(task: &CopyTask, result: Option<&str>) -> Option<Record> {
    // The retry of an old job follows the runs after it.
    let submitted_at = task.last_success.map_or(task.submitted_at, |last| task.submitted_at.max(last.plus(1)));
    let value = json!(Success { increments_key: task.increments_key.clone(), ..Success::new(submitted_at, result) })
        .to_string();
    let id = DocumentKind::CopyMark.named(task.success_key.as_deref()?);
    Some(Record::DocumentChanged(Box::new(DocumentChange::put(id, value, task.schedule.clone().map(Owner::Schedule)))))
}

/// Returns the document with the files that a schedule has taken. Only the engine reads its text.
fn seen_id(task: &CopyTask) -> Option<DocumentId> {
    Some(DocumentKind::CopyMark.named(&format!("seen_{}", task.increments_key.as_deref()?)))
}

/// Returns the text of that document.
pub(crate) fn seen(ledger: &Ledger, task: &CopyTask) -> Option<String> {
    let id = seen_id(task)?;
    Some(ledger.own_document(&id).unwrap_or_default().to_owned())
}

/// Returns the record that stores what an engine has written, if that is whole.
pub(crate) fn remember_seen(task: &CopyTask, text: String) -> Option<Record> {
    if task.schedule.is_none() || !text.ends_with('\n') {
        return None;
    }
    let id = seen_id(task)?;
    Some(Record::DocumentChanged(Box::new(DocumentChange::put(id, text, task.schedule.clone().map(Owner::Schedule)))))
}
