//! The index of blocked jobs and their parents.
//!
//! Jobs with the same parents and conditions wait at one *barrier*. The end of a parent updates its barriers, so its cost
//! does not depend on how many jobs wait at them.

use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::{Condition, Dependency};
use relais_protocol::jobs::state::StateName;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The conditions that the final state of a parent must meet. A child can have more than one for the same parent.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Conditions {
    succeeded: bool,
    failed: bool,
}

impl Conditions {
    fn are_broken_by(self, state: Option<StateName>) -> bool {
        state.filter(|state| state.is_terminal()).is_some_and(|state| {
            self.succeeded && !Condition::Succeeded.is_met_by(state)
                || self.failed && !Condition::Failed.is_met_by(state)
        })
    }
}

/// Returns the parents of a job in the order of their ids, each once.
pub(super) fn parents_of(job: &Job) -> Vec<(JobId, Conditions)> {
    let parent = |dependency: &Dependency| {
        let (succeeded, failed) = (dependency.on == Condition::Succeeded, dependency.on == Condition::Failed);
        (dependency.job, Conditions { succeeded, failed })
    };
    let mut parents: Vec<_> = job.spec.options().depends_on.iter().map(parent).collect();
    parents.sort_unstable();
    parents.dedup_by(|(id, conditions), (kept_id, kept)| {
        if id == kept_id {
            kept.succeeded |= conditions.succeeded;
            kept.failed |= conditions.failed;
        }
        id == kept_id
    });
    parents
}

fn has_ended(state: Option<StateName>) -> bool {
    state.is_some_and(StateName::is_terminal)
}

/// The parents of a blocked job, counted by their states.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::ledger::groups) struct ParentCounts {
    /// Those that have not ended. The missing ones are among them.
    pub unfinished: isize,
    /// Those that ended in a state that does not meet the conditions.
    pub unmet: isize,
    /// Those without a row.
    pub missing: isize,
}

impl ParentCounts {
    /// Counts the parents of a job. `state_of` returns the state of a parent.
    pub(in crate::ledger::groups) fn of(job: &Job, state_of: impl Fn(JobId) -> Option<StateName>) -> Self {
        let mut counts = Self::default();
        parents_of(job).into_iter().for_each(|(id, conditions)| counts.add(1, state_of(id), conditions));
        counts
    }

    fn add(&mut self, number: isize, state: Option<StateName>, conditions: Conditions) {
        self.unfinished += number * isize::from(!has_ended(state));
        self.unmet += number * isize::from(conditions.are_broken_by(state));
        self.missing += number * isize::from(state.is_none());
    }
}

/// The number of a barrier. It differs between replicas, so no decision may depend on it.
type BarrierId = u64;
type Parents = Arc<[(JobId, Conditions)]>;

struct Barrier {
    parents: Parents,
    counts: ParentCounts,
}

fn edges_of(parent: JobId) -> RangeInclusive<(JobId, BarrierId)> {
    (parent, 0)..=(parent, BarrierId::MAX)
}

fn children_at(children: &BTreeSet<(BarrierId, JobId)>, barrier: BarrierId) -> impl Iterator<Item = JobId> {
    children.range((barrier, JobId(0))..=(barrier, JobId(u128::MAX))).map(|(_, child)| *child)
}

/// The blocked jobs and their parents.
#[derive(Default)]
pub(in crate::ledger::groups) struct Dependencies {
    /// The state of each parent; `None` while there is no row for it.
    states: BTreeMap<JobId, Option<StateName>>,
    /// Parents whose state was read during this entry. Some may have no children.
    cached: Vec<JobId>,
    barriers: BTreeMap<BarrierId, Barrier>,
    barrier_by_parents: BTreeMap<Parents, BarrierId>,
    barrier_by_child: BTreeMap<JobId, BarrierId>,
    /// The barriers that wait for each parent.
    edges: BTreeMap<(JobId, BarrierId), Conditions>,
    /// The jobs that wait at each barrier.
    children: BTreeSet<(BarrierId, JobId)>,
    /// Jobs that need not wait any longer: they can start, or will never be able to.
    pub(super) ready: BTreeSet<JobId>,
    /// Such jobs for the next entry that uses later rules. An entry that uses the first rules moves only the children
    /// of jobs that end in it.
    next_ready: BTreeSet<JobId>,
    /// Whether the current entry uses rules that limit the work of one entry.
    is_limited: bool,
}

impl Dependencies {
    /// Prepares for an entry. `is_limited` tells whether its rules limit the work of one entry.
    pub(in crate::ledger::groups) fn begin(&mut self, is_limited: bool) {
        self.is_limited = is_limited;
        if is_limited { self.ready.append(&mut self.next_ready) } else { self.next_ready.append(&mut self.ready) }
    }

    /// Caches the states of these jobs until the end of the entry. Each is read only once, no matter how many jobs
    /// depend on it.
    pub(super) fn cache_states(&mut self, depends_on: &[Dependency], state_of: impl Fn(JobId) -> Option<StateName>) {
        for id in depends_on.iter().map(|dependency| dependency.job) {
            self.states.entry(id).or_insert_with(|| {
                self.cached.push(id);
                state_of(id)
            });
        }
    }

    /// Removes the cached states of jobs without children.
    pub(super) fn clear_cache(&mut self) {
        while let Some(id) = self.cached.pop() {
            self.remove_parent(id);
        }
    }

    /// Adds a blocked job. `state_of` returns the state of a parent.
    pub(super) fn add(&mut self, job: &Job, state_of: impl Fn(JobId) -> Option<StateName>) {
        self.leave_barrier(job.id);
        let parents = parents_of(job);
        let known = self.barrier_by_parents.get(parents.as_slice()).copied();
        let barrier = known.unwrap_or_else(|| self.add_barrier(parents.into(), state_of));
        self.barrier_by_child.insert(job.id, barrier);
        self.children.insert((barrier, job.id));
        let counts = self.counts(job.id);
        if !self.is_limited || counts.unfinished == 0 || counts.unmet > 0 {
            self.ready.insert(job.id);
        }
    }

    fn add_barrier(&mut self, parents: Parents, state_of: impl Fn(JobId) -> Option<StateName>) -> BarrierId {
        let barrier = self.barriers.last_key_value().map_or(0, |(last, _)| last + 1);
        let mut counts = ParentCounts::default();
        for &(id, conditions) in &*parents {
            counts.add(1, *self.states.entry(id).or_insert_with(|| state_of(id)), conditions);
            self.edges.insert((id, barrier), conditions);
        }
        self.barrier_by_parents.insert(parents.clone(), barrier);
        self.barriers.insert(barrier, Barrier { parents, counts });
        barrier
    }

    /// Has a blocked job looked at again.
    pub(in crate::ledger::groups) fn wake(&mut self, job: JobId) {
        if self.barrier_by_child.contains_key(&job) {
            self.ready.insert(job);
        }
    }

    /// Removes a job that is no longer blocked.
    pub(in crate::ledger::groups) fn remove(&mut self, job: JobId) {
        self.ready.remove(&job);
        self.next_ready.remove(&job);
        self.leave_barrier(job);
    }

    fn leave_barrier(&mut self, job: JobId) {
        let Some(barrier) = self.barrier_by_child.remove(&job) else { return };
        self.children.remove(&(barrier, job));
        if children_at(&self.children, barrier).next().is_none()
            && let Some(Barrier { parents, .. }) = self.barriers.remove(&barrier)
        {
            self.barrier_by_parents.remove(&parents);
            for &(id, _) in &*parents {
                self.edges.remove(&(id, barrier));
                self.remove_parent(id);
            }
        }
    }

    /// Updates the children of a job that changed its state.
    pub(in crate::ledger::groups) fn state_changed(&mut self, job: JobId, state: StateName) {
        self.update_parent(job, Some(state));
    }

    /// Updates the children of a deleted job: they can never run.
    pub(in crate::ledger::groups) fn job_deleted(&mut self, job: JobId) {
        self.update_parent(job, None);
        for (&(_, barrier), _) in self.edges.range(edges_of(job)) {
            self.ready.extend(children_at(&self.children, barrier));
        }
    }

    fn update_parent(&mut self, job: JobId, state: Option<StateName>) {
        let Some(known) = self.states.get_mut(&job) else { return };
        let before = std::mem::replace(known, state);
        let is_under_way = |state: Option<StateName>| state.is_some() && !has_ended(state);
        if before == state || is_under_way(before) && is_under_way(state) {
            return;
        }
        for (&(_, barrier), &conditions) in self.edges.range(edges_of(job)) {
            let Some(Barrier { counts, .. }) = self.barriers.get_mut(&barrier) else { continue };
            counts.add(-1, before, conditions);
            counts.add(1, state, conditions);
            let is_unmet = conditions.are_broken_by(state);
            if has_ended(before) && is_unmet {
                // Only a merge can do this: the job ended differently on the other side of the split.
                let set = if self.is_limited { &mut self.ready } else { &mut self.next_ready };
                set.extend(children_at(&self.children, barrier));
            } else if !has_ended(before) && has_ended(state) && (!self.is_limited || counts.unfinished == 0 || is_unmet)
            {
                self.ready.extend(children_at(&self.children, barrier));
            }
        }
    }

    /// Forgets the state of a job, unless it has children.
    pub(in crate::ledger::groups) fn remove_parent(&mut self, job: JobId) {
        if !self.has_children(job) {
            self.states.remove(&job);
        }
    }

    /// Returns whether some jobs need not wait any longer, but were not moved yet.
    pub(in crate::ledger::groups) fn has_ready(&self) -> bool {
        !(self.ready.is_empty() && self.next_ready.is_empty())
    }

    /// Returns whether a blocked job depends on `job`.
    pub(in crate::ledger::groups) fn has_children(&self, job: JobId) -> bool {
        self.edges.range(edges_of(job)).next().is_some()
    }

    /// Returns the first of the blocked jobs that depend on `job`.
    pub(in crate::ledger::groups) fn child_of(&self, job: JobId) -> Option<JobId> {
        let barriers = self.edges.range(edges_of(job)).map(|((_, barrier), _)| *barrier);
        barriers.filter_map(|barrier| children_at(&self.children, barrier).next()).min()
    }

    /// Returns the blocked jobs that depend on `job`, in no certain order.
    pub(super) fn children_of(&self, job: JobId) -> impl Iterator<Item = JobId> {
        self.edges.range(edges_of(job)).flat_map(|((_, barrier), _)| children_at(&self.children, *barrier))
    }

    /// Returns the counts of a blocked job.
    pub(super) fn counts(&self, job: JobId) -> ParentCounts {
        let barrier = self.barrier_by_child.get(&job).and_then(|barrier| self.barriers.get(barrier));
        barrier.map(|barrier| barrier.counts).unwrap_or_default()
    }

    /// Returns the state of a job if the index has it. The state is `None` while there is no row.
    pub(super) fn state(&self, job: JobId) -> Option<Option<StateName>> {
        self.states.get(&job).copied()
    }

    /// Returns the counts of all blocked jobs, for consistency checks.
    pub(in crate::ledger::groups) fn all_counts(&self) -> BTreeMap<JobId, ParentCounts> {
        self.barrier_by_child.keys().map(|job| (*job, self.counts(*job))).collect()
    }

    /// Returns the states of all parents, for consistency checks.
    pub(in crate::ledger::groups) fn states(&self) -> impl Iterator<Item = (JobId, Option<StateName>)> {
        self.states.iter().map(|(id, state)| (*id, *state))
    }
}
