//! One queue: its configuration, its waiting jobs, and whether it can start them.

use super::concurrency_group::SchedulingKey;
use super::resource_class::ResourceClass;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::job::Job;
use relais_protocol::queue::{QueueConfig, QueueRow, QueueUsage};
use relais_protocol::spec::{Concurrency, Requires};
use relais_protocol::state::StateName;
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::{Arc, LazyLock};

/// The number of jobs by state, in the order of [`StateName::ALL`].
pub(in crate::ledger::queues) type Counts = [u64; StateName::ALL.len()];

static DEFAULT_CONFIG: LazyLock<QueueConfig> = LazyLock::new(QueueConfig::default);

/// A queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::ledger::queues) struct Queue {
    /// The configuration, if it was ever changed.
    pub(in crate::ledger::queues) row: Option<Box<QueueRow>>,
    pub(in crate::ledger::queues) flow: QueueUsage,
    pub(in crate::ledger::queues) counts: Counts,
    /// The part of them that counts as work.
    pub(in crate::ledger::queues) work_counts: Counts,
    /// The number of running jobs.
    pub(in crate::ledger::queues) running: u32,
    /// The queue has used up its rate until this time.
    pub(in crate::ledger::queues) throttled_until: Option<UnixMs>,
    classes: BTreeMap<Arc<Requires>, ResourceClass>,
    heads: BTreeMap<SchedulingKey, Arc<Requires>>,
    /// Jobs that wait for a time or for other jobs.
    delayed: BTreeSet<JobId>,
    /// The pass of this queue among the ready queues.
    pub(super) ready_pass: Option<u64>,
    /// Whether no job of the queue fits on a node in the current placement.
    pub(super) is_skipped: bool,
}

impl Queue {
    pub(in crate::ledger::queues) fn config(&self) -> &QueueConfig {
        self.row.as_ref().map_or(&DEFAULT_CONFIG, |row| &row.config)
    }

    pub(in crate::ledger::queues) fn is_paused(&self) -> bool {
        self.row.as_ref().is_some_and(|row| row.paused)
    }

    pub(in crate::ledger::queues) fn is_at_limit(&self) -> bool {
        self.config().concurrency.is_some_and(|limit| self.running >= limit)
    }

    /// Returns whether the queue may start jobs and has one whose concurrency key is below its limit.
    pub(super) fn can_start(&self) -> bool {
        !self.heads.is_empty() && !self.is_paused() && !self.is_at_limit() && self.throttled_until.is_none()
    }

    /// Returns whether the queue has jobs or a configuration.
    pub(in crate::ledger::queues) fn is_known(&self) -> bool {
        self.row.as_ref().is_some_and(|row| !row.config.is_deleted()) || self.counts != Counts::default()
    }

    /// Returns whether the queue has jobs or a row, which a deleted queue has, too.
    pub(super) fn is_stored(&self) -> bool {
        self.row.is_some() || self.counts != Counts::default()
    }

    /// Returns whether all data about the queue can be dropped.
    pub(super) fn is_unused(&self) -> bool {
        !self.is_stored() && self.flow == QueueUsage::default()
    }

    /// Adds a queued job. Returns its resource class if this created a concurrency group with a key.
    pub(super) fn enqueue(&mut self, job: &Job, is_at_limit: bool, aging_ms: u64) -> Option<Arc<Requires>> {
        let options = job.spec.options();
        let known = self.classes.contains_key(&options.requires);
        if !known {
            self.classes.insert(Arc::new(options.requires.clone()), ResourceClass::default());
        }
        let is_new = self.classes.get_mut(&options.requires)?.insert(job, is_at_limit);
        self.update_head(&options.requires, options.concurrency.as_ref(), aging_ms);
        if is_new { self.classes.get_key_value(&options.requires).map(|(class, _)| class.clone()) } else { None }
    }

    /// Removes a queued job. Returns its resource class if this emptied a concurrency group with a key.
    pub(super) fn dequeue(&mut self, job: &Job, aging_ms: u64) -> Option<Arc<Requires>> {
        let requires = &job.spec.options().requires;
        let is_over = self.classes.get_mut(requires)?.remove(job, aging_ms);
        self.update_class_head(requires);
        let name = if is_over { self.classes.get_key_value(requires).map(|(class, _)| class.clone()) } else { None };
        if self.classes.get(requires).is_some_and(ResourceClass::is_empty) {
            self.classes.remove(requires);
        }
        name
    }

    /// Parks a concurrency group, or makes it available again.
    pub(super) fn park(&mut self, requires: &Requires, key: &Concurrency, parked: bool, aging_ms: u64) {
        if let Some(class) = self.classes.get_mut(requires) {
            class.park(key, parked, aging_ms);
        }
        self.update_class_head(requires);
    }

    fn update_head(&mut self, requires: &Requires, key: Option<&Concurrency>, aging_ms: u64) {
        if let Some(class) = self.classes.get_mut(requires) {
            class.update_head(key, aging_ms);
        }
        self.update_class_head(requires);
    }

    /// Updates the position of a resource class among the heads.
    fn update_class_head(&mut self, requires: &Requires) {
        let Some(class) = self.classes.get_mut(requires) else { return };
        let first = class.first();
        if first == class.indexed_key {
            return;
        }
        let indexed_key = std::mem::replace(&mut class.indexed_key, first);
        let known = indexed_key.and_then(|indexed_key| self.heads.remove(&indexed_key));
        let Some(first) = first else { return };
        let name = known.or_else(|| self.classes.get_key_value(requires).map(|(name, _)| name.clone()));
        self.heads.extend(name.map(|name| (first, name)));
    }

    /// Sorts all jobs again after a change of the priority aging.
    pub(super) fn rebuild_heads(&mut self, aging_ms: u64) {
        self.heads.clear();
        for (name, class) in &mut self.classes {
            class.rebuild_heads(aging_ms);
            class.indexed_key = class.first();
            self.heads.extend(class.indexed_key.map(|first| (first, name.clone())));
        }
    }

    /// Returns the next resource class after the key `after`: the key of its first job, and its requirements.
    pub(super) fn next_class(&self, after: Option<SchedulingKey>) -> Option<(SchedulingKey, Arc<Requires>)> {
        let from = after.map_or(Unbounded, Excluded);
        let (key, requires) = self.heads.range((from, Unbounded)).next()?;
        Some((*key, requires.clone()))
    }

    /// Returns whether a queued job has these requirements.
    pub(super) fn has_class(&self, requires: &Requires) -> bool {
        self.classes.contains_key(requires)
    }

    /// Returns the jobs of all matching resource classes that can start one.
    pub(super) fn jobs_matching(&self, matches: &impl Fn(&Requires) -> bool) -> impl Iterator<Item = JobId> {
        let classes = self.heads.values().filter(move |requires| matches(requires));
        classes.filter_map(|requires| self.classes.get(requires)).flat_map(ResourceClass::jobs)
    }

    /// Returns the number of queued jobs in each matching resource class, with the requirements of the class.
    pub(in crate::ledger::queues) fn classes_matching(
        &self,
        matches: impl Fn(&Requires) -> bool,
    ) -> impl Iterator<Item = (&Requires, usize)> {
        let classes = self.classes.iter().filter(move |(requires, _)| matches(requires));
        classes.map(|(requires, class)| (&**requires, class.len()))
    }

    /// Returns the queued jobs that may only run on `node`.
    pub(in crate::ledger::queues) fn jobs_bound_to(&self, node: NodeId) -> impl Iterator<Item = JobId> {
        let classes = self.classes.iter().filter(move |(requires, _)| requires.node == Some(node));
        classes.flat_map(|(_, class)| class.jobs())
    }

    pub(super) fn add_delayed(&mut self, job: JobId) {
        self.delayed.insert(job);
    }

    pub(super) fn remove_delayed(&mut self, job: JobId) {
        self.delayed.remove(&job);
    }

    /// Returns all queued jobs.
    pub(in crate::ledger::queues) fn ready(&self) -> impl Iterator<Item = JobId> {
        self.classes.values().flat_map(ResourceClass::jobs)
    }

    /// Returns all jobs that have not started, including those that wait for a time or for other jobs.
    pub(in crate::ledger::queues) fn waiting(&self) -> impl Iterator<Item = JobId> {
        self.ready().chain(self.delayed.iter().copied())
    }

    /// Returns the earliest time since which a queued job can start.
    pub(in crate::ledger::queues) fn oldest(&self) -> Option<UnixMs> {
        self.classes.values().filter_map(ResourceClass::oldest).min()
    }

    /// Returns the number of queued jobs that come before `job`.
    pub(super) fn count_before(&self, job: &Job, aging_ms: u64) -> usize {
        self.classes.values().map(|class| class.count_before(job, aging_ms)).sum()
    }
}
