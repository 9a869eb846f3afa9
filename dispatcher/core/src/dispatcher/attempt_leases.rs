//! The longest lease that a node can hold for an attempt, as the dispatcher sees it.
//!
//! The node measures an attempt's age on its monotonic clock, but a dispatcher only finds a wall-clock time in the ledger. A
//! clock that is behind would make the attempt look younger and its lease shorter. So ages are measured with the fastest clock
//! seen recently. Likewise, settings that were lowered still apply until the leases granted under them have ended.

use super::Now;
use crate::ledger::{LeasedAttempt, Ledger};
use relais_protocol::patience::Patience;
use relais_protocol::time::Mono;

#[derive(Debug, Default)]
pub(super) struct AttemptLeases {
    current: Option<Patience>,
    /// Earlier settings, each with the time at which it was replaced.
    earlier: Vec<(Patience, Mono)>,
    /// How far any wall clock was ahead of the monotonic one, in ms: in the current period, and in the one before.
    clock_leads_ms: [i64; 2],
    period_ends_at: Mono,
}

impl AttemptLeases {
    /// Notes the current settings and clocks. A node needs up to `kill_ms` to kill an attempt.
    pub(super) fn follow(&mut self, now: Now, ledger: &Ledger, kill_ms: u64) {
        let patience = ledger.settings().patience;
        self.earlier.retain(|(old, replaced_at)| now.mono < replaced_at.plus(old.longest_ms() + kill_ms));
        if let Some(old) = self.current.replace(patience).filter(|old| *old != patience) {
            self.earlier.push((old, now.mono));
        }

        let lead_ms = now.unix.max(ledger.now()).0.cast_signed() - now.mono.0.cast_signed();
        if now.mono >= self.period_ends_at {
            // Beyond the longest lease, an attempt's age makes no difference.
            self.period_ends_at = now.mono.plus(patience.longest_ms());
            self.clock_leads_ms = [lead_ms, self.clock_leads_ms[0]];
        }
        self.clock_leads_ms[0] = self.clock_leads_ms[0].max(lead_ms);
    }

    /// Returns when the lease of an attempt ends whose node last reported at `heard`. `slack_ms` is added to its age.
    pub(super) fn end_of(&self, attempt: &LeasedAttempt, heard: Mono, slack_ms: u64) -> Mono {
        let [current_ms, previous_ms] = self.clock_leads_ms;
        let age_at = |at: Mono| {
            let wall_clock_ms = at.0.saturating_add_signed(current_ms.max(previous_ms));
            (wall_clock_ms + slack_ms).checked_sub(attempt.started_at.0)
        };

        // A start in the future says nothing about the real age.
        let age_ms = age_at(heard).unwrap_or(u64::MAX);
        let current_end = heard.plus(self.current.unwrap_or_default().lease_ms(attempt.kind, age_ms));
        let earlier_ends = self.earlier.iter().filter_map(|(old, replaced_at)| {
            let granted_at = heard.min(*replaced_at);
            Some(granted_at.plus(old.lease_ms(attempt.kind, age_at(granted_at)?)))
        });
        earlier_ends.fold(current_end, Mono::max)
    }
}
