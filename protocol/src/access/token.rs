//! API tokens.

use crate::cluster::history::Stamp;
use crate::feature::Feature;
use crate::fields::{Fields, field, of};
use crate::queues::queue::QueuePattern;
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};

pub use crate::access::grant::{Grant, Person, TokenRole};

/// The document of the cluster's state that has the rules of sign-on. When sign-on is turned off, it becomes empty. It is never
/// deleted, because it keeps the cluster closed.
pub const SIGN_ON: &str = "sign_on";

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
    /// Returns whether it is in the last week of its life, or in the last quarter if that is shorter. A login, or a token that
    /// was made for a few days, is meant to expire.
    #[must_use]
    pub fn expires_soon(&self, now: UnixMs) -> bool {
        const WEEK_MS: u64 = 7 * 24 * 3_600_000;
        let Some(end) = self.expires_at.filter(|_| self.fields.person().is_none()) else { return false };
        let lifetime_ms = end.since(self.created_at);
        lifetime_ms > WEEK_MS && end.since(now) < WEEK_MS.min(lifetime_ms / 4)
    }

    /// Returns its grants. There is at least one.
    #[must_use]
    pub fn grants(&self) -> Vec<Grant> {
        let only = || vec![Grant { role: self.role, queues: self.queues().to_vec(), kinds: Vec::new() }];
        self.fields.grants().cloned().unwrap_or_else(only)
    }

    /// Sets its grants, of which there must be one at least. A single role on queues is stored as earlier versions read it.
    pub fn set_grants(&mut self, grants: Vec<Grant>) {
        self.role = TokenRole::strongest(&grants).expect("a token has a grant");
        self.fields.remove::<field::Queues>();
        self.fields.remove::<field::Grants>();

        let strongest: Vec<Grant> = grants.iter().filter(|grant| grant.role == self.role).cloned().collect();
        let queues = Grant::queues_of(&strongest);
        if !queues.is_empty() {
            self.fields.set(field::Queues(queues));
        }
        if grants != self.grants() {
            self.fields.set(field::Grants(grants));
        }
    }

    /// Returns what a cluster needs to store its roles.
    #[must_use]
    pub fn feature(&self) -> Option<Feature> {
        self.grants().iter().any(|grant| grant.role == TokenRole::Operate).then_some(Feature::OperateRole)
    }

    /// Returns whether it has the role `admin` for the whole cluster.
    #[must_use]
    pub fn is_cluster_admin(&self) -> bool {
        self.role == TokenRole::Admin && self.queues().is_empty()
    }

    /// Returns the queues that its strongest role is limited to; none if it may use all.
    #[must_use]
    pub fn queues(&self) -> &[QueuePattern] {
        self.fields.queues().map_or(&[], Vec::as_slice)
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
