//! What an alert says, and the forms in which the rules of 0.6.0 store it. Newer rules keep an
//! [`AlertState`](crate::alerts::alert_state::AlertState) for each piece of work. All are [documents](crate::access::document) with JSON.

use crate::ids::JobId;
use crate::reason::StoredReason;
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};

/// The most incidents in a cluster, and the most messages that wait.
pub const ALERTS_MAX: usize = 20_000;

/// The thing that is in trouble.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// The schedule with this name.
    Schedule(String),
    /// The jobs of a queue that have this name. A job or group without a name stands here with its id.
    Job {
        /// The queue.
        queue: String,
        /// The name.
        name: String,
    },
    /// The jobs of this queue that have no rule of their own.
    Queue(String),
    /// The node with this name.
    Node(String),
    /// The majority of the voters.
    Majority,
    /// The scheduled backups.
    Backup,
    /// The channel with this name.
    Channel(String),
    /// The workflow with this name.
    Workflow(String),
    /// The service with this name.
    Service(String),
    /// The certificates of the node with this name, or the cluster's [authority](Self::AUTHORITY).
    Certificate(String),
    /// The API token with this id.
    Token(String),
    /// The outbox of the connection with this name.
    Outbox(String),
}

impl Subject {
    /// Names the certificate authority. No node's name contains a space.
    pub const AUTHORITY: &str = "certificate authority";

    /// Returns whether it is a part of the cluster itself, which no queue owns.
    #[must_use]
    pub fn is_of_cluster(&self) -> bool {
        !matches!(
            self,
            Self::Schedule(_)
                | Self::Workflow(_)
                | Self::Service(_)
                | Self::Job { .. }
                | Self::Queue(_)
                | Self::Outbox(_)
        )
    }

    /// Returns the word for its type.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Schedule(_) => "schedule",
            Self::Workflow(_) => "workflow",
            Self::Service(_) => "service",
            Self::Job { .. } => "job",
            Self::Queue(_) => "queue",
            Self::Node(_) => "node",
            Self::Majority => "majority",
            Self::Backup => "backup",
            Self::Channel(_) => "channel",
            Self::Certificate(_) => "certificate",
            Self::Token(_) => "token",
            Self::Outbox(_) => "outbox",
        }
    }

    /// Returns its name, if its type has several.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Schedule(name) | Self::Job { name, .. } | Self::Queue(name) => Some(name),
            Self::Node(name) | Self::Channel(name) | Self::Workflow(name) | Self::Service(name) => Some(name),
            Self::Certificate(name) | Self::Token(name) | Self::Outbox(name) => Some(name),
            Self::Majority | Self::Backup => None,
        }
    }

    /// Returns the name of the group whose alerts share their messages. All jobs of a queue are one group.
    #[must_use]
    pub fn group(&self) -> String {
        match self {
            Self::Job { queue, .. } => Self::Queue(queue.clone()).key(),
            other => other.key(),
        }
    }

    /// Returns the name of the document with its incident.
    #[must_use]
    pub fn key(&self) -> String {
        match self {
            Self::Job { queue, name } => format!("job/{queue}/{name}"),
            other => format!("{}/{}", other.kind(), other.name().unwrap_or_default()),
        }
    }
}

/// What a message says of its subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AlertEvent {
    /// It has failed for good.
    Failed,
    /// It has not succeeded in time.
    Late,
    /// It works again.
    Recovered,
    /// Somebody tries the channel.
    Test,
    /// An approval waits for its answer.
    Waiting,
    /// The alert has ended without a recovery: it was dismissed or answered, or its subject was deleted.
    Closed,
}

impl AlertEvent {
    /// Returns the name that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Failed => "failed",
            Self::Late => "late",
            Self::Recovered => "recovered",
            Self::Test => "test",
            Self::Waiting => "waiting",
            Self::Closed => "closed",
        }
    }
}

/// What has happened last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cause {
    /// The error, or another sentence about it.
    pub text: StoredReason,
    /// The last lines of the job's output, with its secrets masked.
    pub output: String,
    /// The job or group.
    pub job: Option<JobId>,
}

/// The state of a subject, as a message tells it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// The subject.
    pub subject: Subject,
    /// Its state.
    pub event: AlertEvent,
    /// When the trouble began.
    pub since: UnixMs,
    /// How often it has failed or was late since then.
    pub count: u64,
    /// What has happened last.
    pub cause: Cause,
}

/// Prints the summary for programs.
/// The trouble of one subject, from its first message until an hour after its recovery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    /// Its state.
    pub alert: Alert,
    /// The channels.
    pub to: Vec<String>,
    /// The count in the last message.
    pub told_count: u64,
    /// When the last message was made.
    pub told_at: UnixMs,
    /// The recoveries that have followed each other closely.
    pub recoveries: u32,
    /// When it began to work again, if the message about that waits.
    pub healed_at: Option<UnixMs>,
    /// When the ledger looks at it again.
    pub due_at: UnixMs,
}

impl Incident {
    /// Returns whether the trouble goes on.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.alert.event != AlertEvent::Recovered && self.healed_at.is_none()
    }
}

/// A message about an incident. Its text is also that of an [`AlertMessage`](crate::alerts::alert_message::AlertMessage).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentMessage {
    /// What it says.
    pub alert: Alert,
    /// Whether an earlier message has said the same.
    pub is_reminder: bool,
    /// When it was made.
    pub at: UnixMs,
    /// The name of the channel.
    pub channel: String,
    /// Why the last try has failed.
    pub error: Option<String>,
}

/// Returns the text of a document.
#[must_use]
pub fn to_text(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

/// Reads the text of a document.
#[must_use]
pub fn from_text<T: serde::de::DeserializeOwned>(text: &str) -> Option<T> {
    serde_json::from_str(text).ok()
}
