//! What keeps the jobs of a queue apart from their node and from other teams.
//!
//! No job stores its confinement. It follows from the job's queue whenever an attempt is placed, so it also holds for work
//! that is older than the setting.

use crate::jobs::kind::JobKind;
use crate::json_text::may_have_key;
use serde::{Deserialize, Serialize};

/// The conditions under which the jobs of a queue run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Confinement {
    /// Whether they run only on nodes whose data they can't read.
    pub needs_isolation: bool,
    /// The users that they may run as.
    pub users: UserRule,
}

/// The users that the jobs of a queue may run as.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum UserRule {
    /// The queue is tied to this user.
    Only(String),
    /// The queue has no user of its own, and other queues are tied to these.
    AllBut(Vec<String>),
}

/// Why a job may not run as the user that it names.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForbiddenUser {
    /// Its queue is tied to this other user.
    #[error("jobs in this queue can only run as `{0}`; omit `user`")]
    QueueHas(String),
    /// Another queue is tied to this user.
    #[error("the user `{0}` is reserved for another queue; use that queue, or choose another user")]
    OfOtherQueue(String),
}

impl UserRule {
    /// Checks that a job may run as this user.
    ///
    /// # Errors
    /// Says why not.
    pub fn check(&self, user: &str) -> Result<(), ForbiddenUser> {
        match self {
            _ if self.allows(user) => Ok(()),
            Self::Only(own) => Err(ForbiddenUser::QueueHas(own.clone())),
            Self::AllBut(_) => Err(ForbiddenUser::OfOtherQueue(user.to_owned())),
        }
    }

    /// Returns whether a job may run as this user.
    #[must_use]
    pub fn allows(&self, user: &str) -> bool {
        match self {
            Self::Only(own) => own == user,
            Self::AllBut(tied) => tied.iter().all(|other| other != user),
        }
    }

    /// Returns the user of a job that names none, on a node that lists these users.
    pub fn default_among<'a>(&'a self, mut listed: impl Iterator<Item = &'a str>) -> Option<&'a str> {
        match self {
            Self::Only(own) => Some(own),
            Self::AllBut(_) => listed.find(|user| self.allows(user)),
        }
    }
}

/// Returns the user that a job with this kind and payload names.
#[must_use]
pub fn named_user(kind: &str, payload: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct Payload {
        user: Option<String>,
    }

    if !JobKind::named(kind).runs_program() || !may_have_key(payload, "user") {
        return None;
    }
    serde_json::from_str::<Payload>(payload).ok()?.user
}
