//! The output of the gossip library: datagrams to send, and timers in the order of their deadlines. Nothing here waits
//! or reads a clock.

use super::config;
use super::peer::Peer;
use foca::{Notification, Timer};
use relais_core::network::RoundTrip;
use relais_protocol::ids::NodeId;
use relais_protocol::time::Mono;
use std::collections::BTreeMap;
use std::time::Duration;

/// Timers by deadline. Those with the same deadline keep their order.
#[derive(Debug, Default)]
pub(super) struct Timers {
    queue: BTreeMap<(Mono, u64), Timer<Peer>>,
    set: u64,
    is_far: bool,
}

impl Timers {
    /// Returns the earliest deadline.
    pub(super) fn first(&self) -> Option<Mono> {
        self.queue.first_key_value().map(|((at, _), _)| *at)
    }

    /// Removes and returns the earliest timer, if it is due.
    pub(super) fn due(&mut self, now: Mono) -> Option<Timer<Peer>> {
        let entry = self.queue.first_entry()?;
        (entry.key().0 <= now).then(|| entry.remove())
    }

    /// Takes the longest round trip between members. The library can't change the times of its probes once it runs, so
    /// their timers are stretched here.
    pub(super) fn follow(&mut self, round_trip: RoundTrip) {
        self.is_far = config::is_far(round_trip, self.is_far);
    }

    fn set(&mut self, now: Mono, after_ms: u64, timer: Timer<Peer>) {
        let waits_for_answer = matches!(
            timer,
            Timer::ProbeRandomMember(_) | Timer::SendIndirectProbe { .. } | Timer::ChangeSuspectToDown { .. }
        );
        let factor = if self.is_far && waits_for_answer { config::FAR_FACTOR } else { 1 };

        self.set += 1;
        self.queue.insert((now.plus(after_ms * factor), self.set), timer);
    }
}

/// The runtime of the gossip library during one step.
pub(super) struct Step<'a> {
    /// The time of the step.
    pub(super) now: Mono,
    /// The timers, to add to.
    pub(super) timers: &'a mut Timers,
    /// Datagrams to send.
    pub(super) sends: Vec<(NodeId, Vec<u8>)>,
    /// Whether this node had to rejoin after it was declared down.
    pub(super) rejoined: bool,
}

impl foca::Runtime<Peer> for Step<'_> {
    fn notify(&mut self, notification: Notification<'_, Peer>) {
        // The library does not report suspicions. So the members are compared before and after each step.
        if matches!(notification, Notification::Rejoin(_)) {
            self.rejoined = true;
        }
    }

    fn send_to(&mut self, to: Peer, data: &[u8]) {
        self.sends.push((to.node, data.to_vec()));
    }

    fn submit_after(&mut self, event: Timer<Peer>, after: Duration) {
        let ms = u64::try_from(after.as_millis()).unwrap_or(u64::MAX);
        self.timers.set(self.now, ms, event);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_probes_wait_longer_between_far_members() {
        let deadline = |round_trip_ms, timer| {
            let mut timers = Timers::default();
            timers.follow(RoundTrip::from_ms(round_trip_ms));
            timers.set(Mono(0), 600, timer);
            timers.first()
        };
        assert_eq!(deadline(1, Timer::ProbeRandomMember(0)), Some(Mono(600)));
        assert_eq!(deadline(600, Timer::ProbeRandomMember(0)), Some(Mono(3_000)));
        assert_eq!(deadline(600, Timer::PeriodicGossip(0)), Some(Mono(600)));
    }
}
