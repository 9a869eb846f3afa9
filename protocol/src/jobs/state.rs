//! Job states.

use crate::ids::{Fence, Incarnation, NodeId};
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};

/// The state of a job, with the data that belongs to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobState {
    /// It waits for its start time.
    Scheduled {
        /// The start time.
        at: UnixMs,
    },
    /// It waits for a free slot.
    Queued,
    /// Its last attempt is running.
    Running {
        /// The node that runs it.
        node: NodeId,
        /// The run of the node's process.
        incarnation: Incarnation,
        /// The fencing token of the attempt.
        fence: Fence,
    },
    /// An attempt failed. The job waits for the next one.
    Retrying {
        /// When the next attempt starts.
        at: UnixMs,
    },
    /// It succeeded.
    Succeeded,
    /// It failed.
    Failed,
    /// It was cancelled.
    Cancelled,
    /// It was not started before its expiry time.
    Expired,
    /// It waits for jobs that it depends on.
    Blocked,
}

impl JobState {
    /// Returns the state without its data.
    #[must_use]
    pub fn name(&self) -> StateName {
        match self {
            Self::Scheduled { .. } => StateName::Scheduled,
            Self::Queued => StateName::Queued,
            Self::Running { .. } => StateName::Running,
            Self::Retrying { .. } => StateName::Retrying,
            Self::Succeeded => StateName::Succeeded,
            Self::Failed => StateName::Failed,
            Self::Cancelled => StateName::Cancelled,
            Self::Expired => StateName::Expired,
            Self::Blocked => StateName::Blocked,
        }
    }

    /// Returns whether the job has ended.
    #[must_use]
    pub fn is_terminal(&self) -> bool {
        self.name().is_terminal()
    }
}

/// A job state without its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum StateName {
    /// It waits for jobs that it depends on.
    Blocked,
    /// It waits for its start time.
    Scheduled,
    /// It waits for a free slot.
    Queued,
    /// An attempt is running.
    Running,
    /// It waits for its next attempt.
    Retrying,
    /// It succeeded.
    Succeeded,
    /// It failed.
    Failed,
    /// It was cancelled.
    Cancelled,
    /// It was not started before its expiry time.
    Expired,
}

impl StateName {
    /// All states, in the order of a job's life.
    pub const ALL: [Self; 9] = [
        Self::Blocked,
        Self::Scheduled,
        Self::Queued,
        Self::Running,
        Self::Retrying,
        Self::Succeeded,
        Self::Failed,
        Self::Cancelled,
        Self::Expired,
    ];

    /// Returns the name that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Blocked => "blocked",
            Self::Scheduled => "scheduled",
            Self::Queued => "queued",
            Self::Running => "running",
            Self::Retrying => "retrying",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
            Self::Expired => "expired",
        }
    }

    /// Parses the name that the API uses.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|s| s.as_str() == text)
    }

    /// Returns whether a job in this state has ended.
    #[must_use]
    pub fn is_terminal(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed | Self::Cancelled | Self::Expired)
    }
}
