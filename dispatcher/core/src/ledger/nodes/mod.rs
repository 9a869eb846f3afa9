//! The nodes of the cluster: their state, the attempts that they run, and the resources in use.

mod choice;
mod explain;
mod join;
mod merge;
mod overrides;
mod probation;
mod recovery;
mod removed;
mod resources;
mod streaks;
mod units;

pub use removed::RemovedNodes;
pub use resources::Resources;

use crate::ledger::cluster::ClockError;
use crate::ledger::{Event, Ledger, LoadError};
use crate::planted::is_planted;
use crate::rows::{Overlay, Rows, tables};
use relais_protocol::cluster::history::Stamp;
use relais_protocol::codec;
use relais_protocol::feature::Feature;
use relais_protocol::fields::{Fields, field};
use relais_protocol::ids::{Fence, Incarnation, JobId, NodeId};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::role::rules::Starter;
use relais_protocol::jobs::spec::{OnDisconnect, QueueName, Requires};
use relais_protocol::jobs::state::JobState;
use relais_protocol::nodes::node::{NODE_LABEL, NodeChange, NodeFacts, NodeRow, NodeSet, NodeState};
use relais_protocol::nodes::units::Units;
use relais_protocol::reason::{Reason, why};
use relais_protocol::record::{Outcome, Refusal};
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};
use units::UnitTable;

/// An attempt that runs on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RunningAttempt {
    fence: Fence,
    demand: Resources,
    on_disconnect: OnDisconnect,
    /// Whether it is the instance of a service, which does not end by itself.
    is_instance: bool,
}

/// All nodes and the attempts that they run.
#[derive(Default)]
pub(in crate::ledger) struct Nodes {
    rows: BTreeMap<NodeId, NodeRow>,
    removed: RemovedNodes,
    running: BTreeMap<NodeId, BTreeMap<JobId, RunningAttempt>>,
    used: BTreeMap<NodeId, Resources>,
    changed: BTreeSet<NodeId>,
    /// The nodes that are kept free in the current placement, each with the job that waits for it and what that needs.
    kept_free: BTreeMap<NodeId, (JobId, Resources)>,
    units: UnitTable,
    /// The resources that the instances of services have reserved. They are part of `used`.
    used_by_services: BTreeMap<NodeId, Resources>,
}

impl Nodes {
    pub(in crate::ledger) fn load(rows: &dyn Rows) -> Result<Self, LoadError> {
        let removed = removed::load(rows)?;
        let rows = tables::load_table(rows, tables::NODE, |row: &NodeRow| row.id)?;
        Ok(Self { rows, removed, ..Self::default() })
    }

    pub(in crate::ledger) fn row(&self, id: NodeId) -> Option<&NodeRow> {
        self.rows.get(&id)
    }

    pub(in crate::ledger) fn rows(&self) -> impl Iterator<Item = &NodeRow> {
        self.rows.values()
    }

    /// Returns the row for a change. `stamp` marks the row as changed.
    fn change(&mut self, id: NodeId, stamp: Stamp) -> Option<&mut NodeRow> {
        self.changed.insert(id);
        let row = self.rows.get_mut(&id)?;
        row.changed = stamp;
        Some(row)
    }

    /// Returns whether this changes the row. It keeps its stamp, so that a failover on one side of a split doesn't undo a drain
    /// on the other.
    fn set_unheard(&mut self, id: NodeId, is_unheard: bool) -> bool {
        let Some(row) = self.rows.get_mut(&id).filter(|row| row.is_unheard() != is_unheard) else { return false };
        if is_unheard {
            row.fields.set(field::Unheard(()));
        } else {
            row.fields.remove::<field::Unheard>();
        }
        self.changed.insert(id);
        true
    }

    /// Corrects the times at which nodes came into their state, after the clock was ahead.
    pub(in crate::ledger) fn correct_times(&mut self, error: ClockError, stamp: Stamp) {
        let wrong = self.rows.values().filter(|row| row.since >= error.since).map(|row| row.id);
        for id in wrong.collect::<Vec<_>>() {
            if let Some(row) = self.change(id, stamp) {
                row.since = error.correct(row.since, UnixMs(0));
            }
        }
    }

    fn insert(&mut self, row: NodeRow) {
        self.changed.insert(row.id);
        self.rows.insert(row.id, row);
    }

    /// Removes a node, which runs nothing any more.
    fn remove(&mut self, id: NodeId) {
        self.changed.insert(id);
        self.rows.remove(&id);
        self.running.remove(&id);
        self.used.remove(&id);
        self.used_by_services.remove(&id);
    }

    pub(in crate::ledger) fn write_changed(&mut self, overlay: &mut Overlay) {
        for id in std::mem::take(&mut self.changed) {
            let row = self.rows.get(&id).map(|row| codec::encode(codec::FORMAT, row));
            overlay.write(tables::key(tables::NODE, &id.0.to_be_bytes()), row);
        }
    }

    /// Reserves the resources of an attempt.
    fn occupy(&mut self, node: NodeId, job: JobId, attempt: RunningAttempt) {
        self.used.entry(node).or_default().add(attempt.demand);
        if attempt.is_instance {
            self.used_by_services.entry(node).or_default().add(attempt.demand);
        }
        self.running.entry(node).or_default().insert(job, attempt);
    }

    /// Releases the resources of an attempt.
    fn release(&mut self, node: NodeId, job: JobId) {
        let Some(attempt) = self.running.get_mut(&node).and_then(|jobs| jobs.remove(&job)) else { return };
        if let Some(used) = self.used.get_mut(&node) {
            used.subtract(attempt.demand);
        }
        if let Some(used) = self.used_by_services.get_mut(&node).filter(|_| attempt.is_instance) {
            used.subtract(attempt.demand);
        }
        self.units.release(node, job);
    }

    /// Returns the attempts that run on `node`, by job id.
    fn running(&self, node: NodeId) -> impl Iterator<Item = (JobId, RunningAttempt)> {
        self.running.get(&node).into_iter().flatten().map(|(job, attempt)| (*job, *attempt))
    }

    /// Returns the resources in use on `node`.
    pub(in crate::ledger) fn used(&self, node: NodeId) -> Resources {
        self.used.get(&node).copied().unwrap_or_default()
    }

    /// Returns whether a matching node has enough free resources now.
    pub(in crate::ledger) fn has_room(&self, requires: &Requires) -> bool {
        self.with_room(requires).next().is_some()
    }

    /// Returns the matching nodes that have room for a job, besides what is kept free for another one. A node that the
    /// dispatcher hasn't heard from yet is treated as full, so that jobs wait for it instead of giving up on it.
    pub(in crate::ledger) fn with_room(&self, requires: &Requires) -> impl Iterator<Item = &NodeRow> {
        let demand = Resources::required_by(requires);
        self.matching(requires).filter(move |row| {
            let mut taken = self.used(row.id);
            taken.add(self.kept_free.get(&row.id).map(|(_, kept)| *kept).unwrap_or_default());
            let has_room = taken.has_room(Resources::capacity_of(row), demand) && self.units.lack(row, requires) == 0;
            has_room && !row.is_unheard()
        })
    }

    /// Returns whether an idle node has the required resources.
    pub(in crate::ledger) fn is_large_enough(&self, row: &NodeRow, requires: &Requires) -> bool {
        Resources::default().has_room(Resources::capacity_of(row), Resources::required_by(requires))
            && self.units.has_enough(row, requires)
    }

    /// Returns the matching nodes that have room for a job once their other jobs have ended.
    fn with_room_later(&self, requires: &Requires) -> impl Iterator<Item = &NodeRow> {
        self.matching(requires).filter(|row| {
            let stays = self.used_by_services.get(&row.id).copied().unwrap_or_default();
            stays.has_room(Resources::capacity_of(row), Resources::required_by(requires))
                && self.units.will_have_enough(row, requires)
        })
    }

    /// Returns the node to keep free for a job that has no room: the one that lacks least. There is none if no other job could
    /// start on its nodes anyway, or if one of them is kept free already. No slot is kept free while units are lacking.
    pub(in crate::ledger) fn to_keep_free(&self, requires: &Requires) -> Option<NodeId> {
        let demand = Resources::required_by(requires);
        let nodes = || self.with_room_later(requires).filter(|row| self.units.lack(row, requires) == 0);
        if nodes().all(|row| self.used(row.id).slots >= row.slots())
            || nodes().any(|row| self.kept_free.contains_key(&row.id))
        {
            return None;
        }
        let lack = |row: &NodeRow| self.used(row.id).lack(Resources::capacity_of(row), demand);
        nodes().min_by_key(|row| (lack(row), row.id)).map(|row| row.id)
    }

    /// Keeps `node` and the units free for a job that has no room, until the end of this placement.
    pub(in crate::ledger) fn keep_free(&mut self, node: Option<NodeId>, job: JobId, requires: &Requires) {
        // A retry that waits for another node must not keep the units of a pool from the jobs behind it.
        let is_choosy = requires.fields.excluded_nodes().is_some()
            && self.with_room_later(requires).any(|row| self.units.lack(row, requires) == 0);
        if requires.fields.resources().is_some() && !is_choosy {
            let nearest = || self.with_room_later(requires).min_by_key(|row| (self.units.lack(row, requires), row.id));
            if let Some(node) = node.or_else(|| nearest().map(|row| row.id)) {
                self.units.kept_free.extend(requires.resources().map(|(name, amount)| (name.to_owned(), node, amount)));
            }
        }
        self.kept_free.extend(node.map(|node| (node, (job, Resources::required_by(requires)))));
    }

    /// Ends a placement.
    pub(in crate::ledger) fn keep_nothing_free(&mut self) {
        self.kept_free.clear();
        self.units.kept_free.clear();
    }

    /// Returns the nodes that accept work and match the requirements, no matter how busy they are.
    fn matching(&self, requires: &Requires) -> impl Iterator<Item = &NodeRow> {
        let has_staying_node =
            || self.accepting_work().any(|row| is_match(row, requires) && self.is_large_enough(row, requires));
        let accepts_job = move |row: &NodeRow| {
            row.accepts_work()
                || (row.accepts_exclusive_work()
                    && requires.fields.needs_staying_node().is_none()
                    && !has_staying_node())
        };
        self.rows.values().filter(move |row| accepts_job(row) && is_match(row, requires))
    }

    /// Returns the nodes that accept work.
    pub(in crate::ledger) fn accepting_work(&self) -> impl Iterator<Item = &NodeRow> {
        self.rows.values().filter(|row| row.accepts_work())
    }

    /// Returns all nodes that could run the job if they were idle.
    pub(in crate::ledger) fn all_suitable(&self, requires: &Requires) -> Vec<NodeId> {
        if is_planted("every-node-unlabelled") {
            return self.accepting_work().map(|row| row.id).collect();
        }
        let suitable = self.matching(requires).filter(|row| row.accepts_work() && self.is_large_enough(row, requires));
        suitable.map(|row| row.id).collect()
    }

    /// Returns whether a node that accepts work has a free slot.
    pub(in crate::ledger) fn has_free_slot(&self) -> bool {
        let mut accepting = self.rows.values().filter(|row| row.accepts_work() || row.accepts_exclusive_work());
        accepting.any(|row| row.slots() > self.used(row.id).slots)
    }

    /// Occupies what a job needs on its node, if it runs.
    pub(in crate::ledger) fn add_job(&mut self, job: &Job) {
        if let JobState::Running { node, fence, .. } = job.state
            && job.role().takes_slot()
        {
            let options = job.spec.options();
            let demand = Resources::required_by(&options.requires);
            let is_instance = job.role().starter() == Starter::Service;
            // Nobody waits for an instance on a silent node: one that goes on there may run twice.
            let on_disconnect = if is_instance { OnDisconnect::Stop } else { options.on_disconnect };
            let attempt = RunningAttempt { fence, demand, on_disconnect, is_instance };
            self.occupy(node, job.id, attempt);
            if let Some(units) = job.attempts.last().and_then(|last| last.fields.units()) {
                self.units.occupy(node, job.id, units, is_instance);
            }
        }
    }

    pub(in crate::ledger) fn remove_job(&mut self, job: &Job) {
        if let JobState::Running { node, .. } = job.state
            && job.role().takes_slot()
        {
            self.release(node, job.id);
        }
    }

    /// Fills the table of a node without a replica.
    pub(in crate::ledger) fn load_metadata(&mut self, rows: &[NodeRow]) {
        rows.iter().for_each(|row| self.insert(row.clone()));
    }

    /// Sets the resources that all nodes share.
    pub(in crate::ledger) fn set_pools(&mut self, pools: &Units) {
        self.units.pools.clone_from(pools);
    }

    /// Returns whether any node besides this one matches the requirements, whatever its state.
    pub(in crate::ledger) fn has_other_match(&self, node: NodeId, requires: &Requires) -> bool {
        self.rows().any(|row| row.id != node && is_match(row, requires))
    }

    pub(in crate::ledger) fn is_pool(&self, resource: &str) -> bool {
        self.units.pools.contains_key(resource)
    }

    /// Returns the units that a new attempt on a node gets.
    pub(in crate::ledger) fn choose_units(&self, node: NodeId, requires: &Requires) -> Option<Units> {
        self.row(node).map(|row| self.units.choose(row, requires))
    }

    /// Returns the jobs that run on a node, each with what it does if the node is cut off.
    pub(in crate::ledger) fn jobs_on(&self, node: NodeId) -> impl Iterator<Item = (JobId, OnDisconnect)> {
        self.running(node).map(|(job, attempt)| (job, attempt.on_disconnect))
    }

    /// Counts the instances of services that run on a node.
    pub(in crate::ledger) fn instances_on(&self, node: NodeId) -> usize {
        self.running(node).filter(|(_, attempt)| attempt.is_instance).count()
    }

    /// Returns whether a node runs anything that ends by itself.
    pub(in crate::ledger) fn runs_jobs(&self, node: NodeId) -> bool {
        self.running(node).any(|(_, attempt)| !attempt.is_instance)
    }
}

/// Returns whether a node matches the required node, kind, image, labels and confinement, and its limits allow the work.
pub(in crate::ledger) fn is_match(row: &NodeRow, requires: &Requires) -> bool {
    if requires.kind.as_ref().is_some_and(|kind| !row.facts.kinds.contains(kind)) {
        return false;
    }
    requires.node.is_none_or(|node| node == row.id)
        && requires.fields.excluded_nodes().is_none_or(|excluded| !excluded.contains(&row.id))
        && meets_confinement(row, requires)
        && is_within_limits(row, requires)
        && requires.fields.image().is_none_or(|image| row.allows_image(image))
        && requires
            .labels
            .iter()
            .filter(|_| !is_planted("labels-ignored"))
            .all(|(key, value)| row.label(key) == Some(value))
}

fn is_within_limits(row: &NodeRow, requires: &Requires) -> bool {
    let Some(limits) = row.limits() else { return true };

    let is_closed = requires.fields.closed_nodes().is_some_and(|closed| closed.contains(&row.id));
    let lacks_secrets = limits.is_reserved && requires.fields.unreserved().is_some();
    !is_closed && !lacks_secrets && (requires.node.is_some() || limits.allows_labels(requires.labels.keys()))
}

fn meets_confinement(row: &NodeRow, requires: &Requires) -> bool {
    let Some(confinement) = requires.fields.confinement() else { return true };

    // A handler is part of the node's process, so it has no user of its own and can read all data.
    let is_for_handler = requires.kind.is_some();
    if is_for_handler { !confinement.needs_isolation } else { row.can_confine(confinement) }
}

impl Ledger {
    pub(in crate::ledger) fn admit(&mut self, id: NodeId, name: String, key_hash: [u8; 32]) {
        self.nodes.insert(NodeRow {
            id,
            name,
            facts: NodeFacts::default(),
            set: NodeSet::default(),
            incarnation: Incarnation(0),
            node_state: NodeState::Joining,
            draining: false,
            key_hash,
            since: self.now(),
            changed: self.stamp(),
            fields: Fields::default(),
        });
        self.events.push(Event::Node(id));
    }

    pub(in crate::ledger) fn node_up(&mut self, node: NodeId, incarnation: Incarnation, facts: NodeFacts) -> Outcome {
        let Some(row) = self.nodes.row(node) else { return Outcome::Refused(Refusal::NoSuchNode) };
        let known = row.incarnation;
        if incarnation < known {
            return Outcome::Refused(Refusal::StaleIncarnation);
        }
        let is_unchanged = incarnation == known && row.node_state == NodeState::Online && row.facts == facts;
        if self.nodes.set_unheard(node, false) && is_unchanged {
            return Outcome::Done;
        }

        let (now, stamp) = (self.now(), self.stamp());
        if let Some(row) = self.nodes.change(node, stamp) {
            if row.is_reserved() && row.fields.joined_labels().is_none() {
                // The name is the one label that the cluster can verify.
                let mut labels = facts.labels.clone();
                labels.insert(NODE_LABEL.to_owned(), row.name.clone());
                row.fields.set(field::JoinedLabels(labels));
            }
            row.incarnation = incarnation;
            row.facts = facts;
            row.node_state = NodeState::Online;
            row.since = now;
        }
        if incarnation > known && !is_planted("restart-not-noticed") {
            self.lose_attempts_on(node);
        }
        if incarnation > known {
            self.end_streaks(node);
        }
        self.alert_on_node(node, false);
        self.events.push(Event::Node(node));
        Outcome::Done
    }

    pub(in crate::ledger) fn set_node_state(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        node_state: NodeState,
    ) -> Outcome {
        let Some(row) = self.nodes.row(node) else { return Outcome::Refused(Refusal::NoSuchNode) };
        if row.incarnation != incarnation {
            return Outcome::Refused(Refusal::StaleIncarnation);
        }
        let has_changed = row.node_state != node_state;
        let (now, stamp) = (self.now(), self.stamp());
        if let Some(row) = self.nodes.change(node, stamp) {
            row.node_state = node_state;
            row.since = now;
        }
        match node_state {
            NodeState::Left => self.lose_attempts_on(node),
            NodeState::Offline => {
                if has_changed {
                    self.metrics.lease_ended(now);
                    self.alert_on_node(node, true);
                }
                self.lose_attempts_of_offline_node(node);
            }
            NodeState::Online => self.alert_on_node(node, false),
            NodeState::Joining | NodeState::Suspect | NodeState::Leaving => {}
        }
        self.events.push(Event::Node(node));
        Outcome::Done
    }

    /// Keeps jobs off the other nodes until they report to a new dispatcher. They may have died while there was none.
    pub(in crate::ledger) fn await_reports(&mut self, dispatcher: NodeId) {
        if !self.entry_has(Feature::PausedAttempts) {
            return;
        }
        let others = self.nodes().filter(|row| row.id != dispatcher && row.node_state == NodeState::Online);
        for node in others.map(|row| row.id).collect::<Vec<NodeId>>() {
            self.nodes.set_unheard(node, true);
        }
    }

    /// Says why an attempt is lost that this run of a node had.
    pub(in crate::ledger) fn why_lost(&self, node: NodeId, incarnation: Incarnation) -> Reason {
        match self.nodes.row(node).filter(|_| self.entry_has(Feature::LossReasons)) {
            Some(row) if row.incarnation > incarnation => why::node_restarted(),
            Some(row) if row.node_state == NodeState::Left => why::node_shut_down(),
            _ => why::node_silent(),
        }
    }

    /// The dispatcher stops the attempts that still run there after `within_ms`.
    pub(in crate::ledger) fn drain_node(&mut self, node: NodeId, on: bool, within_ms: Option<u64>) -> Outcome {
        let (stamp, now) = (self.stamp(), self.now());
        let records_start = self.entry_has(Feature::MissingWork);
        let Some(row) = self.nodes.change(node, stamp) else { return Outcome::Refused(Refusal::NoSuchNode) };
        if on && !row.draining && records_start {
            row.fields.set(field::DrainingSince(now));
        }
        row.draining = on;
        if !on {
            row.fields.remove::<field::Deadline>();
            row.fields.remove::<field::DrainingSince>();
        }
        row.fields.extend(within_ms.map(|ms| field::Deadline(now.plus(ms))));
        if !on {
            self.end_streaks(node);
        }
        self.events.push(Event::Node(node));
        Outcome::Done
    }

    /// Changes the overrides of a node. They take precedence over its own configuration, also after a restart.
    pub(in crate::ledger) fn set_node(&mut self, change: NodeChange) -> Outcome {
        let (node, stamp) = (change.node, self.stamp());
        let Some(row) = self.nodes.change(node, stamp) else { return Outcome::Refused(Refusal::NoSuchNode) };
        row.change(change, stamp);
        self.events.push(Event::Node(node));
        Outcome::Done
    }

    /// Returns all nodes that have joined and were not removed, by id.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeRow> {
        self.nodes.rows()
    }

    /// Returns a node.
    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&NodeRow> {
        self.nodes.row(id)
    }

    /// Returns the nodes whose join tokens limit them to other queues.
    pub(in crate::ledger) fn nodes_closed_to(&self, queue: &QueueName) -> Option<field::ClosedNodes> {
        let is_closed = |row: &&NodeRow| row.limits().is_some_and(|limits| !limits.allows_queue(queue.as_str()));
        let closed: Vec<NodeId> = self.nodes().filter(is_closed).map(|row| row.id).collect();
        (!closed.is_empty()).then_some(field::ClosedNodes(closed))
    }

    /// Returns the attempts that run on a node.
    pub fn running_on(&self, node: NodeId) -> impl Iterator<Item = (JobId, Fence)> {
        self.nodes.running(node).map(|(job, attempt)| (job, attempt.fence))
    }

    /// Returns the resources in use on a node.
    #[must_use]
    pub fn in_use(&self, node: NodeId) -> Resources {
        self.nodes.used(node)
    }

    /// Returns how many units of a resource the jobs on a node have. For a pool, it counts those of all nodes.
    #[must_use]
    pub fn units_in_use(&self, node: NodeId, resource: &str) -> u32 {
        self.nodes.units.used(node, resource)
    }

    pub(in crate::ledger) fn check_nodes(&self, jobs: &[Job]) -> Option<String> {
        let mut expected = BTreeMap::new();
        for job in jobs {
            if let JobState::Running { node, fence, .. } = job.state
                && job.role().takes_slot()
            {
                expected.insert((node, job.id), fence);
            }
        }

        let nodes = self.nodes().map(|row| row.id).chain([NodeId::EXTERNAL_WORKER]);
        let running: BTreeMap<_, _> = nodes
            .flat_map(|node| self.nodes.running(node).map(move |(job, attempt)| ((node, job), attempt.fence)))
            .collect();
        if running != expected {
            return Some("the attempts in the node index differ from the running jobs".to_owned());
        }
        let wrong = self.nodes().find(|row| {
            let mut used = Resources::default();
            self.nodes.running(row.id).for_each(|(_, attempt)| used.add(attempt.demand));
            used != self.nodes.used(row.id)
        });
        wrong.map(|row| format!("the resources in use on node {} are wrong", row.name))
    }
}

#[cfg(test)]
impl Ledger {
    pub(in crate::ledger) fn admit_for_test(&mut self, id: NodeId) {
        self.admit(id, format!("n{id}"), [0; 32]);
        self.reserve_node_id(id);
        self.write_head();
    }
}
