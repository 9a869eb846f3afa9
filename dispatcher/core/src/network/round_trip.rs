//! The time of a round trip between nodes, and the time limits that follow from it.

use relais_protocol::nodes::network::Link;

/// The round trips from the last report of a worker, through a failover, to the answer of the next dispatcher. About ten
/// are needed. The others are for lost packets and a second election.
const ROUND_TRIPS_PER_FAILOVER: u64 = 16;
/// The bytes that a connection carries in each round trip, even if it loses packets: half of its smallest window.
const BYTES_PER_ROUND_TRIP: u64 = 32 << 10;
/// From this round trip on, waiting for an answer costs far more than an entry of the journal, in ms.
const FAR_MS: u64 = 10;
/// Longer round trips count as this long, in ms. So one hopeless link can't make the cluster wait for minutes.
const COUNTED_MS_MAX: u64 = 2_000;

/// The time of a round trip. On a local network it is 0, and no time limit grows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RoundTrip {
    ms: u64,
}

impl RoundTrip {
    /// The longest one for which the cluster promises a failover. It leaves room for the jitter of a link of 600 ms.
    pub const SUPPORTED: Self = Self { ms: 800 };

    /// Returns a round trip of this many ms.
    #[must_use]
    pub fn from_ms(ms: u64) -> Self {
        Self { ms: ms.min(COUNTED_MS_MAX) }
    }

    /// Returns the round trip of a link.
    #[must_use]
    pub fn of(link: &Link) -> Self {
        Self::from_ms(u64::from(link.round_trip_us) / 1_000)
    }

    /// Returns its length, in ms.
    #[must_use]
    pub fn ms(self) -> u64 {
        self.ms
    }

    /// Returns whether entries and reports should leave before the earlier ones are acknowledged.
    #[must_use]
    pub fn is_far(self) -> bool {
        self.ms >= FAR_MS
    }

    /// Returns the time that the network adds to a failover at most, in ms. No request between nodes takes more round
    /// trips, so all their time limits grow by this.
    #[must_use]
    pub fn allowance_ms(self) -> u64 {
        self.ms * ROUND_TRIPS_PER_FAILOVER
    }

    /// Returns the time in which this many bytes get through at least, in ms.
    #[must_use]
    pub fn transfer_ms(self, bytes: usize) -> u64 {
        self.ms * (bytes as u64 / BYTES_PER_ROUND_TRIP)
    }
}
