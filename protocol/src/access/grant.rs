//! The rights of tokens and of people.

use crate::queues::queue_name::{QueuePattern, selects};
use serde::{Deserialize, Serialize};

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
    /// Lease external jobs, and report on them.
    Work,
    /// As `Run`, and handle alerts, and pause, trigger, retry or restart work that others have defined.
    Operate,
}

impl TokenRole {
    /// The roles for the API, the strongest first.
    pub const OF_API: [Self; 6] = [Self::Admin, Self::Submit, Self::Operate, Self::Run, Self::Read, Self::Work];

    /// Returns the name that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Submit => "submit",
            Self::Admin => "admin",
            Self::Join => "join",
            Self::Run => "run",
            Self::Work => "work",
            Self::Operate => "operate",
        }
    }

    /// Returns the strongest role of some grants.
    #[must_use]
    pub fn strongest(grants: &[Grant]) -> Option<Self> {
        Self::OF_API.into_iter().find(|role| grants.iter().any(|grant| grant.role == *role))
    }
}

/// A role on some queues.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Grant {
    /// The role.
    pub role: TokenRole,
    /// The queues; none for all.
    pub queues: Vec<QueuePattern>,
    /// The kinds of jobs that it may describe; none for all.
    pub kinds: Vec<String>,
}

impl Grant {
    /// Returns whether it gives the role `admin` for the whole cluster.
    #[must_use]
    pub fn is_cluster_admin(&self) -> bool {
        self.role == TokenRole::Admin && self.queues.is_empty()
    }

    /// Returns whether it gives the role `admin` for some queues.
    #[must_use]
    pub fn is_queue_admin(&self) -> bool {
        self.role == TokenRole::Admin && !self.queues.is_empty()
    }

    /// Returns whether it holds in a queue.
    #[must_use]
    pub fn has_queue(&self, queue: &str) -> bool {
        selects(&self.queues, queue)
    }

    /// Returns whether it holds for a kind of job.
    #[must_use]
    pub fn has_kind(&self, kind: &str) -> bool {
        self.kinds.is_empty() || self.kinds.iter().any(|own| own == kind)
    }

    /// Returns the queues of some grants together; none if one of them has all.
    #[must_use]
    pub fn queues_of(grants: &[Self]) -> Vec<QueuePattern> {
        let mut queues = Vec::new();
        if grants.iter().all(|grant| !grant.queues.is_empty()) {
            for queue in grants.iter().flat_map(|grant| &grant.queues) {
                if !queues.contains(queue) {
                    queues.push(queue.clone());
                }
            }
        }
        queues
    }
}

/// Somebody who has signed on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Person {
    /// The provider, and its id for the person.
    pub subject: String,
    /// The groups that the provider has named.
    pub groups: Vec<String>,
}
