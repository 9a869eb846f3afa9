//! Finds the rows that both a trial and a real run would add. The two share no receipts, and a trial moves no cursor that has
//! `commit: run`.

use super::TrialPlan;
use crate::definition::{Step, StepKind, Workflow};
use crate::run::rounds::Plan;
use crate::run::state::{Source, last_jobs_of};
use crate::run::versions::Versions;
use relais_core::ledger::Ledger;
use relais_protocol::job::Job;
use relais_protocol::state::JobState;
use relais_spec::json::Json;

/// SQL with none of these words can be repeated.
const CHANGING: [&str; 7] = ["insert", "update", "merge", "copy", "call", "exec", "execute"];

/// Says which step of a run's next round would repeat a commit, if a trial has made one since the run has ended.
///
/// # Errors
/// If the definition of a trial can't be read.
pub fn repeated_commit(
    source: &impl Source,
    versions: &Versions,
    run: &Job,
    new: &Workflow,
    plan: &Plan,
) -> Result<Option<String>, String> {
    let trials = trials_after(&source.ledger(), run);
    for trial in trials {
        let tried = versions.of(source, &trial.spec)?;
        let is_own_success = |job: Job| job.state == JobState::Succeeded && job.workflow_run_id() == Some(trial.id);

        let steps = new.order.iter().map(|at| &new.steps[*at]);
        for step in steps.filter(|step| plan.runs(step) && !is_repeatable_merge(new, step)) {
            let Some(target) = target_of(step) else { continue };
            let Some(same) = tried.steps.iter().find(|other| other.name == step.name) else { continue };
            if target_of(same) == Some(target) && last_jobs_of(source, &trial, same).any(is_own_success) {
                let name = &step.name;
                return Ok(Some(format!(
                    "trial {} has committed `{name}`, and this run would commit it again",
                    trial.id
                )));
            }
        }
    }
    Ok(None)
}

/// With `commit: run`, rows are merged at least once. So a merge that does more than to append them is made to be repeated.
fn is_repeatable_merge(workflow: &Workflow, step: &Step) -> bool {
    step.appended_table().is_none() && workflow.merges().iter().any(|(_, merge)| merge.name == step.name)
}

/// Warns of each step of a trial that appends staged rows, which the next run will read again. `stored` is the real workflow.
///
/// # Errors
/// If the real workflow appends the same rows to the same table.
pub fn check_appends(new: &Workflow, stored: Option<&Workflow>, plan: &mut TrialPlan) -> Result<(), String> {
    let real_merges = stored.map(Workflow::merges).unwrap_or_default();

    for (staging, merge) in new.merges() {
        let Some(table) = merge.appended_table().filter(|_| plan.runs(merge)) else { continue };
        let cause = format!("`{}` appends the staged rows to `{table}`, but a trial moves no cursor", merge.name);

        let is_same = |(real_staging, real_merge): &(&Step, &Step)| {
            places(real_staging, real_merge) == places(staging, merge)
                && real_merge.appended_table().as_ref() == Some(&table)
        };
        if real_merges.iter().any(is_same) {
            return Err(format!(
                "{cause}, so the next run would add them again; try it with another target, make it an upsert, or apply the file \
                 and retry the real run"
            ));
        }
        plan.warnings.push(format!("{cause}; if real runs use that table, they will add the rows again"));
    }
    Ok(())
}

/// Returns where the rows are staged, and the connection of their merge.
fn places(staging: &Step, merge: &Step) -> [Json; 3] {
    let staged_in = staging.work().get("to");
    let merged_in = merge.copy().map_or_else(|| merge.work(), |copy| copy.get("to"));
    [staged_in.get("connection"), staged_in.get("table"), merged_in.get("connection")]
}

/// Returns the trials that go on from a run, directly or through each other.
fn trials_after(ledger: &Ledger, run: &Job) -> Vec<Job> {
    let mut found: Vec<Job> = Vec::new();
    for trial in ledger.trials_beside(run.id).filter_map(|id| ledger.job(id)) {
        let earlier = trial.spec.fields.trial().and_then(|trial| trial.continues);
        let is_related = earlier.is_some_and(|id| id == run.id || found.iter().any(|other| other.id == id));
        if is_related && run.finished_at <= Some(trial.created_at) {
            found.push(trial);
        }
    }
    found
}

/// Returns the connection and the table to which a step adds rows. A load with a cursor or a key adds none twice.
fn target_of(step: &Step) -> Option<[Json; 2]> {
    if step.kind == StepKind::Sql {
        let may_change = step.has_any_word(&CHANGING) || step.work().given("file").is_some();
        return may_change.then(|| [step.work().get("connection"), Json::default()]);
    }

    let to = step.copy()?.get("to");
    let table = to.given("table")?;
    let appends = !step.is_incremental() && !step.replaces() && to.given("upsert").is_none();
    appends.then(|| [to.get("connection"), table])
}
