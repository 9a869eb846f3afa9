//! How long an attempt may run after its node has lost contact with the dispatcher.
//!
//! The node kills the attempt when this lease ends, and the dispatcher reassigns the job only after that. Both sides calculate
//! the lease with this module.

use crate::jobs::role::JobRole;
use serde::{Deserialize, Serialize};

/// The settings `reassign_after` and `max_lease`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Patience {
    /// The shortest lease of a job, in ms.
    pub reassign_after_ms: u64,
    /// The limit up to which a job's lease grows with its age, in ms.
    pub max_lease_ms: u64,
}

impl Default for Patience {
    fn default() -> Self {
        Self { reassign_after_ms: 30_000, max_lease_ms: 120_000 }
    }
}

/// Decides the length of an attempt's lease. No lease ends before the node's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseKind {
    /// The only instance of a service. The service is down until it moves, so it gets no extra time.
    Short,
    /// Any other instance. A restart loses no progress, however old the instance is.
    Fixed,
    /// A job. The longer it has run, the more a restart would lose.
    Growing,
}

impl LeaseKind {
    /// Both arguments are fixed once an attempt has started, so its node and any dispatcher agree on the result.
    #[must_use]
    pub fn of(role: JobRole<'_>, can_move: bool) -> Self {
        match role.instance() {
            Some(instance) if instance.of.count == Some(1) && can_move => Self::Short,
            Some(_) => Self::Fixed,
            None => Self::Growing,
        }
    }
}

impl Patience {
    /// Every attempt ends with its node's lease.
    pub const NONE: Self = Self { reassign_after_ms: 0, max_lease_ms: 0 };

    /// Returns the lease of an attempt that had run for `age_ms` when its node last reported, in ms.
    #[must_use]
    pub fn lease_ms(self, kind: LeaseKind, age_ms: u64) -> u64 {
        match kind {
            LeaseKind::Short => 0,
            LeaseKind::Fixed => self.reassign_after_ms,
            LeaseKind::Growing => age_ms.min(self.max_lease_ms).max(self.reassign_after_ms),
        }
    }

    /// Returns the longest lease of any attempt, in ms.
    #[must_use]
    pub fn longest_ms(self) -> u64 {
        self.max_lease_ms.max(self.reassign_after_ms)
    }
}
