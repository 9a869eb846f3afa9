//! The indexes for alerts. They follow from the rows.

use super::timing;
use relais_protocol::access::document::{DocumentId, DocumentKind, DocumentRow};
use relais_protocol::alerts::alert::{AlertEvent, Incident, from_text};
use relais_protocol::alerts::alert_message::AlertMessage;
use relais_protocol::alerts::alert_state::{AlertState, Pace};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::time::UnixMs;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(in crate::ledger) struct Alerts {
    /// All alerts by id, also the closed ones.
    pub(super) states: BTreeMap<String, AlertState>,
    /// The alerts by [message group](AlertState::message_group).
    pub(super) groups: BTreeMap<String, Group>,
    /// The alerts by the group of their subject, which limits their number.
    pub(super) subjects: BTreeMap<String, Group>,
    pub(super) due_groups: BTreeSet<(UnixMs, String)>,
    /// When each incident is due, by its key.
    pub(in crate::ledger) incidents: BTreeMap<String, UnixMs>,
    pub(super) due_incidents: BTreeSet<(UnixMs, String)>,
    pub(in crate::ledger) messages: BTreeMap<String, Waiting>,
    /// The unfinished jobs that can become late.
    pub(super) late_jobs: BTreeSet<(UnixMs, JobId)>,
    /// The unfinished jobs of scheduled runs, by schedule and scheduled time.
    open_runs: BTreeSet<(String, UnixMs, JobId)>,
    /// The messages that the current entry has made.
    pub(super) made: u32,
}

/// A message that waits.
#[derive(Default)]
pub(in crate::ledger) struct Waiting {
    pub(super) channel: String,
    pub(super) is_refused: bool,
}

/// The ids of some alerts.
#[derive(Default)]
pub(super) struct Group {
    pub(super) size: usize,
    pub(super) open: BTreeSet<String>,
    /// Those that are closed and have nothing left to tell, by the time at which they are forgotten.
    pub(super) settled: BTreeSet<(UnixMs, String)>,
    pub(super) due: BTreeSet<(UnixMs, String)>,
    pub(super) pace: Option<Pace>,
}

impl Group {
    fn due_at(&self) -> Option<UnixMs> {
        let (first, _) = self.due.first()?;
        Some(self.pace.as_ref().map_or(*first, |pace| timing::next_message_at(pace).max(*first)))
    }

    fn add(&mut self, id: &str, state: &AlertState) {
        self.size += 1;
        if state.is_open() {
            self.open.insert(id.to_owned());
        }

        let Some(at) = timing::due_at(state) else { return };
        self.due.insert((at, id.to_owned()));
        if timing::is_settled(state) {
            self.settled.insert((at, id.to_owned()));
        }
    }

    fn remove(&mut self, id: &str, state: &AlertState) {
        self.size -= 1;
        self.open.remove(id);

        let Some(key) = timing::due_at(state).map(|at| (at, id.to_owned())) else { return };
        self.due.remove(&key);
        self.settled.remove(&key);
    }
}

fn as_open_run(job: &Job) -> Option<(String, UnixMs, JobId)> {
    let run = job.role().scheduled().filter(|_| !job.state.is_terminal())?;
    let is_on_schedule = job.submitted_by.strip_prefix("schedule/") == Some(&run.schedule);
    is_on_schedule.then(|| (run.schedule.clone(), run.time, job.id))
}

impl Alerts {
    pub(in crate::ledger) fn begin_entry(&mut self) {
        self.made = 0;
    }

    /// Follows the change or the removal of a document.
    pub(in crate::ledger) fn index_document(&mut self, id: &DocumentId, row: Option<&DocumentRow>) {
        let text = row.and_then(|row| row.content.as_ref()).map(|content| content.text.as_str());
        match id.kind {
            DocumentKind::Alert => self.index_alert(&id.name, text.and_then(from_text)),
            DocumentKind::AlertPace => {
                self.change_group(id.name.clone(), |group| group.pace = text.and_then(from_text))
            }
            DocumentKind::Incident => self.index_incident(&id.name, text.and_then(from_text)),
            DocumentKind::Message => self.index_message(&id.name, text),
            _ => {}
        }
    }

    fn index_alert(&mut self, id: &str, state: Option<AlertState>) {
        if let Some(before) = self.states.remove(id) {
            self.change_group(before.message_group(), |group| group.remove(id, &before));
            if let Entry::Occupied(mut listed) = self.subjects.entry(before.alert.subject.group()) {
                listed.get_mut().remove(id, &before);
                if listed.get().size == 0 {
                    listed.remove();
                }
            }
        }
        if let Some(state) = state {
            self.change_group(state.message_group(), |group| group.add(id, &state));
            self.subjects.entry(state.alert.subject.group()).or_default().add(id, &state);
            self.states.insert(id.to_owned(), state);
        }
    }

    fn change_group(&mut self, name: String, change: impl FnOnce(&mut Group)) {
        let mut group = self.groups.remove(&name).unwrap_or_default();
        if let Some(at) = group.due_at() {
            self.due_groups.remove(&(at, name.clone()));
        }

        change(&mut group);
        self.due_groups.extend(group.due_at().map(|at| (at, name.clone())));
        if group.size > 0 || group.pace.is_some() {
            self.groups.insert(name, group);
        }
    }

    fn index_incident(&mut self, key: &str, incident: Option<Incident>) {
        if let Some(at) = self.incidents.remove(key) {
            self.due_incidents.remove(&(at, key.to_owned()));
        }
        if let Some(incident) = incident {
            self.incidents.insert(key.to_owned(), incident.due_at);
            self.due_incidents.insert((incident.due_at, key.to_owned()));
        }
    }

    fn index_message(&mut self, name: &str, text: Option<&str>) {
        self.messages.remove(name);
        let Some(text) = text else { return };

        let waiting = from_text(text).map(|message: AlertMessage| Waiting {
            is_refused: message.error.is_some() && message.alert.event != AlertEvent::Test,
            channel: message.channel,
        });
        self.messages.insert(name.to_owned(), waiting.unwrap_or_default());
    }

    pub(in crate::ledger) fn add_job(&mut self, job: &Job) {
        if let Some(at) = job.late_at()
            && !job.state.is_terminal()
        {
            self.late_jobs.insert((at, job.id));
        }
        self.open_runs.extend(as_open_run(job));
    }

    pub(in crate::ledger) fn remove_job(&mut self, job: &Job) {
        if let Some(at) = job.late_at() {
            self.late_jobs.remove(&(at, job.id));
        }
        if let Some(run) = as_open_run(job) {
            self.open_runs.remove(&run);
        }
    }

    /// Returns a schedule's unfinished jobs whose scheduled time is `from` or later, oldest first.
    pub(in crate::ledger) fn open_runs(&self, name: &str, from: UnixMs) -> impl Iterator<Item = (UnixMs, JobId)> {
        let following = self.open_runs.range((name.to_owned(), from, JobId(0))..);
        following.take_while(move |(schedule, ..)| schedule == name).map(|(_, time, job)| (*time, *job))
    }

    /// Compares the index of open runs with the rows.
    pub(in crate::ledger) fn check(&self, jobs: &[Job]) -> Option<String> {
        let expected: BTreeSet<_> = jobs.iter().filter_map(as_open_run).collect();
        (expected != self.open_runs)
            .then(|| format!("the open runs are {expected:?}, but the index has {:?}", self.open_runs))
    }
}
