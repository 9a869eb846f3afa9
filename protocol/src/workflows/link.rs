//! How workflows call, follow and wait for each other.
//!
//! ```text
//!   wait       a step without a slot. It waits for its child, for the run of another workflow, or for a time
//!   child      an ordinary run of a stored workflow, which a wait has started
//!   follower   a workflow with `on.after`. Its runs start when the workflows that it names have succeeded
//! ```

use crate::ids::JobId;
use crate::queues::queue_name::QueuePattern;
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};

/// The most levels of children below a run.
pub const DEPTH_MAX: usize = 10;
/// The most children that one round of a run starts, with their own children.
pub const DESCENDANTS_MAX: u32 = 10_000;

/// The other workflows that a definition names.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Links {
    /// Those that its steps start as children.
    pub calls: Vec<String>,
    /// Those for whose runs its steps wait.
    pub waits_for: Vec<String>,
    /// Those in its `on.after`.
    pub follows: Vec<String>,
    /// The queues of the token that has applied it; none if that has all. The other workflows can change later, and must then
    /// stay within these.
    pub author_queues: Vec<QueuePattern>,
}

impl Links {
    /// Returns all workflows that it names.
    pub fn all(&self) -> impl Iterator<Item = &str> {
        self.calls.iter().chain(&self.waits_for).chain(&self.follows).map(String::as_str)
    }
}

/// The kinds of waits. The payload of the job has the details.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum WaitFor {
    /// The end of its child.
    Child {
        /// The round that has begun this work. Later rounds with the same number continue the same child.
        first_round: u16,
    },
    /// The success of another workflow's run.
    Run,
    /// The start time of its own job.
    Time,
}

/// The step that has started a child.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Parent {
    /// The run of the step.
    pub run: JobId,
    /// The name of the step.
    pub step: String,
    /// The job that has last started or continued the child.
    pub wait: JobId,
    /// The round of the parent in which that happened.
    pub round: u16,
    /// Whether the parent can succeed although the child fails.
    pub allows_failure: bool,
}

/// Where a run comes from that other runs have started.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StartedBy {
    /// Set for a child.
    pub parent: Option<Parent>,
    /// The successes that have started the run of a follower.
    pub after: Vec<JobId>,
    /// The `run.previous_time` that it inherits.
    pub previous_time: Option<UnixMs>,
}

/// A child, or the run of a follower, that is to be created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkedRun {
    /// Its id, which every dispatcher would choose alike.
    pub id: JobId,
    /// The name of its workflow.
    pub workflow: String,
    /// Its parameters, as a JSON object.
    pub params: String,
    /// The time that it inherits.
    pub time: UnixMs,
    /// The zone of that time.
    pub time_zone: String,
    /// Whether it goes back to a backfill.
    pub is_backfill: bool,
    /// The timeout of the step that starts it. Its workflow may have a shorter one.
    pub timeout_ms: Option<u64>,
    /// Its origin.
    pub started_by: StartedBy,
}
