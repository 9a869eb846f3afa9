//! Queues: their configuration, and their rate limits. The ledger decides which queue is served next.
//!
//! A rate limit applies to *every* window of its period, not only to windows that begin at a full second. To check it,
//! the start times of the last jobs are kept, rounded up to a 64th of the period. So a row stays small, the limit is
//! never exceeded, and at most a 64th of the capacity is lost.

use crate::cluster::history::Stamp;
use crate::fields::{Fields, field, of};
use crate::jobs::job::JobPosition;
use crate::jobs::spec::QueueName;
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};

pub use crate::queues::pace::{QueueLimits, Rate, ShareLimits};
pub use crate::queues::queue_name::{QueuePattern, covers, overlaps, selects};

/// The highest weight. The default is 1.
pub const WEIGHT_MAX: u32 = 1_000;
/// The highest limit of jobs that run at the same time.
pub const CONCURRENCY_MAX: u32 = 1_000_000;
/// The most job starts per period that a rate limit can allow.
pub const RATE_COUNT_MAX: u32 = 1_000_000;
/// The longest period of a rate limit, in ms.
pub const RATE_PER_MS_MAX: u64 = 31 * 86_400_000;
/// The most jobs that one purge record cancels, so that applying it does not delay the next entry for long.
pub const PURGE_JOBS_MAX: usize = 1_000;
/// How much the [`QueueUsage::pass`] of a queue with weight 1 grows when a job that uses one slot starts.
pub const PASS_PER_SLOT: u64 = 1 << 20;
/// The number of intervals that a period is divided into.
const INTERVALS: u64 = 64;

/// How long finished jobs of a queue are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Retention {
    /// The longest time, in ms.
    pub age_ms: Option<u64>,
    /// The most jobs.
    pub count: Option<u64>,
}

/// The configuration of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueConfig {
    /// Its share of the slots, relative to the weights of the other queues with waiting jobs: 1 to [`WEIGHT_MAX`].
    pub weight: u32,
    /// How many of its jobs can run at the same time, in the whole cluster.
    pub concurrency: Option<u32>,
    /// How many of its jobs can start in a period.
    pub rate: Option<Rate>,
    /// How long its finished jobs are kept.
    pub retention: Retention,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::QueueConfig>,
}

impl Default for QueueConfig {
    fn default() -> Self {
        Self { weight: 1, concurrency: None, rate: None, retention: Retention::default(), fields: Fields::default() }
    }
}

impl QueueConfig {
    /// Returns whether it stands for a deleted queue. It then has the default settings.
    #[must_use]
    pub fn is_deleted(&self) -> bool {
        self.fields.deleted().is_some()
    }

    /// Returns the limits that are in force.
    #[must_use]
    pub fn limits(&self) -> QueueLimits {
        QueueLimits {
            concurrency: self.concurrency,
            rate: self.rate,
            per_share: self.fields.per_share().copied().unwrap_or_default(),
            retention_ms: self.retention.age_ms,
            retention_count: self.retention.count,
        }
    }

    /// Returns the limits that the cluster's admin has set. The queue's own admin can't go beyond them.
    #[must_use]
    pub fn ceiling(&self) -> QueueLimits {
        self.fields.ceiling().map_or_else(|| self.limits(), |ceiling| **ceiling)
    }

    /// Stores the ceiling, unless it equals the limits in force.
    pub fn set_ceiling(&mut self, ceiling: QueueLimits) {
        self.fields.remove::<field::Ceiling>();
        if ceiling != self.limits() {
            self.fields.set(field::Ceiling(Box::new(ceiling)));
        }
    }

    /// Returns the part of the configuration that the cluster's admin has set.
    #[must_use]
    pub fn of_cluster_admin(&self) -> Self {
        let ceiling = self.ceiling();
        let has_share_limits = ceiling.per_share != ShareLimits::default();
        let fields = Fields::default()
            .with_optional(self.fields.user().cloned().map(field::User))
            .with_optional(self.fields.trusted().copied().map(field::Trusted))
            .with_optional(self.fields.service_slots().copied().map(field::ServiceSlots))
            .with_optional(has_share_limits.then_some(field::PerShare(ceiling.per_share)));

        let retention = Retention { age_ms: ceiling.retention_ms, count: ceiling.retention_count };
        Self { weight: self.weight, concurrency: ceiling.concurrency, rate: ceiling.rate, retention, fields }
    }
}

/// A queue whose configuration was changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueRow {
    /// Its name.
    pub name: QueueName,
    /// Its configuration.
    pub config: QueueConfig,
    /// Whether it is paused: none of its jobs start.
    pub paused: bool,
    /// The last change.
    pub changed: Stamp,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::QueueRow>,
}

/// A change to a queue. The queue need not exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueChange {
    /// The queue.
    pub queue: QueueName,
    /// The change.
    pub act: QueueCommand,
}

/// A change of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueCommand {
    /// Replaces its configuration.
    Set(QueueConfig),
    /// Pauses or resumes it.
    Pause(bool),
    /// Cancels its waiting jobs, [`PURGE_JOBS_MAX`] at a time.
    Purge {
        /// Only cancels jobs up to this position. The first record of a purge has `None`; the next ones continue it.
        upto: Option<JobPosition>,
    },
    /// Pauses it, so that its own admin may resume it. A queue that is paused already stays as it is.
    PauseByQueueAdmin,
}

/// The result of a purge record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Purged {
    /// The number of jobs that were cancelled.
    pub jobs: u32,
    /// The purge includes jobs up to this position.
    pub upto: JobPosition,
    /// Whether another record is needed for the remaining jobs.
    pub more: bool,
}

/// The state of a queue that placement needs for weights and rate limits.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct QueueUsage {
    /// The slots that the queue has used, divided by its weight. Of the queues with waiting jobs, the one with the
    /// lowest value is served next.
    pub pass: u64,
    /// Job starts in the current period, oldest first: the end of an interval and the number of starts in it. Only kept
    /// while the queue has a rate limit.
    pub starts: Vec<(UnixMs, u32)>,
}

impl QueueUsage {
    /// Counts a job start at `now`.
    pub fn note_start(&mut self, now: UnixMs, rate: Rate) {
        self.starts.retain(|(at, _)| at.plus(rate.per_ms) > now);
        let interval = (rate.per_ms / INTERVALS).max(1);
        let end = UnixMs((now.0 / interval).saturating_mul(interval).saturating_add(interval - 1));
        match self.starts.last_mut() {
            Some((at, count)) if *at >= end => *count = count.saturating_add(1),
            _ => self.starts.push((end, 1)),
        }
    }

    /// Corrects start times that are in the future because the clock was ahead by `ms`. Returns whether there were any.
    pub fn correct_times(&mut self, ms: u64, now: UnixMs, rate: Rate) -> bool {
        // The end of an interval can be slightly later than now.
        let latest = now.plus(rate.per_ms / INTERVALS);
        let wrong = self.starts.iter_mut().filter(|(at, _)| *at > latest);
        let any = wrong.map(|(at, _)| *at = UnixMs(at.0.saturating_sub(ms))).count() > 0;
        self.starts.sort_unstable();
        any
    }

    /// Returns when the next job can start, or `None` if it can start at `now`.
    #[must_use]
    pub fn closed_until(&self, now: UnixMs, rate: Rate) -> Option<UnixMs> {
        let live = || self.starts.iter().filter(|(at, _)| at.plus(rate.per_ms) > now);
        let mut count: u64 = live().map(|(_, count)| u64::from(*count)).sum();
        let mut opens = None;
        for (at, starts) in live() {
            if count < u64::from(rate.count) {
                break;
            }
            count -= u64::from(*starts);
            opens = Some(at.plus(rate.per_ms));
        }
        opens
    }

    /// Returns the number of jobs that started within the last `per_ms`.
    #[must_use]
    pub fn started_within(&self, now: UnixMs, per_ms: u64) -> u64 {
        self.starts.iter().filter(|(at, _)| at.plus(per_ms) > now).map(|(_, count)| u64::from(*count)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_select_queues() {
        let pattern = |text: &str| QueuePattern::parse(text).unwrap();
        let (name, start) = (pattern("etl"), pattern("etl-*"));
        assert!(name.matches("etl") && !name.matches("etl-a") && name.queue().is_some());
        assert!(start.matches("etl-") && start.matches("etl-a") && !start.matches("etl") && start.queue().is_none());
        assert!(selects(&[], "a") && selects(&[pattern("*")], "a") && !selects(&[name, start], "a"));
        for wrong in ["", "**", "*-a", "a*b", "A*", "a b", &"q".repeat(65)] {
            assert!(QueuePattern::parse(wrong).is_err(), "{wrong}");
        }
    }
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn no_window_has_more_starts_than_the_rate_limit(
            count in 1u32..12, per_ms in 1u64..3_000, waits in proptest::collection::vec(0u64..400, 1..200),
        ) {
            let rate = Rate { count, per_ms };
            let (mut flow, mut starts, mut now) = (QueueUsage::default(), Vec::new(), UnixMs(1_000_000));
            for wait in waits {
                now = now.plus(wait);
                match flow.closed_until(now, rate) {
                    None => {
                        flow.note_start(now, rate);
                        starts.push(now.0);
                    }
                    Some(until) => {
                        prop_assert!(until > now && until.since(now) <= per_ms + per_ms / INTERVALS + 1);
                        prop_assert_eq!(flow.closed_until(until, rate), None, "it opens when it said");
                    }
                }
                prop_assert!(flow.starts.len() as u64 <= INTERVALS + 2);
            }
            for (n, first) in starts.iter().enumerate() {
                let within = starts[n..].iter().filter(|at| **at < first + per_ms).count();
                prop_assert!(within <= count as usize, "{within} starts within {per_ms} ms of {first}");
            }
        }
    }

    #[test]
    fn bursts_are_allowed_once_per_period() {
        let rate = Rate { count: 3, per_ms: 6_400 };
        let mut flow = QueueUsage::default();
        for _ in 0..3 {
            assert_eq!(flow.closed_until(UnixMs(10_000), rate), None);
            flow.note_start(UnixMs(10_000), rate);
        }
        assert_eq!(flow.closed_until(UnixMs(10_000), rate), Some(UnixMs(10_099 + 6_400)));
        assert_eq!(flow.started_within(UnixMs(10_000), 6_400), 3);
        assert_eq!(flow.started_within(UnixMs(16_499), 6_400), 0);
    }
}
