//! The history of one run of a cluster, as observers outside the cluster saw it: clients, executors, and whoever
//! watched entries being applied.
//!
//! The simulators and the tests of real processes record a [`History`]; the [checkers](crate::check_all) judge it.
//! Times are those of one clock that no fault touches. Indexes are positions in the journal. A test leaves the parts
//! empty that it can't observe.

use relais_core::ledger::ClockError;
use relais_protocol::ids::{DispatcherTerm, Fence, Incarnation, Index, JobId, NodeId};
use relais_protocol::jobs::job::AttemptOutcome;
use relais_protocol::jobs::spec::{Concurrency, Labels, QueueName, Requires};
use relais_protocol::jobs::state::StateName;
use relais_protocol::nodes::failure_streak::Verdict;
use relais_protocol::queues::queue::Rate;
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Milliseconds since the start of the run, by the observer's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct At(pub u64);

/// The history of one run.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The submits of clients, each once, however often it was sent.
    pub submits: Vec<SubmittedJob>,
    /// Every change of a job's state, in journal order.
    pub steps: Vec<StateChange>,
    /// The end that a webhook reported, for each life of a job.
    pub notified: BTreeMap<(JobId, u16), StateName>,
    /// Every job that a committed `:retry` or a late result reopened.
    pub reopened: Vec<(Index, JobId)>,
    /// The changes in the entries that accepted a late result. They take back what followed from a lost attempt.
    pub overruled: BTreeSet<(Index, JobId)>,
    /// Every limit of a queue, in journal order.
    pub queue_limits: Vec<(Index, QueueName, Option<u32>)>,
    /// Every rate limit of a queue, in journal order.
    pub queue_rates: Vec<(Index, QueueName, Option<Rate>)>,
    /// Every pause (true) and resumption (false) of a queue, in journal order.
    pub queue_pauses: Vec<(Index, QueueName, bool)>,
    /// The ledger's time after each entry, in journal order.
    pub stamps: Vec<(Index, UnixMs)>,
    /// The facts about every job when it was first seen.
    pub facts: BTreeMap<JobId, JobFacts>,
    /// Everything that affects how long jobs are kept, and the deletions, in journal order.
    pub retention_events: Vec<RetentionEvent>,
    /// Groups of one job for each node.
    pub each_node_groups: Vec<EachNodeGroup>,
    /// The limits and keys of jobs, as submitted.
    pub limits: Vec<JobLimits>,
    /// The requirements of jobs, as submitted.
    pub requirements: Vec<JobRequirements>,
    /// The capacity of nodes, each time that it may have changed, in journal order.
    pub capacities: Vec<NodeCapacity>,
    /// Where attempts were placed, in journal order.
    pub started: Vec<Started>,
    /// How attempts on nodes ended, in journal order.
    pub ended: Vec<Ended>,
    /// The instances of services, with their requirements.
    pub instances: BTreeMap<JobId, Requires>,
    /// Every value of the setting `retry_elsewhere`, in ms and in journal order.
    pub retry_waits: Vec<(Index, u64)>,
    /// The faults of the nodes; `None` if the test has faults that this can't describe.
    pub troubles: Option<Troubles>,
    /// Network outages that are too short to cost any running job.
    pub outages: Vec<Range<At>>,
    /// Every execution.
    pub executions: Vec<Execution>,
    /// Every dispatcher term.
    pub terms: Vec<TermStart>,
    /// Every action in the name of a dispatcher term.
    pub term_actions: Vec<TermAction>,
    /// Every election that a voter started.
    pub candidacies: Vec<Candidacy>,
    /// Every answer to a client that named a journal index.
    pub answers: Vec<(At, Index)>,
    /// Every answered linearizable read.
    pub reads: Vec<Read>,
    /// Digests of ledgers.
    pub digests: Vec<Digest>,
    /// The jobs in the final record.
    pub finals: Vec<FinalJob>,
    /// The recovery after the last fault; `None` if the test did not wait for it.
    pub recovery: Option<Recovery>,
}

/// A submit, as its client sees it.
#[derive(Clone, Debug)]
pub struct SubmittedJob {
    /// The idempotency key.
    pub key: Option<String>,
    /// The ids under which it was sent.
    pub sent_as: Vec<JobId>,
    /// Every acknowledgement: its time and the job's id.
    pub acked: Vec<(At, JobId)>,
}

/// A change of a job's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateChange {
    /// The entry that changed it.
    pub index: Index,
    /// The job.
    pub job: JobId,
    /// The new state.
    pub state: StateName,
}

/// The limits and keys of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobLimits {
    /// The job.
    pub job: JobId,
    /// Its queue.
    pub queue: QueueName,
    /// Its concurrency key with the limit.
    pub concurrency: Option<Concurrency>,
    /// Its unique key, unless a later job can take it over.
    pub unique: Option<String>,
}

/// The requirements of a job for its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobRequirements {
    /// The job.
    pub job: JobId,
    /// The requirements.
    pub requires: Requires,
    /// Its priority.
    pub priority: u8,
    /// Whether it names the time of its start.
    pub has_start_time: bool,
}

/// The facts about a job when it was first seen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobFacts {
    /// Its queue.
    pub queue: QueueName,
    /// When it was created, by the ledger's time.
    pub created_at: UnixMs,
    /// True if it has an idempotency key for which no other row can answer.
    pub keyed: bool,
    /// True if a schedule has made it.
    pub is_scheduled: bool,
    /// Its unique key and how long it holds that, in ms, unless it is cancelled or expires.
    pub unique_for: Option<(String, u64)>,
    /// The jobs that it depends on.
    pub parents: Vec<JobId>,
    /// The group that it belongs to, as a job id.
    pub group: Option<JobId>,
    /// The only node that may run it.
    pub node: Option<NodeId>,
    /// True if it has a webhook.
    pub notified: bool,
    /// Its submitter.
    pub by: String,
}

/// An event that affects how long jobs are kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetentionEvent {
    /// The entry.
    pub index: Index,
    /// When it was observed.
    pub at: At,
    /// The number of state changes before it.
    pub steps: usize,
    /// The requirements.
    pub what: RetentionEventKind,
}

/// The kind of the event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RetentionEventKind {
    /// The retention settings of one queue, or of all others, changed.
    Set {
        /// The queue.
        queue: Option<QueueName>,
        /// The retention time, in ms.
        age_ms: Option<u64>,
        /// The number of kept jobs.
        count: Option<u64>,
    },
    /// All members of a group have ended.
    GroupEnded(JobId),
    /// The webhook of a job was delivered, or given up.
    Notified(JobId),
    /// Jobs were deleted, because they had ended before this time or were too many.
    Deleted {
        /// The jobs.
        jobs: BTreeSet<JobId>,
    },
    /// The ledger's time was ahead and was corrected.
    ClockCorrected(ClockError),
}

/// A group of one job for each matching node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EachNodeGroup {
    /// The group, as a job id.
    pub group: JobId,
    /// The number of members that the answer named.
    pub count: usize,
    /// The nodes that matched at the submit, unless nodes changed in the same entry.
    pub nodes: Option<BTreeSet<NodeId>>,
    /// True if the group was stopped.
    pub halted: bool,
}

/// The capacity of a node at the end of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCapacity {
    /// The entry.
    pub index: Index,
    /// The node.
    pub node: NodeId,
    /// Slots.
    pub slots: u32,
    /// Thousandths of a core.
    pub cpu_millis: u32,
    /// Bytes of memory.
    pub memory_bytes: u64,
    /// Labels.
    pub labels: Labels,
    /// Whether it is online, fit and not drained.
    pub takes_jobs: bool,
    /// The queues for which it is on probation or suspended.
    pub held_back: BTreeMap<QueueName, Verdict>,
    /// Those of these queues for which there is no evidence against the node.
    pub only_suspected: BTreeSet<QueueName>,
}

/// The placement of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Started {
    /// The entry.
    pub index: Index,
    /// The job.
    pub job: JobId,
    /// Where.
    pub node: NodeId,
}

/// The end of an attempt, as the record shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ended {
    /// The entry.
    pub index: Index,
    /// When it was observed.
    pub at: At,
    /// The job.
    pub job: JobId,
    /// The attempt.
    pub fence: Fence,
    /// Where.
    pub node: NodeId,
    /// How.
    pub outcome: AttemptOutcome,
}

/// Everything that was wrong with the nodes of a cluster that always had a majority.
#[derive(Clone, Debug, Default)]
pub struct Troubles {
    /// The nodes that stayed up, and spoiled attempts for a while.
    pub sick: BTreeSet<NodeId>,
    /// When the process of a node died.
    pub crashes: Vec<(NodeId, At)>,
    /// When a node had no network.
    pub cuts: Vec<(NodeId, Range<At>)>,
}

/// One execution of a job, as its executor sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Execution {
    /// The job.
    pub job: JobId,
    /// The attempt.
    pub fence: Fence,
    /// Where.
    pub node: NodeId,
    /// When it started.
    pub began: At,
    /// When it ended; `None` if it still ran at the end.
    pub ended: Option<At>,
    /// When its lease expired, if it never resumed after that.
    pub lease_over: Option<At>,
    /// Its outcome, as the executor saw it.
    pub outcome: Option<AttemptOutcome>,
}

/// The start of a dispatcher term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TermStart {
    /// The entry that started it.
    pub index: Index,
    /// The dispatcher term.
    pub dispatcher_term: DispatcherTerm,
    /// The dispatcher.
    pub node: NodeId,
    /// The run of its process.
    pub incarnation: Incarnation,
}

/// An action in the name of a dispatcher term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TermAction {
    /// When.
    pub at: At,
    /// The node that did it.
    pub node: NodeId,
    /// The requirements.
    pub what: TermActionKind,
}

/// The kind of the action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TermActionKind {
    /// A dispatcher sent orders with this term.
    Ordered(DispatcherTerm),
    /// A worker obeyed orders with this term.
    Obeyed(DispatcherTerm),
    /// The dispatcher of term `by` accepted a report of term `report`.
    TookReport {
        /// The dispatcher's term.
        by: DispatcherTerm,
        /// The report's.
        report: DispatcherTerm,
    },
    /// A record proposed in one term took effect in another.
    TookEffect {
        /// The term that proposed it.
        proposed: DispatcherTerm,
        /// The ledger's term.
        in_force: DispatcherTerm,
    },
}

/// An election that a voter started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidacy {
    /// When.
    pub at: At,
    /// The voter.
    pub node: NodeId,
    /// The living dispatcher that it would replace.
    pub against: NodeId,
    /// The number of voters, including the dispatcher, that heard the dispatcher without a gap while they could have
    /// been asked.
    pub heard_by: usize,
    /// The number of all voters.
    pub voters: usize,
}

/// A linearizable read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Read {
    /// When it was requested.
    pub began: At,
    /// When it was answered.
    pub ended: At,
    /// The node that did it.
    pub node: NodeId,
    /// The job.
    pub job: JobId,
    /// The returned state; `None` if the job was not found.
    pub found: Option<StateName>,
    /// The last entry that the answer reflects.
    pub applied: Index,
}

/// The digest of a ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest {
    /// The node.
    pub node: NodeId,
    /// The last applied entry.
    pub index: Index,
    /// The digest of all rows.
    pub digest: u128,
}

/// A job in the final record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FinalJob {
    /// Its id.
    pub id: JobId,
    /// Its state.
    pub state: StateName,
    /// Its idempotency key.
    pub key: Option<String>,
    /// Its attempts: fencing token and outcome.
    pub attempts: Vec<(Fence, Option<AttemptOutcome>)>,
    /// The number of failed and timed-out attempts that its policy allows.
    pub failures_max: u16,
    /// The number of lost attempts that its policy allows.
    pub losses_max: u16,
    /// Attempts whose failure must not be retried.
    pub fatal: BTreeSet<Fence>,
    /// The attempts of external workers that have lasted until their timeout. A failure then counts as that timeout.
    pub at_timeout: BTreeSet<Fence>,
}

impl History {
    /// Returns the deleted jobs, each with the entry that deleted it.
    #[must_use]
    pub fn deleted(&self) -> BTreeMap<JobId, Index> {
        let each = self.retention_events.iter().filter_map(|retention_events| match &retention_events.what {
            RetentionEventKind::Deleted { jobs, .. } => Some(jobs.iter().map(|job| (*job, retention_events.index))),
            _ => None,
        });
        each.flatten().collect()
    }

    /// Returns the ledger's time after an entry.
    #[must_use]
    pub fn stamp_at(&self, index: Index) -> UnixMs {
        let after = self.stamps.partition_point(|(at, _)| *at <= index);
        after.checked_sub(1).map_or(UnixMs(0), |last| self.stamps[last].1)
    }
}

/// The recovery of the cluster after the last fault.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// When the last fault ended.
    pub healed: At,
    /// When there was a dispatcher.
    pub dispatcher: Option<At>,
    /// When every job had ended.
    pub all_ended: Option<At>,
    /// When the test gave up waiting.
    pub gave_up: Option<At>,
    /// The jobs and groups that had not finished then.
    pub unfinished: Vec<String>,
}
