//! Records: the changes that are written to the journal.
//!
//! A journal entry is one [`Batch`]. New variants go at the end of an enum.

use crate::access::audit::AuditRecord;
use crate::access::document::{DocumentChange, DocumentId, DocumentKind};
use crate::access::guard::Guard;
use crate::access::token::{LimitedToken, Token};
use crate::cluster::failover::{Failover, FailoverReport};
use crate::cluster::history::Takeover;
use crate::cluster::merge::{Merge, MergeRow, Merged};
use crate::codec;
use crate::feature::Feature;
use crate::fields::{Fields, of};
use crate::ids::{ClusterId, Epoch, Fence, Generation, Incarnation, Index, JobId, NodeId};
use crate::jobs::file::{FilePiece, JobFile};
use crate::jobs::group::{GroupId, GroupSubmit};
use crate::jobs::job::{AttemptOutcome, JobError};
use crate::jobs::job_checkpoint::JobCheckpoint;
use crate::jobs::lease::{LeaseEnd, LeaseNote, LeaseRequest};
use crate::jobs::spec::{JobSpec, QueueName};
use crate::jobs::state::StateName;
use crate::jobs::webhook::DeliveryResult;
use crate::nodes::node::{NodeChange, NodeFacts, NodeState};
use crate::queues::queue::{Purged, QueueChange};
use crate::reason::StoredReason;
use crate::schedules::schedule::{DueSchedule, ScheduleName, ScheduleSet};
use crate::time::UnixMs;
use crate::workflows::workflow::{Answer, RunRecord};
use serde::{Deserialize, Serialize};

pub use crate::jobs::submit::Submit;

/// The most records in a batch.
pub const BATCH_RECORDS_MAX: usize = 1_024;
/// The encoded size, in bytes, at which a batch is full.
pub const BATCH_BYTES_MAX: usize = 1 << 20;
/// The largest encoded batch that all versions can read, in bytes. Longer ones must not be proposed, since replicas
/// would have to skip them.
pub const BATCH_DECODE_CAP: usize = 4 << 20;
/// The largest encoded record, in bytes. A batch with only this record can still be read. Longer records must be
/// rejected before they are proposed.
pub const RECORD_BYTES_MAX: usize = BATCH_DECODE_CAP - 64;
/// The most bytes in the error message of an attempt.
const MESSAGE_BYTES_MAX: usize = 16 << 10;

/// A journal entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The version of the rules for applying it. All replicas use these rules, whatever their own version is.
    pub rules: u16,
    /// The generation in which it was proposed.
    pub generation: Generation,
    /// The epoch in which it was proposed. If the ledger's epoch differs, the records have no effect, except `Promote`.
    pub epoch: Epoch,
    /// The wall-clock time of the proposer. Applying the batch uses no other clock.
    pub stamp: UnixMs,
    /// The changes.
    pub records: Vec<Record>,
}

/// A change of the ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// Only advances the ledger's time.
    Tick,
    /// Bootstraps the cluster. Its first node gets id 1.
    #[serde(rename = "Found")]
    Bootstrap {
        /// The cluster.
        cluster: ClusterId,
        /// The first node's name.
        name: String,
    },
    /// Starts a new epoch with this node as the dispatcher.
    Promote {
        /// The new dispatcher.
        node: NodeId,
        /// The run of its process.
        incarnation: Incarnation,
    },
    /// Submits a job.
    Submit(Box<Submit>),
    /// Ends an attempt.
    Finish(Box<Finish>),
    /// Cancels a job.
    Cancel {
        /// The job.
        job: JobId,
        /// The reason.
        reason: StoredReason,
    },
    /// Runs a job again that did not succeed.
    Retry {
        /// The job.
        job: JobId,
        /// Its optional fields.
        #[serde(default, skip_serializing_if = "Fields::is_left_out")]
        fields: Fields<of::Retry>,
    },
    /// Deletes a finished job.
    Delete {
        /// The job.
        job: JobId,
    },
    /// Admits a node.
    Join(Box<Join>),
    /// Reports that a node has started.
    NodeUp {
        /// The node.
        node: NodeId,
        /// The run of its process.
        incarnation: Incarnation,
        /// Its properties.
        facts: Box<NodeFacts>,
    },
    /// Changes the state of a node.
    #[serde(rename = "NodeStanding")]
    NodeStateChanged {
        /// The node.
        node: NodeId,
        /// The run of its process that the change is about.
        incarnation: Incarnation,
        /// The new state.
        #[serde(rename = "standing")]
        node_state: NodeState,
    },
    /// Starts or stops draining a node. A node that drains gets no new jobs.
    Drain {
        /// The node.
        node: NodeId,
        /// Whether it drains.
        on: bool,
    },
    /// Creates a token.
    #[serde(rename = "TokenMade")]
    TokenCreated(Box<Token>),
    /// Revokes a token.
    TokenRevoked {
        /// Its id.
        id: u64,
    },
    /// Changes a cluster setting.
    Setting {
        /// Its name.
        key: String,
        /// Its value.
        value: String,
    },
    /// Stores the summary of a failover.
    Failover(Box<Failover>),
    /// Makes every replica count and hash its rows at this index.
    #[serde(rename = "Audit")]
    HashRows,
    /// Starts a new history in which one node continues alone. From a batch with a higher generation than the ledger's,
    /// only this record and the `Promote` after it are applied.
    Takeover(Box<Takeover>),
    /// Merges rows from the other side of a split.
    Merge(Box<Merge>),
    /// Stores the full report of a failover.
    #[serde(rename = "FailoverTold")]
    FailoverReported(Box<FailoverReport>),
    /// Deletes jobs that ended long ago, a limited number at a time.
    Forget {
        /// The first job to examine.
        from: JobId,
        /// Jobs that ended before this time are deleted.
        before: UnixMs,
        /// How many more finished jobs are deleted, the oldest first.
        surplus: u32,
    },
    /// Changes a queue, or purges it.
    Queue(Box<QueueChange>),
    /// Creates or replaces a schedule.
    ScheduleSet(Box<ScheduleSet>),
    /// Deletes a schedule.
    ScheduleRemoved(ScheduleName),
    /// Pauses or resumes a schedule.
    SchedulePaused {
        /// The schedule.
        name: ScheduleName,
        /// Whether it is paused.
        on: bool,
    },
    /// Creates a job of a schedule now, in addition to its scheduled times.
    ScheduleTriggered {
        /// The schedule.
        name: ScheduleName,
        /// The id of the new job, chosen by the node that received the request. A repeated record creates no second
        /// job.
        job: JobId,
        /// The name of the token that triggered it.
        by: String,
        /// Its optional fields.
        #[serde(default, skip_serializing_if = "Fields::is_left_out")]
        fields: Fields<of::Trigger>,
    },
    /// Creates the job of a schedule that is due.
    ScheduleFired(Box<DueSchedule>),
    /// Counts this number of missed scheduled times. The given one is the newest of them.
    ScheduleMissed(Box<DueSchedule>, u64),
    /// Stores the result of a webhook delivery.
    #[serde(rename = "Noticed")]
    Delivered(Box<DeliveryResult>),
    /// Changes the slot and label overrides of a node.
    NodeSet(Box<NodeChange>),
    /// Leases waiting jobs to an external worker.
    Lease(Box<LeaseRequest>),
    /// Ends an attempt on an external worker.
    LeaseEnd(Box<LeaseEnd>),
    /// Submits a group of jobs.
    SubmitGroup(Box<GroupSubmit>),
    /// Cancels a group.
    CancelGroup {
        /// The group.
        group: GroupId,
        /// The reason.
        reason: StoredReason,
    },
    /// Sets the ledger's time back because it was ahead of the wall clocks. It must be the
    /// first record of its entry.
    CorrectClock {
        /// The correct time.
        to: UnixMs,
        /// Stored times from here on were wrong.
        since: UnixMs,
    },
    /// Stores a piece of a file for jobs that are submitted after it. The pieces of a file are stored in their order.
    FilePiece(Box<FilePiece>),
    /// Removes a node for good. Its journal must not be a member any more.
    NodeRemoved(NodeId),
    /// Adds the request to the audit trail that proposed the records before this one.
    AuditEntry(Box<AuditRecord>),
    /// The [old form](crate::old_form) of `TokenCreated` for a token that is limited to queues.
    LimitedTokenCreated(Box<LimitedToken>),
    /// Sets or deletes a document.
    #[serde(rename = "DefinitionChanged")]
    DocumentChanged(Box<DocumentChange>),
    /// Notes that a job uses a secret or a connection.
    #[serde(rename = "DefinitionUsed")]
    DocumentUsed(Box<DocumentId>, JobId),
    /// Replaces the sealed value of a secret by the same value under a newer key, unless it has changed meanwhile.
    SecretResealed(Box<Reseal>),
    /// Stores the checkpoint of a job, unless a newer one is stored.
    JobCheckpoint(Box<JobCheckpoint>),
    /// Notes that this attempt begins with the stored checkpoint. Earlier attempts can't change it any more.
    JobResumed(JobId, Fence),
    /// The [old form](crate::old_form) of a `Retry` that forgets the job's checkpoint.
    RetryFromStart {
        /// The job.
        job: JobId,
    },
    /// Says why the scheduled backups are overdue, or with `None` that they are not.
    BackupOverdue(Option<String>),
    /// Says that a voter has seen no dispatcher for so many ms.
    MajorityWasLost(u64),
    /// Changes the run of a workflow.
    Run(Box<RunRecord>),
    /// Answers an approval.
    Approval(Box<Answer>),
    /// Notes the files that a running attempt keeps. Their pieces are stored before.
    FilesKept(JobId, Fence, Vec<JobFile>),
    /// Replaces the instances of a service, one after the other.
    ServiceRestarted(ScheduleName),
    /// Notes that the attempt of an instance has become healthy.
    InstanceHealthy(JobId, Fence),
    /// Starts draining a node. The attempts that still run there after so many ms are stopped.
    DrainWithin(NodeId, u64),
    /// Notes the node that stores the output of an external attempt.
    LeaseOutputAt(JobId, Fence, NodeId),
    /// Like `LeaseEnd`, with output or a delay.
    LeaseEndWith(Box<LeaseEnd>, Box<crate::jobs::lease::EndDetails>),
    /// Like `Join`, for a worker-only node.
    JoinWorkerOnly(Box<Join>),
    /// Notes that the attempt of an instance has stayed healthy for its `healthy_for`.
    InstanceProven(JobId, Fence),
    /// Gives a service the definition of its deploy with this number again.
    ServiceRolledBack(ScheduleName, u32),
    /// Closes the open alerts with these ids.
    AlertsDismissed {
        /// The alerts.
        ids: Vec<String>,
        /// The name of the token.
        by: String,
        /// Why.
        note: String,
    },
    /// Sets the silence of a target. One that has ended lifts an earlier one.
    Silenced(Box<crate::alerts::silence::Silence>),
    /// Reports trouble that only a node can see, such as a queue without a worker. `None` says that it has ended.
    AlertCondition(Box<crate::alerts::alert::Subject>, crate::alerts::alert_state::WorkKind, Option<String>),
    /// Deletes ended jobs and summaries of runs. It replaces `Forget`.
    Cleanup(Box<crate::jobs::retention::Cleanup>),
    /// Changes the wait with this id.
    Wait(JobId, Box<crate::workflows::workflow::WaitChange>),
    /// Starts the runs that follow from the end of a run. There may be none.
    RunFollowed {
        /// The run that has ended.
        run: JobId,
        /// The round in which it has ended.
        round: u16,
        /// The runs of its followers.
        starts: Vec<crate::workflows::link::LinkedRun>,
    },
    /// Like a `LeaseEnd` for each of them.
    LeaseEnds(Vec<LeaseEnd>),
    /// Makes the leases of attempts on nodes longer. Only 0.8.0 proposes it.
    LeasesGrown(Vec<GrownLease>),
    /// Declares attempts on a silent node lost.
    LeasesExpired(Vec<(JobId, Fence)>),
    /// Refuses so many records after it in the same entry, unless its premises are true.
    Guard(Box<Guard>, u32),
    /// Like `Join`, for an ephemeral node.
    JoinEphemeral(Box<Join>),
    /// Closes the alerts of the first run, because the second run has done the same work.
    WorkRedone(JobId, JobId),
    /// Queues a job that waits for its start time or for its next attempt.
    StartNow(JobId),
    /// Gives a waiting job another priority.
    PrioritySet(JobId, u8),
    /// Gives a workflow or a schedule another name. Its old name continues to refer to it.
    ScheduleRenamed {
        /// The current name.
        from: ScheduleName,
        /// The new name.
        to: ScheduleName,
    },
    /// Notes something about a running external attempt.
    LeaseNoted(JobId, Fence, LeaseNote),
    /// Notes that a stopping instance accepts no more work, so its replacement may start.
    InstanceDraining(JobId, Fence),
    /// Gives a waiting job another start time.
    Rescheduled(JobId, UnixMs),
    /// Keeps the jobs of a share from starting for this many ms, unless it is already paused for longer. `None` ends a pause.
    SharePaused(QueueName, String, Option<u64>),
}

/// The longer lease that 0.8.0 gives a long-running attempt. A worker of that version keeps running the attempt until it expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrownLease {
    /// The job.
    pub job: JobId,
    /// The attempt.
    pub fence: Fence,
    /// The length of the lease.
    pub ms: u64,
}

/// The value of a secret under two keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reseal {
    /// The secret.
    pub id: DocumentId,
    /// The stored text.
    pub old: String,
    /// The text that replaces it.
    pub new: String,
}

/// Splits records into the batches in which they are proposed. An entry of the audit trail stays with the records before
/// it, even if one of them fills a batch alone.
#[must_use]
pub fn split(records: Vec<Record>) -> Vec<Vec<Record>> {
    let mut parts = codec::split(records, BATCH_RECORDS_MAX, BATCH_BYTES_MAX);
    for at in 1..parts.len() {
        if matches!(parts[at][0], Record::AuditEntry(_)) {
            let entry = parts[at].remove(0);
            parts[at - 1].push(entry);
        }
    }
    parts.retain(|part| !part.is_empty());
    parts
}

impl Record {
    /// Returns the record that runs a job again from its checkpoint.
    #[must_use]
    pub fn retry(job: JobId) -> Self {
        Self::Retry { job, fields: Fields::default() }
    }

    /// Returns the record that replaces a document of the cluster's state.
    #[must_use]
    pub fn put_state(name: &str, text: String) -> Self {
        Self::DocumentChanged(Box::new(DocumentChange::put(DocumentKind::State.named(name), text, None)))
    }

    /// Returns whether it only guards other records.
    #[must_use]
    pub fn is_guard(&self) -> bool {
        matches!(self, Self::Guard(..))
    }

    /// Returns the newest feature that a replica needs to apply it, or `None` if the previous release can apply it.
    #[must_use]
    pub fn feature(&self) -> Option<Feature> {
        // There is no wildcard arm, so that a new variant doesn't compile until it is given a feature.
        let of_variant = match self {
            Self::DocumentChanged(change) => change.id.kind.feature(),
            Self::TokenCreated(token) => token.feature(),
            Self::ScheduleRenamed { .. } => Some(Feature::SafeDeploys),
            Self::LeaseNoted(..) | Self::InstanceDraining(..) | Self::Rescheduled(..) | Self::SharePaused(..) => {
                Some(Feature::IsolatedTasks)
            }
            Self::AlertCondition(_, kind, _) => kind.feature(),
            Self::Merge(merge) => merge.rows.iter().fold(None, |newest, row| match row {
                MergeRow::Document(row) => Feature::newer(newest, row.id.kind.feature()),
                MergeRow::Token(row) => Feature::newer(newest, row.token.feature()),
                _ => newest,
            }),
            Self::Tick
            | Self::Bootstrap { .. }
            | Self::Promote { .. }
            | Self::Submit(..)
            | Self::Finish(..)
            | Self::Cancel { .. }
            | Self::Retry { .. }
            | Self::Delete { .. }
            | Self::Join(..)
            | Self::NodeUp { .. }
            | Self::NodeStateChanged { .. }
            | Self::Drain { .. }
            | Self::TokenRevoked { .. }
            | Self::Setting { .. }
            | Self::Failover(..)
            | Self::HashRows
            | Self::Takeover(..)
            | Self::FailoverReported(..)
            | Self::Forget { .. }
            | Self::Queue(..)
            | Self::ScheduleSet(..)
            | Self::ScheduleRemoved(..)
            | Self::SchedulePaused { .. }
            | Self::ScheduleTriggered { .. }
            | Self::ScheduleFired(..)
            | Self::ScheduleMissed(..)
            | Self::Delivered(..)
            | Self::NodeSet(..)
            | Self::Lease(..)
            | Self::LeaseEnd(..)
            | Self::SubmitGroup(..)
            | Self::CancelGroup { .. }
            | Self::CorrectClock { .. }
            | Self::FilePiece(..)
            | Self::NodeRemoved(..)
            | Self::AuditEntry(..)
            | Self::LimitedTokenCreated(..)
            | Self::DocumentUsed(..)
            | Self::SecretResealed(..)
            | Self::JobCheckpoint(..)
            | Self::JobResumed(..)
            | Self::RetryFromStart { .. }
            | Self::BackupOverdue(..)
            | Self::MajorityWasLost(..)
            | Self::Run(..)
            | Self::Approval(..)
            | Self::FilesKept(..)
            | Self::ServiceRestarted(..)
            | Self::InstanceHealthy(..)
            | Self::DrainWithin(..)
            | Self::LeaseOutputAt(..)
            | Self::LeaseEndWith(..)
            | Self::JoinWorkerOnly(..)
            | Self::InstanceProven(..)
            | Self::ServiceRolledBack(..)
            | Self::AlertsDismissed { .. }
            | Self::Silenced(..)
            | Self::Cleanup(..)
            | Self::Wait(..)
            | Self::RunFollowed { .. }
            | Self::LeaseEnds(..)
            | Self::LeasesGrown(..)
            | Self::LeasesExpired(..)
            | Self::Guard(..)
            | Self::JoinEphemeral(..)
            | Self::WorkRedone(..)
            | Self::StartNow(..)
            | Self::PrioritySet(..) => None,
        };
        Feature::newer(of_variant, codec::feature_of(self))
    }

    /// Returns the spec of the jobs that this record submits, now or at the times of a schedule.
    #[must_use]
    pub fn new_job(&self) -> Option<&JobSpec> {
        match self {
            Self::Submit(submit) => Some(&submit.spec),
            Self::SubmitGroup(submit) => Some(&submit.spec),
            Self::ScheduleSet(set) => Some(&set.schedule.job),
            _ => None,
        }
    }

    /// Like [`Record::new_job`], to change the spec.
    pub fn new_job_mut(&mut self) -> Option<&mut JobSpec> {
        match self {
            Self::Submit(submit) => Some(&mut submit.spec),
            Self::SubmitGroup(submit) => Some(&mut submit.spec),
            Self::ScheduleSet(set) => Some(&mut set.schedule.job),
            _ => None,
        }
    }
}

/// Ends an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finish {
    /// The job.
    pub job: JobId,
    /// The attempt.
    pub fence: Fence,
    /// The node that ran it.
    pub node: NodeId,
    /// The outcome. `Lost` only if the worker killed the attempt because its lease had expired. If the worker is
    /// silent, the dispatcher reports the loss.
    pub outcome: AttemptOutcome,
    /// The exit code.
    pub exit_code: Option<i32>,
    /// The signal that killed the process.
    pub signal: Option<i32>,
    /// The error.
    pub error: Option<JobError>,
    /// The result: JSON text.
    pub result: Option<String>,
    /// The last progress that it reported.
    pub progress: Option<String>,
    /// The last 4 KiB of its output.
    pub output_tail: Vec<u8>,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::Finish>,
}

impl Finish {
    /// Truncates the error message to the allowed length. Custom handlers can return messages of any length.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        if let Some(error) = &mut self.error {
            // Only text is kept, so that a worker-only node can't forge the ledger's own reasons.
            let text = error.message.text();
            error.message = text[..text.floor_char_boundary(MESSAGE_BYTES_MAX)].into();
        }
        self
    }
}

/// Admits a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Join {
    /// The requested name.
    pub name: String,
    /// SHA-256 of the secret of its join token.
    pub secret_hash: [u8; 32],
    /// SHA-256 of its public key. If a node joins again with the same key, it gets the same id.
    pub key_hash: [u8; 32],
}

/// The results of applying a batch.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Outcomes {
    /// One result for each record, in the order of the batch.
    pub each: Vec<Outcome>,
    /// The epoch in which the batch was applied.
    pub epoch: Epoch,
}

/// The result of applying one record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The record was applied.
    Done,
    /// The job exists.
    Submitted {
        /// Its id.
        id: JobId,
        /// Whether it existed before.
        deduplicated: bool,
        /// Its current state.
        state: StateName,
    },
    /// The job is cancelled, or will be.
    Cancelled {
        /// Whether the job has ended. If not, its worker will be told to stop it.
        now: bool,
    },
    /// The node was admitted.
    Joined {
        /// Its id.
        node: NodeId,
    },
    /// The record had no effect, for this reason.
    Refused(Refusal),
    /// Rows of the other side of a split were merged.
    Merged(Merged),
    /// Expired jobs were deleted.
    Forgot {
        /// How many.
        count: u32,
        /// Where to continue; `None` if no more jobs need to be examined.
        next: Option<JobId>,
    },
    /// Waiting jobs of a queue were cancelled.
    Purged(Purged),
    /// These attempts were leased to an external worker.
    Leased(Vec<(JobId, Fence)>),
    /// The attempt has ended, and its job is now in this state.
    LeaseEnded(StateName),
    /// The group exists.
    Grouped {
        /// Its id.
        id: GroupId,
        /// The number of members.
        count: u32,
        /// Whether it existed before.
        deduplicated: bool,
    },
    /// For each lease, the state of its job now; `None` if the lease was over before, so that its end was refused.
    LeasesEnded(Vec<Option<StateName>>),
}

/// Why a record had no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// It was proposed in an older dispatcher term.
    StaleTerm,
    /// The job does not exist.
    NoSuchJob,
    /// The job has already ended, in this state.
    JobEnded(StateName),
    /// The job has not ended. It is in this state.
    JobNotEnded(StateName),
    /// The idempotency key belongs to this job, which was submitted with a different body.
    KeyReused(JobId),
    /// The attempt is unknown, or is not the job's latest.
    StaleFence,
    /// The token is unknown or has expired.
    TokenUnknown,
    /// Another node has this name.
    NameTaken,
    /// The node does not exist.
    NoSuchNode,
    /// The record is about an earlier run of the node's process.
    StaleIncarnation,
    /// The cluster has not been bootstrapped.
    NotBootstrapped,
    /// The job depends on this job, which does not exist.
    NoSuchParent(JobId),
    /// The job depends on this job, which ended in a state that the dependency does not allow.
    ParentEnded(JobId, StateName),
    /// This waiting job depends on it.
    JobNeeded(JobId),
    /// This job has the same unique key.
    UniqueHeld(JobId),
    /// The schedule does not exist.
    NoSuchSchedule,
    /// The cluster has the maximum number of schedules.
    TooManySchedules,
    /// This scheduled time was already handled, or it belongs to an older definition of the schedule.
    ScheduledTimeHandled,
    /// This earlier job of the schedule has not ended, and the schedule's overlap policy is `forbid`.
    Overlaps(JobId),
    /// The attempt is not running.
    LeaseOver,
    /// No node has ever offered this kind.
    UnknownKind(String),
    /// The group does not exist.
    NoSuchGroup,
    /// The group has ended, in this state.
    GroupEnded(StateName),
    /// The job belongs to this group, which has not ended. Its members are kept until then.
    GroupNotEnded(GroupId),
    /// The job is a member of this group, but has not been created yet.
    MemberNotCreated(GroupId),
    /// No node matches the requirements.
    NoNodeMatches,
    /// Another group has the same id.
    GroupIdTaken,
    /// The content of a file that the job needs, or an earlier piece of the file, is not stored.
    FileMissing,
    /// The node dispatches, so it can't be removed.
    NodeDispatches,
    /// The key belongs to a node that was removed.
    KeyRemoved,
    /// The job is this run of a workflow, or one of its steps. They are continued and deleted as a whole.
    PartOfRun(JobId),
    /// The run has changed since the proposer read it.
    RunChanged,
    /// The job is an instance of the service with this name, which starts its jobs itself.
    PartOfService(String),
    /// The join token admits only worker-only nodes, and the node is not one.
    WorkerOnlyToken,
    /// Its [guard](crate::access::guard) has found that the request has no valid token.
    AccessEnded,
    /// Another premise of its guard is false. The same request may succeed when it is decided again.
    PremiseChanged,
    /// The join token admits only ephemeral nodes, and the node is not one.
    EphemeralToken,
    /// This newer job has the same debounce key.
    Replaced(JobId),
    /// The job waits for other jobs, or for an earlier run.
    JobBlocked,
    /// The job is running.
    JobStarted,
}

/// A batch that was committed and applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committed {
    /// Its index in the journal.
    pub index: Index,
    /// The results of its records.
    pub outcomes: Outcomes,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::audit::{AuditEntry, AuditResult};
    use crate::ids::AuditId;

    #[test]
    fn entries_of_the_audit_trail_stay_with_their_records() {
        let (token, address, action, target) = (String::new(), String::new(), String::new(), String::new());
        let (id, result) = (AuditId(1), AuditResult::Done);
        let entry =
            AuditEntry { id, token, token_id: None, address, action, target, result, fields: Fields::default() };
        let entry = Record::AuditEntry(Box::new(AuditRecord { entry, part: 1, records: 1, others: 0 }));
        let long = Record::Setting { key: "k".into(), value: "v".repeat(BATCH_BYTES_MAX) };
        let parts = split(vec![Record::Tick, long.clone(), entry.clone(), Record::Tick, long.clone(), entry.clone()]);
        assert_eq!(
            parts,
            [vec![Record::Tick], vec![long.clone(), entry.clone()], vec![Record::Tick], vec![long, entry]]
        );
    }
}
