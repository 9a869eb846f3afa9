//! Properties of placement: nodes have what their jobs require, and a group for each node has one member on each.

use crate::history::{EachNodeGroup, History, NodeCapacity};
use relais_protocol::ids::{Index, JobId, NodeId};
use relais_protocol::jobs::spec::Requires;
use relais_protocol::jobs::state::StateName;
use std::collections::{BTreeMap, BTreeSet};

/// A group for each node has exactly one member on each matching node, and a member runs only on its node, even if
/// nodes come, go and change.
#[must_use]
pub fn one_member_per_node(history: &History) -> Vec<String> {
    let mut seen = Vec::new();
    for group in &history.each_node_groups {
        let own = history.facts.iter().filter(|(_, facts)| facts.group == Some(group.group));
        let members: BTreeMap<JobId, Option<NodeId>> = own.map(|(job, facts)| (*job, facts.node)).collect();
        seen.extend(miscounted(group, &members));
        let elsewhere = |job: JobId, on: NodeId| members.get(&job).is_some_and(|node| *node != Some(on));
        for started in history.started.iter().filter(|started| elsewhere(started.job, started.node)) {
            seen.push(format!("{} of {} was placed on node {}", started.job, group.group, started.node));
        }
        for execution in history.executions.iter().filter(|one| elsewhere(one.job, one.node)) {
            seen.push(format!("{} of {} ran on node {}", execution.job, group.group, execution.node));
        }
    }
    seen
}

fn miscounted(group: &EachNodeGroup, members: &BTreeMap<JobId, Option<NodeId>>) -> Option<String> {
    let nodes: BTreeSet<NodeId> = members.values().filter_map(|node| *node).collect();
    let is_whole = members.len() == group.count || group.halted;
    let known = group.nodes.as_ref();
    let is_right = known
        .is_none_or(|known| nodes.is_subset(known) && known.len() == group.count && (group.halted || nodes == *known));
    let is_sound = nodes.len() == members.len() && is_whole && is_right;
    (!is_sound).then(|| format!("{group:?} has the members {members:?}"))
}

/// No job starts on a node that takes no jobs, or that lacks the slots, cores, memory or labels that it requires.
#[must_use]
pub fn capacity_holds(history: &History) -> Vec<String> {
    let asked: BTreeMap<JobId, &Requires> = history.requirements.iter().map(|one| (one.job, &one.requires)).collect();
    let started: BTreeMap<(Index, JobId), NodeId> =
        history.started.iter().map(|one| ((one.index, one.job), one.node)).collect();
    let mut running: BTreeMap<JobId, NodeId> = BTreeMap::new();
    let mut seen = Vec::new();
    for step in &history.steps {
        running.remove(&step.job);
        let Some(node) = started.get(&(step.index, step.job)).filter(|_| step.state == StateName::Running) else {
            continue;
        };
        running.insert(step.job, *node);
        let (Some(own), Some(room)) = (asked.get(&step.job), room_at(history, *node, step.index)) else { continue };
        let there = running.iter().filter(|(_, at)| *at == node).filter_map(|(job, _)| asked.get(job));
        let (mut slots, mut cpu, mut memory) = (0u64, 0u64, 0u64);
        for asks in there {
            slots += u64::from(asks.slots);
            cpu += u64::from(asks.cpu_millis);
            memory += asks.memory_bytes;
        }
        let over = slots > u64::from(room.slots)
            || own.cpu_millis > 0 && cpu > u64::from(room.cpu_millis)
            || own.memory_bytes > 0 && memory > room.memory_bytes;
        let bears = own.labels.iter().all(|(key, value)| room.labels.get(key) == Some(value));
        if !room.takes_jobs {
            seen.push(format!("{} starts at index {} on node {node}, which takes no jobs", step.job, step.index));
        }
        if !bears {
            seen.push(format!("{} asks for {:?} and starts on {room:?}", step.job, own.labels));
        }
        if over {
            let used = format!("{slots} slots, {cpu} m, {memory} B");
            seen.push(format!(
                "{} starts at index {} on node {node}, where {used} of {room:?} are in use",
                step.job, step.index
            ));
        }
    }
    seen
}

/// Returns what a node has after the entry `index`.
pub(super) fn room_at(history: &History, node: NodeId, index: Index) -> Option<&NodeCapacity> {
    history.capacities.iter().rev().find(|room| room.node == node && room.index <= index)
}
