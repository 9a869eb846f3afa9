//! Finds channels that can't deliver, and decides which other channels are told about them.

use crate::ledger::Ledger;
use relais_protocol::access::document::DocumentKind;
use relais_protocol::alerts::alert::Subject;
use relais_protocol::alerts::alert_state::WorkKind;
use relais_protocol::feature::Feature;
use relais_protocol::record::Record;
use relais_protocol::time::UnixMs;
use std::collections::BTreeSet;

/// A channel counts as broken once it has been rejecting a message for this long.
const GRACE_MS: u64 = 5 * 60_000;

impl Ledger {
    /// Returns the records that open alerts about broken channels, or close those of deleted channels.
    #[must_use]
    pub fn review_channels(&self, now: UnixMs) -> Vec<Record> {
        let stuck = self.refused_messages().filter(|message| now.since(message.at) >= GRACE_MS);
        let mut records: Vec<Record> =
            stuck.filter_map(|message| self.report_channel(&message.channel, message.error)).collect();

        for state in self.alerts().filter(|state| state.is_open()) {
            let Subject::Channel(name) = &state.alert.subject else { continue };
            let is_deleted = self.document(&DocumentKind::Channel.named(name)).is_none();
            if is_deleted && !self.alerts.messages.values().any(|waiting| waiting.channel == *name) {
                let note = "the channel was deleted".to_owned();
                records.push(Record::AlertsDismissed { ids: vec![state.id()], by: String::new(), note });
            }
        }
        records
    }

    /// Returns the record that marks a channel as broken, or as working if there is no `error`. Returns `None` if that is known.
    #[must_use]
    pub fn report_channel(&self, name: &str, error: Option<String>) -> Option<Record> {
        // A test message overtakes those that are stuck. They would open the alert again right away.
        let is_stuck = self.alerts.messages.values().any(|waiting| waiting.is_refused && waiting.channel == name);
        if self.is_broken(name) == error.is_some() || (error.is_none() && is_stuck) {
            return None;
        }
        Some(Record::AlertCondition(Box::new(Subject::Channel(name.to_owned())), WorkKind::Subject, error))
    }

    /// Returns whether none of the cluster's channels can deliver. Without those, the channels of all other rules count.
    #[must_use]
    pub fn are_all_channels_broken(&self) -> bool {
        let defaults = &self.settings().alert_to;
        let channels = if defaults.is_empty() { self.alert_channels() } else { defaults.iter().collect() };
        !channels.is_empty() && channels.iter().all(|name| self.is_broken(name))
    }

    /// Returns the cluster's channels that can be told that `broken` can't deliver.
    pub(super) fn channels_other_than(&self, broken: &str) -> Vec<String> {
        let works = |name: &&String| *name != broken && !self.is_broken(name);
        let defaults: Vec<String> = self.settings().alert_to.iter().filter(works).cloned().collect();
        // Entries of 0.9.0 fall back on the channels of the teams.
        let falls_back = defaults.is_empty() && !self.entry_has(Feature::Checkups);
        if falls_back { self.alert_channels().into_iter().filter(works).cloned().collect() } else { defaults }
    }

    fn is_broken(&self, name: &str) -> bool {
        self.has_condition(&Subject::Channel(name.to_owned()), WorkKind::Subject)
    }

    /// Returns the channels that alert rules name. Other channels may reach customers, so they must never get an alert.
    fn alert_channels(&self) -> BTreeSet<&String> {
        let of_queues = self.queue_names().filter_map(|queue| self.queues.alert_rule(queue));
        let of_schedules = self.schedules().filter_map(|(row, _)| row.schedule.fields.alert());
        let named = of_queues.chain(of_schedules).flat_map(|rule| rule.to.iter().flatten());
        named.chain(&self.settings().alert_to).collect()
    }
}
