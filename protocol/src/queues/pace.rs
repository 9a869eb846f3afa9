//! The values that hold jobs back: rates, the limits of queues and of fair shares, and debouncing.

use crate::time::UnixMs;
use serde::{Deserialize, Serialize};

/// A rate limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rate {
    /// The most jobs that can start in a period, at least 1.
    pub count: u32,
    /// The length of the period in ms, at least 1.
    pub per_ms: u64,
}

impl Rate {
    /// Returns whether jobs that keep this limit also keep the other one.
    #[must_use]
    pub fn is_within(self, other: Self) -> bool {
        // Each period that touches a window of the other limit can have a full burst.
        let bursts = other.per_ms.div_ceil(self.per_ms.max(1));
        u64::from(self.count).saturating_mul(bursts) <= u64::from(other.count)
    }
}

/// The limits that a queue sets for each of its shares. Jobs without a share have none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ShareLimits {
    /// How many jobs of one share can run at the same time.
    pub concurrency: Option<u32>,
    /// How many of them can start in a period.
    pub rate: Option<Rate>,
}

/// The limits of a queue that its own admin may tighten.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct QueueLimits {
    /// How many of its jobs can run at the same time.
    pub concurrency: Option<u32>,
    /// How many of them can start in a period.
    pub rate: Option<Rate>,
    /// The same two for each share.
    pub per_share: ShareLimits,
    /// For how many ms its ended jobs are kept.
    pub retention_ms: Option<u64>,
    /// How many of them are kept.
    pub retention_count: Option<u64>,
}

/// Lets a job replace the earlier ones with the same key in its queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Debounce {
    /// The key that the jobs share.
    pub key: String,
    /// For so many ms the job waits for one that replaces it.
    pub delay_ms: u64,
    /// So many ms after the first of the replaced jobs, it waits no longer.
    pub max_wait_ms: Option<u64>,
    /// For how long the jobs that it has replaced had waited. The ledger sets this.
    pub waited_ms: u64,
}

impl Debounce {
    /// Returns when a job may start. If that is before its creation, it keeps the place that the replaced jobs had in the queue.
    #[must_use]
    pub fn due_at(&self, created_at: UnixMs) -> UnixMs {
        let first_submit = UnixMs(created_at.0.saturating_sub(self.waited_ms));
        let after_delay = created_at.plus(self.delay_ms);
        self.max_wait_ms.map_or(after_delay, |most| after_delay.min(first_submit.plus(most)))
    }
}
