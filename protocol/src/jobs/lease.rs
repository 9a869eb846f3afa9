//! Leases of external workers: programs in any language that request jobs over HTTP and are not nodes.
//!
//! ```text
//! request ──► Record::Lease ──► attempt on the external worker ──► Record::LeaseEnd ──► next state of the job
//!                                └ heartbeats renew its lease, only in the dispatcher's memory
//! ```
//!
//! The start and the end of a lease are records. Its expiry is not: the dispatcher tracks it on its own monotonic
//! clock. A new dispatcher renews all leases in full.

use crate::access::secret::Plaintext;
use crate::ids::{Fence, Index, JobId, LeaseRequestId};
use crate::jobs::job::JobError;
use crate::jobs::kind::JobKind;
use crate::jobs::spec::{CELERY_NAMESPACE_LABEL, Labels, Requires};
use crate::queues::queue::QueuePattern;
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};

/// The kind of jobs that only external workers run.
pub const EXTERNAL: &str = JobKind::External.name();
/// Stands before the name of a task among the kinds of a [`LeaseRequest`]. No kind has a colon.
pub const TASK_PREFIX: &str = "task:";
/// Holds the namespace among the labels of a [`LeaseRequest`]. No job can require a label with a colon in its key.
pub const NAMESPACE_KEY: &str = ":namespace";
/// A worker that runs nothing counts as gone so many ms after its last request.
pub const WORKER_GONE_MS: u64 = 15_000;
/// The most jobs that one request can lease.
pub const GRANT_MAX: u16 = 100;
/// The shortest lease, in ms.
pub const LEASE_MS_MIN: u64 = 3_000;
/// The default lease, in ms.
pub const LEASE_MS: u64 = 30_000;
/// The longest lease, in ms.
pub const LEASE_MS_MAX: u64 = 3_600_000;
/// The most bytes in a result, as JSON text.
pub const RESULT_BYTES_MAX: usize = 64 << 10;
/// Says what expressions need of a result, beyond the syntax of JSON.
pub const READABLE_RESULT: &str = "use only valid Unicode (check for file names that aren't UTF-8), numbers below 1e308, and fewer than 128 levels of \
     nesting";
/// The most bytes in a progress report.
pub const PROGRESS_BYTES_MAX: usize = 1 << 10;

impl LeaseRequestId {
    /// The upper bits of an id that follows from an idempotency key. All other ids are random.
    const KEY_TAG: u128 = u32::from_be_bytes(*b"key:") as u128;
    const HASH_BITS: u32 = 96;

    /// Returns the id for the hash of an idempotency key.
    #[must_use]
    pub fn of_key(hash: u128) -> Self {
        Self((Self::KEY_TAG << Self::HASH_BITS) | (hash >> (u128::BITS - Self::HASH_BITS)))
    }

    /// Returns whether the worker can repeat the request, at any node. Then no node knows whether the worker has its leases.
    #[must_use]
    pub fn is_repeatable(self) -> bool {
        self.0 >> Self::HASH_BITS == Self::KEY_TAG
    }
}

/// A request for jobs from an external worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRequest {
    /// Its id.
    pub id: LeaseRequestId,
    /// The worker's display name.
    pub worker: String,
    /// Only lease jobs of these queues; empty for all. Patterns that end with `*` require rules 5 or later.
    pub queues: Vec<QueuePattern>,
    /// Only lease jobs of these kinds, and then of these [tasks](TASK_PREFIX), which are sorted.
    pub kinds: Vec<String>,
    /// The worker's labels. A job that requires other labels does not match.
    pub labels: Labels,
    /// The most jobs to lease.
    pub max: u16,
    /// The length of each lease, in ms.
    pub lease_ms: u64,
}

impl LeaseRequest {
    /// Returns whether the worker can run a job with these requirements. Slots only apply to nodes.
    #[must_use]
    pub fn takes(&self, requires: &Requires) -> bool {
        let (kinds, tasks) = self.kinds_and_tasks();
        let is_offered = match requires.fields.task() {
            Some(task) => tasks.binary_search_by_key(&Some(task.as_str()), |own| own.strip_prefix(TASK_PREFIX)).is_ok(),
            None => requires.kind.as_ref().is_some_and(|kind| kinds.contains(kind)),
        };
        let has_label = |key: &String, value: &String| self.labels.get(key) == Some(value);
        let is_avoided =
            requires.fields.avoided_labels().into_iter().flatten().any(|(key, value)| has_label(key, value));
        if !is_offered || is_avoided {
            return false;
        }

        let mut required = requires.labels.iter();
        match self.labels.get(NAMESPACE_KEY) {
            Some(own) => {
                own == requires.effective_namespace()
                    && required.all(|(key, value)| key == CELERY_NAMESPACE_LABEL || has_label(key, value))
            }
            None => {
                requires.fields.namespace().is_none_or(|needed| self.namespace() == Some(needed))
                    && required.all(|(key, value)| has_label(key, value))
            }
        }
    }

    /// Returns the namespace that the worker named. A Celery worker from 0.9.0 names it with a label.
    #[must_use]
    pub fn namespace(&self) -> Option<&String> {
        self.labels.get(NAMESPACE_KEY).or_else(|| self.labels.get(CELERY_NAMESPACE_LABEL))
    }

    /// Returns the kinds that it takes, and the tasks with their prefix.
    #[must_use]
    pub fn kinds_and_tasks(&self) -> (&[String], &[String]) {
        self.kinds.split_at(self.kinds.partition_point(|kind| !kind.starts_with(TASK_PREFIX)))
    }
}

/// A request for jobs, with how long to wait for them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeasePoll {
    /// The request.
    pub ask: LeaseRequest,
    /// How long to wait for the first job, in ms.
    pub wait_ms: u64,
    /// Whether this request was sent before. Then jobs may already have been leased for it.
    pub again: bool,
}

/// Ends an attempt on an external worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseEnd {
    /// The job.
    pub job: JobId,
    /// The attempt.
    pub fence: Fence,
    /// The outcome.
    pub how: LeaseOutcome,
}

/// What the end of an external attempt can have beside its outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndDetails {
    /// The last 4 KiB of its output.
    pub output_tail: Vec<u8>,
    /// The time until the next attempt, in ms. It replaces the pause of the retry policy.
    pub delay_ms: Option<u64>,
}

/// What a worker has to say about an attempt that it still holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseNote {
    /// Heartbeats keep the lease beyond the job's timeout.
    OutlastsTimeout,
    /// Workers with any of these labels can't run the job.
    Avoid(Vec<(String, String)>),
}

/// Some output of an external attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputReport {
    /// The job.
    pub job: JobId,
    /// The attempt.
    pub fence: Fence,
    /// How many bytes the worker has sent before, if it counts them.
    pub offset: Option<u64>,
    /// The texts, each with whether it belongs to stderr. They are not masked yet.
    pub pieces: Vec<(bool, Plaintext)>,
    /// Whether the output ends here.
    pub is_last: bool,
}

/// The workers that ask for the same jobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerGroup {
    /// The request of one of them.
    pub ask: LeaseRequest,
    /// Their names, each with the time since its last request, in ms.
    pub workers: Vec<(String, u64)>,
}

/// The outcome of an attempt on an external worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseOutcome {
    /// It succeeded.
    Completed {
        /// The result: JSON text.
        result: Option<String>,
    },
    /// It failed. With an error of the kind `Lost`, it ended through no fault of its own, and counts as lost.
    Failed(JobError),
    /// The worker gave the job back. The attempt does not count.
    Released,
    /// Its lease expired.
    #[serde(rename = "Over")]
    Expired,
    /// It failed, and has left a result: JSON text.
    FailedWithResult(JobError, String),
}

/// Renews the lease of an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseHeartbeat {
    /// The job.
    pub job: JobId,
    /// The attempt.
    pub fence: Fence,
    /// Its progress, if the worker reports it.
    pub progress: Option<String>,
}

/// The reply to a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HeartbeatAnswer {
    /// The lease was renewed.
    Held {
        /// When it expires, on the dispatcher's wall clock.
        expires_at: UnixMs,
        /// Whether the worker must stop the job because it is being cancelled.
        cancel: bool,
    },
    /// The lease has expired.
    Over,
    /// The dispatcher can't tell at the moment. Try again.
    Busy,
}

/// The reply to a request for jobs.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LeaseGrant {
    /// The index of the journal entry.
    pub index: Index,
    /// The leases; empty if no job was available in time.
    pub leases: Vec<Lease>,
}

/// A lease on a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The job.
    pub job: JobId,
    /// The attempt.
    pub fence: Fence,
    /// When it expires, on the dispatcher's wall clock, unless it is renewed.
    pub expires_at: UnixMs,
}
