//! A trial is the run of a definition that is not stored.
//!
//! A trial that goes on from another run *borrows* steps of that run: it reads their jobs where they are, and never writes to
//! them. Its own steps have its own ids, so the two runs share no receipts.

use crate::ids::JobId;
use crate::queues::queue_name::QueueName;
use crate::time::UnixMs;
use crate::workflows::link::Links;
use crate::workflows::step::Version;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The data of a trial. The trials of 0.7.0 have none.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Trial {
    /// The environment whose variables it has, unless it has the plain ones.
    pub environment: Option<String>,
    /// The run from which it goes on.
    pub continues: Option<JobId>,
    /// The work that it borrows, by step.
    #[serde(rename = "loans")]
    pub reused: BTreeMap<String, ReusedResult>,
    /// The step that runs alone.
    pub only_step: Option<String>,
    /// The workflows that it calls, directly or through others, by name. The run has their files.
    pub children: BTreeMap<String, TrialChild>,
    /// Whether it must leave the cursors of real runs where they are.
    pub leaves_cursors: bool,
    /// The zone that it inherits with its time.
    pub time_zone: Option<String>,
    /// The `run.previous_time` that it inherits.
    pub previous_time: Option<UnixMs>,
}

impl Trial {
    /// Returns the runs whose jobs it reads.
    #[must_use]
    pub fn reused_runs(&self) -> BTreeSet<JobId> {
        self.reused.values().flat_map(|result| &result.rounds).map(|(run, _)| *run).collect()
    }
}

/// The work of one step that other runs have done.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename = "Loan")]
pub struct ReusedResult {
    /// Each run and round that has a part of the work, oldest first.
    pub rounds: Vec<(JobId, u16)>,
    /// If false, the trial does the rest: the items and the steps of children that have not succeeded.
    pub is_whole: bool,
}

/// A workflow that a trial starts as a child.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TrialChild {
    /// Its definition.
    pub version: Version,
    /// The queue of its runs.
    pub queue: QueueName,
    /// The other workflows that it names.
    pub links: Option<Box<Links>>,
    /// The timeout of its runs.
    pub timeout_ms: Option<u64>,
    /// Whether the children of one step run one at a time.
    pub is_exclusive: bool,
}
