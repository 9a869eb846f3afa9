//! Definitions: secrets and connections. An administrator sets them, and jobs refer to them by name.

use crate::fields::Fields;
use crate::history::Stamp;
use crate::ids::JobId;
use crate::queue::{QueuePattern, selects};
use crate::spec::{Labels, QueueName};
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The most definitions of one kind in a cluster.
pub const DEFINITIONS_MAX: usize = 1_000;

/// The kinds of definitions. Each has its own names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DefinitionKind {
    /// A value that only attempts get to see.
    Secret,
    /// A store that copy jobs read or write.
    Connection,
}

impl DefinitionKind {
    /// Returns the word for it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Connection => "connection",
        }
    }

    /// Returns the id of the definition with this name.
    #[must_use]
    pub fn named(self, name: &str) -> DefinitionId {
        DefinitionId { kind: self, name: name.to_owned() }
    }
}

/// Checks the name of a definition.
///
/// # Errors
/// Says which characters a name may have.
pub fn check_name(name: &str) -> Result<(), &'static str> {
    let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let is_valid = name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.len() <= 64 && name.chars().all(fits);
    is_valid.then_some(()).ok_or("a name has 1 to 64 characters of A-Z a-z 0-9 . _ - and starts with a letter or digit")
}

/// Identifies a definition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DefinitionId {
    /// Its kind.
    pub kind: DefinitionKind,
    /// Its name.
    pub name: String,
}

impl fmt::Display for DefinitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} `{}`", self.kind.as_str(), self.name)
    }
}

/// The content of a definition, and who may use it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Definition {
    /// The sealed value of a secret, or the JSON text of a connection.
    pub text: String,
    /// The queues whose jobs may use it; empty for all.
    pub queues: Vec<QueuePattern>,
    /// The labels that a node needs to use it.
    pub nodes: Labels,
}

impl Definition {
    /// Checks that jobs of this queue may use it.
    ///
    /// # Errors
    /// Names the queues that may.
    pub fn check_queue(&self, id: &DefinitionId, queue: &QueueName) -> Result<(), String> {
        if selects(&self.queues, queue.as_str()) {
            return Ok(());
        }
        let allowed: Vec<&str> = self.queues.iter().map(QueuePattern::as_str).collect();
        Err(format!("jobs of the queue `{queue}` may not use the {id}; submit the job to {}", allowed.join(" or ")))
    }
}

/// Sets or deletes a definition. It has no effect if a later version is stored already.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefinitionChange {
    /// The definition.
    pub id: DefinitionId,
    /// Counts its changes, from 1.
    pub version: u64,
    /// The new content; `None` deletes it.
    pub content: Option<Definition>,
}

/// A stored definition. The row of a deleted one stays, so that no merge brings it back and no version repeats.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefinitionRow {
    /// The definition.
    pub id: DefinitionId,
    /// Counts its changes, from 1.
    pub version: u64,
    /// Its content; `None` if it is deleted.
    pub content: Option<Definition>,
    /// When this version was set.
    pub updated_at: UnixMs,
    /// When a job last used it, and which one.
    pub last_use: Option<(UnixMs, JobId)>,
    /// The last change of this row.
    pub changed: Stamp,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields,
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
