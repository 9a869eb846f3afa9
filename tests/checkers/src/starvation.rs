//! No job waits for ever, whatever the sizes of the jobs around it are.
//!
//! A simulation has only so many jobs, so each one starts in the end. What shows the fault is a step: a later job takes room that
//! a large one was nearest to getting. Without such steps, that room only grows, and the large job starts when the jobs that
//! were running there have ended. With them, a steady stream of small jobs keeps it out for ever.

use crate::history::{History, JobRequirements, NodeCapacity};
use crate::replay::{Amounts, Replay, needs_of, size_of_node};
use relais_protocol::ids::{Index, JobId};
use relais_protocol::jobs::state::StateName;
use std::collections::BTreeMap;

const ONE_SLOT: Amounts = [1, 0, 0];

/// Returns what a job takes on its node. A job for external workers waits for no node, so it is never large.
fn demand(replay: &Replay<'_>, job: JobId) -> Amounts {
    let on_a_node = replay.requirements(job).filter(|asked| !asked.requires.is_external());
    on_a_node.map_or(ONE_SLOT, |asked| needs_of(&asked.requires))
}

/// Returns how much a job lacks on a node, in thousandths of what it needs.
fn lack(replay: &Replay<'_>, needs: Amounts, room: &NodeCapacity) -> u64 {
    let share = |part: usize| {
        let used: u64 = replay.jobs_on(room.node).map(|job| demand(replay, job)[part]).sum();
        let free = size_of_node(room)[part].saturating_sub(used);
        needs[part].saturating_sub(free) * 1_000 / needs[part].max(1)
    };
    (0..3).map(share).sum()
}

/// Returns the lack on the node that is nearest to having room, among the fewest and among the most nodes that a job may use.
fn least_lacks(replay: &Replay<'_>, large: &JobRequirements, index: Index) -> [Option<u64>; 2] {
    let needs = needs_of(&large.requires);
    let usable = replay.usable_nodes(large, index);
    [usable.at_least, usable.at_most].map(|nodes| nodes.into_iter().map(|room| lack(replay, needs, room)).min())
}

/// While a large job waits, no job that is behind it in its queue takes the room that it is nearest to getting. Room on a node
/// that the large job must avoid is free for others. Several large jobs take turns, so only the times in which one waits alone
/// are checked.
#[must_use]
pub fn large_jobs_get_room(history: &History) -> Vec<String> {
    let mut replay = Replay::new(history);
    let limits: BTreeMap<JobId, _> = history.limits.iter().map(|one| (one.job, one)).collect();

    // The first step of each job, and the step since which each large one is queued.
    let mut first: BTreeMap<JobId, usize> = BTreeMap::new();
    let mut waiting: BTreeMap<JobId, usize> = BTreeMap::new();
    let mut seen = Vec::new();

    for (number, step) in history.steps.iter().enumerate() {
        let born = *first.entry(step.job).or_insert(number);
        waiting.remove(&step.job);
        if step.state == StateName::Queued && demand(&replay, step.job) != ONE_SLOT {
            waiting.insert(step.job, number);
        }

        let overtaken = waiting.first_key_value().and_then(|(large, since)| {
            let own = replay.requirements(*large)?;
            let is_behind = born > *since && replay.requirements(step.job)?.priority <= own.priority;
            let is_in_line =
                limits.get(large)?.queue == limits.get(&step.job)?.queue && limits.get(large)?.concurrency.is_none();
            // A clock that was ahead can queue a job before its start time. Once the clock is corrected, that time gives its place.
            let may_be_early = own.has_start_time && first.get(large) == Some(since);
            (waiting.len() == 1 && is_in_line && !may_be_early && is_behind).then_some(own)
        });
        let Some((large, node)) = overtaken.zip(replay.node_of_start(step)) else {
            replay.take(step);
            continue;
        };

        let before = least_lacks(&replay, large, step.index);
        replay.take(step);
        let after = least_lacks(&replay, large, step.index);
        if after.iter().zip(&before).all(|(after, before)| after > before) {
            seen.push(format!(
                "{} starts at index {} on node {node}, and takes the room that {large:?} waits for",
                step.job, step.index
            ));
        }
    }
    seen
}
