//! The messages about alerts that wait for their channels.

use crate::access::document::{DocumentChange, DocumentKind};
use crate::alerts::alert::{Alert, to_text};
use crate::alerts::alert_state::AlertState;
use crate::record::Record;
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};

/// A message that its channel has not taken yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertMessage {
    /// What it says of its first alert. All its alerts have this event.
    pub alert: Alert,
    /// Whether an earlier message has said the same.
    pub is_reminder: bool,
    /// When it was made.
    pub at: UnixMs,
    /// The name of the channel.
    pub channel: String,
    /// Why the last try has failed.
    pub error: Option<String>,
    /// Its alerts. A test has none, and neither has a message by the rules of 0.6.0.
    #[serde(default)]
    pub contents: Contents,
}

/// The alerts of one message. They belong to one group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contents {
    /// The alerts that it names. Only the first has its output.
    pub named: Vec<AlertState>,
    /// The number of further alerts, which it only counts.
    pub more: u64,
    /// The failures of all these that no earlier message has named or counted.
    pub new_failures: u64,
    /// The alerts of the group that are open.
    pub still_open: u64,
    /// For receivers that keep incidents by key: one key that stands for all its alerts, if they are too many to name.
    /// Otherwise the id of each alert is its key.
    pub shared_key: Option<String>,
    /// The keys whose trouble has ended.
    pub resolved_keys: Vec<String>,
}

impl AlertMessage {
    /// Returns the record that stores it under a name.
    #[must_use]
    pub fn put(&self, name: &str) -> Record {
        Record::DocumentChanged(Box::new(DocumentChange::put(DocumentKind::Message.named(name), to_text(self), None)))
    }

    /// Returns the record that removes the message with this name.
    #[must_use]
    pub fn remove(name: &str) -> Record {
        let put = DocumentChange::put(DocumentKind::Message.named(name), String::new(), None);
        Record::DocumentChanged(Box::new(DocumentChange { content: None, ..put }))
    }

    /// Returns a one-line description of its alerts.
    #[must_use]
    pub fn summary(&self) -> String {
        self.with_others(self.contents.named.first().map_or_else(|| self.alert.headline(), AlertState::summary))
    }

    /// Adds the number of further alerts to the text about the first one.
    #[must_use]
    pub fn with_others(&self, first: String) -> String {
        match self.contents.named.len().saturating_sub(1) as u64 + self.contents.more {
            0 => first,
            others => format!("{first}, and {others} more"),
        }
    }
}
