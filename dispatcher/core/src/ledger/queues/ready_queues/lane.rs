//! A *lane* has the jobs of one resource class, one share and one priority, in the order of their arrival.
//!
//! Jobs whose concurrency key is at its limit are *parked*: they are not among the heads. So ten thousand keys at their limits
//! don't slow down placement.

use super::compact_set::{Arrival, CompactSet};
use super::order::{SchedulingKey, arrival};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::Concurrency;
use std::collections::{BTreeMap, BTreeSet};

/// The jobs with the same concurrency key and limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ConcurrencyGroup {
    jobs: CompactSet,
    is_parked: bool,
}

impl ConcurrencyGroup {
    fn head(&self) -> Option<Arrival> {
        if self.is_parked { None } else { self.jobs.first() }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Lane {
    unkeyed: CompactSet,
    keyed: BTreeMap<Concurrency, ConcurrencyGroup>,
    /// The first job of each group that is not parked.
    keyed_heads: BTreeSet<Arrival>,
    /// The key of this lane among the heads of its resource class.
    pub(super) indexed_key: Option<SchedulingKey>,
}

impl Lane {
    /// Adds a job. Returns whether this created a group with a key.
    pub(super) fn insert(&mut self, job: &Job, is_at_limit: bool) -> bool {
        let Some(key) = &job.spec.options().concurrency else {
            self.unkeyed.insert(arrival(job));
            return false;
        };

        let is_new = !self.keyed.contains_key(key);
        if is_new {
            self.keyed.insert(key.clone(), ConcurrencyGroup { is_parked: is_at_limit, ..ConcurrencyGroup::default() });
        }
        self.change_group(key, |group| group.jobs.insert(arrival(job)));
        is_new
    }

    /// Removes a job. Returns whether this emptied a group with a key.
    pub(super) fn remove(&mut self, job: &Job) -> bool {
        let Some(key) = &job.spec.options().concurrency else {
            self.unkeyed.remove(arrival(job));
            return false;
        };

        self.change_group(key, |group| group.jobs.remove(arrival(job)));
        let is_emptied = self.keyed.get(key).is_some_and(|group| group.jobs.is_empty());
        if is_emptied {
            self.keyed.remove(key);
        }
        is_emptied
    }

    /// Parks the group of a key, or makes it available again.
    pub(super) fn park(&mut self, key: &Concurrency, is_parked: bool) {
        self.change_group(key, |group| group.is_parked = is_parked);
    }

    fn change_group(&mut self, key: &Concurrency, change: impl FnOnce(&mut ConcurrencyGroup)) {
        let Some(group) = self.keyed.get_mut(key) else { return };
        if let Some(head) = group.head() {
            self.keyed_heads.remove(&head);
        }
        change(group);
        self.keyed_heads.extend(group.head());
    }

    /// Returns the first job that is not parked.
    pub(super) fn first(&self) -> Option<Arrival> {
        self.unkeyed.first().into_iter().chain(self.keyed_heads.first().copied()).min()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unkeyed.is_empty() && self.keyed.is_empty()
    }

    /// Returns its jobs by their concurrency keys.
    pub(super) fn groups(&self) -> impl Iterator<Item = (Option<&Concurrency>, &CompactSet)> {
        let keyed = self.keyed.iter().map(|(key, group)| (Some(key), &group.jobs));
        std::iter::once((None, &self.unkeyed)).chain(keyed)
    }
}
