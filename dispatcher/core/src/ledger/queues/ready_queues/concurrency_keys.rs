//! The number of running jobs for each concurrency key, and the concurrency groups that wait for the key.

use super::order::LaneId;
use relais_protocol::jobs::spec::{Concurrency, QueueName, Requires};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Identifies a concurrency group together with its key: the queue, the requirements and the lane.
pub(super) type GroupKey = (QueueName, Arc<Requires>, LaneId);
/// A group that must be parked, or may start jobs again.
type ParkedGroup = (GroupKey, Concurrency);

/// The usage of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct KeyUsage {
    running: u32,
    /// The waiting groups by limit. If the number of running jobs changes by one, only the groups with one limit are
    /// affected.
    groups: BTreeMap<u32, BTreeSet<GroupKey>>,
}

/// All keys that are in use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ConcurrencyKeys(BTreeMap<String, KeyUsage>);

impl ConcurrencyKeys {
    pub(super) fn running(&self, key: &str) -> u32 {
        self.0.get(key).map_or(0, |usage| usage.running)
    }

    pub(super) fn is_at_limit(&self, key: &Concurrency) -> bool {
        self.running(&key.key) >= key.limit
    }

    pub(super) fn add_group(&mut self, key: &Concurrency, group: GroupKey) {
        let usage = self.0.entry(key.key.clone()).or_default();
        usage.groups.entry(key.limit).or_default().insert(group);
    }

    pub(super) fn remove_group(&mut self, key: &Concurrency, group: GroupKey) {
        let Some(usage) = self.0.get_mut(&key.key) else { return };
        if let Some(groups) = usage.groups.get_mut(&key.limit) {
            groups.remove(&group);
            if groups.is_empty() {
                usage.groups.remove(&key.limit);
            }
        }
        self.remove_unused(&key.key);
    }

    /// Counts a running job. Returns the groups that have now reached their limit.
    pub(super) fn job_started(&mut self, key: &Concurrency) -> Vec<ParkedGroup> {
        let usage = self.0.entry(key.key.clone()).or_default();
        usage.running += 1;
        usage.groups_with_limit(usage.running, &key.key)
    }

    /// Stops counting a running job. Returns the groups that are now below their limit.
    pub(super) fn job_stopped(&mut self, key: &Concurrency) -> Vec<ParkedGroup> {
        let Some(usage) = self.0.get_mut(&key.key) else { return Vec::new() };
        let before = usage.running;
        usage.running = before.saturating_sub(1);
        let groups = usage.groups_with_limit(before, &key.key);
        self.remove_unused(&key.key);
        groups
    }

    fn remove_unused(&mut self, key: &str) {
        if self.0.get(key).is_some_and(|usage| usage.running == 0 && usage.groups.is_empty()) {
            self.0.remove(key);
        }
    }

    pub(super) fn reset_running(&mut self) {
        self.0.values_mut().for_each(|usage| usage.running = 0);
    }
}

impl KeyUsage {
    fn groups_with_limit(&self, limit: u32, key: &str) -> Vec<ParkedGroup> {
        let parked_group = |group: &GroupKey| (group.clone(), Concurrency { key: key.to_owned(), limit });
        self.groups.get(&limit).into_iter().flatten().map(parked_group).collect()
    }
}
