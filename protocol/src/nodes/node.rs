//! Nodes as stored in the ledger: what each reported at its start, and what an operator has overridden since.

use crate::cluster::history::Stamp;
use crate::feature::{Feature, rules_of};
use crate::fields::{Fields, of};
use crate::ids::{Incarnation, NodeId};
use crate::jobs::spec::Labels;
use crate::nodes::failure_streak::{FailureStreak, Verdict};
use crate::nodes::probation::{Grounds, Probation};
use crate::nodes::worker_limits::{BUILT_IN_LABEL_PREFIX, WorkerLimits};
use crate::queues::confinement::Confinement;
use crate::queues::queue_name::QueueName;
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The label that has the name of a node, unless its operator gives it another value.
pub const NODE_LABEL: &str = "node";
/// The label of a node that can't run jobs as any user. It has the possible users, separated by commas.
pub const USERS_LABEL: &str = "relais/users";
/// The label of a node that has checked that its jobs can't read its data. Only the node itself can set it.
pub const ISOLATED_LABEL: &str = "relais/isolated";

/// A node, as stored in the ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRow {
    /// Its id.
    pub id: NodeId,
    /// Its name, unique among the nodes that have not left for good.
    pub name: String,
    /// The facts that it reported at its last start.
    pub facts: NodeFacts,
    /// Overrides set by an operator. They take precedence over `facts`.
    pub set: NodeSet,
    /// The last run of its process.
    pub incarnation: Incarnation,
    /// Whether it can run jobs.
    #[serde(rename = "standing")]
    pub node_state: NodeState,
    /// Whether it is being drained: it gets no new jobs.
    pub draining: bool,
    /// SHA-256 of the public key it joined with.
    pub key_hash: [u8; 32],
    /// When its state last changed.
    pub since: UnixMs,
    /// The history and position of the last change to this row.
    pub changed: Stamp,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::NodeRow>,
}

/// The exit code of a node that was removed from its cluster. Starting it again does not help.
pub const EXIT_REMOVED: u8 = 77;

/// A node that was removed from the cluster. Its id is never used again, and every node refuses its certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedNode {
    /// Its id.
    pub id: NodeId,
    /// Its last name. Another node may have it now.
    pub name: String,
    /// SHA-256 of the public key it joined with. No node can join with it again.
    pub key_hash: [u8; 32],
    /// When it was removed, in ledger time.
    pub at: UnixMs,
    /// The history and position of the removal.
    pub changed: Stamp,
}

/// Properties of a node, reported at each start.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeFacts {
    /// Its name.
    pub name: String,
    /// The number of slots.
    pub slots: u32,
    /// Whether the number of slots was derived from its cores and memory, and not configured.
    pub slots_derived: bool,
    /// Its CPU capacity, in thousandths of a core.
    pub cpu_millis: u32,
    /// Its memory capacity, in bytes.
    pub memory_bytes: u64,
    /// Its labels.
    pub labels: Labels,
    /// The version of its software.
    pub version: String,
    /// The id of its machine. Nodes with the same id fail together.
    pub machine: String,
    /// Its process id.
    pub pid: u32,
    /// The address of its HTTP API.
    pub http: String,
    /// The address of its QUIC port.
    pub quic: String,
    /// Its journal number.
    pub journal: u32,
    /// Whether it is a witness.
    pub witness: bool,
    /// The kinds of jobs that it offers, besides those that every node offers.
    pub kinds: Vec<String>,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::NodeFacts>,
}

/// Whether a node can run jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum NodeState {
    /// Admitted, but not started yet.
    Joining,
    /// Running.
    Online,
    /// Unreachable. It keeps its running jobs and gets no new ones.
    Suspect,
    /// Dead, or unreachable for longer than the setting `reassign_after`.
    Offline,
    /// It has shut down.
    Left,
    /// It is shutting down. It finishes its running jobs and gets no new ones.
    Leaving,
}

/// Slots and labels that an operator has overridden. An override outlives restarts of the node until it is removed.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeSet {
    /// The number of slots.
    pub slots: Option<u32>,
    /// Labels by name; `None` removes the label.
    pub labels: BTreeMap<String, Option<String>>,
    /// The history and position of the last change.
    pub changed: Stamp,
}

impl NodeSet {
    /// Returns whether nothing is overridden.
    #[must_use]
    pub fn is_void(&self) -> bool {
        self.slots.is_none() && self.labels.is_empty()
    }
}

/// A change to the overrides of a node.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeChange {
    /// The node.
    pub node: NodeId,
    /// The number of slots; `Some(None)` removes the override.
    pub slots: Option<Option<u32>>,
    /// Whether to remove all label overrides before applying `labels`.
    pub labels_unset: bool,
    /// Labels to set, or with `None` to remove.
    pub labels: BTreeMap<String, Option<String>>,
}

impl NodeRow {
    /// Returns the number of slots.
    #[must_use]
    pub fn slots(&self) -> u32 {
        self.set.slots.unwrap_or(self.facts.slots)
    }

    /// Returns the value of a label.
    #[must_use]
    pub fn label(&self, key: &str) -> Option<&str> {
        match self.set.labels.get(key) {
            Some(set) => set.as_deref(),
            None => self.own_label(key),
        }
    }

    /// Returns a label before overrides. A reserved node can't attract other work by restarting with new labels.
    fn own_label(&self, key: &str) -> Option<&str> {
        let fixed = self.fields.joined_labels().filter(|_| !key.starts_with(BUILT_IN_LABEL_PREFIX));
        fixed.unwrap_or(&self.facts.labels).get(key).map(String::as_str)
    }

    /// Returns the labels that a reserved node was started with, but that have no effect.
    pub fn ignored_labels(&self) -> impl Iterator<Item = (&String, &String)> {
        let is_ignored =
            |key: &String, value: &str| !self.set.labels.contains_key(key) && self.own_label(key) != Some(value);
        self.facts.labels.iter().filter(move |(key, value)| is_ignored(key, value))
    }

    /// Returns the limits that its join token placed on it.
    #[must_use]
    pub fn limits(&self) -> Option<&WorkerLimits> {
        self.fields.worker_limits()
    }

    /// Returns whether it only runs work that asks for it by name or label.
    #[must_use]
    pub fn is_reserved(&self) -> bool {
        self.limits().is_some_and(|limits| limits.is_reserved)
    }

    /// Returns whether it may take part in work from `queue` that requires these labels.
    #[must_use]
    pub fn may_serve(&self, queue: &str, labels: &Labels) -> bool {
        let is_allowed = |limits: &WorkerLimits| limits.allows_queue(queue) && limits.allows_labels(labels.keys());
        self.has_labels(labels) && self.limits().is_none_or(is_allowed)
    }

    /// Returns whether the node has all of these labels.
    #[must_use]
    pub fn has_labels<'a>(&self, labels: impl IntoIterator<Item = (&'a String, &'a String)>) -> bool {
        labels.into_iter().all(|(key, value)| self.label(key) == Some(value))
    }

    /// Returns whether the node runs this image.
    #[must_use]
    pub fn allows_image(&self, image: &str) -> bool {
        let allows =
            |pattern: &String| pattern.strip_suffix('*').map_or(pattern == image, |start| image.starts_with(start));
        self.facts.fields.images().is_some_and(|patterns| patterns.iter().any(allows))
    }

    /// Returns whether the node has checked that its jobs can't read its data.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        // For an earlier version, this is a label like any other.
        self.facts.labels.contains_key(ISOLATED_LABEL) && Feature::Teams.is_in(rules_of(&self.facts.version))
    }

    /// Returns the users that its jobs can run as, or `None` if they can run as any.
    #[must_use]
    pub fn job_users(&self) -> Option<impl Iterator<Item = &str>> {
        self.facts.labels.get(USERS_LABEL).map(|all| all.split(','))
    }

    /// Returns whether the node can run a process under these conditions.
    #[must_use]
    pub fn can_confine(&self, confinement: &Confinement) -> bool {
        let has_user = self.job_users().is_none_or(|mut users| users.any(|user| confinement.users.allows(user)));
        has_user && (!confinement.needs_isolation || self.is_isolated())
    }

    /// Returns whether the node has joined as worker-only. It then never becomes a member of the journal.
    #[must_use]
    pub fn is_worker_only(&self) -> bool {
        self.fields.worker_only().is_some()
    }

    /// Returns whether the node is expected to go away, so that nobody misses it.
    #[must_use]
    pub fn is_ephemeral(&self) -> bool {
        self.fields.ephemeral().is_some()
    }

    /// Returns whether the node has yet to report to the current dispatcher.
    #[must_use]
    pub fn is_unheard(&self) -> bool {
        self.fields.unheard().is_some()
    }

    /// Returns whether the node gets new jobs.
    #[must_use]
    pub fn accepts_work(&self) -> bool {
        self.node_state == NodeState::Online && self.is_able_to_work()
    }

    /// Returns whether the node is stopping, but still accepts the jobs that no other node can run.
    #[must_use]
    pub fn accepts_exclusive_work(&self) -> bool {
        self.node_state == NodeState::Leaving
            && self.facts.fields.starts_exclusive_work().is_some()
            && self.is_able_to_work()
    }

    /// Returns whether the node has stopped reporting without saying goodbye.
    #[must_use]
    pub fn is_unreachable(&self) -> bool {
        matches!(self.node_state, NodeState::Suspect | NodeState::Offline)
    }

    fn is_able_to_work(&self) -> bool {
        !self.draining && !self.facts.witness && self.facts.fields.unhealthy().is_none()
    }

    /// Returns why the node judges itself unfit. Facts that 0.7.0 stored contain only the failure of the health command.
    #[must_use]
    pub fn why_unfit(&self) -> Option<&String> {
        let fields = &self.facts.fields;
        fields.unfit().map(|unfit| &unfit.reason).or(fields.unhealthy())
    }

    /// Returns whether the node is unfit in a way that ends its instances of services.
    #[must_use]
    pub fn stops_services(&self) -> bool {
        let fields = &self.facts.fields;
        fields.unfit().map_or(fields.unhealthy().is_some(), |unfit| unfit.stops_services)
    }

    /// Returns the queues whose last attempts have failed on this node.
    pub fn failure_streaks(&self) -> impl Iterator<Item = (&QueueName, &FailureStreak)> {
        self.fields.failure_streaks().into_iter().flatten()
    }

    /// Returns the streak of one queue.
    #[must_use]
    pub fn failure_streak(&self, queue: &QueueName) -> Option<&FailureStreak> {
        self.fields.failure_streaks()?.get(queue)
    }

    /// Returns its latest probation for a queue, which may have expired.
    #[must_use]
    pub fn probation(&self, queue: &QueueName) -> Option<Probation> {
        self.fields.probations()?.get(queue).copied()
    }

    /// Returns what justifies delaying the jobs of a queue because of this node's streak.
    #[must_use]
    pub fn grounds_against(&self, queue: &QueueName) -> Grounds {
        match self.failure_streak(queue) {
            Some(streak) if streak.verdict == Verdict::Suspended => Grounds::Evidence,
            Some(_) => self.probation(queue).map_or(Grounds::Expired, |probation| probation.grounds),
            None => Grounds::Expired,
        }
    }

    /// Returns the queues for which the node is suspended.
    pub fn suspensions(&self) -> impl Iterator<Item = (&QueueName, &FailureStreak)> {
        self.failure_streaks().filter(|(_, streak)| streak.verdict == Verdict::Suspended)
    }

    /// Returns all labels.
    #[must_use]
    pub fn labels(&self) -> Labels {
        let joined = self.fields.joined_labels().into_iter().flat_map(Labels::keys);
        let keys = self.facts.labels.keys().chain(joined).chain(self.set.labels.keys());
        keys.filter_map(|key| Some((key.clone(), self.label(key)?.to_owned()))).collect()
    }

    /// Applies `change`.
    pub fn change(&mut self, change: NodeChange, stamp: Stamp) {
        if let Some(slots) = change.slots {
            self.set.slots = slots;
        }
        if change.labels_unset {
            self.set.labels.clear();
        }
        for (key, value) in change.labels {
            if value.is_none() && self.own_label(&key).is_none() {
                self.set.labels.remove(&key);
            } else {
                self.set.labels.insert(key, value);
            }
        }
        self.set.changed = stamp;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{Generation, Index};

    fn row() -> NodeRow {
        let labels = [("zone", "eu"), ("gpu", "no")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        NodeRow {
            id: NodeId(1),
            name: "n1".into(),
            facts: NodeFacts { slots: 2, labels: labels.into(), ..NodeFacts::default() },
            set: NodeSet::default(),
            incarnation: Incarnation(1),
            node_state: NodeState::Online,
            draining: false,
            key_hash: [0; 32],
            since: UnixMs(0),
            changed: Stamp::default(),
            fields: Fields::default(),
        }
    }

    #[test]
    fn overrides_take_precedence_over_start_options() {
        let stamp = (Generation(0), Index(7));
        let mut row = row();
        let labels = [("zone", None), ("gpu", Some("yes")), ("disk", Some("ssd")), ("none", None)];
        let labels = labels.map(|(key, value)| (key.to_owned(), value.map(str::to_owned)));
        row.change(NodeChange { slots: Some(Some(5)), labels: labels.into(), ..NodeChange::default() }, stamp);
        assert_eq!((row.slots(), row.label("zone"), row.label("gpu")), (5, None, Some("yes")));
        let shown: Vec<(String, String)> = row.labels().into_iter().collect();
        assert_eq!(shown, [("disk".to_owned(), "ssd".to_owned()), ("gpu".to_owned(), "yes".to_owned())]);
        assert_eq!((row.set.labels.len(), row.set.changed), (3, stamp), "removing an unknown label stores nothing");
        row.facts.slots = 9;
        assert_eq!(row.slots(), 5, "the override outlives a restart");
        row.change(NodeChange { slots: Some(None), labels_unset: true, ..NodeChange::default() }, stamp);
        assert_eq!((row.slots(), row.label("zone"), row.label("disk")), (9, Some("eu"), None));
        assert!(row.set.is_void());
    }
}
