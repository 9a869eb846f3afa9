//! Remembers how far the incremental copy of each schedule has come.
//!
//! The last successful job says so, but retention may delete it before the next run. So its node also stores a
//! [`Success`] in a document, which is deleted with the schedule.

use relais_copy_spec::CopyTask;
use relais_core::ledger::Ledger;
use relais_protocol::document::{DocumentChange, DocumentKind};
use relais_protocol::fields::Owner;
use relais_protocol::job::Job;
use relais_protocol::old_form::copy_mark_name;
use relais_protocol::record::Record;
use relais_protocol::schedule::{Firing, FiringOutcome};
use relais_protocol::spec::COPY;
use relais_protocol::state::JobState;
use relais_protocol::time::UnixMs;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Serialize, Deserialize)]
struct Success {
    submitted_at: UnixMs,
    /// The part of the result that the next run needs.
    result: Value,
}

impl Success {
    fn new(submitted_at: UnixMs, result: Option<&str>) -> Self {
        let result: Value = result.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default();
        Self { submitted_at, result: json!({"high_water_mark": result["high_water_mark"]}) }
    }
}

/// Tells a task about the last success of the same copy in its schedule, if it has one.
pub(crate) fn recall(ledger: &Ledger, job: &Job, task: &mut CopyTask) {
    let job_of = |firing: &Firing| if let FiringOutcome::Job(id) = firing.outcome { Some(id) } else { None };
    let mut copies = ledger.schedules().filter(|(row, _)| row.schedule.job.kind == COPY);
    let Some((row, log)) = copies.find(|(_, log)| log.firings.iter().filter_map(job_of).any(|id| id == job.id)) else {
        return;
    };
    let id = DocumentKind::CopyMark.named(&copy_mark_name(row, &job.spec.payload));
    let stored = ledger.own_document(&id).and_then(|text| serde_json::from_str(text).ok()).into_iter();
    let runs = log.firings.iter().filter_map(|firing| ledger.job(job_of(firing)?));
    let kept = runs.filter(|run| run.state == JobState::Succeeded && run.spec.payload == job.spec.payload);
    let all = stored.chain(kept.map(|run| Success::new(run.created_at, run.result.as_deref())));
    let last = all.max_by_key(|success| success.submitted_at);
    (task.last_success, task.last_result) = last.map(|success| (success.submitted_at, success.result)).unzip();
    (task.success_key, task.schedule) = (Some(id.name), Some(row.schedule.name.to_string()));
}

/// Returns the record that stores the success of a task, if it belongs to a schedule and is incremental.
pub(crate) fn remember(task: &CopyTask, result: Option<&str>) -> Option<Record> {
    // The retry of an old job follows the runs after it.
    let submitted_at = task.last_success.map_or(task.submitted_at, |last| task.submitted_at.max(last.plus(1)));
    let value = json!(Success::new(submitted_at, result)).to_string();
    let id = DocumentKind::CopyMark.named(task.success_key.as_deref()?);
    Some(Record::DocumentChanged(Box::new(DocumentChange::put(id, value, task.schedule.clone().map(Owner::Schedule)))))
}
