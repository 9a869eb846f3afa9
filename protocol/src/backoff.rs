//! Delays that double after each failure.

use std::time::Duration;

/// A delay that starts at `first_ms`, and doubles until it reaches `longest_ms`.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    /// The delay after the first failure.
    pub first_ms: u64,
    /// The limit.
    pub longest_ms: u64,
}

impl Backoff {
    /// Returns the delay in ms after it has doubled this many times.
    #[must_use]
    pub fn ms(self, doublings: u32) -> u64 {
        self.first_ms.saturating_mul(2_u64.saturating_pow(doublings)).min(self.longest_ms)
    }

    /// Returns the delay after the first failure.
    #[must_use]
    pub fn first(self) -> Duration {
        Duration::from_millis(self.first_ms)
    }

    /// Returns the delay that follows `previous`.
    #[must_use]
    pub fn after(self, previous: Duration) -> Duration {
        previous.saturating_mul(2).min(Duration::from_millis(self.longest_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_its_limit() {
        let backoff = Backoff { first_ms: 30, longest_ms: 100 };
        assert_eq!([0, 1, 2, u32::MAX].map(|doublings| backoff.ms(doublings)), [30, 60, 100, 100]);

        let second = backoff.after(backoff.first());
        assert_eq!([second, backoff.after(second)], [60, 100].map(Duration::from_millis));
    }
}
