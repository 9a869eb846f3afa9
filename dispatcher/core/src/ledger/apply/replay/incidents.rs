//! Alerts by the rules of 0.6.0, which old journal entries still name: one *incident* for each subject, which any success
//! there closes. [`Ledger::convert_incidents`] then turns the incidents into alerts.

use crate::ledger::Ledger;
use relais_protocol::access::document::{DocumentChange, DocumentKind};
use relais_protocol::alerts::alert::{
    ALERTS_MAX, Alert, AlertEvent, Cause, Incident, IncidentMessage, Subject, from_text, to_text,
};
use relais_protocol::feature::Feature;
use relais_protocol::fields::Owner;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::state::StateName;

const REMINDER_MS: u64 = 24 * 3_600_000;
/// The incident of a job or a queue is forgotten if nothing happens for so long.
const IDLE_MS: u64 = 7 * REMINDER_MS;
/// A subject that fails again within this time of its recovery is flapping.
const FLAPPING_MS: u64 = 3_600_000;
/// After so many such recoveries, it must work for [`STABLE_MS`] before the next one is told.
const RECOVERIES_AT_ONCE: u32 = 3;
const STABLE_MS: u64 = 600_000;

/// Why a message is sent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Telling {
    News,
    Reminder,
}

impl Ledger {
    /// Returns the incident of a subject. It may have recovered within the last hour.
    #[must_use]
    pub(in crate::ledger) fn incident(&self, subject: &Subject) -> Option<Incident> {
        self.incident_by_key(&subject.key())
    }

    pub(in crate::ledger) fn incident_by_key(&self, key: &str) -> Option<Incident> {
        from_text(&self.document(&DocumentKind::Incident.named(key))?.1.text)
    }

    /// Notes trouble. Only the first of a series makes a message.
    pub(in crate::ledger) fn raise(&mut self, subject: Subject, to: Vec<String>, event: AlertEvent, cause: Cause) {
        if to.is_empty() || !self.entry_has(Feature::Alerts) {
            return;
        }

        let recoveries = match self.incident(&subject) {
            Some(closed) if closed.alert.event == AlertEvent::Recovered => closed.recoveries,
            Some(open) => return self.add_to_incident(open, to, event, cause),
            None if self.alerts.incidents.len() >= ALERTS_MAX => return,
            None => 0,
        };

        let alert = Alert { subject, event, since: self.now(), count: 1, cause };
        self.tell(Incident { recoveries, ..self.new_incident(alert, to) }, Telling::News);
    }

    /// Notes that a subject works.
    pub(in crate::ledger) fn resolve(&mut self, subject: &Subject, job: Option<JobId>) {
        let Some(open) = self.incident(subject).filter(Incident::is_open) else { return };
        if open.recoveries < RECOVERIES_AT_ONCE {
            return self.recover(open, job);
        }

        let now = self.now();
        self.store_incident(Incident { healed_at: Some(now), due_at: now.plus(STABLE_MS), ..open });
    }

    pub(in crate::ledger) fn review_incident(&mut self, key: &str) {
        let now = self.now();
        let id = DocumentKind::Incident.named(key);
        let incident = self.incident_by_key(key);

        // Without its schedule, the changed incident would not be stored, and this one would stay due.
        self.remove_document(&id);
        let Some(incident) = incident.filter(|incident| incident.alert.event != AlertEvent::Recovered) else { return };

        let has_untold_trouble = incident.alert.count > incident.told_count;
        if incident.healed_at.is_some() {
            self.recover(incident, None);
        } else if has_untold_trouble || self.trouble_goes_on(&incident.alert.subject) {
            self.tell(incident, Telling::Reminder);
        } else if now.since(incident.told_at) < IDLE_MS {
            self.store_incident(Incident { due_at: now.plus(REMINDER_MS), ..incident });
        }
    }

    fn new_incident(&self, alert: Alert, to: Vec<String>) -> Incident {
        let now = self.now();
        Incident { alert, to, told_count: 0, told_at: now, recoveries: 0, healed_at: None, due_at: now }
    }

    /// Notes more trouble of a subject. The next reminder tells of it.
    fn add_to_incident(&mut self, mut open: Incident, to: Vec<String>, event: AlertEvent, cause: Cause) {
        // The jobs of an array become late one by one.
        let was_late = open.alert.event == AlertEvent::Late;
        let is_same_delay = was_late && event == AlertEvent::Late && open.alert.cause.job == cause.job;
        if is_same_delay && open.healed_at.is_none() {
            return;
        }

        // That it is late, too, adds nothing to the error of a failure.
        if event == AlertEvent::Failed || was_late {
            open.alert.event = event;
            open.alert.cause = cause;
            open.alert.count += 1;
        }

        let due_at = open.told_at.plus(REMINDER_MS);
        self.store_incident(Incident { to, healed_at: None, due_at, ..open });
    }

    fn recover(&mut self, mut incident: Incident, job: Option<JobId>) {
        incident.alert.event = AlertEvent::Recovered;
        incident.alert.cause = Cause { job, ..Cause::default() };
        incident.recoveries += 1;
        incident.healed_at = None;
        self.tell(incident, Telling::News);
    }

    /// Makes a message for each channel of an incident, and stores that.
    fn tell(&mut self, incident: Incident, telling: Telling) {
        let now = self.now();

        for channel in &incident.to {
            if self.alerts.messages.len() >= ALERTS_MAX {
                tracing::error!(
                    alert = incident.alert.headline(),
                    channel,
                    "too many alerts are waiting for delivery, so this alert \
                    was dropped"
                );
                continue;
            }

            let message = IncidentMessage {
                alert: incident.alert.clone(),
                is_reminder: telling == Telling::Reminder,
                at: now,
                channel: channel.clone(),
                error: None,
            };
            self.store_message(to_text(&message));
        }

        let has_recovered = incident.alert.event == AlertEvent::Recovered;
        let due_at = now.plus(if has_recovered { FLAPPING_MS } else { REMINDER_MS });
        self.store_incident(Incident { told_count: incident.alert.count, told_at: now, due_at, ..incident });
    }

    fn store_incident(&mut self, incident: Incident) {
        let subject = &incident.alert.subject;
        let owner = match subject {
            Subject::Schedule(name) | Subject::Workflow(name) | Subject::Service(name) => {
                Some(Owner::Schedule(name.clone()))
            }
            _ => None,
        };

        let id = DocumentKind::Incident.named(&subject.key());
        self.change_document(DocumentChange::put(id, to_text(&incident), owner));
    }

    /// Notes the success of a job. It does not help another job that is late.
    pub(in crate::ledger) fn resolve_by_job(&mut self, subject: &Subject, id: JobId) {
        let late = self.incident(subject).filter(|open| open.alert.event == AlertEvent::Late);
        let other = late.and_then(|late| late.alert.cause.job).filter(|late| *late != id);
        if other.and_then(|late| self.state_of_work(late)).is_none_or(StateName::is_terminal) {
            self.resolve(subject, Some(id));
        }
    }

    /// Tells of an outage of `ms`, unless another voter has reported it.
    pub(in crate::ledger) fn tell_past_incident(&mut self, alert: Alert, to: Vec<String>, ms: u64) {
        if self.incident(&alert.subject).is_none_or(|known| self.now().since(known.told_at) >= ms) {
            self.tell(self.new_incident(alert, to), Telling::News);
        }
    }
}
