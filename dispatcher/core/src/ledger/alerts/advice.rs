//! Chooses the command that an alert suggests, based on the current state of its job.

use crate::ledger::Ledger;
use relais_protocol::alerts::alert::AlertEvent;
use relais_protocol::alerts::alert_state::{AlertState, WorkKind};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::state::StateName;

impl Ledger {
    /// Returns the command to run next. It never names a deleted job, and only suggests a retry if that is possible and safe.
    #[must_use]
    pub fn next_command_for(&self, state: &AlertState) -> Option<String> {
        let is_late_schedule = state.work.kind == WorkKind::ScheduledRuns && state.alert.event == AlertEvent::Late;
        let names_cause = is_late_schedule || state.work.kind == WorkKind::Duplicates;
        let named = state.facts.whole.or(state.alert.cause.job.filter(|_| names_cause));
        let Some(id) = named.filter(|_| state.is_open()) else { return state.next_command(false) };
        if self.state_of_work(id).is_none() {
            return Some(state.overview_command());
        }

        let is_array = self.group_with_id(id).is_some();
        let is_of_job =
            matches!(state.work.kind, WorkKind::ScheduledRuns | WorkKind::Run | WorkKind::Job | WorkKind::OnNode);
        if !is_of_job {
            return state.next_command(is_array);
        }
        let has_failed = state.alert.event == AlertEvent::Failed;
        match self.unknown_outcome_in(id).filter(|_| has_failed) {
            Some(job) => Some(format!("relais explain {job}")),
            None if has_failed && self.can_be_retried(id) => state.next_command(is_array),
            None => Some(state.inspect_command(id, is_array)),
        }
    }

    fn can_be_retried(&self, id: JobId) -> bool {
        let is_replaced = self.job(id).is_some_and(|job| job.replaced_by.is_some());
        !is_replaced && self.state_of_work(id).is_some_and(StateName::is_terminal)
    }
}
