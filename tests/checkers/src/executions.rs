//! Properties of executions: they are bounded, and the record tells how each one really ended.

use crate::history::{Execution, FinalJob, History};
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::jobs::job::AttemptOutcome::{self, *};
use std::collections::{BTreeMap, BTreeSet};

/// A job's row keeps at least this many attempts; older ones can be missing.
const ATTEMPTS_KEPT: usize = 50;

/// Each attempt runs at most once and is in the record, retry policies are kept, and two executions of a job overlap
/// only if the lease of the first had expired before the second started.
#[must_use]
pub fn bounded_executions(history: &History) -> Vec<String> {
    let mut by_job: BTreeMap<JobId, Vec<&Execution>> = BTreeMap::new();
    for execution in &history.executions {
        by_job.entry(execution.job).or_default().push(execution);
    }
    let mut seen = Vec::new();
    for executions in by_job.values() {
        overlaps(executions, &mut seen);
    }
    for job in &history.finals {
        let executions = by_job.get(&job.id).map_or(&[][..], Vec::as_slice);
        let reopened = history.reopened.iter().filter(|(_, id)| *id == job.id).count();
        unordered(job, executions, &mut seen);
        policy(job, reopened, &mut seen);
    }
    seen
}

fn overlaps(executions: &[&Execution], seen: &mut Vec<String>) {
    let mut fences = BTreeSet::new();
    for execution in executions {
        if !fences.insert(execution.fence) {
            seen.push(format!("attempt {} of {} was executed twice", execution.fence, execution.job));
        }
    }
    for (n, first) in executions.iter().enumerate() {
        for second in &executions[n + 1..] {
            let (first, second) = if first.began <= second.began { (first, second) } else { (second, first) };
            let apart = first.ended.is_some_and(|end| end <= second.began);
            let lapsed = first.lease_over.is_some_and(|over| over <= second.began);
            if !apart && !lapsed && first.fence != second.fence {
                seen.push(format!("two executions of {} overlap: {first:?} and {second:?}", first.job));
            }
        }
    }
}

fn unordered(job: &FinalJob, executions: &[&Execution], seen: &mut Vec<String>) {
    let known: BTreeSet<Fence> = job.attempts.iter().map(|(fence, _)| *fence).collect();
    if known.len() >= ATTEMPTS_KEPT {
        return;
    }
    for execution in executions.iter().filter(|execution| !known.contains(&execution.fence)) {
        seen.push(format!("attempt {} of {} was executed and is not in the record", execution.fence, job.id));
    }
}

fn policy(job: &FinalJob, reopened: usize, seen: &mut Vec<String>) {
    let count = |these: &[AttemptOutcome]| {
        job.attempts.iter().filter(|(_, end)| end.is_some_and(|end| these.contains(&end))).count()
    };
    let failed = count(&[AttemptOutcome::Failed, AttemptOutcome::TimedOut]);
    if failed > usize::from(job.failures_max) * (reopened + 1) {
        seen.push(format!("{} failed {failed} times, {} are allowed", job.id, job.failures_max));
    }
    let lost = count(&[AttemptOutcome::Lost]);
    if lost > (usize::from(job.losses_max) + 1) * (reopened + 1) {
        seen.push(format!("{} was lost {lost} times, {} are allowed", job.id, job.losses_max));
    }
    let last = job.attempts.last().map(|(fence, _)| *fence);
    if let Some(fence) = job.fatal.iter().find(|fence| reopened == 0 && Some(**fence) != last) {
        seen.push(format!("{} was tried again after attempt {fence}, whose end is not to be retried", job.id));
    }
    let is_final = last.is_some_and(|fence| job.fatal.contains(&fence));
    let early = job.state == relais_protocol::jobs::state::StateName::Failed && reopened == 0 && !is_final;
    if early && failed < usize::from(job.failures_max) && lost <= usize::from(job.losses_max) {
        seen.push(format!("{} was given up after {failed} failures and {lost} losses", job.id));
    }
}

/// A job that is running when a short outage begins runs to its end, and isn't started again.
#[must_use]
pub fn outages_restart_no_running_job(history: &History) -> Vec<String> {
    let mut seen = Vec::new();
    for outage in &history.outages {
        let was_running = |one: &&Execution| one.began < outage.start && one.ended.is_none_or(|end| end > outage.start);
        for running in history.executions.iter().filter(was_running) {
            let is_restart = |other: &Execution| other.job == running.job && other.began >= outage.start;
            if running.outcome == Some(Cancelled) || history.executions.iter().any(is_restart) {
                seen.push(format!("the outage {outage:?} killed or restarted {running:?}"));
            }
        }
    }
    seen
}

/// A short outage never makes a job with a single attempt run twice, not even in a pair that it splits.
#[must_use]
pub fn outages_repeat_no_job(history: &History) -> Vec<String> {
    if history.outages.is_empty() {
        return Vec::new();
    }

    let mut seen = Vec::new();
    for job in history.finals.iter().filter(|job| job.failures_max == 1) {
        let executions: Vec<&Execution> = history.executions.iter().filter(|one| one.job == job.id).collect();
        if executions.len() > 1 {
            seen.push(format!("{} may run only once, but ran as {executions:?}", job.id));
        }
    }
    seen
}

/// The record shows the outcome of each attempt that its executor saw. Attempts whose end nobody saw prove nothing.
#[must_use]
pub fn recorded_outcomes_are_true(history: &History) -> Vec<String> {
    let mut ends: BTreeMap<(JobId, Fence), BTreeSet<AttemptOutcome>> = BTreeMap::new();
    for execution in &history.executions {
        if let Some(outcome) = execution.outcome {
            ends.entry((execution.job, execution.fence)).or_default().insert(outcome);
        }
    }
    let mut seen = Vec::new();
    for job in &history.finals {
        for (fence, outcome) in &job.attempts {
            let Some(outcome @ (Succeeded | Failed | TimedOut)) = outcome else { continue };
            let Some(had) = ends.get(&(job.id, *fence)) else { continue };
            let is_late_failure = *outcome == TimedOut && had.contains(&Failed) && job.at_timeout.contains(fence);
            if !had.contains(outcome) && !is_late_failure {
                seen.push(format!("attempt {fence} of {} is recorded as {outcome:?}, and ended as {had:?}", job.id));
            }
        }
    }
    seen
}
