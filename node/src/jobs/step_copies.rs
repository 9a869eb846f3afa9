//! What a copy gets from the run that it belongs to: its window of time, its files, and how far earlier runs have come.

use crate::base::node::Node;
use crate::jobs::copy_increments;
use crate::jobs::earlier_deliveries;
use relais_copy_spec::{CopySpec, CopyTask, End, pin_window};
use relais_core::ledger::Ledger;
use relais_protocol::file::JobFile;
use relais_protocol::ids::JobId;
use relais_protocol::job::Job;
use relais_protocol::kind::JobKind;
use relais_protocol::role::WorkflowRun;
use relais_protocol::schedule::ScheduleName;
use relais_spec::job::hash;
use relais_workflow::{Versions, data_steps};

/// A run that begins so long after its time is one for the past, in ms.
const PAST_MS: u64 = 600_000;

/// Lets the ages and dates in the window of a copy count from the time of its run.
pub(crate) fn set_window(ledger: &Ledger, job: &Job, task: &mut CopyTask) {
    let Some(run) = job.spec.run() else { return };
    let own = job.role().step().and_then(|_| ledger.job(run.id));
    // A child can begin hours after its time, and may need the files that its parent has written since.
    let of_workflow = std::iter::successors(own, |child| ledger.job(child.parent()?.run)).last();
    let started = of_workflow.as_ref().unwrap_or(job);

    let is_backfill = started.role().workflow_run().is_some_and(WorkflowRun::is_backfill);
    let is_past = is_backfill || started.created_at.since(run.time) > PAST_MS;
    let origin = (is_past || of_workflow.is_some()).then_some(run.time);
    pin_window(&mut task.payload, &run.time_zone, origin, is_past);
}

/// Returns the files with which the folder of a copy begins, if they are not those of its order.
pub(crate) fn files(ledger: &Ledger, job: &Job, spec: &CopySpec, task: &CopyTask) -> Option<Vec<JobFile>> {
    if let End::Kept(path) = &spec.from {
        let path = task.expand(path);
        let wanted = job.spec.files().iter().filter(|file| file.path.starts_with(path.trim_end_matches('/')));
        // A step writes with the umask 077, which would hide the copies from those who use them.
        return Some(wanted.map(|file| JobFile { mode: file.mode | 0o644, ..file.clone() }).collect());
    }
    let End::Kept(target) = &spec.to else { return None };
    if spec.is_incremental() { earlier_deliveries::files(ledger, job, spec, &task.expand(target)) } else { None }
}

/// Names the memory of an incremental step. The step's name and the workflow's version are no part of it.
fn key_of(node: &Node, versions: &Versions, job: &Job) -> Option<String> {
    let run = node.ledger.read().job(job.role().step()?.run.id)?;
    let workflow = versions.of(&|| node.ledger.read(), &run.spec).ok()?;
    let identity = data_steps::increments_identity(&workflow, &run, job)?;
    Some(format!("step_{:.32}", hash(format!("{} {identity}", workflow.name).as_bytes()).to_string()))
}

/// Returns a job that has begun the same incremental copy before this one, and still runs. Both would take the same files.
pub(crate) fn job_before(node: &Node, versions: &Versions, job: &Job) -> Option<JobId> {
    let key = key_of(node, versions, job)?;
    let workflow_of = |job: &Job| job.role().step().map(|step| step.run.schedule.clone());
    let turn = |job: &Job| (job.attempts.last().map(|attempt| attempt.started_at), job.id);

    let ledger = node.ledger.read();
    let running = ledger
        .nodes()
        .flat_map(|row| ledger.running_on(row.id))
        .filter_map(|(id, fence)| ledger.running_job(id, fence));
    let is_rival = |other: &Job| {
        other.spec.kind() == JobKind::Copy && turn(other) < turn(job) && workflow_of(other) == workflow_of(job)
    };
    let rivals: Vec<Job> = running.filter(|(other, _)| is_rival(other)).map(|(other, _)| other.clone()).collect();
    drop(ledger);

    rivals.iter().find(|other| key_of(node, versions, other).as_ref() == Some(&key)).map(|other| other.id)
}

/// Tells the task of an incremental step how far its workflow has come.
pub(crate) fn recall(
    node: &Node,
    versions: &Versions,
    job: &Job,
    spec: &CopySpec,
    task: &mut CopyTask,
) -> Result<(), String> {
    let unknown = "its run can't be read, so it is not known which data is new; start a new run";
    let key = key_of(node, versions, job).ok_or(unknown)?;
    if spec.table.as_ref().is_some_and(|table| table.load().is_some()) {
        // The database remembers it, together with the rows.
        task.increments_key = Some(key);
        return Ok(());
    }

    let ledger = node.ledger.read();
    let of_step = job.spec.run().ok_or(unknown)?;
    let run = ledger.job(of_step.id).ok_or(unknown)?;
    let is_tried = run.role().scheduled().is_none();
    let stored = ScheduleName::parse(&of_step.schedule)
        .ok()
        .and_then(|name| ledger.schedule(&name))
        .map(|(row, _)| &row.schedule.job);
    if is_tried && !stored.is_some_and(|stored| stored.queues().any(|queue| queue == job.spec.queue.as_str())) {
        return Ok(());
    }
    if stored.is_none() {
        return Err(
            "its workflow was deleted with the memory of what is copied already; apply it again to copy everything"
                .to_owned(),
        );
    }

    copy_increments::recall_step(&ledger, &key, task);
    if spec.remembers_files() {
        task.last_success = None;
    }
    // What a trial delivers to its own steps must still reach the next real run.
    if !(is_tried && spec.delivers()) {
        task.schedule = Some(of_step.schedule.clone());
        task.success_key = Some(key.clone());
    }
    task.increments_key = Some(key);
    Ok(())
}
