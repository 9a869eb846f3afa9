//! No job waits for ever, whatever the sizes of the jobs around it are.
//!
//! A simulation has only so many jobs, so each one starts in the end. What shows the fault is a step: a later job takes room that
//! a large one was nearest to getting. Without such steps, that room only grows, and the large job starts when the jobs that
//! were running there have ended. With them, a steady stream of small jobs keeps it out for ever.

use super::placement::room_at;
use crate::history::{History, JobRequirements};
use relais_protocol::ids::{Index, JobId, NodeId};
use relais_protocol::lease::EXTERNAL;
use relais_protocol::spec::Requires;
use relais_protocol::state::StateName;
use std::collections::{BTreeMap, BTreeSet};

fn amounts(requires: &Requires) -> [u64; 3] {
    [requires.slots.into(), requires.cpu_millis.into(), requires.memory_bytes]
}

struct Replay<'a> {
    history: &'a History,
    asked: BTreeMap<JobId, &'a JobRequirements>,
    running: BTreeMap<JobId, NodeId>,
}

impl Replay<'_> {
    /// Returns what a job takes on its node. A job for external workers waits for no node, so it is never large.
    fn demand(&self, job: JobId) -> [u64; 3] {
        let on_a_node = |one: &&&JobRequirements| one.requires.kind.as_deref() != Some(EXTERNAL);
        self.asked.get(&job).filter(on_a_node).map_or([1, 0, 0], |one| amounts(&one.requires))
    }

    /// Returns how much a job lacks on the node that is nearest to having room, in thousandths of what it needs.
    fn least_lack(&self, large: &Requires, index: Index) -> Option<u64> {
        let (nodes, needs): (BTreeSet<NodeId>, _) =
            (self.history.capacities.iter().map(|room| room.node).collect(), amounts(large));
        let lack = |node: NodeId| {
            let room = room_at(self.history, node, index).filter(|room| room.takes_jobs)?;
            let has = [room.slots.into(), room.cpu_millis.into(), room.memory_bytes];
            let used = |part: usize| {
                self.running.iter().filter(|(_, on)| **on == node).map(|(job, _)| self.demand(*job)[part]).sum()
            };
            let share = |part: usize| {
                needs[part].saturating_sub(has[part].saturating_sub(used(part))) * 1_000 / needs[part].max(1)
            };
            let fits = (0..3).all(|part| needs[part] <= has[part]);
            (fits && large.labels.iter().all(|(key, value)| room.labels.get(key) == Some(value)))
                .then(|| (0..3).map(share).sum())
        };
        nodes.into_iter().filter_map(lack).min()
    }
}

/// While a large job waits, no job that is behind it in its queue takes the room that it is nearest to getting. Several large
/// jobs take turns, so only the times in which one waits alone are checked.
#[must_use]
pub fn large_jobs_get_room(history: &History) -> Vec<String> {
    let asked = history.requirements.iter().map(|one| (one.job, one)).collect();
    let mut replay = Replay { history, asked, running: BTreeMap::new() };
    let limits: BTreeMap<JobId, _> = history.limits.iter().map(|one| (one.job, one)).collect();
    let started: BTreeMap<(Index, JobId), NodeId> =
        history.started.iter().map(|one| ((one.index, one.job), one.node)).collect();
    // The first step of each job, and the step since which each large one is queued.
    let (mut first, mut waiting, mut seen) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
    for (number, step) in history.steps.iter().enumerate() {
        let born = *first.entry(step.job).or_insert(number);
        replay.running.remove(&step.job);
        waiting.remove(&step.job);
        if step.state == StateName::Queued && replay.demand(step.job) != [1, 0, 0] {
            waiting.insert(step.job, number);
        }
        let Some(node) = started.get(&(step.index, step.job)).filter(|_| step.state == StateName::Running) else {
            continue;
        };
        let overtaken = waiting.first_key_value().filter(|_| waiting.len() == 1).and_then(|(large, since)| {
            let (own, other) = (*replay.asked.get(large)?, replay.asked.get(&step.job)?);
            let is_in_line =
                limits.get(large)?.queue == limits.get(&step.job)?.queue && limits.get(large)?.concurrency.is_none();
            // A clock that was ahead can queue a job before its start time. Once the clock is corrected, that time gives its place.
            let may_be_early = own.has_start_time && first.get(large) == Some(since);
            (is_in_line && !may_be_early && born > *since && other.priority <= own.priority).then_some(own)
        });
        let before = overtaken.and_then(|large| replay.least_lack(&large.requires, step.index));
        replay.running.insert(step.job, *node);
        if let Some(large) = overtaken.filter(|large| replay.least_lack(&large.requires, step.index) > before) {
            let (job, index) = (step.job, step.index);
            seen.push(format!(
                "{job} starts at index {index} on node {node}, and takes the room that {large:?} waits for"
            ));
        }
    }
    seen
}
