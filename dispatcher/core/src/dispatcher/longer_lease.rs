//! Leases become shorter when a pair gets its third voter, or when the setting is lowered. A worker that is cut off in that
//! moment keeps its longer lease. So every voter remembers the old length, and waits for it if it takes over soon.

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
