//! Alerts about scheduled times that never got a run. Each schedule has one such alert.

use super::work::Target;
use crate::ledger::Ledger;
use crate::planted::is_planted;
use relais_protocol::alerts::alert::{AlertEvent, Cause};
use relais_protocol::alerts::alert_state::{AlertState, ClosedBy, Work, WorkKind};
use relais_protocol::reason::{Reason, StoredReason, why};
use relais_protocol::schedules::run::{ALERT_TIMES_MAX, MissedRuns};
use relais_protocol::schedules::schedule::ScheduleName;

impl Ledger {
    /// Opens or extends a schedule's alert about missed runs.
    pub(in crate::ledger) fn alert_on_missed_runs(&mut self, name: &ScheduleName, missed: MissedRuns) {
        let MissedRuns { count, times } = missed;
        let (Some(&first), Some(&last)) = (times.front(), times.back()) else { return };
        let was_paused = last <= self.resumed_at() && !self.is_before_restore(first);
        if was_paused || is_planted("missed-runs-untold") {
            return;
        }
        let Some(mut target) = self.target_of_definition(name.as_str(), WorkKind::MissedRuns) else { return };
        target.facts.time = Some(last);
        let subject = target.subject.clone();
        self.open_alert(target, AlertEvent::Late, Cause::default());

        let Some(mut state) = self.open_alert_of(&subject, &Work::only(WorkKind::MissedRuns)) else { return };
        // Opening the alert counted one of them.
        let further = count.saturating_sub(1);
        state.alert.count = state.alert.count.saturating_add(further);
        if !state.to.is_empty() {
            state.told.untold = state.told.untold.saturating_add(further);
            state.told.is_news = true;
        }
        state.failed_times.extend(times);
        while state.failed_times.len() > ALERT_TIMES_MAX {
            state.failed_times.pop_first();
        }
        state.alert.cause.text = self.describe_missed_runs(&state);
        self.wait_for_outage_report(&mut state);
        self.store_alert(&state);
    }

    fn describe_missed_runs(&self, state: &AlertState) -> StoredReason {
        let (count, times) = (state.alert.count, &state.failed_times);
        let runs = match times.first().zip(times.last()) {
            Some((time, _)) if count == 1 => why::one_run(time),
            Some((first, last)) if count <= times.len() as u64 => why::runs_between(count, first, last),
            Some((_, last)) => why::runs_up_to(count, last),
            None => why::earlier_runs(count),
        };
        let is_by_restore = times.first().is_some_and(|first| self.is_before_restore(*first));
        self.stored_reason(if is_by_restore { why::runs_missed_by_restore(runs) } else { why::runs_missed(runs) })
    }

    /// Handles a successful run. A later run closes the alert, but only a run for the missed time counts as a recovery.
    pub(super) fn resolve_missed_runs(&mut self, success: &Target) {
        let is_whole_run = success.has_usual_input && success.work.step.is_none();
        let Some(time) = success.facts.time.filter(|_| is_whole_run) else { return };
        let Some(mut state) = self.open_alert_of(&success.subject, &Work::only(WorkKind::MissedRuns)) else { return };

        if state.failed_times.remove(&time) {
            if state.alert.count <= 1 {
                return self.close_alert(state, ClosedBy::Recovery(success.facts.whole), Reason::default());
            }
            state.alert.count -= 1;
            state.alert.cause.text = self.describe_missed_runs(&state);
            self.store_alert(&state);
        } else if Some(time) > state.facts.time {
            let note = why::later_run_succeeded(&state.alert.cause.text);
            self.close_alert(state, ClosedBy::Lapse, note);
        }
    }
}
