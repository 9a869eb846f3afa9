//! Limits the steps of logins. They need no token, and each can cause a request to the provider.

use crate::http::problem::{Problem, ProblemKind};
use relais_protocol::time::UnixMs;
use std::net::IpAddr;

const WINDOW_S: u64 = 10;
const STEPS_MAX: usize = 200;
/// One address can't use up the steps of all others.
const STEPS_OF_ADDRESS_MAX: usize = 50;

#[derive(Default)]
pub(super) struct Throttle {
    window: u64,
    /// The client's address for each step in this window.
    steps: Vec<Option<IpAddr>>,
}

impl Throttle {
    /// Counts a step, or refuses it.
    pub(super) fn admit(&mut self, address: Option<IpAddr>, now: UnixMs) -> Result<(), Problem> {
        let window = now.0 / (WINDOW_S * 1_000);
        if window != self.window {
            self.window = window;
            self.steps.clear();
        }

        let of_address = self.steps.iter().filter(|other| **other == address).count();
        if self.steps.len() >= STEPS_MAX || of_address >= STEPS_OF_ADDRESS_MAX {
            let detail = format!("too many logins are in progress; try again in {WINDOW_S} seconds");
            return Err(Problem::new(ProblemKind::TooManyLogins, detail).retry_after(WINDOW_S));
        }
        self.steps.push(address);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_addresses_share_one_limit() {
        let mut throttle = Throttle::default();
        let addresses = (0..=u8::MAX).map(|last| IpAddr::from([192, 0, 2, last]));
        let admitted = addresses.filter(|address| throttle.admit(Some(*address), UnixMs(1)).is_ok()).count();

        assert_eq!(admitted, STEPS_MAX);
        assert!(throttle.admit(None, UnixMs(WINDOW_S * 1_000)).is_ok());
    }
}
