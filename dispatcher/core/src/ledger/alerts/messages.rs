//! Makes the messages of a group: one for each channel and event, with all alerts that are due.

use super::jobs::expiry_note;
use super::timing::{self, DAY_MS};
use crate::ledger::Ledger;
use crate::planted::is_planted;
use relais_protocol::access::document::{DocumentChange, DocumentKind};
use relais_protocol::alerts::alert::{AlertEvent, Subject, to_text};
use relais_protocol::alerts::alert_message::{AlertMessage, Contents};
use relais_protocol::alerts::alert_state::{AlertState, ClosedBy, Closure, Pace, WorkKind};
use relais_protocol::reason::Reason;
use std::collections::BTreeSet;

/// A message names so many alerts, and counts the others.
const NAMED_MAX: usize = 20;
/// The most messages that wait for one channel.
const WAITING_MAX: usize = 5_000;

fn contents_of(alerts: &[&AlertState], still_open: usize) -> Contents {
    let mut named: Vec<AlertState> = alerts.iter().take(NAMED_MAX).map(|state| (*state).clone()).collect();
    named.iter_mut().skip(1).for_each(|state| state.alert.cause.output.clear());

    Contents {
        more: (alerts.len() - named.len()) as u64,
        named,
        new_failures: alerts.iter().map(|state| state.told.untold).sum(),
        still_open: still_open as u64,
        ..Contents::default()
    }
}

impl Ledger {
    /// Looks at the alerts of a group that are due. Afterwards none is.
    pub(super) fn review_group(&mut self, name: &str) {
        let now = self.now();
        let Some(group) = self.alerts.groups.get(name) else { return };
        let mut pace = group.pace.clone().unwrap_or_default();
        let ids = group.due.iter().take_while(|(at, _)| *at <= now);
        let (expired, mut due): (Vec<_>, Vec<_>) =
            ids.filter_map(|(_, id)| self.alerts.states.get(id).cloned()).partition(timing::is_settled);

        for state in expired {
            self.remove_document(&DocumentKind::Alert.named(&state.id()));
        }
        for state in &mut due {
            self.prepare_for_message(state);
        }

        // The count of a flood and the news come first, since a message may not name all.
        due.sort_by_key(|state| {
            let is_over = state.batch.is_some() && !state.is_open();
            (state.work.kind != WorkKind::Others, is_over, !state.told.is_news)
        });
        let mut sent = 0;
        for event in [AlertEvent::Failed, AlertEvent::Late, AlertEvent::Waiting] {
            sent += u64::from(self.tell_trouble(name, event, &mut due, &mut pace));
        }
        for event in [AlertEvent::Recovered, AlertEvent::Closed] {
            sent += u64::from(self.tell_closures(name, event, &mut due, &mut pace));
        }
        due.iter().for_each(|state| self.store_alert(state));

        let id = DocumentKind::AlertPace.named(name);
        if sent > 0 {
            timing::count_messages(&mut pace, sent, now);
            if due.iter().any(|state| state.batch.is_some()) {
                pace.recent = pace.recent.min(timing::BATCH_PAUSES);
            }
            self.change_document(DocumentChange::put(id, to_text(&pace), None));
        } else if self.alerts.groups.get(name).is_some_and(|group| group.size == 0) {
            self.remove_document(&id);
        }
    }

    /// Closes an alert whose work has been healthy for long enough, and holds back trouble that must not be told now.
    fn prepare_for_message(&mut self, state: &mut AlertState) {
        let now = self.now();
        if state.mended_at.take_if(|at| *at <= now).is_some() {
            let (reason, note) = if state.work.kind == WorkKind::Job {
                (ClosedBy::Lapse, expiry_note(&state.jobs))
            } else {
                let instance = state.alert.subject.name().and_then(|name| self.instances(name).pop());
                (ClosedBy::Recovery(instance.map(|(job, _)| job.id)), Reason::default())
            };
            state.closure = Some(Closure { at: now, reason, note: self.stored_reason(note) });
            self.store_alert(state);
        }

        let is_reminder = !state.told.is_news && state.told.untold == 0;
        if let Some(until) = self.silenced_until(state) {
            state.told.held_until = until;
            state.told.is_news &= state.is_open();
        } else if state.closure.as_ref().is_some_and(|closure| closure.at < state.told.held_until) {
            // It has come and gone within a silence.
            state.told.is_news = false;
        } else if is_reminder
            && !matches!(state.work.kind, WorkKind::Worker | WorkKind::StuckJobs)
            && !self.trouble_goes_on(&state.alert.subject)
        {
            state.told.held_until = now.plus(DAY_MS);
        }
    }

    /// Returns whether it has made a message. Work that was mended before its turn is told, too.
    fn tell_trouble(&mut self, group: &str, event: AlertEvent, due: &mut [AlertState], pace: &mut Pace) -> bool {
        let now = self.now();
        let is_told = |state: &&mut AlertState| {
            let is_due = if state.is_open() { state.told.held_until <= now } else { state.told.is_news };
            is_due && state.alert.event == event
        };
        let told: Vec<&mut AlertState> = due.iter_mut().filter(is_told).collect();
        let as_open: Vec<AlertState> =
            told.iter().map(|state| AlertState { closure: None, ..(**state).clone() }).collect();
        let channels: BTreeSet<&String> = as_open.iter().flat_map(|state| &state.to).collect();

        let mut with_own_key = BTreeSet::new();
        for channel in &channels {
            let alerts: Vec<&AlertState> = as_open.iter().filter(|state| state.to.contains(channel)).collect();
            let mut contents = contents_of(&alerts, self.open_for(group, channel));
            if contents.more > 0 {
                contents.shared_key = Some(group.to_owned());
                pace.shared_key_at.insert((*channel).clone());
            } else {
                with_own_key.extend(alerts.iter().map(|state| state.id()));
            }

            if pace.recent == 0 || !is_planted("later-failures-untold") {
                let is_reminder = alerts.iter().all(|state| !state.told.is_news && !state.jobs.has_unreported());
                self.make_message(channel, contents, is_reminder);
            }
        }

        for state in told {
            state.told.has_own_key |= with_own_key.contains(&state.id());
            self.mark_told(state);
        }
        !channels.is_empty()
    }

    pub(super) fn mark_told(&self, state: &mut AlertState) {
        state.told.repeats = if state.told.is_news { 0 } else { state.told.repeats.saturating_add(1) };
        state.told.is_news = false;
        state.jobs.mark_reported();
        state.told.untold = 0;
        state.told.at = self.now();
        state.told.channels.extend(state.to.iter().cloned());
    }

    /// Returns whether it has made a message. The end of an alert goes to all channels that have heard of it.
    fn tell_closures(&mut self, group: &str, event: AlertEvent, due: &mut [AlertState], pace: &mut Pace) -> bool {
        let now = self.now();
        let is_told = |state: &&mut AlertState| {
            let is_due = state.closure.as_ref().is_some_and(|closure| timing::closure_due_at(state, closure) <= now);
            is_due && !state.told.channels.is_empty() && state.current().event == event
        };
        let told: Vec<&mut AlertState> = due.iter_mut().filter(is_told).collect();
        let channels: BTreeSet<String> = told.iter().flat_map(|state| state.told.channels.clone()).collect();

        let is_outage =
            |state: &&mut AlertState| state.alert.subject == Subject::Majority && state.work.kind == WorkKind::Subject;
        let missed_runs = if told.iter().any(is_outage) { self.take_missed_runs(&channels) } else { Vec::new() };

        for channel in &channels {
            let alerts: Vec<&AlertState> =
                told.iter().map(|state| &**state).filter(|state| state.told.channels.contains(channel)).collect();
            let own_missed_runs = missed_runs.iter().filter(|state| state.to.contains(channel));
            let named: Vec<&AlertState> = alerts.iter().copied().chain(own_missed_runs).collect();
            let mut contents = contents_of(&named, self.open_for(group, channel));
            contents.resolved_keys =
                alerts.iter().filter(|state| state.told.has_own_key).map(|state| state.key()).collect();
            if contents.still_open == 0 && pace.shared_key_at.remove(channel) {
                contents.resolved_keys.push(group.to_owned());
            }
            self.make_message(channel, contents, false);
        }

        for state in told {
            state.told.recoveries += u32::from(event == AlertEvent::Recovered);
            state.told.untold = 0;
            state.told.at = now;
            state.told.channels.clear();
        }
        !channels.is_empty()
    }

    /// Counts the open alerts of a group that go to a channel.
    fn open_for(&self, group: &str, channel: &String) -> usize {
        let ids = self.alerts.groups.get(group).into_iter().flat_map(|group| &group.open);
        ids.filter_map(|id| self.alerts.states.get(id)).filter(|state| state.to.contains(channel)).count()
    }

    fn make_message(&mut self, channel: &str, contents: Contents, is_reminder: bool) {
        let Some(alert) = contents.named.first().map(AlertState::current) else { return };
        let is_news = !is_reminder && contents.named[0].is_open();
        let message =
            AlertMessage { alert, is_reminder, at: self.now(), channel: channel.to_owned(), error: None, contents };

        // An alert can outlive its channel. New trouble for such a channel must show as undelivered, though.
        let id = DocumentKind::Channel.named(channel);
        let is_deleted = self.document(&id).is_none() && self.next_version(&id) > 1;
        if is_deleted && !is_news {
            return;
        }

        if self.alerts.messages.values().filter(|waiting| waiting.channel == channel).count() >= WAITING_MAX {
            tracing::error!(
                alert = message.summary(),
                channel,
                "too many messages are queued for this channel, so a message was dropped"
            );
            return;
        }
        self.store_message(to_text(&message));
    }
}
