//! The ledger: the replicated state machine that holds the jobs and everything else that follows from the journal.
//!
//! [`Ledger::apply`] is the only way to change it. Equal journals give equal ledgers on every machine:
//!
//! - It reads no clock. Each batch carries a timestamp.
//! - It draws no random numbers. The jitter of a retry is a hash of the job and the attempt.
//! - It iterates only over ordered maps.
//! - It stores [reasons](relais_protocol::reason) as codes, so rewording a message doesn't change any row.
//!
//! Changes that others must learn of are returned as [`Event`]s. They exist only after their batch is committed, so no
//! client or worker can be notified too early.
//!
//! Memory holds the running jobs and a few dozen bytes for each waiting job. Everything else is read from the
//! checkpointed [`Rows`] when it is needed.
//!
//! Each subject has a folder, and keeps its tables private. What it offers to the other subjects is visible in this
//! module, and the rest only in its folder. To follow a job through the ledger, read [`apply`], [`jobs`] (submit, changes
//! of state, attempts) and [`queues`] (placement).

mod alerts;
mod apply;
mod cluster;
mod documents;
mod groups;
mod jobs;
mod merge;
mod nodes;
mod queues;
mod schedules;
mod services;
mod storage;
mod workflows;

pub use crate::rows::tables::LoadError;
pub use apply::{ATTEMPT_OUTCOMES, BUCKET_BOUNDS_MS, DurationHistogram, Effects, Event, FINAL_STATES, LedgerMetrics};
pub use cluster::isolation::queues_to_isolate;
pub use cluster::{ClockCorrection, ClockError, RestoredNode, TOLERANCE_MS, WorkInDoubt};
pub use groups::{GroupView, NodeOutcome};
pub use jobs::{CountBy, JobFilter, JobSearch, LeasedAttempt, RetentionPass};
pub use merge::has_used_its_only_start;
pub use nodes::{RemovedNodes, Resources};
pub use queues::{Hold, QueueView, ShareView, Unschedulable, WaitStatus};
pub use relais_protocol::nodes::node::NodeRow;
pub use schedules::ScheduleStatus;
pub use services::{InstanceState, ServiceStatus};
pub use storage::{Violation, dump};
pub use workflows::RunEntry;

use crate::rows::{Overlay, Rows};
use alerts::Alerts;
use apply::MAX_TRANSITIONS;
use cluster::Cluster;
use cluster::isolation::Isolation;
use documents::Documents;
use groups::Groups;
use jobs::Jobs;
use merge::{Review, Tombstones};
use nodes::Nodes;
use queues::ReadyQueues;
use relais_protocol::cluster::settings::Settings;
use relais_protocol::ids::Index;
use schedules::Schedules;
use services::Services;
use std::sync::Arc;
use workflows::Workflows;

/// The replicated state machine. See the [module documentation](self).
pub struct Ledger {
    cluster: Cluster,
    queues: ReadyQueues,
    jobs: Jobs,
    groups: Groups,
    nodes: Nodes,
    schedules: Schedules,
    workflows: Workflows,
    services: Services,
    isolation: Isolation,
    alerts: Alerts,
    documents: Documents,
    tombstones: Tombstones,
    review: Review,

    applied: Index,
    overlay: Overlay,
    events: Vec<Event>,
    /// The number of jobs that the current entry may still move without a record of their own. See
    /// [`Ledger::use_transition`].
    transitions_left: usize,
    max_transitions: usize,
    metrics: LedgerMetrics,
}

impl Ledger {
    /// Returns an empty ledger. `rows` must be empty, too; otherwise use [`Ledger::load`].
    #[must_use]
    pub fn new(rows: Arc<dyn Rows>) -> Self {
        Self {
            cluster: Cluster::new(),
            queues: ReadyQueues::with_aging(Settings::default().priority_aging_ms),
            jobs: Jobs::default(),
            groups: Groups::default(),
            nodes: Nodes::default(),
            schedules: Schedules::default(),
            workflows: Workflows::default(),
            services: Services::default(),
            isolation: Isolation::default(),
            alerts: Alerts::default(),
            documents: Documents::default(),
            tombstones: Tombstones::default(),
            review: Review::default(),
            applied: Index(0),
            overlay: Overlay::new(rows),
            events: Vec::new(),
            transitions_left: usize::MAX,
            max_transitions: MAX_TRANSITIONS,
            metrics: LedgerMetrics::default(),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
