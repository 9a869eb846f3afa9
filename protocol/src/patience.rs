//! How long the cluster waits for a node that has gone silent.
//!
//! Safety doesn't depend on these times: a node pauses its jobs as soon as its lease expires. They only decide whether an outage
//! ends with a job that resumes or with one that restarts.

/// A job is worth waiting for this fraction of the time that it has already run.
const AGE_DIVISOR: u64 = 20;

/// The settings `reassign_after` and `max_lease`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Patience {
    /// The wait for any job, in ms.
    pub reassign_after_ms: u64,
    /// The limit on the longer wait for a long-running job, in ms.
    pub max_lease_ms: u64,
}

impl Default for Patience {
    fn default() -> Self {
        Self { reassign_after_ms: 30_000, max_lease_ms: 120_000 }
    }
}

impl Patience {
    /// Returns how long to wait for a job that had run for `age_ms` when its node went silent.
    #[must_use]
    pub fn for_age_ms(self, age_ms: u64) -> u64 {
        (age_ms / AGE_DIVISOR).min(self.max_lease_ms).max(self.reassign_after_ms)
    }

    /// Returns the longest wait for any job. A node kills a job that has been paused this long, to release its locks.
    #[must_use]
    pub fn longest_ms(self) -> u64 {
        self.max_lease_ms.max(self.reassign_after_ms)
    }
}
