//! Turns the momentary figures of connections into links that stand still.
//!
//! A busy machine makes single round trips look long, and a peer that stalls makes packets look lost. Neither says anything
//! about the network. So a link has the shortest recent round trip, and only the loss that has lasted.

use relais_protocol::ids::NodeId;
use relais_protocol::nodes::network::Link;
use relais_protocol::time::Mono;
use std::collections::{BTreeMap, VecDeque};

/// The time over which the shortest round trip is taken, in ms.
const ROUND_TRIP_WINDOW_MS: u64 = 3_000;
/// Loss is counted in periods of at least this time, in ms, and this many packets.
const LOSS_PERIOD_MS: u64 = 4_000;
const LOSS_PERIOD_PACKETS: u64 = 40;
/// The loss of a link is the lowest of this many periods.
const LOSS_PERIODS: usize = 3;

/// The figures of one connection at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    /// The node at the other end.
    pub to: NodeId,
    /// The estimate of a round trip, in µs.
    pub round_trip_us: u32,
    /// The packets that the connection has sent since it began.
    pub sent: u64,
    /// Those of them that were lost.
    pub lost: u64,
    /// See [`Link::has_dialled_in`].
    pub has_dialled_in: bool,
}

/// The recent samples of all connections.
#[derive(Debug, Default)]
pub struct Meter {
    histories: BTreeMap<NodeId, History>,
}

#[derive(Debug)]
struct History {
    round_trips_us: VecDeque<(Mono, u32)>,
    /// The start of the present period of loss.
    period: (Mono, Sample),
    /// The loss in the last periods, the oldest first.
    losses_percent: VecDeque<u8>,
}

impl Meter {
    /// Takes one sample of each connection, and returns the links.
    pub fn measure(&mut self, now: Mono, samples: &[Sample]) -> Vec<Link> {
        let mut earlier = std::mem::take(&mut self.histories);
        let mut links = Vec::new();

        for sample in samples {
            let mut history = earlier.remove(&sample.to).unwrap_or_else(|| History::new(now, *sample));
            links.push(Link {
                to: sample.to,
                round_trip_us: history.round_trip_us(now, sample),
                loss_percent: history.loss_percent(now, sample),
                has_dialled_in: sample.has_dialled_in,
            });
            self.histories.insert(sample.to, history);
        }
        links
    }
}

impl History {
    fn new(now: Mono, first: Sample) -> Self {
        Self { round_trips_us: VecDeque::new(), period: (now, first), losses_percent: [0; LOSS_PERIODS].into() }
    }

    fn round_trip_us(&mut self, now: Mono, sample: &Sample) -> u32 {
        self.round_trips_us.retain(|(at, _)| now.since(*at) < ROUND_TRIP_WINDOW_MS);
        self.round_trips_us.push_back((now, sample.round_trip_us));
        self.round_trips_us.iter().map(|(_, us)| *us).min().unwrap_or_default()
    }

    fn loss_percent(&mut self, now: Mono, sample: &Sample) -> u8 {
        let (began, first) = self.period;
        let is_new_connection = sample.sent < first.sent;
        let sent = sample.sent.saturating_sub(first.sent);

        if is_new_connection {
            self.period = (now, *sample);
        } else if now.since(began) >= LOSS_PERIOD_MS && sent >= LOSS_PERIOD_PACKETS {
            let lost = sample.lost.saturating_sub(first.lost).min(sent);
            self.losses_percent.pop_front();
            self.losses_percent.push_back((lost * 100 / sent) as u8);
            self.period = (now, *sample);
        }
        self.losses_percent.iter().copied().min().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Measures once a second a connection that sends 100 packets a second. Each step has a round trip and a loss.
    fn measured(steps: &[(u32, u64)]) -> Link {
        let mut meter = Meter::default();
        let mut sample = Sample { to: NodeId(2), round_trip_us: 0, sent: 0, lost: 0, has_dialled_in: true };
        let mut links = Vec::new();
        for (second, (round_trip_us, lost)) in (0..).zip(steps) {
            sample =
                Sample { round_trip_us: *round_trip_us, sent: sample.sent + 100, lost: sample.lost + lost, ..sample };
            links = meter.measure(Mono(second * 1_000), &[sample]);
        }
        links[0]
    }

    #[test]
    fn the_first_sample_counts_at_once() {
        assert_eq!(measured(&[(600_000, 0)]).round_trip_us, 600_000);
    }

    #[test]
    fn a_stall_is_neither_distance_nor_loss() {
        let link = measured(&[[(200, 0); 12].as_slice(), &[(900_000, 100); 2]].concat());
        assert_eq!((link.round_trip_us, link.loss_percent), (200, 0));
    }

    #[test]
    fn distance_and_loss_that_last_are_measured() {
        let link = measured(&[[(200, 0); 4].as_slice(), &[(300_000, 20); 16]].concat());
        assert_eq!((link.round_trip_us, link.loss_percent), (300_000, 20));
    }
}
