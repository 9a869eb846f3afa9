//! What this node knows of the network, for all its services: the links between the nodes, and the time limits that follow
//! from them. [`crate::cluster::links`] keeps it up to date.

use parking_lot::{Mutex, RwLock};
use relais_core::network::{Links, Problem, RoundTrip};
use relais_protocol::time::Mono;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// The state of the network, as this node sees it.
#[derive(Default)]
pub(crate) struct Network {
    /// The links of all nodes.
    pub links: RwLock<Links>,
    /// The problems that have lasted.
    pub problems: Mutex<Vec<Problem>>,
    /// Notified when a peer was connected or disconnected, or an address has changed.
    pub changed: watch::Sender<()>,
    /// The longest round trip to a voter, in ms.
    round_trip_ms: AtomicU64,
    /// Until when large entries may be on their way to the voters.
    transfer_ends_at_ms: AtomicU64,
}

impl Network {
    /// Returns the longest round trip from this node to a voter.
    pub(crate) fn round_trip(&self) -> RoundTrip {
        RoundTrip::from_ms(self.round_trip_ms.load(Ordering::Relaxed))
    }

    /// Sets the longest round trip to a voter. Returns whether it has changed.
    pub(crate) fn set_round_trip(&self, round_trip: RoundTrip) -> bool {
        self.round_trip_ms.swap(round_trip.ms(), Ordering::Relaxed) != round_trip.ms()
    }

    /// Returns the time limit for something that takes `local` at most on a local network.
    pub(crate) fn limit(&self, local: Duration) -> Duration {
        local + Duration::from_millis(self.round_trip().allowance_ms())
    }

    /// Notes that a large request to a voter may take until then.
    pub(crate) fn expect_transfer_until(&self, end: Mono) {
        self.transfer_ends_at_ms.fetch_max(end.0, Ordering::Relaxed);
    }

    /// Returns until when the network can explain that the dispatcher has committed nothing since `last`.
    pub(crate) fn progress_expected_at(&self, last: Mono) -> Mono {
        let transfer_ends_at = Mono(self.transfer_ends_at_ms.load(Ordering::Relaxed));
        last.max(transfer_ends_at).plus(self.round_trip().allowance_ms())
    }
}
