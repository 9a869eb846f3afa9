//! API tokens.

use crate::fields::{Fields, of};
use crate::history::Stamp;
use crate::queue::QueuePattern;
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};

/// An API token. Only the hash of its secret is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// Its id.
    pub id: u64,
    /// Its display name.
    pub name: String,
    /// Its permissions.
    pub role: TokenRole,
    /// SHA-256 of its secret.
    pub hash: [u8; 32],
    /// When it was created.
    pub created_at: UnixMs,
    /// When it expires.
    pub expires_at: Option<UnixMs>,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::Token>,
}

impl Token {
    /// Returns the queues that it is limited to; none if it may use all.
    #[must_use]
    pub fn queues(&self) -> &[QueuePattern] {
        self.fields.queues().map_or(&[], Vec::as_slice)
    }
}

/// The permissions of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TokenRole {
    /// Read only.
    Read,
    /// Read, and submit jobs.
    Submit,
    /// Everything.
    Admin,
    /// Join the cluster as a node.
    Join,
    /// Read, and start, continue, cancel and approve the runs of workflows.
    Run,
}

impl TokenRole {
    /// Returns the name that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Submit => "submit",
            Self::Admin => "admin",
            Self::Join => "join",
            Self::Run => "run",
        }
    }
}

/// A token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRow {
    /// The token.
    pub token: Token,
    /// The last change.
    pub changed: Stamp,
}

/// The [old form](crate::old_form) of a token that is limited to queues.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitedToken {
    /// The token.
    pub token: Token,
    /// The queues that it may use, at least one.
    pub queues: Vec<QueuePattern>,
}

/// The old form of its row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitedTokenRow {
    /// The token and its queues.
    pub limited: LimitedToken,
    /// The last change.
    pub changed: Stamp,
}
