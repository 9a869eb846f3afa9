//! The runs of schedules. A run is the job or group of one scheduled time or trigger, with its `on_complete` job.

use crate::ids::JobId;
use crate::jobs::state::StateName;
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};

/// The most runs of a schedule that wait for their turn.
pub const WAITING_RUNS_MAX: usize = 2_000;
/// The most scheduled times without a success that an alert remembers.
pub const ALERT_TIMES_MAX: usize = 100;

/// The run that a job belongs to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Run {
    /// The name of the schedule.
    pub schedule: String,
    /// The id of the run's job or group.
    pub id: JobId,
    /// The time for which it runs.
    pub time: UnixMs,
    /// The time zone of the schedule.
    pub time_zone: String,
}

/// How a run has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RunEnd {
    /// When it ended.
    pub finished_at: UnixMs,
    /// When it began, if it did.
    pub started_at: Option<UnixMs>,
    /// The state of its job or group. If that has succeeded, the state of its `on_complete` job.
    pub state: StateName,
}

/// How the runs of a schedule fare.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Health {
    /// When it last changed. A merge keeps the later one.
    pub changed_at: UnixMs,
    /// When a run last succeeded.
    pub succeeded_at: Option<UnixMs>,
    /// The runs that have failed in a row.
    pub failures: u32,
    /// The latest time for which one of them ran. A success for an earlier time is no recovery.
    pub failed_time: UnixMs,
    /// The first scheduled time for which neither its own run nor a later one has succeeded.
    pub owed: Option<UnixMs>,
    /// When that time becomes late, unless it is late already.
    pub late_at: Option<UnixMs>,
    /// Whether it is late.
    pub is_late: bool,
}

/// The missed times that need an alert. Times that `overlap` would have skipped anyway are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MissedRuns {
    pub count: u64,
    /// The most recent of them, oldest first.
    pub times: VecDeque<UnixMs>,
}

impl MissedRuns {
    /// Adds a time that is later than all others.
    pub fn add(&mut self, time: UnixMs) {
        self.count += 1;
        self.times.push_back(time);
        if self.times.len() > ALERT_TIMES_MAX {
            self.times.pop_front();
        }
    }
}

/// The parameters of a run: the hash of each name, with the hash of its value.
pub type ParamHashes = Vec<(u64, u64)>;

/// The latest time for which a workflow has succeeded with each set of parameters, latest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LastSuccesses(pub Vec<(UnixMs, ParamHashes)>);

impl LastSuccesses {
    /// The most sets of parameters. A workflow that files start has a new set in each run.
    pub const MAX: usize = 1_000;

    /// Adds successes. Their order does not matter, so a merge can use this, too.
    #[must_use]
    pub fn with(mut self, further: impl IntoIterator<Item = (UnixMs, ParamHashes)>) -> Self {
        self.0.extend(further);
        self.0.sort_by(|one, other| other.cmp(one));

        let mut seen = BTreeSet::new();
        self.0.retain(|(_, params)| seen.insert(params.clone()));
        self.0.truncate(Self::MAX);
        self
    }
}

/// The group that each run of a schedule is.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RunArray {
    /// The number of its jobs.
    pub size: GroupSize,
    /// The index of the first one.
    pub first: u32,
    /// If more jobs than this fail, the others are cancelled.
    pub max_failures: Option<u32>,
}

/// The number of members of a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum GroupSize {
    /// This number.
    Count(u32),
    /// One for each line of this text. Each line is the JSON text of an input.
    Inputs(String),
    /// One for each node that matches when the record is applied. Each member runs only on its node.
    EveryNode,
}
