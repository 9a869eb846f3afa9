//! The ledger: the replicated state machine that holds the jobs and everything else that follows from the journal.
//!
//! [`Ledger::apply`] is the only way to change it. Equal journals give equal ledgers on every machine:
//!
//! - It reads no clock. Each batch carries a timestamp.
//! - It draws no random numbers. The jitter of a retry is a hash of the job and the attempt.
//! - It iterates only over ordered maps.
//!
//! The rows include the error messages of jobs. Changing such a message changes the rows, so replicas of different
//! releases would no longer be equal. Like any other change of the results, it needs a new version of the rules.
//!
//! Changes that others must learn of are returned as [`Event`]s. They exist only after their batch is committed, so no
//! client or worker can be notified too early.
//!
//! Memory holds the running jobs and a few dozen bytes for each waiting job. Everything else is read from the
//! checkpointed [`Rows`] when it is needed.
//!
//! To follow a job through the ledger, read `jobs` (submit and state changes), `placement` (the start of an attempt),
//! and `attempts` (the end of an attempt, retries).

mod alerts;
mod apply;
mod attempts;
mod audit_trail;
mod check;
mod clock;
mod cluster_metadata;
mod dependencies;
mod documents;
mod due;
pub mod dump;
mod files;
mod groups;
mod idempotency;
mod job_checkpoints;
mod job_rows;
mod job_table;
mod jobs;
mod leases;
mod lineage;
mod merge;
mod metrics;
mod nodes;
mod old_form;
mod placement;
mod queries;
mod queues;
mod ready_queues;
mod removed_nodes;
mod resources;
mod restore;
mod retention;
mod runs;
mod schedules;
mod search;
mod services;
mod tables;
mod tombstones;
mod unique_keys;
mod units;
mod upgrade;
mod webhooks;
mod workflows;

pub use check::Violation;
pub use clock::{ClockCorrection, ClockError, TOLERANCE_MS};
pub use groups::GroupView;
pub use metrics::{ATTEMPT_OUTCOMES, BUCKET_BOUNDS_MS, DurationHistogram, FINAL_STATES, LedgerMetrics};
pub use queries::JobFilter;
pub use queues::{Hold, QueueView, Unschedulable, WaitStatus};
pub use relais_protocol::node::NodeRow;
pub use removed_nodes::RemovedNodes;
pub use resources::Resources;
pub use restore::RestoredNode;
pub use runs::ScheduleStatus;
pub use search::JobSearch;
pub use services::{InstanceState, ServiceStatus};
pub use workflows::RunEntry;

use crate::rows::{Changes, Overlay, Rows};
use alerts::Alerts;
use audit_trail::AuditTrail;
use clock::ClockRow;
use dependencies::Dependencies;
use groups::Groups;
use job_table::JobTable;
use leases::Deadlines;
use nodes::Nodes;
use ready_queues::ReadyQueues;
use relais_protocol::codec::{self, CodecError};
use relais_protocol::document::{DocumentId, DocumentRow};
use relais_protocol::failover::{Failover, FailoverReport};
use relais_protocol::feature::{Feature, RULES, version_of};
use relais_protocol::group::GroupId;
use relais_protocol::history::{Lineage, Side, Takeover};
use relais_protocol::ids::{ClusterId, DispatcherTerm, Epoch, Fence, Incarnation, Index, JobId, NodeId};
use relais_protocol::job::JobPosition;
use relais_protocol::job_checkpoint::JobCheckpointRow;
use relais_protocol::merge::Merged;
use relais_protocol::record::{BATCH_DECODE_CAP, Batch, Outcome, Outcomes, Record, Refusal};
use relais_protocol::run::Run;
use relais_protocol::schedule::ScheduleName;
use relais_protocol::settings::{SettingRow, Settings};
use relais_protocol::state::StateName;
use relais_protocol::time::UnixMs;
use relais_protocol::token::TokenRow;
use schedules::Schedules;
use serde::{Deserialize, Serialize};
use services::Services;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tombstones::Tombstones;
use webhooks::PendingWebhooks;

/// A change made by an entry. The dispatcher acts on it, and clients can watch it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// An attempt was assigned to a node, which must be told to start it.
    Started {
        /// The job.
        job: JobId,
        /// The node that runs it.
        node: NodeId,
        /// The incarnation of the node's process.
        incarnation: Incarnation,
        /// The fencing token of the attempt.
        fence: Fence,
    },
    /// The cancellation of a running attempt was requested. Its node must be told to stop it.
    CancelRequested {
        /// The job.
        job: JobId,
        /// The node that runs it.
        node: NodeId,
        /// The fencing token of the attempt.
        fence: Fence,
    },
    /// An attempt was declared lost.
    AttemptLost {
        /// The job.
        job: JobId,
        /// The node that ran it.
        node: NodeId,
        /// The fencing token of the attempt.
        fence: Fence,
    },
    /// A job changed its state.
    State {
        /// The job.
        job: JobId,
        /// The new state.
        state: StateName,
    },
    /// A job was deleted, by request or by retention. Data about it elsewhere can be deleted, too.
    Forgotten(JobId),
    /// The row of a node changed.
    Node(NodeId),
    /// A node was removed from the cluster. All others must refuse it.
    NodeRemoved(NodeId),
    /// A node became the dispatcher.
    Promoted {
        /// The new dispatcher term.
        dispatcher_term: DispatcherTerm,
        /// The new dispatcher.
        node: NodeId,
        /// The incarnation of its process.
        incarnation: Incarnation,
        /// The previous dispatcher.
        before: Option<NodeId>,
    },
    /// A new generation began. A `Promoted` event follows.
    TakenOver(Takeover),
    /// Rows from the other side of a split were merged. If this raised the epoch, a `Promoted` event of the current
    /// dispatcher comes first.
    Merged {
        /// The number of changes and conflicts.
        merged: Merged,
        /// Whether this was the last chunk.
        last: bool,
    },
    /// A schedule was created, changed, removed, paused or resumed.
    Schedule(ScheduleName),
    /// The ledger was loaded from rows. There are no events for the changes that they contain.
    Loaded,
    /// A group ended or was stopped.
    Group(GroupId),
    /// The ledger's time was ahead and was set back.
    ClockCorrected(ClockCorrection),
    /// The run of a workflow may have steps to decide.
    Run {
        /// The run.
        run: JobId,
        /// The job or group of the step that has changed; `None` if the run itself has.
        step: Option<JobId>,
    },
    /// An instance of a service has become healthy on another node than before.
    ServiceMoved {
        /// The name of the service.
        service: String,
        /// The job of the instance.
        job: JobId,
        /// Its node.
        node: NodeId,
    },
}

/// The result of applying one entry.
#[derive(Debug, Default)]
pub struct Effects {
    /// The outcome of each record.
    pub outcomes: Outcomes,
    /// The changes that the entry made.
    pub events: Vec<Event>,
    /// Whether each replica must now count and hash its rows.
    pub hash_rows: bool,
    /// Why this version can't apply the entry. The replica must stop: to skip the entry would lose its changes.
    pub too_new: Option<String>,
}

/// A stored row could not be read.
#[derive(Debug, thiserror::Error)]
#[error("can't decode the stored row {key}: {source}")]
pub struct LoadError {
    key: String,
    source: CodecError,
}

/// Small values that share one row.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
struct Head {
    cluster: Option<ClusterId>,
    #[serde(rename = "reign")]
    dispatcher_term: DispatcherTerm,
    dispatcher: Option<(NodeId, Incarnation)>,
    now: UnixMs,
    next_node: u32,
    /// Determines which generations, epochs and node ids this side of a split may use.
    side: Side,
    /// Whether this history left another one behind that is not yet completely merged.
    unhealed: bool,
    /// The number of duplicate executions that merges found: a second attempt that ended an already ended job.
    duplicates: u64,
}

/// The replicated state machine. See the [module documentation](self).
pub struct Ledger {
    head: Head,
    clock: ClockRow,
    /// The version of the rules by which the current entry is applied.
    entry_rules: u16,
    /// The newest rules of the entries that were applied since the ledger was loaded.
    applied_rules: u16,
    applied: Index,
    overlay: Overlay,
    jobs: JobTable,
    ready_queues: ReadyQueues,
    dependencies: Dependencies,
    deadlines: Deadlines,
    nodes: Nodes,
    removed_nodes: RemovedNodes,
    pending_webhooks: PendingWebhooks,
    tokens: BTreeMap<u64, TokenRow>,
    audit_trail: AuditTrail,
    documents: BTreeMap<DocumentId, DocumentRow>,
    /// The jobs that have a checkpoint.
    job_checkpoints: BTreeSet<JobId>,
    settings: BTreeMap<String, SettingRow>,
    /// The parsed `settings`.
    typed_settings: Settings,
    tombstones: Tombstones,
    schedules: Schedules,
    /// The runs of which a job or group has ended or was retried in this entry, with the id of that.
    changed_runs: Vec<(Run, JobId)>,
    /// The runs of workflows.
    runs: BTreeMap<JobId, RunEntry>,
    services: Services,
    alerts: Alerts,
    groups: Groups,
    failovers: BTreeMap<Epoch, Failover>,
    lineage: Vec<Lineage>,
    failover_reports: BTreeMap<Epoch, FailoverReport>,
    events: Vec<Event>,
    /// The number of jobs that the current entry may still move without a record of their own. See [`due`].
    transitions_left: usize,
    max_transitions: usize,
    metrics: LedgerMetrics,
}

impl Ledger {
    /// Returns an empty ledger. `rows` must be empty, too; otherwise use [`Ledger::load`].
    #[must_use]
    pub fn new(rows: Arc<dyn Rows>) -> Self {
        Self {
            head: Head::default(),
            clock: ClockRow::default(),
            entry_rules: RULES,
            applied_rules: 0,
            applied: Index(0),
            overlay: Overlay::new(rows),
            jobs: JobTable::default(),
            ready_queues: ReadyQueues::with_aging(Settings::default().priority_aging_ms),
            dependencies: Dependencies::default(),
            deadlines: Deadlines::default(),
            nodes: Nodes::default(),
            removed_nodes: RemovedNodes::default(),
            pending_webhooks: PendingWebhooks::default(),
            tokens: BTreeMap::new(),
            audit_trail: AuditTrail::default(),
            documents: BTreeMap::new(),
            job_checkpoints: BTreeSet::new(),
            settings: BTreeMap::new(),
            typed_settings: Settings::default(),
            tombstones: Tombstones::default(),
            schedules: Schedules::default(),
            changed_runs: Vec::new(),
            runs: BTreeMap::new(),
            services: Services::default(),
            alerts: Alerts::default(),
            groups: Groups::default(),
            failovers: BTreeMap::new(),
            lineage: Vec::new(),
            failover_reports: BTreeMap::new(),
            events: Vec::new(),
            transitions_left: usize::MAX,
            max_transitions: due::MAX_TRANSITIONS,
            metrics: LedgerMetrics::default(),
        }
    }

    /// Applies the entry at `index`. If this version can't, nothing changes, and [`Effects::too_new`] says why.
    pub fn apply(&mut self, index: Index, payload: &[u8]) -> Effects {
        let why = match codec::decode_packed::<Batch>(codec::FORMAT, payload, BATCH_DECODE_CAP) {
            Ok(batch) if batch.rules <= RULES => return self.apply_batch(index, batch),
            Ok(batch) => format!("it needs relais {} or later", version_of(batch.rules)),
            // Only release 0.1.0 wrote such entries. None of its replicas applied them, so no replica may.
            Err(error @ codec::CodecError::TooLong { .. }) => {
                tracing::error!(%index, %error, "passed over a journal entry that is too long");
                self.applied = index;
                return Effects::default();
            }
            Err(error) => error.to_string(),
        };
        let version = version_of(RULES);
        let too_new = format!(
            "relais {version} can't apply entry {index} of the journal ({why}); install the version that the other nodes run"
        );
        Effects { too_new: Some(too_new), ..Effects::default() }
    }

    /// Applies a decoded batch.
    pub fn apply_batch(&mut self, index: Index, batch: Batch) -> Effects {
        self.applied = index;
        self.begin_entry(batch.rules);
        let mut effects = Effects::default();
        let proposed = DispatcherTerm { generation: batch.generation, epoch: batch.epoch };
        // A batch from an earlier dispatcher term may have a timestamp that was corrected since.
        if !self.corrects_time() || proposed == self.head.dispatcher_term || batch.records.iter().any(starts_term) {
            self.advance_time(batch.stamp);
        }
        let queued = self.ready_queues.counts()[StateName::Queued as usize];
        self.jobs.begin_entry(self.head.now, self.entry_has(Feature::StateRows), queued);
        // A merge can raise the epoch in the middle of its batch. The records after it are still valid.
        let mut merges = false;
        for (position, record) in batch.records.into_iter().enumerate() {
            let starts_term = starts_term(&record);
            let of_this_term = proposed == self.head.dispatcher_term || merges;
            merges |= of_this_term && matches!(record, Record::Merge(_));
            let outcome = if starts_term || of_this_term || crate::planted::is_planted("epoch-ignored") {
                effects.hash_rows |= record == Record::HashRows;
                self.apply_record(JobPosition::new(index, position), record, &effects.outcomes.each)
            } else {
                Outcome::Refused(Refusal::StaleTerm)
            };
            effects.outcomes.each.push(outcome);
        }
        self.move_settings_to_documents();
        self.continue_clock_correction();
        self.process_due();
        self.supervise_services();
        self.process_follow_ups();
        self.process_due_alerts();
        self.place_jobs();
        self.write_queue_flows();
        self.write_head();
        self.note_applied_rules(self.entry_rules);
        effects.outcomes.epoch = self.head.dispatcher_term.epoch;
        effects.events = std::mem::take(&mut self.events);
        effects
    }

    /// Returns the index of the last applied entry.
    #[must_use]
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// Returns the current dispatcher term.
    #[must_use]
    pub fn dispatcher_term(&self) -> DispatcherTerm {
        self.head.dispatcher_term
    }

    /// Returns the current dispatcher and the incarnation of its process.
    #[must_use]
    pub fn dispatcher(&self) -> Option<(NodeId, Incarnation)> {
        self.head.dispatcher
    }

    /// Returns the cluster id, or `None` before the cluster is created.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterId> {
        self.head.cluster
    }

    /// Returns the ledger's time: the latest timestamp of an entry, unless the time was corrected.
    #[must_use]
    pub fn now(&self) -> UnixMs {
        self.head.now
    }

    /// Returns the approximate size of the changes that are not checkpointed yet, in bytes.
    #[must_use]
    pub fn changed_bytes(&self) -> usize {
        self.overlay.changed_bytes()
            + self.jobs.changed_bytes()
            + self.schedules.changed_bytes()
            + self.groups.changed_bytes()
    }

    /// Writes the tables that keep their changes in memory to the overlay.
    fn write_changed(&mut self) {
        self.nodes.write_changed(&mut self.overlay);
        self.schedules.write_changed(&mut self.overlay);
        self.groups.write_changed(&mut self.overlay);
        // They are the most, and the last ones are not copied.
        self.overlay.write_all(self.jobs.take_changes());
    }

    /// Returns all rows that changed since the last call.
    pub fn drain_changes(&mut self) -> Arc<Changes> {
        self.write_changed();
        let mut changes = self.overlay.drain();
        for (bug, kind) in [("keys-not-kept", tables::IDEMPOTENCY_KEY), ("unique-not-kept", tables::UNIQUE_KEY)] {
            if crate::planted::is_planted(bug) {
                changes = Arc::new(changes.iter().filter(|(key, _)| key[0] != kind).collect());
            }
        }
        changes
    }

    /// Must be called when all drained changes are stored, so that they can be read from the checkpointed rows.
    pub fn kept(&mut self) {
        self.overlay.kept();
    }

    /// Loads a ledger from checkpointed rows that include the entry `applied`.
    ///
    /// # Errors
    /// If a row can't be decoded.
    pub fn load(rows: Arc<dyn Rows>, applied: Index) -> Result<Self, LoadError> {
        let mut ledger = Self::new(rows.clone());
        ledger.applied = applied;
        if let Some(head) = rows.read(tables::HEAD) {
            ledger.head = tables::decode_row(tables::HEAD, &head)?;
        }
        ledger.clock = ClockRow::load(&*rows)?;
        ledger.nodes = Nodes::load(&*rows)?;
        ledger.removed_nodes = removed_nodes::load(&*rows)?;
        ledger.tokens = tables::load_table(&*rows, tables::TOKEN, |row: &TokenRow| row.token.id)?;
        ledger.load_old_tokens(&*rows)?;
        ledger.audit_trail = AuditTrail::load(&*rows)?;
        ledger.documents = tables::load_table(&*rows, tables::DOCUMENT, |row: &DocumentRow| row.id.clone())?;
        ledger.documents.values().for_each(|row| ledger.alerts.index_document(&row.id, Some(row)));
        tables::each_row(&*rows, tables::JOB_CHECKPOINT, |row: JobCheckpointRow| {
            ledger.job_checkpoints.insert(row.job);
        })?;
        ledger.failovers = tables::load_table(&*rows, tables::FAILOVER, |f: &Failover| f.epoch)?;
        ledger.failover_reports =
            tables::load_table(&*rows, tables::FAILOVER_REPORT, |report: &FailoverReport| report.failover.epoch)?;
        ledger.settings = tables::load_table(&*rows, tables::SETTING, |row: &SettingRow| row.key.clone())?;
        ledger.update_typed_settings();
        ledger.tombstones = Tombstones::load(&*rows)?;
        ledger.schedules = Schedules::load(&*rows)?;
        ledger.groups = Groups::load(&*rows)?;
        tables::each_row(&*rows, tables::LINEAGE, |row: Lineage| ledger.lineage.push(row))?;
        ledger.load_queues(&*rows)?;
        let blocked = ledger.load_jobs(&*rows)?;
        if crate::planted::is_planted("notices-in-memory") {
            ledger.pending_webhooks = PendingWebhooks::default();
        }
        ledger.load_queue_flows(&*rows)?;
        ledger.load_blocked(&blocked);
        ledger.groups.find_due();
        ledger.load_services();
        Ok(ledger)
    }

    fn write_head(&mut self) {
        self.overlay.write(tables::HEAD.to_vec(), Some(codec::encode(codec::FORMAT, &self.head)));
    }
}

/// Returns whether a record starts a dispatcher term. Such a record is valid no matter in which term it was proposed.
fn starts_term(record: &Record) -> bool {
    matches!(record, Record::Promote { .. } | Record::Bootstrap { .. } | Record::Takeover(_))
}

#[cfg(test)]
mod tests;
