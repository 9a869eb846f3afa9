//! Failover reports: how long each phase of a failover took, and the outcome of each job that was running.

use crate::ids::{Epoch, Generation, JobId, NodeId};
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};

/// The most jobs that a report lists. Further ones are only counted.
pub const FAILOVER_JOBS_MAX: usize = 1_000;

/// The summary of a failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failover {
    /// The epoch that began.
    pub epoch: Epoch,
    /// The generation that it belongs to.
    pub generation: Generation,
    /// The previous dispatcher.
    pub from: Option<NodeId>,
    /// The new dispatcher.
    pub to: NodeId,
    /// `start`, `killed`, `silent`, `handover` or `resumed`.
    pub cause: String,
    /// When the previous dispatcher was suspected to be dead.
    pub suspected_at: UnixMs,
    /// When the new epoch was committed.
    pub elected_at: UnixMs,
    /// When the new dispatcher sent its first order.
    pub first_dispatch_at: Option<UnixMs>,
    /// The time from the suspicion to the new epoch, in ms.
    pub unavailable_ms: u64,
    /// The number of running attempts that continued.
    pub adopted: u32,
    /// The number of jobs that were queued again.
    pub retried: u32,
    /// The number of attempts that were given up.
    pub lost_attempts: u32,
}

/// The full report of a failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverReport {
    /// The summary. It has the start of the failover, the suspicion and the election.
    pub failover: Failover,
    /// When a majority of the voters had confirmed the suspicion; `None` if no confirmation was needed.
    pub confirmed_at: Option<UnixMs>,
    /// When the new dispatcher knew the outcome of every attempt that was running at the start of its term; `None`
    /// until then.
    pub reconciled_at: Option<UnixMs>,
    /// The number of attempts that were running at the start of the term.
    pub running: u32,
    /// The number of them that kept running and whose end was reported.
    pub kept: u32,
    /// The number of attempts that were given up although their worker still ran them, or had completed them.
    pub duplicate: u32,
    /// The outcomes, of at most [`FAILOVER_JOBS_MAX`] jobs.
    #[serde(rename = "fates")]
    pub fates: Vec<FailoverJob>,
}

/// The outcome of a job that was running at the start of a dispatcher term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverJob {
    /// The job.
    pub job: JobId,
    /// The node that ran it.
    pub node: NodeId,
    /// The outcome of the attempt.
    #[serde(rename = "fate")]
    pub fate: FailoverOutcome,
}

/// The outcome of an attempt that was running at the start of a dispatcher term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FailoverOutcome {
    /// Not known yet.
    Open,
    /// It kept running. The first report about it was that it had ended.
    Kept,
    /// Its worker reported that it was running, and the new dispatcher adopted it.
    Adopted,
    /// It was given up. The retry policy decides what happens to its job.
    Retried,
    /// It was given up, but its worker still ran it or had completed it.
    Duplicate,
}

impl FailoverOutcome {
    /// Returns the name that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Kept => "kept",
            Self::Adopted => "adopted",
            Self::Retried => "retried",
            Self::Duplicate => "duplicate",
        }
    }
}
