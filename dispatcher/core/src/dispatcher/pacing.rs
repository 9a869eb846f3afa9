//! Spreads the batches for far voters over the round trip.
//!
//! If each record left at once, a burst would use up all places in flight, and the next records would wait for a whole round trip.

use crate::network::RoundTrip;
use relais_protocol::time::Mono;

/// The batches in each round trip under steady load.
const BATCHES_PER_ROUND_TRIP: u64 = 20;
/// So many batches may leave sooner than that.
const BURST: u64 = 8;

/// Limits the rate of batches.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// When the next batch would leave if all had kept their distance.
    due_at: Mono,
}

impl Pacing {
    /// Returns how long the next batch must wait, in ms.
    pub(super) fn wait_ms(&self, now: Mono, round_trip: RoundTrip) -> u64 {
        self.due_at.since(now).saturating_sub(BURST * interval_ms(round_trip))
    }

    /// Notes that a batch has left.
    pub(super) fn sent(&mut self, now: Mono, round_trip: RoundTrip) {
        let interval_ms = interval_ms(round_trip);
        // Large batches leave without waiting. They must not delay later ones for longer than one interval.
        let latest = now.plus((BURST + 1) * interval_ms);
        self.due_at = self.due_at.max(now).plus(interval_ms).min(latest);
    }
}

fn interval_ms(round_trip: RoundTrip) -> u64 {
    (round_trip.ms() / BATCHES_PER_ROUND_TRIP).max(1)
}
