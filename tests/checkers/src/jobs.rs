//! Properties of jobs: no accepted job is lost, and the state of a job changes only as the state machine allows.

use crate::history::{FinalJob, History};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::state::{StateName, StateName::*};
use std::collections::{BTreeMap, BTreeSet};

/// Every acknowledged job is in the final record unless it was deleted, each key has one job, and every job was
/// submitted by someone. The checkers of retention judge deletions.
#[must_use]
pub fn acknowledged_jobs_are_kept(history: &History) -> Vec<String> {
    let kept: BTreeMap<JobId, &FinalJob> = history.finals.iter().map(|job| (job.id, job)).collect();
    let forgotten = history.deleted();
    let is_lost = |job: &JobId| !kept.contains_key(job) && !forgotten.contains_key(job);
    let mut seen = Vec::new();
    for submit in &history.submits {
        for (at, job) in submit.acked.iter().filter(|(_, job)| is_lost(job)) {
            seen.push(format!("{job} was acknowledged at {} ms and is not in the record", at.0));
        }
        let named: BTreeSet<JobId> = submit.acked.iter().map(|(_, job)| *job).collect();
        if named.len() > 1 {
            seen.push(format!("one submit was acknowledged as {named:?}"));
        }
        let was_there = |job: &&JobId| kept.contains_key(*job) || forgotten.contains_key(*job);
        let there: Vec<_> = submit.sent_as.iter().filter(was_there).collect();
        if there.len() > 1 {
            seen.push(format!("one submit became {there:?}"));
        }
    }
    let mut keys: BTreeMap<&str, JobId> = BTreeMap::new();
    for job in &history.finals {
        let key = job.key.as_deref();
        if let Some(other) = key.and_then(|key| keys.insert(key, job.id)) {
            seen.push(format!("the key {key:?} has the jobs {other} and {}", job.id));
        }
    }
    let sent: BTreeSet<JobId> = history.submits.iter().flat_map(|submit| submit.sent_as.iter().copied()).collect();
    let invented = history.finals.iter().filter(|job| !sent.contains(&job.id));
    seen.extend(invented.map(|job| format!("no client submitted {}", job.id)));
    seen
}

/// A job has one terminal state, which never changes unless a committed `:retry` or a late result reopens the job.
#[must_use]
pub fn one_terminal_state(history: &History) -> Vec<String> {
    let reopened: BTreeSet<_> = history.reopened.iter().copied().collect();
    let mut last: BTreeMap<JobId, StateName> = BTreeMap::new();
    let mut seen = Vec::new();
    for step in &history.steps {
        let before = last.insert(step.job, step.state);
        if let Some(before) = before.filter(|state| state.is_terminal())
            && !reopened.contains(&(step.index, step.job))
        {
            seen.push(format!("{} was {before:?} and became {:?} at index {}", step.job, step.state, step.index));
        }
    }
    for job in &history.finals {
        if last.get(&job.id).is_some_and(|state| *state != job.state) {
            seen.push(format!("{} ends as {:?}, its last step was to {:?}", job.id, job.state, last.get(&job.id)));
        }
    }
    seen
}

/// Each job's state changes as the state machine allows. A queued job can end without running again, by the late report
/// of an attempt that was given up. A job that waits for a retry can't: its attempt has already ended, and an end
/// counts once.
#[must_use]
pub fn legal_state_changes(history: &History) -> Vec<String> {
    let mut last: BTreeMap<JobId, StateName> = BTreeMap::new();
    let mut seen = Vec::new();
    for step in &history.steps {
        let before = last.insert(step.job, step.state);
        if !is_legal(before, step.state) && !history.overruled.contains(&(step.index, step.job)) {
            seen.push(format!("{} went from {before:?} to {:?} at index {}", step.job, step.state, step.index));
        }
    }
    seen
}

/// Returns whether the state machine allows this change. A new job has no previous state.
#[must_use]
pub fn is_legal(from: Option<StateName>, to: StateName) -> bool {
    let Some(from) = from else { return matches!(to, Blocked | Scheduled | Queued) };
    match from {
        Blocked => matches!(to, Scheduled | Queued | Cancelled | Expired),
        Scheduled => matches!(to, Queued | Cancelled | Expired),
        Queued => to != Scheduled && to != Blocked,
        Running => matches!(to, Queued | Retrying | Succeeded | Failed | Cancelled),
        Retrying => matches!(to, Queued | Cancelled | Expired),
        // Another checker judges whether the job may be reopened.
        Failed | Cancelled | Expired => matches!(to, Queued | Blocked),
        Succeeded => false,
    }
}
