//! Finds what an incremental copy has delivered to later steps before it was repeated. Those files are not new any more, but the
//! run still needs them.

use relais_core::ledger::Ledger;
use relais_formats::{Commit, CopyFields, CopySpec, Record as _, increments_identity};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::file::JobFile;
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::role::WorkflowRun;
use relais_protocol::jobs::state::StateName;
use relais_protocol::json_text::Json;
use relais_workflow::cursors;
use std::collections::BTreeMap;

/// Returns the files of earlier attempts, of earlier rounds under any step's name, and of the children that this run replaces.
pub(crate) fn files(ledger: &Ledger, job: &Job, spec: &CopySpec, target: &str) -> Option<Vec<JobFile>> {
    let run = ledger.job(job.workflow_run_id()?)?;
    let mut runs = replaced_children(ledger, &run);
    if run.rerun > 0 {
        runs.push(run.id);
    }

    let identity = increments_identity(&job.spec.payload);
    let is_same_copy = |other: &Job| {
        GroupId::of(other.id) != GroupId::of(job.id) && increments_identity(&other.spec.payload) == identity
    };
    let mut earlier: Vec<Job> =
        runs.into_iter().flat_map(|id| ledger.step_jobs(id, JobKind::Copy)).filter(is_same_copy).collect();
    let waits = spec.commit() == Commit::Run;
    earlier.retain(|other| cursors::stays_with_its_run(&|| ledger, job, spec, other));
    if waits && earlier.is_empty() {
        return None;
    }
    earlier.sort_by_key(|other| other.created_at);

    let mut files = BTreeMap::new();
    // While a cursor waits, the files of a failed attempt are still new.
    for other in earlier.iter().chain((!waits).then_some(job)) {
        // Another step may take other files of the same folder.
        let has_same_patterns = patterns_of(other) == patterns_of(job);
        for file in other.kept_files() {
            let name = file.path.strip_prefix(target).unwrap_or(&file.path).trim_start_matches('/');
            if has_same_patterns || spec.filter.takes(name) {
                files.insert(file.path.clone(), file.clone());
            }
        }
    }
    Some(files.into_values().collect())
}

/// Returns the copies whose files a step could deliver again.
pub(crate) fn copies_of_run(ledger: &Ledger, job: &Job) -> Vec<Job> {
    let Some(run) = job.workflow_run_id().and_then(|id| ledger.job(id)) else { return Vec::new() };
    let runs = replaced_children(ledger, &run).into_iter().chain([run.id]);
    runs.flat_map(|id| ledger.step_jobs(id, JobKind::Copy)).collect()
}

fn patterns_of(job: &Job) -> [Json; 2] {
    let filter = CopyFields::of_text(&job.spec.payload).from.filter;
    [filter.include.json().clone(), filter.exclude.json().clone()]
}

fn replaced_children(ledger: &Ledger, run: &Job) -> Vec<JobId> {
    let Some(own) = ledger.run_entry(run.id) else { return Vec::new() };
    if ledger.ancestors(run).all(|above| above.rerun == 0) {
        return Vec::new();
    }

    // All children at one depth below a run have the same time in their ids.
    let ms = run.id.unix_ms();
    let of_depth = ledger.runs(Some(JobId::first_at(ms + 1))).take_while(|(id, _)| id.unix_ms() == ms);
    let others = of_depth.filter(|(_, entry)| entry.workflow == own.workflow).filter_map(|(id, _)| ledger.job(id));
    others.filter(|other| replaces(ledger, run, other)).map(|other| other.id).collect()
}

/// Returns whether a later round of a common ancestor has started `new` for the work of `old`.
fn replaces(ledger: &Ledger, new: &Job, old: &Job) -> bool {
    let Some((of_new, of_old)) = new.parent().zip(old.parent()) else { return false };
    let [new_params, old_params] = [new, old].map(|run| run.role().workflow_run().and_then(WorkflowRun::params));
    // The step of a failed child may have got another name.
    let is_same_step =
        of_new.step == of_old.step || matches!(old.state.name(), StateName::Failed | StateName::Cancelled);
    if new_params != old_params || !is_same_step {
        return false;
    }

    if of_new.run == of_old.run {
        return of_old.round < of_new.round;
    }
    ledger.job(of_new.run).zip(ledger.job(of_old.run)).is_some_and(|(new, old)| replaces(ledger, &new, &old))
}
