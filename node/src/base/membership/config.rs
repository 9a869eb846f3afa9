//! Intervals and limits of the gossip. They are made for changes within seconds, and for 1 to some hundred nodes.

use super::wire::PACKET_BYTES_MAX;
use foca::{Config, PeriodicParams};
use relais_core::network::RoundTrip;
use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;

/// Interval between announcements to nodes that are known but not up, in ms.
pub(super) const ANNOUNCE_INTERVAL_MS: u64 = 2_000;
/// The number of nodes in such a round.
pub(super) const ANNOUNCE_ROUND: usize = 3;
/// The number of nodes that are announced to at once when the caller adds them. Gossip reaches the others.
pub(super) const ANNOUNCE_FIRST: usize = 5;
/// After this time without any message, a node also announces itself to those that seem to be up.
pub(super) const ALONE_AFTER_MS: u64 = 3_000;
/// The shortest time between two updates of this node's status.
pub(super) const STATUS_INTERVAL_MS: u64 = 1_000;
/// Added to that time for each member. Without it, the traffic would grow with the square of their number.
pub(super) const STATUS_INTERVAL_PER_MEMBER_MS: u64 = 80;
/// The shortest time between two rejoins. Without it, two processes with one id would declare each other down as fast
/// as the network allows.
pub(super) const REJOIN_INTERVAL_MS: u64 = 500;
/// The number of messages of a node that leaves, each to three members, since a datagram can be lost.
pub(super) const LEAVE_MESSAGES: usize = 3;

/// The round trip from which on probes get more time, and the one below which they are quick again, in ms. A relayed probe
/// takes two round trips, and has 400 ms for them.
const FAR_FROM_MS: u64 = 100;
const NEAR_BELOW_MS: u64 = 70;
/// Between far members, probes and suspicions take this many times as long.
pub(super) const FAR_FACTOR: u64 = 5;

/// Whether the members are far apart. `was` is the result before.
pub(super) fn is_far(round_trip: RoundTrip, was: bool) -> bool {
    round_trip.ms() >= if was { NEAR_BELOW_MS } else { FAR_FROM_MS }
}

/// Returns the settings of the gossip library.
pub(super) fn foca_config() -> Config {
    let every =
        |ms, members| Some(PeriodicParams { frequency: Duration::from_millis(ms), num_members: count(members) });
    Config {
        probe_period: Duration::from_millis(600),
        probe_rtt: Duration::from_millis(200),
        num_indirect_probes: count(3),
        max_transmissions: NonZeroU8::new(8).unwrap_or(NonZeroU8::MIN),
        // A suspicion, and its refutation, need a few rounds to reach all members.
        suspect_to_down_after: Duration::from_millis(2_500),
        remove_down_after: Some(Duration::from_secs(3_600)),
        max_packet_size: count(PACKET_BYTES_MAX),
        notify_down_members: true,
        periodic_announce: every(15_000, 1),
        // `Membership` sends the announcements, because the library sends none while it believes that it is alone.
        periodic_announce_to_down_members: None,
        periodic_gossip: every(300, 3),
    }
}

fn count(n: usize) -> NonZeroUsize {
    NonZeroUsize::new(n).unwrap_or(NonZeroUsize::MIN)
}
