//! The last time at which a majority certainly followed this dispatcher. Leases count from there.
//!
//! A dispatcher that has stalled or is cut off does not know at once that it was replaced. Its successor begins after that
//! time, gives every node a full lease, and waits [`lost_after_ms`](super::DispatcherConfig::lost_after_ms) more. So a lease
//! that counts from that time has ended before the next attempt starts.

use crate::planted::is_planted;
use relais_protocol::time::Mono;
use std::collections::VecDeque;

/// A proof of this age still gives a full lease, in ms: a healthy dispatcher gets one every 200 to 300 ms. Heartbeats that
/// waited during a short stall make a proof up to 400 ms too young. Both together must stay below `lost_after_ms`.
const FRESH_MS: u64 = 500;

/// Collects the proofs: heartbeats of the voters, and commits.
#[derive(Debug, Default)]
pub(super) struct MajorityProof {
    at: Mono,
    /// When the batches in flight were proposed, oldest first.
    proposed: VecDeque<Mono>,
}

impl MajorityProof {
    pub(super) fn heard(&mut self, at: Mono) {
        self.at = self.at.max(at);
    }

    pub(super) fn batch_proposed(&mut self, now: Mono) {
        self.proposed.push_back(now);
    }

    /// A commit proves a majority for the time of the proposal. The news of the commit itself may be late.
    pub(super) fn batch_ended(&mut self, is_committed: bool) {
        if let Some(at) = self.proposed.pop_front().filter(|_| is_committed) {
            self.heard(at);
        }
    }

    /// Returns how much of a full lease may be granted now, in ms.
    pub(super) fn lease_ms(&self, now: Mono, full_ms: u64) -> u64 {
        // The second bug has no effect while this rule holds, so the rule is disabled with it.
        if is_planted("lease-without-majority") || is_planted("resignation-skipped") {
            return full_ms;
        }
        full_ms.saturating_sub(now.since(self.at).saturating_sub(FRESH_MS))
    }
}
