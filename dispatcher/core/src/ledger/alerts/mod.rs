//! Alerts: the list of what is wrong, and the messages about it.
//!
//! ```text
//!   sources, runs ─► work ─► list ─► messages ─► the node sends each, and removes it
//!   what has happened  to what  open or closed  grouped, paced, silenced
//! ```
//!
//! The entry with a failure also stores its alert, and the entry that makes a message marks its alerts as told. So a failover
//! loses no message and makes none twice.

mod advice;
mod at_most_once;
mod causes;
mod channels;
mod index;
mod jobs;
mod list;
mod merge;
mod messages;
mod missed_runs;
mod nodes;
mod on_nodes;
mod outage;
mod overflow;
mod renames;
mod runs;
mod silenced_nodes;
mod silences;
mod sources;
mod timing;
mod unreadable_schedules;
mod upgrade;
mod work;

pub(in crate::ledger) use index::Alerts;

use crate::ledger::Ledger;
use relais_protocol::access::document::{DocumentChange, DocumentKind};
use relais_protocol::alerts::alert::{Subject, from_text};
use relais_protocol::alerts::alert_message::AlertMessage;
use relais_protocol::feature::Feature;
use relais_protocol::schedules::schedule::ScheduleName;
use relais_protocol::time::UnixMs;
use std::collections::BTreeSet;

/// One entry makes the messages of so many groups. The limit is their own, so that a flood of jobs can't use it up.
const GROUPS_PER_ENTRY: usize = 16;

impl Ledger {
    fn alerts_by_work(&self) -> bool {
        self.entry_has(Feature::AlertsByWork)
    }

    /// Returns the names of the messages that wait for their channels, oldest first.
    pub fn message_names(&self) -> impl ExactSizeIterator<Item = &String> {
        self.alerts.messages.keys()
    }

    /// Returns a message that waits for its channel.
    #[must_use]
    pub fn message(&self, name: &str) -> Option<AlertMessage> {
        from_text(&self.document(&DocumentKind::Message.named(name))?.1.text)
    }

    /// Returns the oldest message that a channel has not taken at the last try, for each such channel.
    pub fn refused_messages(&self) -> impl Iterator<Item = AlertMessage> {
        let mut channels = BTreeSet::new();
        let oldest = self
            .alerts
            .messages
            .iter()
            .filter(move |(_, waiting)| waiting.is_refused && channels.insert(waiting.channel.clone()));
        oldest.filter_map(|(name, _)| self.message(name))
    }

    pub(in crate::ledger) fn store_message(&mut self, text: String) {
        let (generation, index) = self.stamp();
        self.alerts.made += 1;
        let name = format!("{:013}-{}-{:012}-{:06}", self.now().0, generation.0, index.0, self.alerts.made);
        self.change_document(DocumentChange::put(DocumentKind::Message.named(&name), text, None));
    }

    /// Returns when something becomes late, or a message is due.
    pub(in crate::ledger) fn next_alert_due(&self) -> Option<UnixMs> {
        let incident = self.alerts.due_incidents.first().map(|(at, _)| *at);
        let job = self.alerts.late_jobs.first().map(|(at, _)| *at);
        let schedule = self.schedules.next_late().map(|(at, _)| *at);
        let group = self.alerts.due_groups.first().map(|(at, _)| *at);
        [incident, job, schedule, group].into_iter().flatten().min()
    }

    /// Finds what has become late, and makes the messages that are due, up to the limit of the entry.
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

        while let Some((_, key)) = self.alerts.due_incidents.first().filter(|(at, _)| *at <= now).cloned()
            && self.use_transition()
        {
            self.review_incident(&key);
        }

        if self.alerts_by_work() {
            let due = self.alerts.due_groups.iter().take_while(|(at, _)| *at <= now).take(GROUPS_PER_ENTRY);
            for group in due.map(|(_, group)| group.clone()).collect::<Vec<_>>() {
                self.review_group(&group);
            }
        }
    }

    /// Returns whether the trouble of a subject lasts even if nothing new fails.
    pub(in crate::ledger) fn trouble_goes_on(&self, subject: &Subject) -> bool {
        match subject {
            Subject::Schedule(name) | Subject::Workflow(name) | Subject::Service(name) => {
                let schedule = ScheduleName::parse(name).ok().and_then(|name| self.schedule(&name));
                schedule.is_some_and(|(row, _)| !row.paused)
            }
            Subject::Node(name) => self.nodes().any(|row| row.name == *name),
            Subject::Backup | Subject::Certificate(_) | Subject::Token(_) | Subject::Outbox(_) => true,
            Subject::Channel(name) => self.document(&DocumentKind::Channel.named(name)).is_some(),
            _ => false,
        }
    }
}
