//! Detects runs that would wait for each other forever.
//!
//! A run takes all its locks at once, so locks alone can't form a cycle. But a holder can wait for a sub-workflow or for another
//! workflow's run, and that run can in turn need a lock.

use crate::links::waits::other_workflow;
use relais_core::ledger::Ledger;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::state::StateName;
use relais_protocol::schedules::schedule::Overlap;
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};

/// Returns whether `holder` can't finish before `asker` has. `blocked` maps each waiting run to the run that it waits for.
pub(super) fn depends_on(ledger: &Ledger, blocked: &BTreeMap<JobId, JobId>, holder: JobId, asker: JobId) -> bool {
    let mut seen = BTreeSet::new();
    let mut open = vec![holder];
    while let Some(run) = open.pop() {
        if run == asker {
            return true;
        }
        if seen.insert(run) {
            open.extend(blocked.get(&run));
            open.extend(ledger.open_waits_of(run, None).flat_map(|wait| awaited_runs(ledger, run, wait)));
        }
    }
    false
}

fn awaited_runs(ledger: &Ledger, run: JobId, wait: JobId) -> Vec<JobId> {
    let (Some(wait), Some(own)) = (ledger.open_wait(wait), ledger.run_entry(run)) else { return Vec::new() };
    let workflow = other_workflow(wait);

    if let Some(child) = wait.child_id() {
        let is_running = ledger.run_entry(child).is_some_and(|child| child.state == StateName::Running);
        let waits_in_line = ledger.workflow(&workflow).is_some_and(|stored| stored.overlap != Overlap::Allow);
        if is_running || !waits_in_line {
            return vec![child];
        }
    }

    // A run that waits for its own workflow waits for an earlier run, not for those that are queued behind it.
    let latest = if ledger.is_same_name(&own.workflow, &workflow) {
        UnixMs(own.time.0.saturating_sub(1))
    } else {
        UnixMs(u64::MAX)
    };
    let runs = ledger.runs_for(&workflow, UnixMs(0)..=latest);
    runs.filter(|(_, other)| other.state == StateName::Running).map(|(id, _)| id).collect()
}
