//! The leases on a node. The worker's core and the spawner both enforce them, so attempts also end if the node hangs.

use relais_protocol::jobs::patience::{LeaseKind, Patience};
use relais_protocol::time::Mono;
use serde::{Deserialize, Serialize};

/// What the dispatcher granted in its last answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeLease {
    /// When the report that it answered was sent.
    pub sent_at: Mono,
    /// The node accepts new attempts for this long after `sent_at`, in ms.
    pub lease_ms: u64,
    pub patience: Patience,
    /// The attempts' leases count from this long before `sent_at`, in ms.
    pub backdated_ms: u64,
}

/// An attempt that is killed when its lease ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptLease {
    pub kind: LeaseKind,
    pub started_at: Mono,
}

impl NodeLease {
    /// The lease of a node that hasn't heard from a dispatcher yet.
    pub const NONE: Self = Self { sent_at: Mono(0), lease_ms: 0, patience: Patience::NONE, backdated_ms: 0 };

    /// Returns the end of the node's own lease. No attempt's lease ends earlier.
    #[must_use]
    pub fn until(self) -> Mono {
        self.sent_at.plus(self.lease_ms)
    }

    #[must_use]
    pub fn end_of(self, attempt: AttemptLease) -> Mono {
        let age_ms = self.sent_at.since(attempt.started_at).saturating_sub(self.backdated_ms);
        let left_ms = self.patience.lease_ms(attempt.kind, age_ms).saturating_sub(self.backdated_ms);
        self.sent_at.plus(left_ms.max(self.lease_ms))
    }
}
