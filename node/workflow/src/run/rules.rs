//! The rules of a run: when a step starts or is skipped, and how the run ends.

use crate::definition::inbox::Filing;
use crate::definition::{Need, Step, Workflow};
use crate::run::state::Progress;
use relais_core::planted::is_planted;
use relais_protocol::jobs::job::Job;
use relais_protocol::workflows::workflow::Skip;

/// What the needs of a step allow.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Gate {
    Wait,
    Start,
    Skip(Skip, String),
}

/// Returns what a step may do. `cancels` counts how often its run was cancelled.
pub(crate) fn gate(workflow: &Workflow, step: &Step, all: &[Progress], cancels: u8) -> Gate {
    if !step.needs.iter().all(|(need, _)| all[*need].has_ended()) {
        let starts_early = is_planted("step-starts-early") && step.needs.iter().any(|(need, _)| all[*need].has_ended());
        return if starts_early { Gate::Start } else { Gate::Wait };
    }
    let cancelled = || Gate::Skip(Skip::Cancel, "the run was cancelled".to_owned());
    if cancels > u8::from(step.cleans_up()) {
        return cancelled();
    }
    if let Some(filing) = step.filing {
        let has_failure = (0..all.len()).any(|at| step.before[at] && is_unfinished(workflow, at, all));
        return match (filing, has_failure) {
            (Filing::Done, true) => Gate::Skip(Skip::Condition, "the run didn't succeed".to_owned()),
            (Filing::Failed, false) => Gate::Skip(Skip::Condition, "no step failed".to_owned()),
            _ => Gate::Start,
        };
    }
    // To cancel a single step is to let it fail.
    let has_failed = |progress| match progress {
        Progress::Failed | Progress::Broken | Progress::Skipped(Skip::Failure) => true,
        _ => progress == Progress::Cancelled && cancels == 0,
    };
    let is_unmet = |(other, need): &&(usize, Need)| match need {
        Need::Succeeded => all[*other] != Progress::Succeeded,
        Need::Failed => !has_failed(all[*other]),
        Need::Finished => false,
        Need::Ran => !matches!(all[*other], Progress::Succeeded | Progress::Failed),
        Need::NotFailed => !matches!(all[*other], Progress::Succeeded | Progress::Skipped(Skip::Condition)),
    };
    let Some((other, need)) = step.needs.iter().filter(is_unmet).min_by_key(|(other, _)| !has_failed(all[*other]))
    else {
        return Gate::Start;
    };
    let (name, progress) = (&workflow.steps[*other].name, all[*other]);
    match progress {
        Progress::Skipped(Skip::Failure) => Gate::Skip(Skip::Failure, format!("a step before `{name}` failed")),
        Progress::Cancelled if has_failed(progress) => Gate::Skip(Skip::Failure, format!("`{name}` was cancelled")),
        _ if has_failed(progress) => Gate::Skip(Skip::Failure, format!("`{name}` failed")),
        Progress::Cancelled | Progress::Skipped(Skip::Cancel) => cancelled(),
        _ if *need == Need::Failed => Gate::Skip(Skip::Condition, format!("`{name}` didn't fail")),
        _ => Gate::Skip(Skip::Condition, format!("`{name}` was skipped")),
    }
}

/// Returns whether a step that has ended keeps its run from succeeding.
pub(crate) fn is_unfinished(workflow: &Workflow, at: usize, all: &[Progress]) -> bool {
    let step = &workflow.steps[at];
    match all[at] {
        Progress::Succeeded => false,
        Progress::Failed => !step.allow_failure,
        Progress::Skipped(Skip::Condition) if step.has_condition() => false,
        // After a split, a step can have been skipped for a failure that the other side did not have.
        Progress::Skipped(Skip::Condition | Skip::Failure) => gate(workflow, step, all, 0) == Gate::Start,
        _ => true,
    }
}

/// Like [`gate`], for a run that may be the trial of one step. That step starts however the steps before it stand.
pub(crate) fn gate_in(run: &Job, workflow: &Workflow, step: &Step, all: &[Progress]) -> Gate {
    match (run.only_step(), gate(workflow, step, all, run.cancels())) {
        (_, Gate::Start) if is_filing_in_trial(run, step) => {
            Gate::Skip(Skip::Condition, "a trial leaves its file where it is".to_owned())
        }
        // As after a cancel, the step is still to be done if another trial goes on from this one.
        (Some(only), _) if only != step.name => Gate::Skip(Skip::Cancel, format!("this trial runs only `{only}`")),
        (Some(_), Gate::Skip(..)) if run.cancels() == 0 => Gate::Start,
        (_, usual) => usual,
    }
}

/// Like [`is_unfinished`]. The trial of one step succeeds only if that step does, whatever its `if` and `allow_failure` say.
pub(crate) fn is_unfinished_in(run: &Job, workflow: &Workflow, at: usize, all: &[Progress]) -> bool {
    match run.only_step() {
        Some(only) => workflow.steps[at].name == only && all[at] != Progress::Succeeded,
        None => !is_filing_in_trial(run, &workflow.steps[at]) && is_unfinished(workflow, at, all),
    }
}

fn is_filing_in_trial(run: &Job, step: &Step) -> bool {
    step.filing.is_some() && run.spec.fields.trial().is_some()
}
