//! Turns the incidents of 0.6.0 into alerts. An incident knows only its last failure, so that is its work.

use crate::ledger::Ledger;
use relais_protocol::access::document::DocumentKind;
use relais_protocol::alerts::alert::{AlertEvent, Incident, Subject};
use relais_protocol::alerts::alert_state::{AlertState, ClosedBy, Closure, Facts, Told, Work, WorkKind};

impl Ledger {
    fn alerts_of_incidents(&self) -> impl Iterator<Item = AlertState> {
        let incidents = self.alerts.incidents.keys().filter_map(|key| self.incident_by_key(key));
        incidents
            .filter(|incident| incident.alert.event != AlertEvent::Recovered)
            .map(|incident| self.converted(incident))
    }

    /// Must be called before the records of an entry, because one of them can be the success that mends an incident.
    pub(in crate::ledger) fn convert_incidents(&mut self) {
        if self.alerts.incidents.is_empty() || !self.alerts_by_work() {
            return;
        }

        for state in self.alerts_of_incidents().collect::<Vec<_>>() {
            if self.open_alert_of(&state.alert.subject, &state.work).is_none() {
                self.store_alert(&state);
            }
        }
        for key in self.alerts.incidents.keys().cloned().collect::<Vec<_>>() {
            self.remove_document(&DocumentKind::Incident.named(&key));
        }
    }

    fn converted(&self, incident: Incident) -> AlertState {
        let Incident { mut alert, to, told_count, told_at, recoveries, healed_at, .. } = incident;
        let untold = alert.count.saturating_sub(told_count);
        // Further failures were counted once a day, and that stays so.
        let told = Told {
            untold,
            at: told_at,
            repeats: u32::MAX,
            channels: to.iter().cloned().collect(),
            recoveries,
            ..Told::default()
        };

        let (work, facts) = match alert.cause.job.and_then(|id| self.job(id)).map(|job| self.target_of_job(&job)) {
            Some(target) => {
                if target.work.kind == WorkKind::Scan {
                    alert.subject = target.subject;
                }
                (target.work, target.facts)
            }
            None => work_of(&alert.subject),
        };
        let closure = healed_at.map(|at| Closure { at, reason: ClosedBy::Recovery(None), note: "".into() });
        AlertState { told, closure, ..AlertState::new(alert, work, facts, to) }
    }
}

/// Returns the work of an incident whose job is gone.
fn work_of(subject: &Subject) -> (Work, Facts) {
    match subject {
        Subject::Schedule(_) | Subject::Workflow(_) => (Work::only(WorkKind::ScheduledRuns), Facts::default()),
        Subject::Job { queue, name } => (
            Work::identified(WorkKind::Job, name),
            Facts { name: Some(name.clone()), queue: Some(queue.clone()), ..Facts::default() },
        ),
        Subject::Queue(queue) => {
            (Work::only(WorkKind::Others), Facts { queue: Some(queue.clone()), ..Facts::default() })
        }
        _ => (Work::only(WorkKind::Subject), Facts::default()),
    }
}
