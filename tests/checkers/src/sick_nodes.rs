//! Properties of a cluster with sick nodes: retries leave those nodes, and the healthy nodes and their work are left alone.

use crate::history::{At, Ended, History, Troubles};
use crate::replay::Replay;
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::job::AttemptOutcome;
use relais_protocol::nodes::failure_streak::Verdict;
use std::ops::Range;

/// The lease of an attempt is at least its age divided by this: it follows a twentieth of the age in steps of an eighth.
const AGE_PER_LEASE: u64 = 23;
/// How much more than its own length a cut takes from a lease, in ms. The last renewal was before the cut, a report from within
/// the cut must time out, and a worker kills a little before the end.
const CUT_OVERHEAD_MS: u64 = 3_500;

/// While its allowance and `retry_elsewhere` last, no retry returns to a node on which its job has failed, while an untried node suits the job.
/// And no retry starts on a node that is held back, while a trusted node suits the job.
#[must_use]
pub fn retries_go_elsewhere(history: &History) -> Vec<String> {
    let mut replay = Replay::new(history);
    let mut seen = Vec::new();

    for step in &history.steps {
        replay.take(step);
        let Some(node) = replay.node_of_start(step) else { continue };
        let Some(asked) = replay.requirements(step.job) else { continue };

        // A history does not show which nodes have units left beside their services.
        let needs_units = asked.requires.fields.resources().is_some();
        let failed_on = replay.failed_on(step.job, step.index);
        if failed_on.is_empty() || needs_units {
            continue;
        }

        let usable: Vec<NodeId> = replay.usable_nodes(asked, step.index).at_most.iter().map(|room| room.node).collect();
        if !usable.contains(&node) {
            seen.push(format!(
                "{} has failed on {failed_on:?}, and starts at index {} on node {node} instead of one of {usable:?}",
                step.job, step.index
            ));
        }
    }
    seen
}

/// An attempt is lost only if its node crashes, or is cut off for longer than the attempt's age allows.
#[must_use]
pub fn connected_nodes_keep_their_attempts(history: &History) -> Vec<String> {
    let Some(troubles) = &history.troubles else { return Vec::new() };

    let losses = history.ended.iter().filter(|end| end.outcome == AttemptOutcome::Lost);
    let needless = losses.filter(|loss| !has_cause(history, troubles, loss));
    needless
        .map(|loss| format!("node {} lost attempt {} of {} at {} ms", loss.node, loss.fence, loss.job, loss.at.0))
        .collect()
}

fn has_cause(history: &History, troubles: &Troubles, loss: &Ended) -> bool {
    // An attempt has no execution if its node was away when the order came.
    let execution = history.executions.iter().find(|one| one.job == loss.job && one.fence == loss.fence);
    let began = execution.map(|execution| execution.began);

    let is_fatal_crash = |at: At| at <= loss.at && began.is_none_or(|began| began <= at);
    let is_fatal_cut = |cut: &Range<At>| cut.start <= loss.at && began.is_none_or(|began| !must_outlast(began, cut));

    troubles.crashes.iter().any(|(node, at)| *node == loss.node && is_fatal_crash(*at))
        || troubles.cuts.iter().any(|(node, cut)| *node == loss.node && is_fatal_cut(cut))
}

/// Returns whether a cut must do no harm to an attempt that began at this time.
#[must_use]
pub fn must_outlast(began: At, cut: &Range<At>) -> bool {
    let renewed_by = cut.end.0 + CUT_OVERHEAD_MS;
    let lease_ms = cut.start.0.saturating_sub(began.0) / AGE_PER_LEASE;
    began.0 > renewed_by || cut.start.0 + lease_ms >= renewed_by
}

/// No healthy node is suspended, not even for a queue whose jobs all fail.
#[must_use]
pub fn only_sick_nodes_are_suspended(history: &History) -> Vec<String> {
    let Some(troubles) = &history.troubles else { return Vec::new() };

    let mut seen = Vec::new();
    for room in history.capacities.iter().filter(|room| !troubles.sick.contains(&room.node)) {
        for (queue, _) in room.held_back.iter().filter(|(_, verdict)| **verdict == Verdict::Suspended) {
            seen.push(format!("the healthy node {} is suspended for {queue} at index {}", room.node, room.index));
        }
    }
    seen
}
