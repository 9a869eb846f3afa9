//! Makes leases longer while the nodes are far apart, so that running jobs outlast a failover.
//!
//! The next dispatcher must wait for the longest lease that this one has granted, and it measures other round trips. So the
//! extension is stored in the ledger, and no lease is longer before that is committed.

use super::{Links, RoundTrip};
use crate::ledger::Ledger;
use crate::planted::is_planted;
use relais_protocol::access::document::LEASE_EXTENSION;
use relais_protocol::ids::NodeId;
use relais_protocol::record::Record;
use relais_protocol::time::Mono;
use std::collections::BTreeSet;

/// A lease of the default length has room for this much, in ms.
const FREE_MS: u64 = 1_500;
/// The extension is a multiple of this, in ms. So jitter does not change it.
const STEP_MS: u64 = 1_000;
/// A worker only reports to the next dispatcher, and does not elect it. That takes this part of a failover's round trips.
const WORKER_DIVISOR: u64 = 3;
/// The extension grows when that has been needed for this time, in ms.
const RAISE_AFTER_MS: u64 = 1_000;
/// It shrinks when less has been enough for this time, in ms.
const LOWER_AFTER_MS: u64 = 60_000;

/// Decides when the dispatcher stores another extension.
#[derive(Debug, Default)]
pub struct LeaseExtension {
    /// Since when the stored extension has been too short.
    too_short_since: Option<Mono>,
    /// Since when it has been too long.
    too_long_since: Option<Mono>,
}

impl LeaseExtension {
    /// Returns the record that changes the extension, if that is due. The dispatcher calls this several times a second.
    pub fn next(&mut self, now: Mono, ledger: &Ledger, links: &Links, voters: &BTreeSet<NodeId>) -> Option<Record> {
        let needed_ms = needed_ms(links, voters);
        let is_due = self.is_due(now, ledger.lease_extension_ms(), needed_ms);
        is_due.then(|| Record::put_state(LEASE_EXTENSION, needed_ms.to_string()))
    }

    fn is_due(&mut self, now: Mono, stored_ms: u64, needed_ms: u64) -> bool {
        self.too_short_since = (stored_ms < needed_ms).then(|| self.too_short_since.unwrap_or(now));
        self.too_long_since = (stored_ms > needed_ms).then(|| self.too_long_since.unwrap_or(now));

        self.too_short_since.is_some_and(|since| now.since(since) >= RAISE_AFTER_MS)
            || self.too_long_since.is_some_and(|since| now.since(since) >= LOWER_AFTER_MS)
    }
}

/// Returns the extension that the slowest link to a voter needs, in ms.
fn needed_ms(links: &Links, voters: &BTreeSet<NodeId>) -> u64 {
    let needs = links.all().map(|(from, link)| {
        let allowance_ms = RoundTrip::of(&link).allowance_ms();
        match (voters.contains(&from), voters.contains(&link.to)) {
            (true, true) => allowance_ms,
            (false, false) => 0,
            _ => allowance_ms / WORKER_DIVISOR,
        }
    });

    let longest_ms = needs.max().unwrap_or(0);
    if longest_ms <= FREE_MS || is_planted("lease-of-fixed-length") { 0 } else { longest_ms.next_multiple_of(STEP_MS) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::links::tests::connected;

    #[test]
    fn far_voters_need_more_than_far_workers() {
        let needed = |pairs: &[(u32, u32, u32)]| needed_ms(&connected(pairs), &[NodeId(1), NodeId(2)].into());
        assert_eq!(needed(&[(1, 2, 80), (1, 3, 250)]), 0);
        assert_eq!(needed(&[(1, 2, 300)]), 5_000);
        assert_eq!(needed(&[(1, 2, 600)]), 10_000);
        assert_eq!(needed(&[(1, 2, 1), (1, 3, 600)]), 4_000);
        assert_eq!(needed(&[(1, 2, 1), (3, 4, 600)]), 0);
    }

    #[test]
    fn it_grows_soon_and_shrinks_late() {
        let mut extension = LeaseExtension::default();
        let mut is_due = |ms, stored_ms, needed_ms| extension.is_due(Mono(ms), stored_ms, needed_ms);
        assert!(!is_due(0, 0, 5_000) && is_due(1_000, 0, 5_000));
        assert!(!is_due(2_000, 5_000, 0) && !is_due(30_000, 5_000, 5_000));
        assert!(!is_due(40_000, 5_000, 0) && !is_due(99_000, 5_000, 0), "the wait has begun again");
        assert!(is_due(100_000, 5_000, 0));
    }
}
