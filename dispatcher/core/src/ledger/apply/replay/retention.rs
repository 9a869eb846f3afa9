//! Retention by the rules up to 0.6.0: in the order of the ids. It only applies entries that earlier versions have written.
//!
//! The record of each step has a cutoff time. Applying it reads a limited number of rows and deletes the
//! same jobs on every replica. No index is needed: ids begin with the time of the submit, and a job that was submitted
//! after the cutoff can't have ended before it. So a step reads the oldest ids first and stops at the cutoff. Ids from
//! a node whose clock is ahead lie in the future. They are a second range that is read separately.

use crate::ledger::Ledger;
use crate::ledger::cluster::TOLERANCE_MS;
use crate::ledger::jobs::KEY_KEPT_MS;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::{Origin, QueueName};
use relais_protocol::jobs::state::StateName;
use relais_protocol::queues::queue::Retention;
use relais_protocol::record::Outcome;
use relais_protocol::time::UnixMs;
use std::collections::BTreeMap;

/// The maximum number of rows that a step reads. A large row counts as several: see [`Job::weight`].
const ROWS_PER_STEP: usize = 1_000;

/// The limits of a queue with its own retention.
struct QueueLimits {
    before: Option<UnixMs>,
    surplus: u64,
}

/// The limits of one step.
struct RetentionLimits {
    before: UnixMs,
    surplus: u64,
    queues: BTreeMap<QueueName, QueueLimits>,
}

/// An ended job that can be deleted if the limits require it.
struct Candidate {
    id: JobId,
    queue: QueueName,
    /// Whether the job is selected for deletion.
    is_selected: bool,
}

impl RetentionLimits {
    /// Returns whether no job that was created at `created_at` or later can be deleted.
    fn can_stop_at(&self, created_at: UnixMs) -> bool {
        let latest = self.queues.values().filter_map(|queue_limits| queue_limits.before).fold(self.before, UnixMs::max);
        self.surplus == 0 && self.queues.values().all(|queue_limits| queue_limits.surplus == 0) && created_at >= latest
    }

    /// Returns whether a job of this queue is older than the retention time.
    fn is_old(&self, queue: &QueueName, ended_at: Option<UnixMs>) -> bool {
        let queue_limits = self.queues.get(queue).and_then(|queue_limits| queue_limits.before);
        ended_at.is_some_and(|at| at < queue_limits.unwrap_or(self.before))
    }

    /// Counts the deletion of a job of this queue. Returns whether there were too many jobs.
    fn take_surplus(&mut self, queue: &QueueName) -> bool {
        let surplus = match self.queues.get_mut(queue) {
            Some(queue_limits) if queue_limits.surplus > 0 => &mut queue_limits.surplus,
            _ => &mut self.surplus,
        };
        let is_surplus = *surplus > 0;
        *surplus = surplus.saturating_sub(1);
        is_surplus
    }

    fn count_removed(&mut self, queue: &QueueName) {
        if let Some(queue_limits) = self.queues.get_mut(queue) {
            queue_limits.surplus = queue_limits.surplus.saturating_sub(1);
        }
        self.surplus = self.surplus.saturating_sub(1);
    }

    /// Keeps only the jobs that must be deleted, out of candidates sorted by age. Selects the jobs that are too old,
    /// then the oldest ones of queues with too many jobs, and then the oldest ones if there are still too many in
    /// total. Each deletion counts for its queue and for the total.
    fn select(&mut self, candidates: &mut Vec<Candidate>) {
        for candidate in candidates.iter().filter(|candidate| candidate.is_selected) {
            self.count_removed(&candidate.queue);
        }
        for candidate in candidates.iter_mut().filter(|candidate| !candidate.is_selected) {
            candidate.is_selected =
                self.queues.get(&candidate.queue).is_some_and(|queue_limits| queue_limits.surplus > 0);
            if candidate.is_selected {
                self.count_removed(&candidate.queue);
            }
        }
        candidates.retain(|candidate| {
            let is_surplus = !candidate.is_selected && self.surplus > 0;
            self.surplus -= u64::from(is_surplus);
            candidate.is_selected || is_surplus
        });
    }
}

impl Ledger {
    fn retention_limits(&self, now: UnixMs, before: UnixMs, surplus: u64) -> RetentionLimits {
        let queue_limits = self.queue_rows().filter(|row| row.config.retention != Retention::default()).map(|row| {
            let retention = &row.config.retention;
            let before = retention.age_ms.map(|age| UnixMs(now.0.saturating_sub(age)));
            let surplus = retention.count.map_or(0, |count| self.ended_in(&row.name).saturating_sub(count));
            (row.name.clone(), QueueLimits { before, surplus })
        });
        RetentionLimits { before, surplus, queues: queue_limits.collect() }
    }

    /// Runs one step, beginning with the id `from`. Deletes the jobs that ended before `before`, and up to `surplus`
    /// others, oldest first. The retention of a queue takes precedence. The surplus is counted again here, because jobs
    /// may have been deleted or retried since the dispatcher proposed the step.
    pub(in crate::ledger) fn remove_ended_jobs(&mut self, from: JobId, before: UnixMs, surplus: u32) -> Outcome {
        let now = self.now();
        let mut limits = self.retention_limits(now, before, self.surplus().min(surplus.into()));
        let (mut rows_read, mut next, mut candidates) = (0, None, Vec::new());
        let is_limited = self.is_limited();
        for (first, last) in id_ranges(now, self.corrects_time()) {
            if next.is_some() || from > last {
                continue;
            }
            self.jobs.oldest_first(&self.overlay, from.max(first), last, |job| {
                if !may_be_newer_than_id(job) && limits.can_stop_at(job.created_at) {
                    return false;
                }
                if rows_read >= ROWS_PER_STEP {
                    next = Some(job.id);
                    return false;
                }
                rows_read += if is_limited { job.weight() } else { 1 };
                if self.is_removable(job, now) {
                    let is_selected = limits.is_old(&job.spec.queue, self.groups.retention_start(job));
                    candidates.push(Candidate { id: job.id, queue: job.spec.queue.clone(), is_selected });
                }
                true
            });
        }
        if is_limited {
            limits.select(&mut candidates);
        } else {
            for candidate in candidates.iter().filter(|candidate| candidate.is_selected) {
                limits.take_surplus(&candidate.queue);
            }
            candidates.retain(|candidate| candidate.is_selected || limits.take_surplus(&candidate.queue));
        }
        for candidate in &candidates {
            if let Some(job) = self.jobs.read(&self.overlay, candidate.id) {
                self.remove_ended_job(&job);
            }
        }
        if self.is_limited() {
            self.remove_expired_idempotency_keys();
            self.remove_expired_unique_keys();
        }
        Outcome::Forgot { count: candidates.len() as u32, next }
    }

    /// Returns whether nothing but the retention limits keeps the job.
    fn is_removable(&self, job: &Job, now: UnixMs) -> bool {
        self.may_expire(job, now) && !has_key(job, now) && self.groups.retaining_group(job.id, now).is_none()
    }

    /// Returns the number of ended jobs above the configured maximum.
    #[must_use]
    pub fn surplus(&self) -> u64 {
        self.ended_count().saturating_sub(self.settings().retention_count)
    }

    fn ended_in(&self, queue: &QueueName) -> u64 {
        self.queues.counts_of(queue).map_or(0, |counts| ended(&counts))
    }

    /// Returns the number of ended jobs.
    #[must_use]
    pub fn ended_count(&self) -> u64 {
        ended(&self.counts())
    }
}

/// Returns the ranges of ids to read: up to the present, and in the future. Earlier rules use a single range.
fn id_ranges(now: UnixMs, has_future_range: bool) -> Vec<(JobId, JobId)> {
    let (first, last) = (JobId(0), JobId(u128::MAX));
    let future = JobId(u128::from(now.plus(TOLERANCE_MS).0) << 80);
    if has_future_range {
        vec![(first, JobId(future.0.saturating_sub(1))), (future, last)]
    } else {
        vec![(first, last)]
    }
}

fn ended(counts: &[u64; StateName::ALL.len()]) -> u64 {
    StateName::ALL.iter().zip(counts).filter(|(state, _)| state.is_terminal()).map(|(_, count)| count).sum()
}

/// Returns whether the job may be newer than its id: an `on_complete` job gets its id from the job that it follows,
/// and a step from its run.
fn may_be_newer_than_id(job: &Job) -> bool {
    matches!(job.spec.options().origin, Some(Origin::Completion { .. })) || job.role().step().is_some()
}

fn has_key(job: &Job, now: UnixMs) -> bool {
    job.spec.options().idempotency_key.is_some() && job.created_at.plus(KEY_KEPT_MS) > now
}
