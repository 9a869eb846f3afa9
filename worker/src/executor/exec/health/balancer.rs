//! Learns from the probes of `/here` how long a load balancer needs to take an instance out.
//!
//! So a service needs no setting for that, and an instance that nobody probes stops without a pause.

use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// By default, HAProxy and Kubernetes take a server out after so many failed probes.
const FAILED_PROBES: u32 = 3;
/// The time for the last requests that the load balancer has sent.
const LAST_REQUESTS: Duration = Duration::from_secs(1);
/// Anybody may probe, so the pause needs a bound. Probes that are further apart are not from a load balancer.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Several load balancers can probe right after each other, so the last interval alone says too little.
const PROBES_KEPT: usize = 16;

/// The times at which an instance was last probed.
#[derive(Debug, Default)]
pub(super) struct Probes(VecDeque<Instant>);

impl Probes {
    pub(super) fn note(&mut self, now: Instant) {
        if !self.is_probed(now) {
            self.0.clear();
        }
        if self.0.len() == PROBES_KEPT {
            self.0.pop_front();
        }
        self.0.push_back(now);
    }

    /// Returns how long the instance must go on after the probes begin to fail.
    pub(super) fn pause(&self, now: Instant) -> Duration {
        if !self.is_probed(now) {
            return Duration::ZERO;
        }

        let intervals = self.0.iter().zip(self.0.iter().skip(1)).map(|(earlier, later)| *later - *earlier);
        (intervals.max().unwrap_or_default() * FAILED_PROBES + LAST_REQUESTS).min(PAUSE_MAX)
    }

    fn is_probed(&self, now: Instant) -> bool {
        self.0.back().is_some_and(|last| now - *last <= PAUSE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_follows_the_pace_of_the_probes() {
        let start = Instant::now();
        let pause_ms = |times: &[u64], now: u64| {
            let mut probes = Probes::default();
            times.iter().for_each(|ms| probes.note(start + Duration::from_millis(*ms)));
            probes.pause(start + Duration::from_millis(now)).as_millis()
        };

        assert_eq!(pause_ms(&[], 0), 0);
        assert_eq!(pause_ms(&[0, 100, 200], 250), 1_300);
        assert_eq!(pause_ms(&[0, 2_000, 2_001], 2_500), 7_000, "two load balancers");
        assert_eq!(pause_ms(&[0, 20_000], 20_000), 30_000);
        assert_eq!(pause_ms(&[0, 100], 60_000), 0, "the load balancer is gone");
        assert_eq!(pause_ms(&[0, 60_000, 60_100], 60_100), 1_300, "it is back");
    }
}
