//! Alerts about scheduled times that never got a run. Each schedule has one such alert.

use super::list::FAILED_TIMES_MAX;
use super::work::Target;
use crate::ledger::Ledger;
use crate::planted::is_planted;
use relais_protocol::alert::{AlertEvent, Cause};
use relais_protocol::alert_state::{ClosedBy, Work, WorkKind};
use relais_protocol::schedule::ScheduleName;
use relais_protocol::time::UnixMs;
use std::ops::RangeInclusive;

impl Ledger {
    /// Reports `count` missed times. The ledger can't evaluate cron expressions, so it only knows the first and the last.
    pub(in crate::ledger) fn alert_on_missed_runs(
        &mut self,
        name: &ScheduleName,
        times: RangeInclusive<UnixMs>,
        count: u64,
    ) {
        let (first, last) = times.into_inner();
        let is_restored = self.is_before_restore(first);
        let was_paused = last <= self.resumed_at() && !is_restored;
        if was_paused || is_planted("missed-runs-untold") {
            return;
        }
        let Some(mut target) = self.target_of_definition(name.as_str(), WorkKind::MissedRuns) else { return };
        target.facts.time = Some(last);

        let runs =
            if count == 1 { format!("the run for {last}") } else { format!("{count} runs from {first} to {last}") };
        let text = if is_restored {
            format!("{runs} fell between the backup and the restore, so check what the old cluster did")
        } else {
            format!("{runs} couldn't start on time, because the cluster was down or had no dispatcher")
        };
        let subject = target.subject.clone();
        self.open_alert(target, AlertEvent::Late, Cause { text, ..Cause::default() });

        let Some(mut state) = self.open_alert_of(&subject, &Work::only(WorkKind::MissedRuns)) else { return };
        // Opening the alert counted one of them.
        let further = count.saturating_sub(1);
        state.alert.count = state.alert.count.saturating_add(further);
        if !state.to.is_empty() {
            state.told.untold = state.told.untold.saturating_add(further);
            state.told.is_news = true;
        }
        state.failed_times.extend([first, last]);
        while state.failed_times.len() > FAILED_TIMES_MAX {
            state.failed_times.pop_first();
        }
        self.store_alert(&state);
    }

    /// Handles a successful run. A later run closes the alert, but only a run for the missed time counts as a recovery.
    pub(super) fn resolve_missed_runs(&mut self, success: &Target) {
        let is_whole_run = success.has_usual_input && success.work.step.is_none();
        let Some(time) = success.facts.time.filter(|_| is_whole_run) else { return };
        let Some(mut state) = self.open_alert_of(&success.subject, &Work::only(WorkKind::MissedRuns)) else { return };

        if state.failed_times.remove(&time) {
            state.alert.count = state.alert.count.saturating_sub(1);
            if state.alert.count == 0 {
                state.alert.count = 1;
                return self.close_alert(state, ClosedBy::Recovery(success.facts.whole), "");
            }
            self.store_alert(&state);
        } else if Some(time) > state.facts.time {
            let note = format!("a later run succeeded, but {}", state.alert.cause.text);
            self.close_alert(state, ClosedBy::Lapse, &note);
        }
    }
}
