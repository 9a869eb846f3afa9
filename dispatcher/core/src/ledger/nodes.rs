//! The nodes of the cluster: their state, the attempts that they run, and the resources in use.

use super::clock::ClockError;
use super::resources::Resources;
use super::tables;
use super::{Event, Ledger, LoadError};
use crate::planted::is_planted;
use crate::rows::{Overlay, Rows};
use relais_protocol::codec;
use relais_protocol::feature::Feature;
use relais_protocol::history::Stamp;
use relais_protocol::ids::{Fence, Incarnation, JobId, NodeId};
use relais_protocol::node::{NodeChange, NodeFacts, NodeRow, NodeSet, NodeState};
use relais_protocol::record::{Join, Outcome, Refusal};
use relais_protocol::spec::{OnDisconnect, Placement, Requires};
use relais_protocol::time::UnixMs;
use relais_protocol::token::TokenRole;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// An attempt that runs on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RunningAttempt {
    pub(super) fence: Fence,
    pub(super) demand: Resources,
    pub(super) on_disconnect: OnDisconnect,
}

/// All nodes and the attempts that they run.
#[derive(Default)]
pub(super) struct Nodes {
    rows: BTreeMap<NodeId, NodeRow>,
    running: BTreeMap<NodeId, BTreeMap<JobId, RunningAttempt>>,
    used: BTreeMap<NodeId, Resources>,
    changed: BTreeSet<NodeId>,
    /// The nodes that are kept free in the current placement, each with the job that waits for it and what that needs.
    pub(super) kept_free: BTreeMap<NodeId, (JobId, Resources)>,
}

impl Nodes {
    pub(super) fn load(rows: &dyn Rows) -> Result<Self, LoadError> {
        let rows = tables::load_table(rows, tables::NODE, |row: &NodeRow| row.id)?;
        Ok(Self { rows, ..Self::default() })
    }

    pub(super) fn row(&self, id: NodeId) -> Option<&NodeRow> {
        self.rows.get(&id)
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = &NodeRow> {
        self.rows.values()
    }

    /// Returns the row for a change. `stamp` marks the row as changed.
    pub(super) fn change(&mut self, id: NodeId, stamp: Stamp) -> Option<&mut NodeRow> {
        self.changed.insert(id);
        let row = self.rows.get_mut(&id)?;
        row.changed = stamp;
        Some(row)
    }

    /// Corrects the times at which nodes came into their state, after the clock was ahead.
    pub(super) fn correct_times(&mut self, error: ClockError, stamp: Stamp) {
        let wrong = self.rows.values().filter(|row| row.since >= error.since).map(|row| row.id);
        for id in wrong.collect::<Vec<_>>() {
            if let Some(row) = self.change(id, stamp) {
                row.since = error.correct(row.since, UnixMs(0));
            }
        }
    }

    pub(super) fn insert(&mut self, row: NodeRow) {
        self.changed.insert(row.id);
        self.rows.insert(row.id, row);
    }

    /// Removes a node, which runs nothing any more.
    pub(super) fn remove(&mut self, id: NodeId) {
        self.changed.insert(id);
        self.rows.remove(&id);
        self.running.remove(&id);
        self.used.remove(&id);
    }

    pub(super) fn write_changed(&mut self, overlay: &mut Overlay) {
        for id in std::mem::take(&mut self.changed) {
            let row = self.rows.get(&id).map(|row| codec::encode(codec::FORMAT, row));
            overlay.write(tables::key(tables::NODE, &id.0.to_be_bytes()), row);
        }
    }

    /// Reserves the resources of an attempt.
    pub(super) fn occupy(&mut self, node: NodeId, job: JobId, attempt: RunningAttempt) {
        self.used.entry(node).or_default().add(attempt.demand);
        self.running.entry(node).or_default().insert(job, attempt);
    }

    /// Releases the resources of an attempt.
    pub(super) fn release(&mut self, node: NodeId, job: JobId) {
        let Some(attempt) = self.running.get_mut(&node).and_then(|jobs| jobs.remove(&job)) else { return };
        if let Some(used) = self.used.get_mut(&node) {
            used.subtract(attempt.demand);
        }
    }

    /// Returns the attempts that run on `node`, by job id.
    pub(super) fn running(&self, node: NodeId) -> impl Iterator<Item = (JobId, RunningAttempt)> {
        self.running.get(&node).into_iter().flatten().map(|(job, attempt)| (*job, *attempt))
    }

    /// Returns the resources in use on `node`.
    pub(super) fn used(&self, node: NodeId) -> Resources {
        self.used.get(&node).copied().unwrap_or_default()
    }

    /// Returns whether a matching node has enough free resources now.
    pub(super) fn has_room(&self, requires: &Requires) -> bool {
        let demand = Resources::required_by(requires);
        self.open_to(requires).any(|row| self.used(row.id).has_room(Resources::capacity_of(row), demand))
    }

    /// Returns the matching nodes on which the job takes nothing that is kept free for another one.
    fn open_to(&self, requires: &Requires) -> impl Iterator<Item = &NodeRow> {
        let demand = Resources::required_by(requires);
        self.matching(requires).filter(move |row| {
            self.kept_free.get(&row.id).is_none_or(|&(_, mut taken)| {
                taken.add(self.used(row.id));
                taken.has_room(Resources::capacity_of(row), demand)
            })
        })
    }

    /// Returns the node to keep free for a job that has no room: the one that lacks least. There is none if no other job could
    /// start on its nodes anyway, or if one of them is kept free already.
    pub(super) fn to_keep_free(&self, requires: &Requires) -> Option<NodeId> {
        let demand = Resources::required_by(requires);
        let is_large = |row: &&NodeRow| Resources::default().has_room(Resources::capacity_of(row), demand);
        let nodes = || self.matching(requires).filter(is_large);
        if nodes().all(|row| self.used(row.id).slots >= row.slots())
            || nodes().any(|row| self.kept_free.contains_key(&row.id))
        {
            return None;
        }
        let lack = |row: &NodeRow| self.used(row.id).lack(Resources::capacity_of(row), demand);
        nodes().min_by_key(|row| (lack(row), row.id)).map(|row| row.id)
    }

    /// Returns the best matching node with enough free resources. Prefers any other node to `avoid`, then those
    /// not in `spare`, then the least loaded node (`Spread`) or the most loaded node (`Pack`), then the lowest id.
    pub(super) fn best_node(
        &self,
        requires: &Requires,
        placement: Placement,
        avoid: Option<NodeId>,
        spare: &[NodeId],
    ) -> Option<(NodeId, Incarnation)> {
        let demand = Resources::required_by(requires);
        let fit = self.open_to(requires).filter_map(|row| {
            let (used, capacity) = (self.used(row.id), Resources::capacity_of(row));
            used.has_room(capacity, demand).then(|| (row, used.fullness(capacity)))
        });
        let avoided = |row: &NodeRow| (avoid == Some(row.id), spare.contains(&row.id));
        let best_node = match placement {
            Placement::Spread => fit.min_by_key(|(row, fullness)| (avoided(row), *fullness, row.id)),
            Placement::Pack => fit.min_by_key(|(row, fullness)| (avoided(row), Reverse(*fullness), row.id)),
        };
        best_node.map(|(row, _)| (row.id, row.incarnation))
    }

    /// Returns the nodes that accept work and match the requirements, no matter how busy they are.
    pub(super) fn matching(&self, requires: &Requires) -> impl Iterator<Item = &NodeRow> {
        self.accepting_work().filter(|row| is_match(row, requires))
    }

    /// Returns the nodes that accept work.
    pub(super) fn accepting_work(&self) -> impl Iterator<Item = &NodeRow> {
        self.rows.values().filter(|row| accepts_work(row))
    }

    /// Returns all nodes that could run the job if they were idle.
    pub(super) fn all_suitable(&self, requires: &Requires) -> Vec<NodeId> {
        let demand = Resources::required_by(requires);
        let fits = |row: &&NodeRow| Resources::default().has_room(Resources::capacity_of(row), demand);
        if is_planted("every-node-unlabelled") {
            return self.accepting_work().map(|row| row.id).collect();
        }
        self.matching(requires).filter(fits).map(|row| row.id).collect()
    }

    /// Returns whether a node that accepts work has a free slot.
    pub(super) fn has_free_slot(&self) -> bool {
        self.accepting_work().any(|row| row.slots() > self.used(row.id).slots)
    }
}

pub(super) fn accepts_work(row: &NodeRow) -> bool {
    row.node_state == NodeState::Online && !row.draining && !row.facts.witness
}

/// Returns whether a node matches the required node, kind and labels.
pub(super) fn is_match(row: &NodeRow, requires: &Requires) -> bool {
    if requires.kind.as_ref().is_some_and(|kind| !row.facts.kinds.contains(kind)) {
        return false;
    }
    requires.node.is_none_or(|node| node == row.id)
        && requires
            .labels
            .iter()
            .filter(|_| !is_planted("labels-ignored"))
            .all(|(key, value)| row.label(key) == Some(value))
}

impl Ledger {
    pub(super) fn admit(&mut self, id: NodeId, name: String, key_hash: [u8; 32]) {
        self.nodes.insert(NodeRow {
            id,
            name,
            facts: NodeFacts::default(),
            set: NodeSet::default(),
            incarnation: Incarnation(0),
            node_state: NodeState::Joining,
            draining: false,
            key_hash,
            since: self.head.now,
            changed: self.stamp(),
        });
        self.events.push(Event::Node(id));
    }

    pub(super) fn join(&mut self, join: Join) -> Outcome {
        if self.head.cluster.is_none() {
            return Outcome::Refused(Refusal::NotBootstrapped);
        }
        let now = self.head.now;
        let token = self.tokens().find(|t| t.role == TokenRole::Join && t.hash == join.secret_hash);
        if token.is_none_or(|token| token.expires_at.is_some_and(|end| end <= now)) {
            return Outcome::Refused(Refusal::TokenUnknown);
        }
        if self.removed_nodes().values().any(|row| row.key_hash == join.key_hash) {
            return Outcome::Refused(Refusal::KeyRemoved);
        }
        let namesake = self.nodes.rows().find(|row| row.name == join.name).map(|row| (row.id, row.key_hash));
        match namesake {
            Some((node, key_hash)) if key_hash == join.key_hash => Outcome::Joined { node },
            Some(_) => Outcome::Refused(Refusal::NameTaken),
            None => {
                // The two sides of a split use odd and even ids, so they never give the same id to two machines.
                let next = self.head.side.next_of_parity(u64::from(self.head.next_node) - 1);
                let node = NodeId(next as u32);
                self.head.next_node = node.0 + 1;
                self.admit(node, join.name, join.key_hash);
                Outcome::Joined { node }
            }
        }
    }

    pub(super) fn node_up(&mut self, node: NodeId, incarnation: Incarnation, facts: NodeFacts) -> Outcome {
        let Some(row) = self.nodes.row(node) else { return Outcome::Refused(Refusal::NoSuchNode) };
        let known = row.incarnation;
        if incarnation < known {
            return Outcome::Refused(Refusal::StaleIncarnation);
        }
        let (now, stamp) = (self.head.now, self.stamp());
        if let Some(row) = self.nodes.change(node, stamp) {
            row.incarnation = incarnation;
            row.facts = facts;
            row.node_state = NodeState::Online;
            row.since = now;
        }
        if incarnation > known && !is_planted("restart-not-noticed") {
            self.lose_attempts_on(node, true);
        }
        self.alert_on_node(node, false);
        self.events.push(Event::Node(node));
        Outcome::Done
    }

    pub(super) fn set_node_state(&mut self, node: NodeId, incarnation: Incarnation, node_state: NodeState) -> Outcome {
        let Some(row) = self.nodes.row(node) else { return Outcome::Refused(Refusal::NoSuchNode) };
        if row.incarnation != incarnation {
            return Outcome::Refused(Refusal::StaleIncarnation);
        }
        let has_changed = row.node_state != node_state;
        let (now, stamp) = (self.head.now, self.stamp());
        if let Some(row) = self.nodes.change(node, stamp) {
            row.node_state = node_state;
            row.since = now;
        }
        match node_state {
            NodeState::Left => self.lose_attempts_on(node, true),
            NodeState::Offline => {
                if has_changed {
                    self.metrics.lease_ended(now);
                    self.alert_on_node(node, true);
                }
                self.lose_attempts_on(node, false);
            }
            NodeState::Online => self.alert_on_node(node, false),
            NodeState::Joining | NodeState::Suspect | NodeState::Leaving => {}
        }
        self.events.push(Event::Node(node));
        Outcome::Done
    }

    /// Says why an attempt is lost that this run of a node had.
    pub(super) fn why_lost(&self, node: NodeId, incarnation: Incarnation) -> &'static str {
        match self.nodes.row(node).filter(|_| self.entry_has(Feature::LossReasons)) {
            Some(row) if row.incarnation > incarnation => "its node was started again",
            Some(row) if row.node_state == NodeState::Left => "its node was stopped before the attempt had ended",
            _ => "its node was not heard of for a lease",
        }
    }

    pub(super) fn drain_node(&mut self, node: NodeId, on: bool) -> Outcome {
        let stamp = self.stamp();
        let Some(row) = self.nodes.change(node, stamp) else { return Outcome::Refused(Refusal::NoSuchNode) };
        row.draining = on;
        self.events.push(Event::Node(node));
        Outcome::Done
    }

    /// Changes the overrides of a node. They take precedence over its own configuration, also after a restart.
    pub(super) fn set_node(&mut self, change: NodeChange) -> Outcome {
        let (node, stamp) = (change.node, self.stamp());
        let Some(row) = self.nodes.change(node, stamp) else { return Outcome::Refused(Refusal::NoSuchNode) };
        row.change(change, stamp);
        self.events.push(Event::Node(node));
        Outcome::Done
    }
}

#[cfg(test)]
impl Ledger {
    pub(super) fn admit_for_test(&mut self, id: NodeId) {
        self.admit(id, format!("n{id}"), [0; 32]);
        self.head.next_node = id.0 + 1;
        self.write_head();
    }
}
