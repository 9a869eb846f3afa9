//! Job specs. The HTTP API validates them, so code that receives a [`JobSpec`] need not do it again.

use crate::fields::{Fields, field, of};
use crate::ids::{JobId, NodeId};
use crate::jobs::file::{FileHash, JobFile};
use crate::jobs::kind::JobKind;
use crate::jobs::limits::Limits;
use crate::jobs::state::StateName;
use crate::jobs::webhook::Webhook;
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;

pub use crate::queues::queue_name::QueueName;

/// The most bytes in a payload, as JSON text.
pub const PAYLOAD_BYTES_MAX: usize = 1 << 20;
/// The most characters in a job's name.
pub const NAME_CHARS_MAX: usize = 200;
/// The most labels on a job or a node.
pub const LABELS_MAX: usize = 16;
/// The most jobs that one job can depend on.
pub const DEPENDENCIES_MAX: usize = 1_000;
/// The most attempts that a retry policy can allow.
pub const ATTEMPTS_MAX: u16 = 10_000;

/// The namespace of the jobs and workers that don't name one.
pub const DEFAULT_NAMESPACE: &str = "default";
/// The required label in which Celery jobs from 0.9.0 store their namespace.
pub const CELERY_NAMESPACE_LABEL: &str = "celery_namespace";

/// Labels, by name.
pub type Labels = BTreeMap<String, String>;

/// Splits a label in text form, `key:value` or `key=value`. A key has neither of these characters, but a value may.
#[must_use]
pub fn split_label(text: &str) -> Option<(&str, &str)> {
    text.split_once([':', '='])
}

/// A job as a client submitted it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
// `old_form` implements the two traits around the derived functions.
#[serde(remote = "Self")]
pub struct JobSpec {
    /// The name of its kind. [`JobSpec::kind()`] says what that means.
    pub kind: String,
    /// Its queue.
    pub queue: QueueName,
    /// 0 to 100. Higher priorities run first.
    pub priority: u8,
    /// A display name, possibly empty. It is not in the options, since many jobs have only a name.
    pub name: String,
    /// The input of the executor: the client's JSON text, validated for the kind, less its [sealed](crate::access::secret) values.
    pub payload: String,
    /// The options; `None` if all have their defaults, which takes one byte.
    pub options: Option<Box<JobOptions>>,
    /// Its optional fields. Each order to run the job has them, too.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::JobSpec>,
}

/// The parts of a spec that most jobs leave at their defaults.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct JobOptions {
    /// When the job may start.
    pub start: StartTime,
    /// The job expires if it has not started by this time.
    pub expires_at: Option<UnixMs>,
    /// The time-out of one attempt, in ms.
    pub timeout_ms: Option<u64>,
    /// The policy after an attempt that did not succeed.
    pub retry: RetryPolicy,
    /// The reaction of its worker when it can't renew the lease.
    pub on_disconnect: OnDisconnect,
    /// The idempotency key.
    pub idempotency_key: Option<String>,
    /// The requirements on a node that runs the job.
    pub requires: Requires,
    /// Labels for filters and display.
    pub labels: Labels,
    /// Any JSON text that the client wants to keep with the job, possibly empty.
    pub metadata: String,
    /// Jobs that must end before this one can start.
    pub depends_on: Vec<Dependency>,
    /// A limit for jobs with the same key that run at the same time.
    pub concurrency: Option<Concurrency>,
    /// A key that only one job can have at a time.
    pub unique: Option<Unique>,
    /// How to choose among the nodes that match.
    pub placement: Placement,
    /// The webhook to call when the job ends.
    pub notify: Option<Webhook>,
    /// A job to submit when this one has ended.
    #[serde(deserialize_with = "follow_up")]
    pub on_complete: Option<Box<JobSpec>>,
    /// The group, job or other source that the job was created from, if it was not submitted directly.
    pub origin: Option<Origin>,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::JobOptions>,
}

/// The origin of a job that was not submitted directly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// The job is a member of a group.
    Member {
        /// Its index, as shown to the job.
        index: u32,
        /// Its input: JSON text.
        input: Option<String>,
    },
    /// The job is the `on_complete` job of another job or of a group.
    Completion {
        /// The id of the job or group that ended.
        of: JobId,
        /// The state in which that ended.
        state: StateName,
    },
}

/// How to choose among the nodes that match. A node on which the job's last attempt failed is only chosen if there is
/// no other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub enum Placement {
    /// The node with the least load.
    #[default]
    Spread,
    /// The node with the most load, so that other nodes stay free for large jobs.
    Pack,
}

/// A job that must end before another one can start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Dependency {
    /// The job to wait for.
    pub job: JobId,
    /// How it must end.
    pub on: Condition,
}

/// How a job must end so that a dependent job can start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub enum Condition {
    /// It must succeed.
    #[default]
    Succeeded,
    /// It may end in any state.
    Finished,
    /// It must fail or expire. A cancelled job does not count as failed.
    Failed,
}

impl Condition {
    /// Returns the name that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::Finished => "finished",
            Self::Failed => "failed",
        }
    }

    /// Returns whether a job that ended in `state` satisfies the condition.
    #[must_use]
    pub fn is_met_by(self, state: StateName) -> bool {
        match self {
            Self::Succeeded => state == StateName::Succeeded,
            Self::Finished => state.is_terminal(),
            Self::Failed => matches!(state, StateName::Failed | StateName::Expired),
        }
    }
}

/// A concurrency limit: at most `limit` jobs with this key run at the same time, in the whole cluster and in all
/// queues. Each job is checked against its own limit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Concurrency {
    /// The key that the jobs share.
    pub key: String,
    /// The limit, at least 1.
    pub limit: u32,
}

/// A unique key: only one job with this key exists at a time. It holds for all queues, unless the job has
/// [`UniqueInQueue`](crate::fields::field::UniqueInQueue).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unique {
    /// The key that the jobs share.
    pub key: String,
    /// How long the job holds the key after its submission, in ms. It releases the key earlier if it is cancelled or
    /// expires. `None` holds the key until the job has ended.
    pub for_ms: Option<u64>,
    /// The reaction if another job holds the key.
    pub on_conflict: OnConflict,
}

/// The reaction if another job holds the unique key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum OnConflict {
    /// Return the other job.
    #[default]
    Return,
    /// Reject the new job.
    Reject,
    /// Accept the new job and cancel the other one.
    Replace,
}

/// When a job may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum StartTime {
    /// As soon as a slot is free.
    #[default]
    Now,
    /// At this time, or later.
    At(UnixMs),
    /// This many ms after its submission was committed, or later.
    After(u64),
}

/// The policy after an attempt that did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetryPolicy {
    /// The most failed and timed-out attempts.
    pub max_attempts: u16,
    /// The delay before the second attempt, in ms.
    pub initial_interval_ms: u64,
    /// The factor between one delay and the next, in thousandths.
    pub backoff_permille: u32,
    /// The longest delay, in ms.
    pub maximum_interval_ms: u64,
    /// How delays are randomized.
    pub jitter: Jitter,
    /// Errors that end the job: `exit:N` or the name of an error type.
    pub non_retryable: Vec<String>,
    /// The policy after a lost attempt.
    pub on_lost: OnLost,
    /// The most lost attempts. After one more, the job fails with `lost_too_often`.
    pub max_lost: u16,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self {
            max_attempts: 1,
            initial_interval_ms: 1_000,
            backoff_permille: 2_000,
            maximum_interval_ms: 600_000,
            jitter: Jitter::Full,
            non_retryable: Vec::new(),
            on_lost: OnLost::Retry,
            max_lost: 3,
        }
    }
}

/// How the delay before a retry is randomized.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Jitter {
    /// Uniformly between zero and the whole delay.
    #[default]
    Full,
    /// No randomization.
    None,
}

/// The policy after a lost attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum OnLost {
    /// Start another one at once. It does not count towards `max_attempts`.
    #[default]
    Retry,
    /// Fail the job.
    Fail,
}

/// The reaction of a worker to an attempt whose lease it can't renew.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum OnDisconnect {
    /// Stop it before the lease ends.
    #[default]
    Stop,
    /// Let it run. It never counts as lost because of silence.
    Continue,
}

/// The requirements on a node that runs a job.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Requires {
    /// The number of slots that it uses.
    pub slots: u32,
    /// The CPU that it reserves, in thousandths of a core.
    pub cpu_millis: u32,
    /// The memory that it reserves, in bytes.
    pub memory_bytes: u64,
    /// Labels that the node must have.
    pub labels: Labels,
    /// The kind that the node must offer; `None` for the kinds that every node offers. [`JobSpec::with_options`] sets
    /// it.
    pub kind: Option<String>,
    /// The only node that may run it.
    pub node: Option<NodeId>,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::Requires>,
}

impl Requires {
    /// Returns whether only an external worker can meet them.
    #[must_use]
    pub fn is_external(&self) -> bool {
        self.kind.as_deref() == Some(JobKind::External.name())
    }

    /// Returns the namespace of an external job.
    #[must_use]
    pub fn effective_namespace(&self) -> &str {
        let named = self.fields.namespace().or_else(|| self.labels.get(CELERY_NAMESPACE_LABEL));
        named.map_or(DEFAULT_NAMESPACE, String::as_str)
    }

    /// Returns the namespace and the name that together identify a task, or `None` for a job outside of both.
    #[must_use]
    pub fn task_identity(&self) -> Option<(&str, &str)> {
        let task = self.fields.task().map(String::as_str);
        (task.is_some() || self.fields.namespace().is_some())
            .then(|| (self.effective_namespace(), task.unwrap_or_default()))
    }

    /// Returns the counted resources, each with the number of its units.
    pub fn resources(&self) -> impl Iterator<Item = (&str, u32)> {
        self.fields.resources().into_iter().flatten().map(|(name, amount)| (name.as_str(), *amount))
    }

    /// Returns the limits of a job with these requirements, or `None` if it has reserved neither CPU nor memory.
    #[must_use]
    pub fn limits(&self) -> Option<Limits> {
        let limits = Limits { cpu_millis: self.cpu_millis, memory_bytes: self.memory_bytes };
        (limits != Limits::default()).then_some(limits)
    }
}

impl Default for Requires {
    fn default() -> Self {
        Self {
            slots: 1,
            cpu_millis: 0,
            memory_bytes: 0,
            labels: Labels::new(),
            kind: None,
            node: None,
            fields: Fields::default(),
        }
    }
}

static DEFAULT_OPTIONS: std::sync::LazyLock<JobOptions> = std::sync::LazyLock::new(JobOptions::default);

impl JobSpec {
    /// Returns the options, or the defaults.
    #[must_use]
    pub fn options(&self) -> &JobOptions {
        self.options.as_deref().unwrap_or(&DEFAULT_OPTIONS)
    }

    /// Returns the idempotency key as the ledger stores it. Keys have no control characters, so namespaces can't collide.
    #[must_use]
    pub fn scoped_idempotency_key(&self) -> Option<Cow<'_, str>> {
        let options = self.options();
        let key = options.idempotency_key.as_deref()?;
        Some(options.requires.fields.namespace().map_or(key.into(), |namespace| format!("{namespace}\n{key}").into()))
    }

    /// Returns this job and its `on_complete` job.
    pub fn with_follow_up(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(self.options().on_complete.as_deref())
    }

    /// Returns the files that travel with this job.
    #[must_use]
    pub fn files(&self) -> &[JobFile] {
        self.fields.files().map_or(&[], Vec::as_slice)
    }

    /// Returns whether this job or its `on_complete` job has files, or has kept some.
    #[must_use]
    pub fn needs_files(&self) -> bool {
        self.with_follow_up().any(|spec| !spec.files().is_empty()) || self.fields.hidden::<field::Kept>().is_some()
    }

    /// Returns the lengths of all files that this job and its `on_complete` job need, by hash. Empty files are left
    /// out: they have no content to keep.
    #[must_use]
    pub fn needed_files(&self) -> BTreeMap<FileHash, u64> {
        let files = self
            .with_follow_up()
            .flat_map(Self::files)
            .chain(self.fields.hidden::<field::Kept>().into_iter().flatten());
        let files = files.filter(|file| file.size > 0 && !file.is_outside());
        files.map(|file| (file.sha256, file.size)).collect()
    }

    /// Returns the sets among the files of this job and its `on_complete` job.
    pub fn file_sets(&self) -> impl Iterator<Item = &JobFile> {
        self.with_follow_up().flat_map(Self::files).filter(|file| file.is_set())
    }

    /// Returns what this job does.
    #[must_use]
    pub fn kind(&self) -> JobKind {
        JobKind::of_stored(&self.kind, &self.payload, self.fields.sql().is_some())
    }

    /// Sets the options. They are only stored if they differ from the defaults.
    #[must_use]
    pub fn with_options(mut self, mut options: JobOptions) -> Self {
        options.requires.kind = (!self.kind().is_built_in()).then(|| self.kind.clone());
        self.options = (options != *DEFAULT_OPTIONS).then(|| Box::new(options));
        self
    }
}

/// Reads an `on_complete` job. The API allows one level; bytes that claim thousands would overflow the stack.
fn follow_up<'de, D: serde::Deserializer<'de>>(input: D) -> Result<Option<Box<JobSpec>>, D::Error> {
    const DEPTH_MAX: u8 = 8;
    thread_local! {
        // serde passes no context to the members of a struct.
        static DEPTH: std::cell::Cell<u8> = const { std::cell::Cell::new(0) };
    }
    let depth = DEPTH.get();
    if depth == DEPTH_MAX {
        return Err(serde::de::Error::custom("`on_complete` jobs are nested too deeply"));
    }
    DEPTH.set(depth + 1);
    let read = Option::deserialize(input);
    DEPTH.set(depth);
    read
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_queue_names_are_accepted() {
        for good in ["default", "a", "0.x_y-z", &"q".repeat(64)] {
            assert_eq!(QueueName::parse(good).unwrap().as_str(), good);
        }
        for bad in ["", "A", ".x", "a b", "ü", &"q".repeat(65)] {
            assert!(QueueName::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn labels_are_split_at_the_first_separator() {
        for text in ["team:a=b:c", "team=a=b:c"] {
            assert_eq!(split_label(text), Some(("team", "a=b:c")));
        }
        assert_eq!((split_label("team="), split_label("team")), (Some(("team", "")), None));
    }

    #[test]
    fn default_options_are_not_stored() {
        let spec = JobSpec {
            kind: "noop".into(),
            queue: QueueName::default(),
            priority: 50,
            name: String::new(),
            payload: "{}".into(),
            options: None,
            fields: Default::default(),
        };
        assert_eq!(spec.clone().with_options(JobOptions::default()), spec);
        assert_eq!(spec.options().retry.max_attempts, 1);
    }

    #[test]
    fn a_long_chain_of_follow_up_jobs_is_not_decoded() {
        use crate::codec::{FORMAT, decode, encode};
        let (kind, name, payload) = ("noop".into(), String::new(), "{}".into());
        let job = JobSpec {
            kind,
            queue: QueueName::default(),
            priority: 50,
            name,
            payload,
            options: None,
            fields: Default::default(),
        };
        let link = |next, _| {
            job.clone().with_options(JobOptions { on_complete: Some(Box::new(next)), ..JobOptions::default() })
        };
        for (links, is_read) in [(20, false), (1, true)] {
            let bytes = encode(FORMAT, &(0..links).fold(job.clone(), link));
            assert_eq!(decode::<JobSpec>(FORMAT, &bytes, 1 << 20).is_ok(), is_read);
        }
    }
}
