//! Documents: named texts in one table of the ledger. An administrator sets secrets, connections and channels, and jobs refer
//! to them by name. The cluster writes the other kinds itself.

use crate::cluster::history::Stamp;
use crate::feature::Feature;
use crate::fields::{Fields, Owner, field, of};
use crate::ids::JobId;
use crate::jobs::spec::{Labels, QueueName};
use crate::queues::queue::{QueuePattern, overlaps, selects};
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The most secrets in a cluster, and the most connections and channels.
pub const DOCUMENTS_MAX: usize = 1_000;

/// The [`DocumentKind::State`] with the [key](crate::access::secret::CurrentKey) that seals new values.
pub const SECRET_KEY: &str = "secret_key";
/// The one with the [replacement of the certificate authority](crate::cluster::authority::CaRotation).
pub const CA_ROTATION: &str = "ca_rotation";
/// The one with the [state of the scheduled backups](crate::cluster::backup::BackupState).
pub const BACKUP_STATE: &str = "backup_state";
/// The one with the ids of the voters, for placement.
pub const VOTER_IDS: &str = "voter_ids";
/// The one with the time by which leases are longer because the nodes are far apart, in ms.
pub const LEASE_EXTENSION: &str = "lease_extension";
/// The one with the last fencing token that an instance of a service has got.
pub const SERVICE_FENCE: &str = "service_fence";
/// The name of the state that says when the cluster was last restored from a backup.
pub const LAST_RESTORE: &str = "last_restore";

/// The kinds of documents. Each has its own names. New ones go at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DocumentKind {
    /// A value that only attempts get to see.
    Secret,
    /// A store that copy jobs read or write.
    Connection,
    /// A part of the cluster's own state. Every node gets it, also one without a replica.
    State,
    /// A part of the cursor of an incremental copy, or the files that have started runs.
    CopyMark,
    /// A place where alerts go.
    Channel,
    /// The [trouble](crate::alerts::alert::Incident) of one subject, by the rules of 0.6.0.
    Incident,
    /// An [alert](crate::alerts::alert_message::AlertMessage) that waits for its channel.
    Message,
    /// The [alert](crate::alerts::alert_state::AlertState) of one piece of work.
    Alert,
    /// The [pace](crate::alerts::alert_state::Pace) of the messages of one group of alerts.
    AlertPace,
    /// A [silence](crate::alerts::silence::Silence).
    Silence,
    /// A [store](crate::workflows::artifacts::KeepIn) that has files of one run. It outlives the run until they are deleted.
    KeptStore,
    /// The name and the groups of a person, as the provider of sign-on has last sent them.
    Person,
}

impl DocumentKind {
    /// Returns the word for it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Connection => "connection",
            Self::State => "state",
            Self::CopyMark => "mark",
            Self::Channel => "channel",
            Self::Incident => "incident",
            Self::Message => "message",
            Self::Alert => "alert",
            Self::AlertPace => "pace",
            Self::Silence => "silence",
            Self::KeptStore => "store",
            Self::Person => "person",
        }
    }

    /// Returns the feature that a node needs to read it, or `None` if the previous release can read it.
    #[must_use]
    pub fn feature(self) -> Option<Feature> {
        match self {
            Self::Secret
            | Self::Connection
            | Self::State
            | Self::CopyMark
            | Self::Channel
            | Self::Incident
            | Self::Message
            | Self::Alert
            | Self::AlertPace
            | Self::Silence
            | Self::KeptStore
            | Self::Person => None,
        }
    }

    /// Returns whether the cluster writes such documents itself.
    #[must_use]
    pub fn is_own(self) -> bool {
        !matches!(self, Self::Secret | Self::Connection | Self::Channel)
    }

    /// Returns whether the row of a deleted one is removed. There are many of these, and one that a merge brings back only
    /// repeats a message or a deletion.
    #[must_use]
    pub fn is_short_lived(self) -> bool {
        matches!(self, Self::Incident | Self::Message | Self::KeptStore)
    }

    /// Returns the id of the document with this name.
    #[must_use]
    pub fn named(self, name: &str) -> DocumentId {
        DocumentId { kind: self, name: name.to_owned() }
    }
}

/// Checks the name of a document.
///
/// # Errors
/// Says which characters a name may have.
pub fn check_name(name: &str) -> Result<(), &'static str> {
    let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let is_valid = name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.len() <= 64 && name.chars().all(fits);
    is_valid
        .then_some(())
        .ok_or("a name must be 1 to 64 characters from A-Z a-z 0-9 . _ - and start with a letter or digit")
}

/// Identifies a document.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DocumentId {
    /// Its kind.
    pub kind: DocumentKind,
    /// Its name.
    pub name: String,
}

impl fmt::Display for DocumentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} `{}`", self.kind.as_str(), self.name)
    }
}

/// The content of a document, and who may use it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Document {
    /// Its body, such as the sealed value of a secret, or the JSON text of a connection.
    pub text: String,
    /// The queues whose jobs may use it; empty for all.
    pub queues: Vec<QueuePattern>,
    /// The labels that a node needs to use it.
    pub nodes: Labels,
}

impl Document {
    /// Returns whether the jobs of this queue may use it.
    #[must_use]
    pub fn is_open_to(&self, queue: &QueueName) -> bool {
        selects(&self.queues, queue.as_str())
    }

    /// Returns whether a token with these queues may learn of it. A token without a list has all queues.
    #[must_use]
    pub fn is_visible_to(&self, queues_of_token: &[QueuePattern]) -> bool {
        overlaps(&self.queues, queues_of_token)
    }

    /// Returns those of its queues that a token with these queues may learn of.
    pub fn queues_visible_to(&self, queues_of_token: &[QueuePattern]) -> impl Iterator<Item = &QueuePattern> {
        self.queues.iter().filter(|queue| overlaps(std::slice::from_ref(queue), queues_of_token))
    }
}

/// Sets or deletes a document. It has no effect if a later version is stored already.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DocumentChange {
    /// The document.
    pub id: DocumentId,
    /// Counts its changes, from 1. With 0, the change replaces any version.
    pub version: u64,
    /// The new content; `None` deletes it.
    pub content: Option<Document>,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::DocumentChange>,
}

impl DocumentChange {
    /// Returns the change that gives a document this text, whichever version it has.
    #[must_use]
    pub fn put(id: DocumentId, text: String, owner: Option<Owner>) -> Self {
        let content = Some(Document { text, ..Document::default() });
        Self { id, version: 0, content, fields: owner.map(field::Owner).into_iter().collect() }
    }
}

/// A stored document. The row of a deleted one stays, so that no merge brings it back and no version repeats. Only
/// the deletion of its owner removes the row, unless its kind is [short-lived](DocumentKind::is_short_lived).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DocumentRow {
    /// The document.
    pub id: DocumentId,
    /// Counts its changes, from 1.
    pub version: u64,
    /// Its content; `None` if it is deleted.
    pub content: Option<Document>,
    /// When this version was set.
    pub updated_at: UnixMs,
    /// When a job last used it, and which one.
    pub last_use: Option<(UnixMs, JobId)>,
    /// The last change of this row.
    pub changed: Stamp,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::DocumentRow>,
}

/// Stands for the value of a named secret.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SecretRef {
    /// The name of the secret.
    pub secret: String,
    /// Text in front of the value, such as `Bearer `.
    #[serde(default)]
    pub prefix: String,
    /// Whether the variable of an `exec` job gets the path of a file with the value.
    #[serde(default)]
    pub file: bool,
}

impl SecretRef {
    /// Reads a JSON value, if it is a reference.
    #[must_use]
    pub fn parse(json: &str) -> Option<Self> {
        json.starts_with('{').then(|| serde_json::from_str(json).ok()).flatten()
    }
}
