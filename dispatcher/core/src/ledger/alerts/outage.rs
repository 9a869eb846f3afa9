//! Reports the runs that were missed during an outage in the message about that outage.

use crate::ledger::Ledger;
use relais_protocol::alerts::alert_state::{AlertState, WorkKind};
use relais_protocol::feature::Feature;
use std::collections::BTreeSet;

/// The dispatcher records missed runs at once, but the voters take a moment to report the outage.
const OUTAGE_REPORT_MS: u64 = 5_000;

impl Ledger {
    /// Delays the message about missed runs if the message about the outage would reach the same channels.
    pub(super) fn wait_for_outage_report(&self, state: &mut AlertState) {
        let hears_of_outages = |channel: &String| self.settings().alert_to.contains(channel);
        if self.entry_has(Feature::Checkups) && !state.to.is_empty() && state.to.iter().all(hears_of_outages) {
            state.failed_at = self.now().plus(OUTAGE_REPORT_MS);
        }
    }

    /// Returns the unreported alerts about missed runs that go to no other channels than these, and marks them as reported.
    pub(super) fn take_missed_runs(&mut self, channels: &BTreeSet<String>) -> Vec<AlertState> {
        let is_foldable = |state: &&AlertState| {
            state.work.kind == WorkKind::MissedRuns
                && state.told.is_news
                && state.to.iter().all(|channel| channels.contains(channel))
                && self.silenced_until(state).is_none()
        };
        let has_feature = self.entry_has(Feature::Checkups);
        let missed: Vec<AlertState> = self.alerts().filter(|_| has_feature).filter(is_foldable).cloned().collect();

        for mut state in missed.iter().cloned() {
            state.told.has_own_key = true;
            self.mark_told(&mut state);
            self.store_alert(&state);
        }
        missed.into_iter().map(|state| AlertState { closure: None, ..state }).collect()
    }
}
