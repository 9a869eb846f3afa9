//! Jobs of one resource class with the same concurrency key and limit, or without a key.
//!
//! ## Scheduling order
//! The [`SchedulingKey`] of a job is the time since which it can start, plus an offset for its priority `p`: `(100 − p)
//! × aging`. The job with the lowest key starts first. The key never changes, so nothing must be sorted again as time
//! passes.
//!
//! This gives the following order:
//!
//! - Jobs with the same priority start in the order of the journal.
//! - Of two jobs that came at about the same time, the one with the higher priority starts first.
//! - **Only jobs that came at most `(100 − p) × aging` after a job can start before it.** So an endless stream of other
//!   jobs can't starve it.

use super::compact_set::{Arrival, CompactSet};
use relais_protocol::ids::JobId;
use relais_protocol::job::{Job, JobPosition};
use relais_protocol::spec::StartTime;
use relais_protocol::time::UnixMs;
use std::collections::BTreeMap;

/// The highest priority.
const MAX_PRIORITY: u8 = 100;

/// The order in which jobs start: a time, then the position in the journal, then the id. The id is needed because two
/// jobs can have the same position after a merge.
pub(in crate::ledger::queues) type SchedulingKey = (UnixMs, JobPosition, JobId);

/// The jobs by the offset of their priority from the highest one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ConcurrencyGroup {
    by_offset: BTreeMap<u8, CompactSet>,
    /// Whether the concurrency key is at its limit.
    pub(super) parked: bool,
    /// The key of this group among the heads of its resource class.
    pub(super) indexed_key: Option<SchedulingKey>,
}

/// Returns the time since which `job` can start, apart from the jobs before it and its dependencies.
pub(in crate::ledger::queues) fn eligible_since(job: &Job) -> UnixMs {
    match job.spec.options().start {
        StartTime::Now => job.created_at,
        StartTime::At(at) => job.created_at.max(at),
        StartTime::After(ms) => job.created_at.plus(ms),
    }
}

fn arrival(job: &Job) -> (u8, Arrival) {
    (MAX_PRIORITY.saturating_sub(job.spec.priority), (eligible_since(job), job.place, job.id))
}

fn scheduling_key(offset: u8, (at, position, id): Arrival, aging_ms: u64) -> SchedulingKey {
    (at.plus(u64::from(offset).saturating_mul(aging_ms)), position, id)
}

impl ConcurrencyGroup {
    /// Returns an empty group.
    pub(super) fn new(parked: bool) -> Self {
        Self { parked, ..Self::default() }
    }

    pub(super) fn insert(&mut self, job: &Job) {
        let (offset, arrival) = arrival(job);
        self.by_offset.entry(offset).or_default().insert(arrival);
    }

    pub(super) fn remove(&mut self, job: &Job) {
        let (offset, arrival) = arrival(job);
        let Some(jobs) = self.by_offset.get_mut(&offset) else { return };
        jobs.remove(arrival);
        if jobs.is_empty() {
            self.by_offset.remove(&offset);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_offset.is_empty()
    }

    /// Returns the scheduling key of the first job.
    pub(super) fn first(&self, aging_ms: u64) -> Option<SchedulingKey> {
        let firsts = self.by_offset.iter().filter_map(|(offset, jobs)| Some((*offset, jobs.first()?)));
        firsts.map(|(offset, arrival)| scheduling_key(offset, arrival, aging_ms)).min()
    }

    /// Returns the earliest time since which a job can start.
    pub(super) fn oldest(&self) -> Option<UnixMs> {
        self.by_offset.values().filter_map(CompactSet::first).map(|(at, ..)| at).min()
    }

    /// Returns the number of jobs that come before `job`.
    pub(super) fn count_before(&self, job: &Job, aging_ms: u64) -> usize {
        let (offset, own) = arrival(job);
        let own = scheduling_key(offset, own, aging_ms);
        let before = |(offset, jobs): (&u8, &CompactSet)| {
            jobs.count_while(|arrival| scheduling_key(*offset, arrival, aging_ms) < own)
        };
        self.by_offset.iter().map(before).sum()
    }

    /// Returns the number of jobs.
    pub(super) fn len(&self) -> usize {
        self.by_offset.values().map(|jobs| jobs.count_while(|_| true)).sum()
    }

    /// Returns all jobs.
    pub(super) fn jobs(&self) -> impl Iterator<Item = JobId> {
        self.by_offset.values().flat_map(CompactSet::iter).map(|(.., id)| id)
    }
}
