//! Jobs of one queue with the same requirements. If no node has room for the first of them, none of the others fits,
//! either.

use super::compact_set::{Arrival, CompactSet};
use super::lane::Lane;
use super::order::{LaneId, SchedulingKey, arrival};
use relais_protocol::fields::field;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::Requires;
use relais_protocol::time::UnixMs;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the requirements that make the class of a queued job. Those of a retry include the nodes that it avoids.
pub(super) fn class_of(job: &Job) -> Cow<'_, Requires> {
    let mut class = job.requirements_of_worker();
    if let Some(nodes) = job.avoided_nodes() {
        class.to_mut().fields.set(field::FailedOn(nodes.to_vec()));
    }
    if job.needs_staying_node() {
        class.to_mut().fields.set(field::NeedsStayingNode(()));
    }
    class
}

/// The lanes, and the first job of each lane that can start one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ResourceClass {
    lanes: BTreeMap<LaneId, Box<Lane>>,
    heads: BTreeSet<SchedulingKey>,
    /// The key of this class among the heads of its queue.
    pub(super) indexed_key: Option<SchedulingKey>,
}

impl ResourceClass {
    /// Changes a lane, which exists for as long as it has jobs. `key_of` places its first job, unless its share is at a limit.
    pub(super) fn change_lane<T>(
        &mut self,
        id: LaneId,
        key_of: impl FnOnce(Arrival) -> Option<SchedulingKey>,
        change: impl FnOnce(&mut Lane) -> T,
    ) -> T {
        let lane = self.lanes.entry(id).or_default();
        let changed = change(lane);

        let key = lane.first().and_then(key_of);
        if key != lane.indexed_key {
            if let Some(old) = std::mem::replace(&mut lane.indexed_key, key) {
                self.heads.remove(&old);
            }
            self.heads.extend(key);
        }

        if lane.is_empty() {
            self.lanes.remove(&id);
        }
        changed
    }

    /// Returns its lanes, those without a share first.
    pub(super) fn lanes(&self) -> impl Iterator<Item = LaneId> {
        self.lanes.keys().copied()
    }

    /// Returns the key of the first job that can start.
    pub(super) fn first(&self) -> Option<SchedulingKey> {
        self.heads.first().copied()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lanes.is_empty()
    }

    fn sets(&self) -> impl Iterator<Item = &CompactSet> {
        self.lanes.values().flat_map(|lane| lane.groups()).map(|(_, jobs)| jobs)
    }

    /// Returns the earliest time since which a job can start.
    pub(super) fn oldest(&self) -> Option<UnixMs> {
        self.sets().filter_map(CompactSet::first).map(|(at, ..)| at).min()
    }

    pub(super) fn has_job_from_before(&self, time: UnixMs) -> bool {
        self.sets().filter_map(CompactSet::first).any(|(at, ..)| at < time)
    }

    /// Returns the number of jobs of the same share that come before `job`.
    pub(super) fn count_before(&self, job: &Job, aging_ms: u64) -> usize {
        let own_lane = LaneId::of(job);
        let own = own_lane.key(arrival(job), None, aging_ms);

        let mut count = 0;
        for (id, lane) in self.lanes.range(LaneId { offset: 0, ..own_lane }..=LaneId { offset: u8::MAX, ..own_lane }) {
            for (_, jobs) in lane.groups() {
                count += jobs.count_while(|other| id.key(other, None, aging_ms) < own);
            }
        }
        count
    }

    /// Returns the number of jobs.
    pub(super) fn len(&self) -> usize {
        self.sets().map(|jobs| jobs.count_while(|_| true)).sum()
    }

    /// Returns all jobs, without the cost of sorting them.
    pub(super) fn any_jobs(&self) -> impl Iterator<Item = JobId> {
        self.sets().flat_map(CompactSet::iter).map(|(.., id)| id)
    }

    /// Returns all jobs by concurrency key and priority. A purge goes by this order, so all versions must agree on it.
    pub(super) fn jobs(&self) -> impl Iterator<Item = JobId> {
        let mut groups: Vec<_> = self.lanes.values().flat_map(|lane| lane.groups()).collect();
        groups.sort_by_key(|(key, _)| *key);
        groups.into_iter().flat_map(|(_, jobs)| jobs.iter()).map(|(.., id)| id)
    }
}
