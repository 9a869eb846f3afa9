//! The records with which a node stores workflows, starts their runs and scans their folders.
//!
//! The real node makes them in the middle of its IO, so the simulator can't call that code. Each function names the file that
//! it follows.

use bytes::Bytes;
use relais_core::ledger::Ledger;
use relais_protocol::access::document::{DocumentChange, DocumentId, DocumentKind};
use relais_protocol::fields::{Fields, Owner, field};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::file::{FileHash, cut};
use relais_protocol::record::{Record, Submit};
use relais_protocol::schedules::schedule::{ScheduleName, ScheduleSet};
use relais_protocol::time::UnixMs;
use relais_spec::job::check_single;
use relais_spec::json::Json;
use relais_workflow::ValidWorkflow;
use relais_workflow::definition::params;

/// A scan that no node has begun in so many ms expires.
const SCAN_START_MS_MAX: u64 = 1_800_000;

/// Stores the content of a file.
pub(crate) fn file_pieces(hash: FileHash, content: &Bytes) -> Vec<Record> {
    cut(hash, content).map(|piece| Record::FilePiece(Box::new(piece))).collect()
}

/// Stores the files of a workflow, of which its definition is one.
pub(crate) fn workflow_files(workflow: &ValidWorkflow) -> Vec<Record> {
    let files = workflow.files.iter().filter_map(|new| Some((new.file.sha256, new.content.as_ref()?)));
    files.flat_map(|(hash, content)| file_pieces(hash, content)).collect()
}

/// Stores a workflow, like `node/api/src/resources/workflows.rs`.
pub(crate) fn set_workflow(workflow: &ValidWorkflow) -> Vec<Record> {
    let set = ScheduleSet { schedule: workflow.schedule.clone(), paused: None };

    let mut records = workflow_files(workflow);
    records.push(Record::ScheduleSet(Box::new(set)));
    records
}

/// Starts the run of a webhook's delivery or of a file, like `node/api/src/resources/workflows/hooks.rs` and `node/src/jobs/scans.rs`.
pub(crate) fn keyed_run(workflow: &ValidWorkflow, job: JobId, given: &Json, by: String, key: &str) -> Record {
    let values = params::resolve(&workflow.definition.params, given).expect("valid parameters");
    let fields = Fields::of(field::Params(values.to_string())).with(field::Key((format!("{by}/{key}"), 0)));

    Record::ScheduleTriggered { name: workflow.schedule.name.clone(), job, by, fields }
}

/// Starts one run of a backfill, like `node/api/src/resources/workflows/backfill.rs`.
pub(crate) fn backfill_run(workflow: &ValidWorkflow, job: JobId, time: UnixMs, after: Option<JobId>) -> Record {
    let values = params::stored(&workflow.schedule.job);
    let fields = Fields::of(field::Params(values.to_string())).with(field::Time(time)).with(field::Backfill(after));

    let name = workflow.schedule.name.clone();
    Record::ScheduleTriggered { name, job, by: "operator".to_owned(), fields }
}

/// Submits the next scan of a workflow if one is due, like `node/src/jobs/scans.rs`.
pub(crate) fn scan_if_due(ledger: &Ledger, name: &ScheduleName, id: JobId, now: UnixMs) -> Option<Vec<Record>> {
    let (row, _) = ledger.schedule(name)?;
    let schedule = &row.schedule;
    let watch = schedule.definition().watch()?;

    let has_rested = |end: UnixMs| end.0.abs_diff(now.0) >= watch.every_ms;
    let is_due = ledger.scans(schedule).next().is_none_or(|last| last.finished_at.is_some_and(has_rested));
    if row.paused || !is_due {
        return None;
    }

    let rule = schedule.fields.alert().cloned().unwrap_or_default();
    let mut spec = check_single(watch.job.as_bytes(), None).expect("a valid scan").spec;
    spec.options.get_or_insert_default().expires_at = Some(now.plus(SCAN_START_MS_MAX));
    spec.make_scan(watch.clone());
    spec.fields.set(field::Alert(rule));

    let scan = Submit { id, spec, body_hash: 0, submitted_by: format!("files/{name}") };
    Some(ledger.next_scan(schedule, scan))
}

fn taken_files_id(name: &ScheduleName) -> DocumentId {
    DocumentKind::CopyMark.named(&format!("files_{name}"))
}

/// Returns the versions of files that a workflow has taken.
pub(crate) fn taken_files(ledger: &Ledger, name: &ScheduleName) -> Vec<String> {
    let text = ledger.own_document(&taken_files_id(name)).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

/// Stores that list, like `node/src/jobs/scans.rs`.
pub(crate) fn set_taken_files(name: &ScheduleName, taken: &[String]) -> Record {
    let owner = Owner::Schedule(name.to_string());
    Record::DocumentChanged(Box::new(DocumentChange::put(taken_files_id(name), taken.join("\n"), Some(owner))))
}
