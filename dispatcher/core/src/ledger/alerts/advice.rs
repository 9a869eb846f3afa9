//! Chooses the command that an alert suggests, based on the current state of its job.

use crate::ledger::Ledger;
use relais_protocol::alert::AlertEvent;
use relais_protocol::alert_state::{AlertState, WorkKind};
use relais_protocol::ids::JobId;
use relais_protocol::state::StateName;

impl Ledger {
    /// Returns the command to run next. It never names a deleted job, and only suggests a retry if that is possible and safe.
    #[must_use]
    pub fn next_command_for(&self, state: &AlertState) -> Option<String> {
        let named = if state.work.kind == WorkKind::Duplicates { state.alert.cause.job } else { state.facts.whole };
        let Some(id) = named.filter(|_| state.is_open()) else { return state.next_command(false) };
        if self.state_of_work(id).is_none() {
            return Some(state.overview_command());
        }

        let is_array = self.group_with_id(id).is_some();
        let is_of_job =
            matches!(state.work.kind, WorkKind::ScheduledRuns | WorkKind::Run | WorkKind::Job | WorkKind::OnNode);
        if !is_of_job || state.alert.event != AlertEvent::Failed {
            return state.next_command(is_array);
        }
        match self.unknown_outcome_in(id) {
            Some(job) => Some(format!("relais explain {job}")),
            None if self.can_be_retried(id) => state.next_command(is_array),
            None => state.inspect_command(is_array),
        }
    }

    fn can_be_retried(&self, id: JobId) -> bool {
        let is_replaced = self.job(id).is_some_and(|job| job.replaced_by.is_some());
        !is_replaced && self.state_of_work(id).is_some_and(StateName::is_terminal)
    }
}
