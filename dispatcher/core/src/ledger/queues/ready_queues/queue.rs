//! One queue: its configuration, its waiting jobs, and whether it can start them.

use super::lane::Lane;
use super::order::{LaneId, SchedulingKey, ShareId, share_of};
use super::resource_class::{ResourceClass, class_of};
use super::share::Share;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::{Concurrency, Requires};
use relais_protocol::jobs::state::StateName;
use relais_protocol::queues::queue::{QueueConfig, QueueRow, QueueUsage, ShareLimits};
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
    /// The jobs without a share have an entry only for their turns, and only while they compete with shares.
    pub(super) shares: BTreeMap<ShareId, Box<Share>>,
    /// The number of shares with queued jobs.
    pub(in crate::ledger::queues) waiting_shares: usize,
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
        !self.is_stored() && self.flow == QueueUsage::default() && !self.has_paused_share()
    }

    pub(super) fn has_paused_share(&self) -> bool {
        self.shares.values().any(|share| share.usage.paused_until().is_some())
    }

    pub(in crate::ledger::queues) fn share_limits(&self) -> ShareLimits {
        self.config().fields.per_share().copied().unwrap_or_default()
    }

    pub(in crate::ledger::queues) fn share(&self, name: &str) -> Option<&Share> {
        self.shares.get(&ShareId::named(name)).map(Box::as_ref)
    }

    /// Returns the shares that have queued or running jobs.
    pub(in crate::ledger::queues) fn active_shares(&self) -> impl Iterator<Item = &Share> {
        self.shares.values().map(Box::as_ref).filter(|share| share.queued > 0 || share.running > 0)
    }

    pub(super) fn share_mut(&mut self, name: &str) -> &mut Share {
        let new = || Box::new(Share { name: name.to_owned(), ..Share::default() });
        self.shares.entry(ShareId::named(name)).or_insert_with(new)
    }

    fn known_class_of(&self, job: &Job) -> Option<Arc<Requires>> {
        self.classes.get_key_value(&*class_of(job)).map(|(class, _)| class.clone())
    }

    /// Adds a queued job. Returns its resource class if this created a concurrency group with a key.
    pub(super) fn enqueue(&mut self, job: &Job, is_at_limit: bool, aging_ms: u64) -> Option<Arc<Requires>> {
        let class = self.known_class_of(job).unwrap_or_else(|| {
            let class = Arc::new(class_of(job).into_owned());
            self.classes.insert(class.clone(), ResourceClass::default());
            class
        });

        let lane = LaneId::of(job);
        if lane.share != ShareId::NONE {
            let share = self.share_mut(share_of(job));
            share.note_lane(class.clone(), lane.offset, true);
            share.queued += 1;
            self.waiting_shares += usize::from(share.queued == 1);
        }

        let is_new_group = self.change_lane(&class, lane, aging_ms, |lane| lane.insert(job, is_at_limit))?;
        is_new_group.then_some(class)
    }

    /// Removes a queued job. Returns its resource class if this emptied a concurrency group with a key.
    pub(super) fn dequeue(&mut self, job: &Job, aging_ms: u64) -> Option<Arc<Requires>> {
        let class = self.known_class_of(job)?;
        let lane = LaneId::of(job);
        let (is_group_emptied, is_lane_emptied) =
            self.change_lane(&class, lane, aging_ms, |lane| (lane.remove(job), lane.is_empty()))?;

        if lane.share != ShareId::NONE {
            let share = self.share_mut(share_of(job));
            share.note_lane(class.clone(), lane.offset, !is_lane_emptied);
            let was_last = share.queued == 1;
            share.queued = share.queued.saturating_sub(1);
            self.waiting_shares -= usize::from(was_last);
        }
        is_group_emptied.then_some(class)
    }

    /// Parks a concurrency group, or makes it available again.
    pub(super) fn park(&mut self, class: &Arc<Requires>, lane: LaneId, key: &Concurrency, parked: bool, aging_ms: u64) {
        self.change_lane(class, lane, aging_ms, |lane| lane.park(key, parked));
    }

    /// Changes a lane, and moves it and its resource class to their new places. A class without jobs is removed.
    fn change_lane<T>(
        &mut self,
        requires: &Arc<Requires>,
        id: LaneId,
        aging_ms: u64,
        change: impl FnOnce(&mut Lane) -> T,
    ) -> Option<T> {
        let share = self.shares.get(&id.share);
        let can_start = share.is_none_or(|share| share.can_start(self.share_limits()));
        let turn = share.and_then(|share| share.usage.turn(id.offset));

        let class = self.classes.get_mut(requires)?;
        let changed = class.change_lane(id, |first| can_start.then(|| id.key(first, turn, aging_ms)), change);

        let first = class.first();
        if first != class.indexed_key {
            if let Some(old) = std::mem::replace(&mut class.indexed_key, first) {
                self.heads.remove(&old);
            }
            self.heads.extend(first.map(|first| (first, requires.clone())));
        }

        if class.is_empty() {
            self.classes.remove(requires);
        }
        Some(changed)
    }

    /// Moves the lanes of a share after its turn, or after it has reached or left a limit.
    pub(super) fn sort_share(&mut self, share: ShareId, aging_ms: u64) {
        if share == ShareId::NONE {
            return self.sort_lanes_while(|lane| lane.share == share, aging_ms);
        }

        let lanes = self.shares.get(&share).map(|share| share.lanes.clone()).unwrap_or_default();
        for (class, offset) in lanes {
            self.change_lane(&class, LaneId { share, offset }, aging_ms, |_| ());
        }
    }

    /// Sorts all jobs again after a change of the priority aging, or of the limits for shares.
    pub(super) fn rebuild_heads(&mut self, aging_ms: u64) {
        self.sort_lanes_while(|_| true, aging_ms);
    }

    fn sort_lanes_while(&mut self, is_wanted: impl Fn(&LaneId) -> bool, aging_ms: u64) {
        let mut lanes = Vec::new();
        for (requires, class) in &self.classes {
            lanes.extend(class.lanes().take_while(&is_wanted).map(|lane| (requires.clone(), lane)));
        }
        for (class, lane) in lanes {
            self.change_lane(&class, lane, aging_ms, |_| ());
        }
    }

    /// Returns the next resource class after the key `after`: the key of its first job, and its requirements.
    pub(super) fn next_class(&self, after: Option<SchedulingKey>) -> Option<(SchedulingKey, Arc<Requires>)> {
        let from = after.map_or(Unbounded, Excluded);
        let (key, requires) = self.heads.range((from, Unbounded)).next()?;
        Some((*key, requires.clone()))
    }

    /// Returns the number of different requirements among the queued jobs.
    pub(super) fn class_count(&self) -> usize {
        self.classes.len()
    }

    /// Returns the jobs of all matching resource classes that can start one.
    pub(super) fn jobs_matching(&self, matches: &impl Fn(&Requires) -> bool) -> impl Iterator<Item = JobId> {
        let classes = self.heads.values().filter(move |requires| matches(requires));
        classes.filter_map(|requires| self.classes.get(requires)).flat_map(ResourceClass::any_jobs)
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

    /// Returns whether a job other than a retry could have started before `time`.
    pub(super) fn has_new_job_from_before(&self, time: UnixMs) -> bool {
        let mut new_jobs = self.classes.iter().filter(|(requires, _)| requires.fields.failed_on().is_none());
        new_jobs.any(|(_, class)| class.has_job_from_before(time))
    }

    /// Returns the number of queued jobs of the same share that come before `job`.
    pub(super) fn count_before(&self, job: &Job, aging_ms: u64) -> usize {
        self.classes.values().map(|class| class.count_before(job, aging_ms)).sum()
    }
}
