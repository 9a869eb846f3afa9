//! Follows the steps of a history, and tells at each one what runs where, and which nodes a waiting job may use.

use crate::history::{History, JobRequirements, NodeCapacity, RetentionEventKind, StateChange};
use crate::placement::room_at;
use relais_protocol::ids::{Index, JobId, NodeId};
use relais_protocol::jobs::job::AttemptOutcome;
use relais_protocol::jobs::spec::Requires;
use relais_protocol::jobs::state::StateName;
use relais_protocol::nodes::probation::RETRY_ALLOWANCE_MS;
use std::collections::{BTreeMap, BTreeSet};

/// Slots, thousandths of a core, and bytes of memory.
pub(crate) type Amounts = [u64; 3];

pub(crate) fn needs_of(requires: &Requires) -> Amounts {
    [requires.slots.into(), requires.cpu_millis.into(), requires.memory_bytes]
}

pub(crate) fn size_of_node(room: &NodeCapacity) -> Amounts {
    [room.slots.into(), room.cpu_millis.into(), room.memory_bytes]
}

/// The nodes that a waiting job may use, however busy they are. The two lists differ where a history does not tell: whether a
/// probe is due, and in which entry after its time the wait of a retry ends.
pub(crate) struct UsableNodes<'a> {
    pub(crate) at_least: Vec<&'a NodeCapacity>,
    pub(crate) at_most: Vec<&'a NodeCapacity>,
}

/// Returns the preferred nodes, or all of them if none is preferred.
fn prefer<'a>(nodes: &[&'a NodeCapacity], is_preferred: impl Fn(&NodeCapacity) -> bool) -> Vec<&'a NodeCapacity> {
    let preferred: Vec<&NodeCapacity> = nodes.iter().copied().filter(|room| is_preferred(room)).collect();
    if preferred.is_empty() { nodes.to_vec() } else { preferred }
}

pub(crate) struct Replay<'a> {
    history: &'a History,
    asked: BTreeMap<JobId, &'a JobRequirements>,
    started: BTreeMap<(Index, JobId), NodeId>,
    running: BTreeMap<JobId, NodeId>,
    queued_in: BTreeMap<JobId, Index>,
    /// The entry that first queued a job for a retry.
    first_requeued_in: BTreeMap<JobId, Index>,
}

impl<'a> Replay<'a> {
    pub(crate) fn new(history: &'a History) -> Self {
        Self {
            history,
            asked: history.requirements.iter().map(|one| (one.job, one)).collect(),
            started: history.started.iter().map(|one| ((one.index, one.job), one.node)).collect(),
            running: BTreeMap::new(),
            queued_in: BTreeMap::new(),
            first_requeued_in: BTreeMap::new(),
        }
    }

    pub(crate) fn take(&mut self, step: &StateChange) {
        self.running.remove(&step.job);
        if let Some(node) = self.node_of_start(step) {
            self.running.insert(step.job, node);
        }
        if step.state == StateName::Queued {
            let is_retry = self.queued_in.insert(step.job, step.index).is_some();
            if is_retry {
                self.first_requeued_in.entry(step.job).or_insert(step.index);
            }
        }
    }

    /// Returns the node on which a step starts an attempt, if it starts one.
    pub(crate) fn node_of_start(&self, step: &StateChange) -> Option<NodeId> {
        if step.state != StateName::Running {
            return None;
        }
        self.started.get(&(step.index, step.job)).copied()
    }

    pub(crate) fn requirements(&self, job: JobId) -> Option<&'a JobRequirements> {
        self.asked.get(&job).copied()
    }

    pub(crate) fn jobs_on(&self, node: NodeId) -> impl Iterator<Item = JobId> {
        self.running.iter().filter(move |(_, on)| **on == node).map(|(job, _)| *job)
    }

    /// Returns the nodes on which a job has failed, has timed out or was lost twice, up to an entry.
    pub(crate) fn failed_on(&self, job: JobId, index: Index) -> BTreeSet<NodeId> {
        let ends = self.history.ended.iter().filter(|end| end.job == job && end.index <= index);
        // A late result replaces the loss of its attempt.
        let last_ends: BTreeMap<_, _> = ends.map(|end| (end.fence, end)).collect();

        let mut lost_on = BTreeSet::new();
        let failures = last_ends.into_values().filter(|end| match end.outcome {
            _ if end.node == NodeId::EXTERNAL_WORKER => false,
            AttemptOutcome::Failed | AttemptOutcome::TimedOut => true,
            AttemptOutcome::Lost => !lost_on.insert(end.node),
            AttemptOutcome::Succeeded | AttemptOutcome::Cancelled => false,
        });
        failures.map(|end| end.node).collect()
    }

    pub(crate) fn usable_nodes(&self, asked: &JobRequirements, index: Index) -> UsableNodes<'a> {
        let history = self.history;
        let nodes: BTreeSet<NodeId> = history.capacities.iter().map(|room| room.node).collect();
        let rooms = nodes.iter().filter_map(|node| room_at(history, *node, index));
        let is_any_away = rooms.clone().any(|room| !room.takes_jobs);
        let suitable: Vec<&NodeCapacity> = rooms.filter(|room| self.suits(room, &asked.requires)).collect();

        let facts = history.facts.get(&asked.job);
        let is_trusted = |room: &NodeCapacity| facts.is_none_or(|facts| !room.held_back.contains_key(&facts.queue));
        let trusted = prefer(&suitable, is_trusted);

        let failed_on = self.failed_on(asked.job, index);
        if failed_on.is_empty() {
            return UsableNodes { at_least: trusted, at_most: suitable };
        }

        let untried = prefer(&trusted, |room| !failed_on.contains(&room.node));
        let at_most = if self.is_within_retry_wait(asked.job, index) {
            untried.clone()
        } else {
            let is_only_suspected =
                |room: &NodeCapacity| facts.is_some_and(|facts| room.only_suspected.contains(&facts.queue));
            let is_open =
                |room: &&NodeCapacity| is_only_suspected(room) || trusted.iter().any(|one| one.node == room.node);
            suitable.into_iter().filter(is_open).collect()
        };

        // Rather than go to a node that is held back, a retry may wait for one that is away.
        let at_least = untried.into_iter().filter(|room| is_trusted(room) || !is_any_away).collect();
        UsableNodes { at_least, at_most }
    }

    /// Returns whether a node could run a job once its other jobs have ended. Instances of services don't end.
    fn suits(&self, room: &NodeCapacity, requires: &Requires) -> bool {
        let has_enough = |part: usize| {
            let instances = self.jobs_on(room.node).filter_map(|job| self.history.instances.get(&job));
            let reserved: u64 = instances.map(|instance| needs_of(instance)[part]).sum();
            needs_of(requires)[part] <= size_of_node(room)[part].saturating_sub(reserved)
        };
        let has_labels = requires.labels.iter().all(|(key, value)| room.labels.get(key) == Some(value));

        room.takes_jobs && has_labels && requires.node.is_none_or(|node| node == room.node) && (0..3).all(has_enough)
    }

    fn is_within_retry_wait(&self, job: JobId, index: Index) -> bool {
        let history = self.history;
        let Some(queued_in) = self.queued_in.get(&job).copied() else { return false };

        // All retries of a job share its allowance. This counts their run time as well, so it errs on the lenient side.
        let first_requeued_in = self.first_requeued_in.get(&job).copied().unwrap_or(queued_in);
        if history.stamp_at(index).since(history.stamp_at(first_requeued_in)) >= RETRY_ALLOWANCE_MS {
            return false;
        }

        // A clock that was ahead may have ended the wait.
        let mut events =
            history.retention_events.iter().filter(|event| (first_requeued_in..=index).contains(&event.index));
        if events.any(|event| matches!(event.what, RetentionEventKind::ClockCorrected(_))) {
            return false;
        }

        // A wait that has ended does not begin again when the setting is raised.
        let at_first = history.retry_waits.iter().rfind(|(set_in, _)| *set_in <= queued_in);
        let later = history.retry_waits.iter().filter(|(set_in, _)| (queued_in..=index).contains(set_in));
        let shortest_ms = later.chain(at_first).map(|(_, wait_ms)| *wait_ms).min();

        let waited_ms = history.stamp_at(index).since(history.stamp_at(queued_in));
        shortest_ms.is_some_and(|wait_ms| waited_ms < wait_ms)
    }
}
