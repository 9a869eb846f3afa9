//! Alerts about work that may have been done, or done twice.

use super::work::{Target, is_member};
use crate::ledger::Ledger;
use relais_protocol::alerts::alert::{AlertEvent, Cause, Subject};
use relais_protocol::alerts::alert_state::{Work, WorkKind};
use relais_protocol::feature::Feature;
use relais_protocol::jobs::job::Job;
use relais_protocol::reason::why;

/// The most jobs that the alert about duplicates lists.
const LISTED_MAX: u64 = 100;
/// How long its message waits for the rest of the merge, in ms. The end of the merge releases it earlier.
const HOLD_MS: u64 = 30_000;

impl Ledger {
    /// Takes a job's failure out of its alert before it is reported again, with the real error.
    pub(in crate::ledger) fn uncount_failure_in_alert(&mut self, job: &Job) {
        let target = self.target_of_job(job);
        let alert = self.open_alert_of(&target.subject, &target.work);
        if let Some(mut state) = alert.filter(|state| state.alert.cause.job == Some(job.id) && !is_member(job)) {
            state.alert.count = state.alert.count.saturating_sub(1);
            state.told.is_news = true;
            self.store_alert(&state);
        }
    }

    /// Adds a job that both sides of a split started to the alert of this merge.
    pub(in crate::ledger) fn alert_on_duplicate(&mut self, job: &Job) {
        if !self.entry_has(Feature::AtMostOnce) || !job.runs_at_most_once() {
            return;
        }
        let subject = Subject::Majority;
        let work = Work::identified(WorkKind::Duplicates, &self.dispatcher_term().generation.to_string());

        let reason = match self.open_alert_of(&subject, &work).map(|state| state.alert) {
            None => why::duplicate_jobs(job.id),
            Some(alert) if alert.count < LISTED_MAX => {
                let earlier = alert.cause.text.decoded().and_then(|coded| coded.details.get("jobs").cloned());
                why::duplicate_jobs(format!("{}, {}", earlier.unwrap_or_default(), job.id))
            }
            Some(alert) if alert.count == LISTED_MAX => why::and_more(alert.cause.text),
            Some(alert) => alert.cause.text.into(),
        };
        let target = Target::new(subject.clone(), work.clone(), self.settings().alert_to.clone());
        self.open_alert(target, AlertEvent::Failed, Cause { job: Some(job.id), ..self.alert_cause(reason) });

        if let Some(mut state) = self.open_alert_of(&subject, &work) {
            state.told.held_until = self.now().plus(HOLD_MS);
            self.store_alert(&state);
        }
    }
}
