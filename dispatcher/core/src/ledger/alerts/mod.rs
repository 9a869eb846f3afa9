//! Alerts: opens and closes incidents, and makes the messages about them.
//!
//! A message is stored by the same entry as the failure that it tells of, so a failover loses none and makes none twice. The
//! node sends it and then removes it. [`sources`] says what counts as trouble, and whose rule applies.

mod sources;

use crate::ledger::Ledger;
use relais_protocol::alert::{
    ALERTS_MAX, Alert, AlertEvent, AlertMessage, Cause, Incident, Subject, from_text, to_text,
};
use relais_protocol::document::{DocumentChange, DocumentId, DocumentKind, DocumentRow};
use relais_protocol::feature::Feature;
use relais_protocol::fields::Owner;
use relais_protocol::ids::JobId;
use relais_protocol::job::Job;
use relais_protocol::schedule::ScheduleName;
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};

const REMINDER_MS: u64 = 24 * 3_600_000;
/// The incident of a job or a queue is forgotten if nothing happens for so long.
const IDLE_MS: u64 = 7 * REMINDER_MS;
/// A subject that fails again within this time of its recovery is flapping.
const FLAPPING_MS: u64 = 3_600_000;
/// After so many such recoveries, it must work for [`STABLE_MS`] before the next one is told.
const RECOVERIES_AT_ONCE: u32 = 3;
const STABLE_MS: u64 = 600_000;
/// So many messages are read to find those that were refused.
const REFUSED_SEARCHED: usize = 100;

/// The indexes for alerts. They follow from the rows.
#[derive(Default)]
pub(in crate::ledger) struct Alerts {
    /// When each incident is due, by its key.
    incidents: BTreeMap<String, UnixMs>,
    due: BTreeSet<(UnixMs, String)>,
    messages: BTreeSet<String>,
    /// The unfinished jobs that can become late.
    late_jobs: BTreeSet<(UnixMs, JobId)>,
    /// The messages that the current entry has made.
    made: u32,
}

impl Alerts {
    pub(in crate::ledger) fn begin_entry(&mut self) {
        self.made = 0;
    }

    /// Follows the change or the removal of a document.
    pub(in crate::ledger) fn index_document(&mut self, id: &DocumentId, row: Option<&DocumentRow>) {
        let text = row.and_then(|row| row.content.as_ref()).map(|content| content.text.as_str());
        match id.kind {
            DocumentKind::Incident => {
                if let Some(at) = self.incidents.remove(&id.name) {
                    self.due.remove(&(at, id.name.clone()));
                }
                if let Some(incident) = text.and_then(from_text::<Incident>) {
                    self.incidents.insert(id.name.clone(), incident.due_at);
                    self.due.insert((incident.due_at, id.name.clone()));
                }
            }
            DocumentKind::Message if text.is_some() => drop(self.messages.insert(id.name.clone())),
            DocumentKind::Message => drop(self.messages.remove(&id.name)),
            _ => {}
        }
    }

    pub(in crate::ledger) fn add_job(&mut self, job: &Job) {
        if let Some(at) = job.late_at()
            && !job.state.is_terminal()
        {
            self.late_jobs.insert((at, job.id));
        }
    }

    pub(in crate::ledger) fn remove_job(&mut self, job: &Job) {
        if let Some(at) = job.late_at() {
            self.late_jobs.remove(&(at, job.id));
        }
    }
}

/// Why a message is sent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Telling {
    News,
    Reminder,
}

impl Ledger {
    /// Returns the incident of a subject. It may have recovered within the last hour.
    #[must_use]
    pub fn incident(&self, subject: &Subject) -> Option<Incident> {
        self.incident_by_key(&subject.key())
    }

    fn incident_by_key(&self, key: &str) -> Option<Incident> {
        from_text(&self.document(&DocumentKind::Incident.named(key))?.1.text)
    }

    /// Returns the names of the messages that wait for their channels, oldest first.
    pub fn message_names(&self) -> impl ExactSizeIterator<Item = &String> {
        self.alerts.messages.iter()
    }

    /// Returns a message that waits for its channel.
    #[must_use]
    pub fn message(&self, name: &str) -> Option<AlertMessage> {
        from_text(&self.document(&DocumentKind::Message.named(name))?.1.text)
    }

    /// Returns the incidents that have not recovered.
    pub fn open_incidents(&self) -> impl Iterator<Item = Incident> {
        let all = self.alerts.incidents.keys().filter_map(|key| self.incident_by_key(key));
        all.filter(Incident::is_open)
    }

    /// Returns the oldest messages that their channels have not taken at the last try. There is one for each such channel.
    pub fn refused_messages(&self) -> impl Iterator<Item = AlertMessage> {
        let oldest = self.message_names().take(REFUSED_SEARCHED).filter_map(|name| self.message(name));
        oldest.filter(|message| message.error.is_some() && message.alert.event != AlertEvent::Test)
    }

    /// Notes trouble. Only the first of a series makes a message.
    fn raise(&mut self, subject: Subject, to: Vec<String>, event: AlertEvent, cause: Cause) {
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

    /// Notes that a subject works.
    fn resolve(&mut self, subject: &Subject, job: Option<JobId>) {
        let Some(open) = self.incident(subject).filter(Incident::is_open) else { return };
        if open.recoveries < RECOVERIES_AT_ONCE {
            return self.recover(open, job);
        }

        let now = self.now();
        self.store_incident(Incident { healed_at: Some(now), due_at: now.plus(STABLE_MS), ..open });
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
        let (generation, index) = self.stamp();

        for channel in &incident.to {
            if self.alerts.messages.len() >= ALERTS_MAX {
                tracing::error!(alert = %incident.alert, channel, "too many alerts wait, so this one is not sent");
                continue;
            }

            self.alerts.made += 1;
            let name = format!("{:013}-{}-{:012}-{:06}", now.0, generation.0, index.0, self.alerts.made);
            let message = AlertMessage {
                alert: incident.alert.clone(),
                is_reminder: telling == Telling::Reminder,
                at: now,
                channel: channel.clone(),
                error: None,
            };
            self.change_document(DocumentChange::put(DocumentKind::Message.named(&name), to_text(&message), None));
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

    /// Returns when something becomes late, or an incident is due.
    pub(in crate::ledger) fn next_alert_due(&self) -> Option<UnixMs> {
        let incident = self.alerts.due.first().map(|(at, _)| *at);
        let job = self.alerts.late_jobs.first().map(|(at, _)| *at);
        let schedule = self.schedules.next_late().map(|(at, _)| *at);
        [incident, job, schedule].into_iter().flatten().min()
    }

    /// Finds what has become late, and makes the reminders, up to the limit of the entry.
    pub(in crate::ledger) fn process_due_alerts(&mut self) {
        let now = self.now();
        while let Some((_, name)) = self.schedules.next_late().filter(|(at, _)| *at <= now).cloned()
            && self.use_transition()
        {
            self.schedule_became_late(&name);
        }

        while let Some(late) = self.alerts.late_jobs.first().copied().filter(|(at, _)| *at <= now)
            && self.use_transition()
        {
            self.alerts.late_jobs.remove(&late);
            self.job_became_late(late.1);
        }

        while let Some((_, key)) = self.alerts.due.first().filter(|(at, _)| *at <= now).cloned()
            && self.use_transition()
        {
            self.review_incident(&key);
        }
    }

    fn review_incident(&mut self, key: &str) {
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

    /// Returns whether the trouble of a subject lasts even if nothing new fails.
    fn trouble_goes_on(&self, subject: &Subject) -> bool {
        match subject {
            Subject::Schedule(name) | Subject::Workflow(name) | Subject::Service(name) => {
                let schedule = ScheduleName::parse(name).ok().and_then(|name| self.schedule(&name));
                schedule.is_some_and(|(row, _)| !row.paused)
            }
            Subject::Node(name) => self.nodes().any(|row| row.name == *name),
            Subject::Backup => true,
            _ => false,
        }
    }
}
