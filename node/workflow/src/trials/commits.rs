//! Finds the rows that both a trial and a real run would add. The two share no receipts, and a trial never moves a cursor that
//! waits for later steps.

use super::TrialPlan;
use crate::definition::{Step, Workflow};
use crate::run::rounds::Plan;
use crate::run::state::{Source, last_jobs_of};
use crate::run::versions::Versions;
use relais_core::ledger::Ledger;
use relais_formats::SqlResult;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::state::JobState;

/// A step that a trial has already run, and that a retry would run again.
pub struct RepeatedCommit {
    /// Names the trial and the step.
    pub message: String,
    /// Whether the step is known to write, and isn't a merge that is expected to see rows twice.
    pub is_harmful: bool,
}

/// Finds such a step among those of a run's next round, preferring a harmful one.
///
/// # Errors
/// If the definition of a trial can't be read.
pub fn repeated_commit(
    source: &impl Source,
    versions: &Versions,
    run: &Job,
    new: &Workflow,
    plan: &Plan,
) -> Result<Option<RepeatedCommit>, String> {
    let mut found = Vec::new();
    let trials = trials_after(&source.ledger(), run);
    for trial in trials {
        let tried = versions.of(source, &trial.spec)?;
        let is_own_success = |job: &Job| job.state == JobState::Succeeded && job.workflow_run_id() == Some(trial.id);

        for (at, step) in new.order.iter().map(|at| (*at, &new.steps[*at])).filter(|(_, step)| plan.runs(step)) {
            let is_same = |other: &&Step| {
                other.name == step.name && target_of(other).is_some() && target_of(other) == target_of(step)
            };
            let Some(same) = tried.steps.iter().find(is_same) else { continue };
            let commits: Vec<Job> = last_jobs_of(source, &trial, same).filter(is_own_success).collect();
            if commits.is_empty() {
                continue;
            }

            let is_merge = new.loads().any(|load| load.copy.defers_commit() && load.merges().contains(&at));
            let writes = step.sql().is_some_and(|sql| sql.effects.may_write) || commits.iter().any(has_changed_rows);
            found.push(RepeatedCommit {
                message: format!(
                    "trial {} already committed `{}`, and this run would commit it again",
                    trial.id, step.name
                ),
                is_harmful: step.visibly_appends_to().is_some() || writes && !is_merge,
            });
        }
    }
    Ok(found.into_iter().min_by_key(|commit| !commit.is_harmful))
}

fn has_changed_rows(job: &Job) -> bool {
    serde_json::from_str::<SqlResult>(job.result.as_deref().unwrap_or_default()).is_ok_and(|result| result.changed > 0)
}

/// Warns about each step of a trial that merges staged rows, because the next run reads them again. `stored` is the real workflow.
///
/// # Errors
/// If the real workflow visibly appends the same rows to the same table.
pub fn check_merges(new: &Workflow, stored: Option<&Workflow>, plan: &mut TrialPlan) -> Result<(), String> {
    for load in new.loads().filter(|load| load.copy.defers_commit() || load.copy.may_be_full()) {
        let real_loads =
            || stored.into_iter().flat_map(Workflow::loads).filter(|real| real.copy.target == load.copy.target);
        let merges: Vec<&Step> =
            load.merges().into_iter().map(|at| &new.steps[at]).filter(|step| plan.runs(step)).collect();

        let appending = merges.iter().find_map(|merge| Some((*merge, merge.visibly_appends_to()?)));
        if load.copy.may_be_full() {
            let real_append = appending.filter(|_| real_loads().next().is_some());
            plan.warnings.extend(real_append.map(|(merge, table)| {
                format!(
                    "`{}` appends rows to `{table}`, and a real run that processes the same data will add them again",
                    merge.name
                )
            }));
        } else if let Some((merge, table)) = appending {
            let cause = format!("`{}` appends rows to `{table}`, but a trial doesn't move the cursor", merge.name);
            let is_same = |real: &Step| target_of(real) == target_of(merge) && real.visibly_appends_to() == Some(table);
            if real_loads().any(|real| real.merges().into_iter().any(|at| is_same(&real.workflow.steps[at]))) {
                let mut advice =
                    "use another destination for the trial, change the step to an upsert, or apply the file and retry \
                     the real run"
                        .to_owned();
                if merges.len() > 1 {
                    advice += &format!(
                        ". If that step doesn't merge the data, {}",
                        new.advise_named_merge(load.at, load.copy)
                    );
                }
                return Err(format!("{cause}, so the next run would add the same rows again; {advice}"));
            }
            plan.warnings.push(format!("{cause}; any real run that uses that table will add the same rows again"));
        } else if let Some(merge) = merges.first().filter(|_| real_loads().next().is_some()) {
            plan.warnings.push(format!(
                "a trial doesn't move the cursor, so `{}` will receive the same rows again in the next run; make sure \
                 that step is safe to repeat",
                merge.name
            ));
        }
    }
    Ok(())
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

/// Returns the connection to which a step could add rows twice, and the table if it is known.
fn target_of(step: &Step) -> Option<(&str, &str)> {
    let of_load =
        step.copy().filter(|copy| copy.only_appends()).map(|copy| (&*copy.target.connection, &*copy.target.table));
    of_load.or_else(|| Some((&step.sql()?.connection, "")))
}
