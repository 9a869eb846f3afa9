//! Jobs of one queue with the same requirements. If no node has room for the first of them, none of the others fits,
//! either.
//!
//! Concurrency groups whose key is at its limit are *parked*: they are not among the heads. So ten thousand tenants at
//! their limits don't slow down placement.

use super::concurrency_group::{ConcurrencyGroup, SchedulingKey};
use relais_protocol::ids::JobId;
use relais_protocol::job::Job;
use relais_protocol::spec::Concurrency;
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The concurrency groups, and the first job of each group that is not parked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ResourceClass {
    unkeyed: ConcurrencyGroup,
    keyed: BTreeMap<Arc<Concurrency>, ConcurrencyGroup>,
    heads: BTreeSet<SchedulingKey>,
    /// The key of this class among the heads of its queue.
    pub(super) indexed_key: Option<SchedulingKey>,
}

impl ResourceClass {
    /// Adds a job. Returns whether this created a group with a key.
    pub(super) fn insert(&mut self, job: &Job, is_at_limit: bool) -> bool {
        let Some(key) = &job.spec.options().concurrency else {
            self.unkeyed.insert(job);
            return false;
        };
        if let Some(group) = self.keyed.get_mut(key) {
            group.insert(job);
            return false;
        }
        let mut group = ConcurrencyGroup::new(is_at_limit);
        group.insert(job);
        self.keyed.insert(Arc::new(key.clone()), group);
        true
    }

    /// Removes a job. Returns whether this emptied a group with a key.
    pub(super) fn remove(&mut self, job: &Job, aging_ms: u64) -> bool {
        let key = job.spec.options().concurrency.as_ref();
        let Some(group) = self.group_mut(key) else { return false };
        group.remove(job);
        let is_group_empty = group.is_empty();
        self.update_head(key, aging_ms);
        is_group_empty && key.is_some_and(|key| self.keyed.remove(key).is_some())
    }

    fn group_mut(&mut self, key: Option<&Concurrency>) -> Option<&mut ConcurrencyGroup> {
        match key {
            None => Some(&mut self.unkeyed),
            Some(key) => self.keyed.get_mut(key),
        }
    }

    /// Parks the group of a key, or makes it available again.
    pub(super) fn park(&mut self, key: &Concurrency, parked: bool, aging_ms: u64) {
        if let Some(group) = self.keyed.get_mut(key) {
            group.parked = parked;
        }
        self.update_head(Some(key), aging_ms);
    }

    /// Updates the position of a group among the heads.
    pub(super) fn update_head(&mut self, key: Option<&Concurrency>, aging_ms: u64) {
        let group = match key {
            None => Some(&mut self.unkeyed),
            Some(key) => self.keyed.get_mut(key),
        };
        let Some(group) = group else { return };
        let first = if group.parked { None } else { group.first(aging_ms) };
        if first == group.indexed_key {
            return;
        }
        if let Some(indexed_key) = std::mem::replace(&mut group.indexed_key, first) {
            self.heads.remove(&indexed_key);
        }
        self.heads.extend(first);
    }

    /// Rebuilds the heads after a change of the priority aging.
    pub(super) fn rebuild_heads(&mut self, aging_ms: u64) {
        self.heads.clear();
        for group in std::iter::once(&mut self.unkeyed).chain(self.keyed.values_mut()) {
            group.indexed_key = if group.parked { None } else { group.first(aging_ms) };
            self.heads.extend(group.indexed_key);
        }
    }

    /// Returns the key of the first job that can start.
    pub(super) fn first(&self) -> Option<SchedulingKey> {
        self.heads.first().copied()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unkeyed.is_empty() && self.keyed.is_empty()
    }

    fn groups(&self) -> impl Iterator<Item = &ConcurrencyGroup> {
        std::iter::once(&self.unkeyed).chain(self.keyed.values())
    }

    /// Returns the earliest time since which a job can start.
    pub(super) fn oldest(&self) -> Option<UnixMs> {
        self.groups().filter_map(ConcurrencyGroup::oldest).min()
    }

    /// Returns the number of jobs that come before `job`.
    pub(super) fn count_before(&self, job: &Job, aging_ms: u64) -> usize {
        self.groups().map(|group| group.count_before(job, aging_ms)).sum()
    }

    /// Returns the number of jobs.
    pub(super) fn len(&self) -> usize {
        self.groups().map(ConcurrencyGroup::len).sum()
    }

    /// Returns all jobs.
    pub(super) fn jobs(&self) -> impl Iterator<Item = JobId> {
        self.groups().flat_map(ConcurrencyGroup::jobs)
    }
}
