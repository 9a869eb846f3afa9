//! What retention deletes, and the small rows that it leaves.

use crate::cluster::history::Stamp;
use crate::ids::JobId;
use crate::jobs::state::StateName;
use crate::reason::StoredReason;
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// One step of retention. The dispatcher has chosen what goes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cleanup {
    /// The last change that the dispatcher had seen. A job that has changed since then stays.
    pub seen: Stamp,
    /// The jobs that are too old.
    pub old: Vec<JobId>,
    /// The jobs that are too many.
    pub surplus: Vec<JobId>,
    /// The runs whose summaries go.
    pub summaries: Vec<JobId>,
}

impl Cleanup {
    /// Returns whether it names nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.old.is_empty() && self.surplus.is_empty() && self.summaries.is_empty()
    }
}

/// A job or a group that was deleted while its idempotency key was valid. A repeated submit gets its answer from this row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedJob {
    /// The job or the group.
    pub id: JobId,
    /// How it had ended.
    pub state: StateName,
    /// The number of members, if it was a group.
    pub members: Option<u32>,
    /// The queues that a limited token needs to learn of it.
    pub queues: Vec<String>,
    /// When its key expires.
    pub ends_at: UnixMs,
    /// The deletion.
    pub changed: Stamp,
}

/// A run of a workflow in short.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunSummary {
    /// The run.
    pub id: JobId,
    /// The name of its workflow.
    pub workflow: String,
    /// The name of its version.
    pub version: String,
    /// Whether its definition was only tried, and not stored.
    pub is_tried: bool,
    /// Whether a backfill has started it.
    pub is_backfill: bool,
    /// The queues that a limited token needs to see it.
    pub queues: Vec<String>,
    /// The time for which it ran.
    pub time: UnixMs,
    /// Its parameters, as a JSON object.
    pub params: String,
    /// Its state.
    pub state: StateName,
    /// How often it was continued.
    pub round: u16,
    /// When it was created.
    pub created_at: UnixMs,
    /// When its first step began to execute.
    pub started_at: Option<UnixMs>,
    /// When it ended.
    pub finished_at: Option<UnixMs>,
    /// The time in which at least one step was executing.
    pub duration_ms: Option<u64>,
    /// The beginning of its error.
    pub error: Option<StoredReason>,
    /// The steps that were decided, by name.
    pub steps: BTreeMap<String, StepSummary>,
    /// The change that has stored it.
    pub changed: Stamp,
}

/// A step of a run in short.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepSummary {
    /// How it stands.
    pub outcome: StepOutcome,
    /// Its attempts in all rounds. A step with items has one in each round.
    pub attempts: u32,
    /// The time in which it was ready but not executing.
    pub waited_ms: u64,
    /// The time in which it was executing; `None` if it never was.
    pub duration_ms: Option<u64>,
}

/// How a step stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepOutcome {
    /// Its job or group has this state.
    State(StateName),
    /// It was skipped.
    Skipped,
    /// It waits for the answer of a person.
    Asking,
    /// A person has marked it as done.
    MarkedDone,
}
