//! Jobs as stored in the ledger: spec, state and attempts.

use crate::cluster::history::Stamp;
use crate::fields::{Fields, of};
use crate::ids::{Epoch, Fence, Index, JobId, LeaseRequestId, NodeId};
use crate::jobs::spec::JobSpec;
use crate::jobs::state::{JobState, StateName};
use crate::jobs::webhook::WebhookDelivery;
use crate::reason::{Code, StoredReason};
use crate::time::UnixMs;
use serde::{Deserialize, Deserializer, Serialize};
use std::sync::Arc;

/// The position of a job in the journal: the index of its entry, and its position in that entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct JobPosition(pub u64);

impl JobPosition {
    /// Returns the position of record number `position` in the entry at `index`. An entry has fewer than 2^20 records.
    #[must_use]
    pub fn new(index: Index, position: usize) -> Self {
        Self(index.0 << 20 | (position as u64 & 0xf_ffff))
    }
}

/// A job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// Its id.
    pub id: JobId,
    /// Its spec. Copies of the job share it, until one calls [`Job::spec_mut`].
    #[serde(deserialize_with = "shared")]
    pub spec: Arc<JobSpec>,
    /// Its position in the journal. It determines the order of jobs.
    pub place: JobPosition,
    /// The name of the token that submitted it, possibly empty.
    pub submitted_by: String,
    /// A hash of the request body.
    pub body_hash: u64,
    /// When its submit was committed.
    pub created_at: UnixMs,
    /// When it last became ready to run.
    pub queued_at: Option<UnixMs>,
    /// When it ended.
    pub finished_at: Option<UnixMs>,
    /// Its state.
    pub state: JobState,
    /// All attempts, oldest first. After a merge, the attempt that runs or has ended the job is the last one, whatever its age.
    pub attempts: Vec<Attempt>,
    /// The number of failed and timed-out attempts that count towards the limit of the retry policy.
    pub failures: u16,
    /// The number of lost attempts that count towards the limit of the retry policy.
    pub losses: u16,
    /// A committed request to cancel it.
    pub cancel: Option<Cancel>,
    /// The error, if it did not succeed.
    pub error: Option<JobError>,
    /// The result of its last attempt: JSON text.
    pub result: Option<String>,
    /// The last change to this row.
    pub changed: Stamp,
    /// The change that submitted it.
    #[serde(rename = "born")]
    pub submit_stamp: Stamp,
    /// The change that put it into its current state.
    #[serde(rename = "moved")]
    pub state_stamp: Stamp,
    /// The attempt that ended the job; `None` if it has not ended, or ended without an attempt.
    pub ended_by: Option<Fence>,
    /// How often it was run again manually after it had ended: the number of its current run, from 0.
    #[serde(rename = "life")]
    pub rerun: u16,
    /// Other endings than the current one: those of earlier runs, and those from the other side of a split.
    pub endings: Vec<Ending>,
    /// The earlier job with the same idempotency key, if both sides of a split accepted one.
    pub alias_of: Option<JobId>,
    /// The job that took over its unique key, or the newer job with its debounce key.
    pub replaced_by: Option<JobId>,
    /// The webhook delivery of the current run.
    pub notice: Option<Box<WebhookDelivery>>,
}

/// Serde's own code for an `Arc` would allocate twice.
fn shared<'de, D: Deserializer<'de>>(from: D) -> Result<Arc<JobSpec>, D::Error> {
    <JobSpec as Deserialize>::deserialize(from).map(Arc::new)
}

/// An ending of a job.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ending {
    /// The run that ended, see [`Job::rerun`].
    #[serde(rename = "life")]
    pub rerun: u16,
    /// The change that ended it.
    pub at: Stamp,
    /// The final state.
    pub state: StateName,
    /// When the run ended.
    pub finished_at: UnixMs,
    /// The attempt that ended the job; `None` if it ended without one.
    pub fence: Option<Fence>,
    /// The error, if it did not succeed.
    pub error: Option<JobError>,
    /// The result: JSON text.
    pub result: Option<String>,
}

/// Reading a job costs the same for all jobs with up to this many bytes of text.
const PLAIN_BYTES: usize = 4 << 10;

impl Job {
    /// Returns the spec, to change it in this copy of the job.
    pub fn spec_mut(&mut self) -> &mut JobSpec {
        Arc::make_mut(&mut self.spec)
    }

    /// Returns the relative cost of reading the job: 1 for a job of a few KB. Work on many jobs is split up by it.
    #[must_use]
    pub fn weight(&self) -> usize {
        let result = self.result.as_ref().map_or(0, String::len);
        1 + (self.spec.input_bytes() + self.spec.options().metadata.len() + result) / PLAIN_BYTES
    }

    /// Returns whether a person or a newer job has asked to cancel it.
    #[must_use]
    pub fn is_cancelled_on_purpose(&self) -> bool {
        self.cancel.as_ref().is_some_and(|cancel| !cancel.follows_failure())
    }

    /// Returns whether the job counts as failed or cancelled although it may have done its work.
    #[must_use]
    pub fn has_unknown_outcome(&self) -> bool {
        let Some(error) = &self.error else { return false };
        let may_have_run = match (&self.state, error.kind) {
            // Releases before 0.9.0 didn't store this reason.
            (JobState::Failed, ErrorKind::Lost | ErrorKind::LostTooOften) => {
                error.message.code() == Some(Code::OutcomeUnknown) || self.lost_attempt().is_some()
            }
            // The cancellation may never have reached the node. Other jobs were killed, and are safe to repeat.
            (JobState::Cancelled, _) => {
                (self.runs_at_most_once() || self.keeps_running()) && self.lost_attempt().is_some()
            }
            _ => false,
        };
        may_have_run && !self.role().merge_rule().is_replaced_when_it_ends
    }

    /// Returns the fencing token of the newest attempt, if that attempt was lost.
    #[must_use]
    pub fn lost_attempt(&self) -> Option<Fence> {
        let last = self.attempts.last()?;
        (last.end.as_ref()?.outcome == AttemptOutcome::Lost).then_some(last.fence)
    }

    /// Returns whether the newest attempt outlives its lease, because nothing could start in its place.
    #[must_use]
    pub fn keeps_running(&self) -> bool {
        self.attempts.last().is_some_and(|last| last.fields.keeps_running().is_some())
    }

    /// Returns the [number](WebhookDelivery::rerun) of the webhook for the current ending.
    #[must_use]
    pub fn webhook_number(&self) -> u16 {
        self.notice.as_ref().map_or(self.rerun, |notice| notice.rerun)
    }

    /// Returns the current ending, if the job has ended.
    #[must_use]
    pub fn ending(&self) -> Option<Ending> {
        let finished_at = self.finished_at.filter(|_| self.state.is_terminal())?;
        Some(Ending {
            rerun: self.rerun,
            at: self.state_stamp,
            state: self.state.name(),
            finished_at,
            fence: self.ended_by,
            error: self.error.clone(),
            result: self.result.clone(),
        })
    }

    /// Returns the number of duplicate executions: attempts that ended a run that another attempt had already ended.
    /// They are only possible after a split.
    #[must_use]
    pub fn duplicate_executions(&self) -> u32 {
        let all = self.endings.iter().cloned().chain(self.ending());
        let ended: std::collections::BTreeSet<(u16, Fence)> =
            all.filter_map(|ending| ending.fence.map(|fence| (ending.rerun, fence))).collect();
        let lives: std::collections::BTreeSet<u16> = ended.iter().map(|(rerun, _)| *rerun).collect();
        (ended.len() - lives.len()) as u32
    }
}

/// An execution of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// Its number, from 1, among all attempts of the job.
    pub number: u16,
    /// The node that runs it.
    pub node: NodeId,
    /// The epoch in which it was started.
    pub epoch: Epoch,
    /// Its fencing token.
    pub fence: Fence,
    /// When the job was assigned to the node.
    pub started_at: UnixMs,
    /// How it ended, if it has.
    pub end: Option<AttemptEnd>,
    /// The external worker that runs it, if there is one. Then `node` is [`NodeId::EXTERNAL_WORKER`].
    #[serde(rename = "outside")]
    pub external_worker: Option<Box<ExternalWorker>>,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::Attempt>,
}

/// An external worker, and its lease on an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalWorker {
    /// The worker's name.
    pub worker: String,
    /// The request that the job was leased for.
    pub ask: LeaseRequestId,
    /// How far each heartbeat extends the lease, in ms.
    pub lease_ms: u64,
}

/// How an attempt ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptEnd {
    /// When its end was committed.
    pub finished_at: UnixMs,
    /// The outcome.
    pub outcome: AttemptOutcome,
    /// The exit code, if the process exited.
    pub exit_code: Option<i32>,
    /// The signal that killed the process.
    pub signal: Option<i32>,
    /// The error.
    pub error: Option<JobError>,
    /// The last progress that it reported.
    pub progress: Option<String>,
    /// The last 4 KiB of its output.
    pub output_tail: Vec<u8>,
}

/// The outcome of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum AttemptOutcome {
    /// It succeeded.
    Succeeded,
    /// It failed.
    Failed,
    /// It timed out.
    TimedOut,
    /// It was cancelled.
    Cancelled,
    /// Its lease expired, or its node restarted without it.
    Lost,
}

impl AttemptOutcome {
    /// Returns the name that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::TimedOut => "timed_out",
            Self::Cancelled => "cancelled",
            Self::Lost => "lost",
        }
    }
}

/// A request to cancel a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cancel {
    /// When it was committed.
    pub at: UnixMs,
    /// Why it was requested. Empty if the client gave no reason.
    pub reason: StoredReason,
}

impl Cancel {
    /// Returns whether nobody asked for it, and it only follows from a failure.
    #[must_use]
    pub fn follows_failure(&self) -> bool {
        matches!(self.reason.code(), Some(Code::RunTimedOut | Code::StoppedByRunTimeout | Code::GroupAborted))
    }
}

/// The job that was submitted with an idempotency key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRow {
    /// The job.
    pub job: JobId,
    /// The hash of the body that it was submitted with.
    pub body_hash: u64,
    /// When the key expires.
    pub ends_at: UnixMs,
    /// The first use of the key.
    pub changed: Stamp,
}

/// Why an attempt or a job failed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct JobError {
    /// The type of error.
    pub kind: ErrorKind,
    /// The error message.
    pub message: StoredReason,
}

/// The type of an error: `error.type` in the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ErrorKind {
    /// The process exited with a code other than 0.
    Exit,
    /// The process was killed by a signal.
    Signal,
    /// The attempt timed out.
    Timeout,
    /// The attempt could not be started.
    Spawn,
    /// The HTTP request failed.
    Http,
    /// The attempt was lost, and the retry policy does not allow another one.
    Lost,
    /// More attempts were lost than the retry policy allows.
    LostTooOften,
    /// The job was cancelled.
    Cancelled,
    /// The job was not started before its expiry time.
    Expired,
    /// A job that it depends on ended in a state that the dependency does not allow.
    Dependency,
    /// An external worker or a custom handler reported a failure.
    Worker,
    /// An external worker or a custom handler reported a failure that must not be retried.
    WorkerFinal,
    /// A person has rejected an approval.
    Rejected,
}

impl ErrorKind {
    /// Returns the name that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Exit => "exit",
            Self::Signal => "signal",
            Self::Timeout => "timeout",
            Self::Spawn => "spawn",
            Self::Http => "http",
            Self::Lost => "lost",
            Self::LostTooOften => "lost_too_often",
            Self::Cancelled => "cancelled",
            Self::Expired => "expired",
            Self::Dependency => "dependency",
            Self::Worker => "worker",
            Self::WorkerFinal => "worker_final",
            Self::Rejected => "rejected",
        }
    }
}
