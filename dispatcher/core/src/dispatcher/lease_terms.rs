//! The length of leases, and the waits that follow from it.
//!
//! Leases become shorter when a pair gets its third voter, when a setting is lowered, or when the nodes come closer. A worker that
//! is cut off in that moment keeps its longer leases. So every voter remembers the earlier terms until those leases expire.
//!
//! A node measures an attempt's age on its monotonic clock, but a dispatcher only finds a wall-clock time in the ledger. A clock
//! that is behind would make the attempt look younger and its lease shorter. So ages go by the fastest clock seen recently.

use super::{DispatcherCore, Now};
use crate::ledger::{LeasedAttempt, Ledger};
use relais_protocol::jobs::patience::Patience;
use relais_protocol::time::Mono;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Terms {
    node_lease_ms: u64,
    patience: Patience,
}

#[derive(Debug, Default)]
pub(super) struct LeaseTerms {
    current: Option<Terms>,
    /// Each comes with the time at which it was replaced.
    earlier: Vec<(Terms, Mono)>,
    /// How far any wall clock was ahead of the monotonic one, in ms: in the current period, and in the one before.
    clock_leads_ms: [i64; 2],
    period_ends_at: Mono,
}

impl DispatcherCore {
    /// Sets the length of leases from the ledger.
    pub(super) fn follow_lease(&mut self, now: Now, ledger: &Ledger) {
        let patience = ledger.settings().patience;
        self.config.lease_ms = ledger.settings().lease_of_ms(self.voters) + self.lease_extension_ms;
        // Workers report six times per lease, so this is three missed reports.
        self.config.suspect_after_ms = self.config.lease_ms / 2;

        let terms = Terms { node_lease_ms: self.config.lease_ms, patience };
        let lost_after_ms = self.lost_after_ms();
        let LeaseTerms { current, earlier, clock_leads_ms, period_ends_at } = &mut self.lease_terms;
        earlier
            .retain(|(old, at)| now.mono.since(*at) < old.patience.longest_ms().max(old.node_lease_ms) + lost_after_ms);
        earlier.extend(current.replace(terms).filter(|old| *old != terms).map(|old| (old, now.mono)));

        let lead_ms = now.unix.max(ledger.now()).0.cast_signed() - now.mono.0.cast_signed();
        if now.mono >= *period_ends_at {
            // Beyond the longest lease, an attempt's age makes no difference.
            *period_ends_at = now.mono.plus(patience.longest_ms());
            *clock_leads_ms = [lead_ms, clock_leads_ms[0]];
        }
        clock_leads_ms[0] = clock_leads_ms[0].max(lead_ms);
    }

    /// Returns the longest lease that a node can still hold, in ms.
    pub(super) fn longest_node_lease_ms(&self, now: Mono) -> u64 {
        let unexpired = self.lease_terms.earlier.iter().filter(|(old, at)| now < at.plus(old.node_lease_ms));
        unexpired.map(|(old, _)| old.node_lease_ms).fold(self.config.lease_ms, u64::max)
    }

    /// Returns when the lease of an attempt ends whose node last reported at `heard`.
    pub(super) fn end_of_lease(&self, ledger: &Ledger, attempt: &LeasedAttempt, heard: Mono) -> Mono {
        let [current_ms, previous_ms] = self.lease_terms.clock_leads_ms;
        // The previous dispatcher may have renewed the lease a moment after this one began, when the attempt was older.
        let lead_ms = current_ms.max(previous_ms) + self.config.lease_ms.cast_signed();
        let age_at = |at: Mono| at.0.saturating_add_signed(lead_ms).checked_sub(attempt.started_at.0);

        let earlier_ends = self.lease_terms.earlier.iter().filter_map(|(old, replaced_at)| {
            let granted_at = heard.min(*replaced_at);
            Some(granted_at.plus(old.patience.lease_ms(attempt.kind, age_at(granted_at)?)))
        });
        // A start in the future says nothing about the real age.
        let lease_ms = ledger.settings().patience.lease_ms(attempt.kind, age_at(heard).unwrap_or(u64::MAX));
        earlier_ends.fold(heard.plus(lease_ms), Mono::max)
    }

    /// Returns how long after the end of a lease its attempts are given up, in ms. A replaced dispatcher still gets
    /// [proofs](super::majority) of its majority for a round trip, so this grows with the distance, too.
    pub(super) fn lost_after_ms(&self) -> u64 {
        self.config.lost_after_ms + self.four_round_trips_ms()
    }

    /// Returns how long an order may take to show in the reports of its worker, in ms.
    pub(super) fn reorder_ms(&self) -> u64 {
        self.config.reorder_ms + self.four_round_trips_ms()
    }

    /// The extension is sixteen of them, and all dispatchers agree on it.
    fn four_round_trips_ms(&self) -> u64 {
        self.lease_extension_ms / 4
    }
}
