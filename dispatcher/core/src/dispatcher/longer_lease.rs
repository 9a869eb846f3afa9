//! The length of leases, and the waits that follow from it.
//!
//! Leases become shorter when a pair gets its third voter, when the setting is lowered, or when the nodes come closer. A
//! worker that is cut off in that moment keeps its longer lease. So every voter remembers the old length, and waits for it if
//! it takes over soon.

use super::{DispatcherCore, Now};
use crate::ledger::Ledger;
use relais_protocol::time::Mono;

/// The length of a lease now, and the longer one before it.
#[derive(Debug, Default)]
pub(super) struct LongerLease {
    current_ms: u64,
    earlier_ms: u64,
    /// When the last of the longer leases ends.
    until: Mono,
}

impl LongerLease {
    /// Notes the length that holds now.
    pub(super) fn follow(&mut self, now: Mono, lease_ms: u64) {
        if lease_ms < self.current_ms {
            self.earlier_ms = self.longest_ms(now);
            self.until = self.until.max(now.plus(self.current_ms));
        }
        self.current_ms = lease_ms;
    }

    /// Returns the longest lease that a worker can still hold, in ms.
    pub(super) fn longest_ms(&self, now: Mono) -> u64 {
        if now < self.until { self.earlier_ms.max(self.current_ms) } else { self.current_ms }
    }
}

impl DispatcherCore {
    /// Sets the length of leases from the ledger.
    pub(super) fn follow_lease(&mut self, now: Now, ledger: &Ledger) {
        self.attempt_leases.follow(now, ledger, self.lost_after_ms());
        self.config.lease_ms = ledger.settings().lease_of_ms(self.voters) + self.lease_extension_ms;
        self.longer_lease.follow(now.mono, self.config.lease_ms);

        // Workers report six times per lease, so this is three missed reports.
        self.config.suspect_after_ms = self.config.lease_ms / 2;
    }

    /// Returns how long after the end of a lease its attempts are given up, in ms. A replaced dispatcher still gets
    /// [proofs](super::majority) of its majority for a round trip, so this grows with the distance, too.
    pub(super) fn lost_after_ms(&self) -> u64 {
        self.config.lost_after_ms + self.four_round_trips_ms()
    }

    /// Returns how long an order may take to show in the reports of its worker, in ms.
    pub(super) fn reorder_ms(&self) -> u64 {
        self.config.reorder_ms + self.four_round_trips_ms()
    }

    /// The extension is sixteen of them, and all dispatchers agree on it.
    fn four_round_trips_ms(&self) -> u64 {
        self.lease_extension_ms / 4
    }
}
