//! A copy gets its window of time and its files from the run that it belongs to.

use crate::jobs::earlier_deliveries;
use relais_core::ledger::Ledger;
use relais_formats::{CopySpec, CopyTask, End, pin_window};
use relais_protocol::jobs::file::JobFile;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::role::WorkflowRun;
use relais_workflow::run::state::item_of;

/// A run that begins so long after its time is one for the past, in ms.
const PAST_MS: u64 = 600_000;

/// Lets the ages and dates in the window of a copy count from the time of its run.
pub(crate) fn set_window(ledger: &Ledger, job: &Job, payload: &mut serde_json::Value) {
    let Some(run) = job.spec.run() else { return };
    let own = job.role().step().and_then(|_| ledger.job(run.id));
    // A child can begin hours after its time, and may need the files that its parent has written since.
    let of_workflow = std::iter::successors(own, |child| ledger.job(child.parent()?.run)).last();
    let started = of_workflow.as_ref().unwrap_or(job);

    let is_backfill = started.role().workflow_run().is_some_and(WorkflowRun::is_backfill);
    let is_past = is_backfill || started.created_at.since(run.time) > PAST_MS;
    // For a run with a future time, every existing file would count as old.
    let origin = (is_past || of_workflow.is_some()).then_some(run.time.min(job.created_at));
    pin_window(payload, &run.time_zone, origin, is_past);
}

/// Returns the files with which the folder of a copy begins, if they are not those of its order.
pub(crate) fn files(ledger: &Ledger, job: &Job, spec: &CopySpec, task: &CopyTask) -> Option<Vec<JobFile>> {
    if let End::Artifacts(path) = &spec.from {
        let path = task.expand(path);
        let wanted = job.spec.files().iter().filter(|file| file.path.starts_with(path.trim_end_matches('/')));
        // A step writes with the umask 077, which would hide the copies from those who use them.
        return Some(wanted.map(|file| JobFile { mode: file.mode | 0o644, ..file.clone() }).collect());
    }
    let End::Artifacts(target) = &spec.to else { return None };
    if spec.is_incremental() { earlier_deliveries::files(ledger, job, spec, &task.expand(target)) } else { None }
}

/// Returns a text that all runs of a schedule share, or all runs of a step's item.
pub(crate) fn work_of(ledger: &Ledger, job: &Job) -> Option<String> {
    let step = job.role().step().map(|step| &step.name);
    let item = item_of(job).map(|(_, item)| item);
    Some(serde_json::json!([ledger.first_name(&job.spec.run()?.schedule), step, item]).to_string())
}
