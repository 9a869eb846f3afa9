//! The alert of one piece of work. It keeps what is wrong apart from what the channels have heard of it.

use crate::alerts::alert::{Alert, AlertEvent, Cause, Subject};
use crate::alerts::alert_jobs::JobsWithoutSuccess;
use crate::feature::Feature;
use crate::ids::JobId;
use crate::reason::StoredReason;
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use xxhash_rust::xxh3::xxh3_64;

/// The group in which the alerts of lost nodes share their messages.
pub const LOST_NODES: &str = "nodes";

/// The kinds of work. The kind decides what mends a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WorkKind {
    /// The subject as a whole: a service, a node, the backups or the majority.
    Subject,
    /// The runs of a schedule or a workflow that have no input of their own.
    ScheduledRuns,
    /// A run with its own parameters or time.
    Run,
    /// The jobs of a queue with the same name, task or command.
    Job,
    /// The search for new files.
    Scan,
    /// An approval that waits.
    Approval,
    /// A file that a workflow expects.
    ExpectedFile,
    /// The tasks of a queue that no worker offers to run.
    Worker,
    /// The failures for which their group had no more room. Only a person can close this alert.
    Others,
    /// A node that is unfit, or suspended for a queue.
    Fitness,
    /// The part that one node has in a job for every node.
    OnNode,
    /// The start of a workflow that follows others.
    Follower,
    /// The at-most-once jobs that both sides of a split started. Only a person can close this alert.
    Duplicates,
    /// The scheduled times of a schedule or a workflow that never got a run.
    MissedRuns,
    /// A node that has been drained for a long time.
    Drain,
    /// A service's deploy that was rolled back.
    Rollback,
    /// A schedule or a workflow without a `late` rule whose runs neither succeed nor fail.
    NoSuccess,
    /// A certificate or a token that expires soon.
    Expiry,
    /// The jobs of a queue that is paused, or for which there is no node.
    StuckJobs,
    /// The submission of an outbox's rows.
    Relay,
    /// The rows of an outbox that can't be submitted.
    RejectedRows,
}

impl WorkKind {
    /// The names that the API uses, in the order of the values.
    pub const NAMES: [&str; 21] = [
        "subject",
        "scheduled_runs",
        "run",
        "job",
        "scan",
        "approval",
        "expected_file",
        "worker",
        "others",
        "fitness",
        "on_node",
        "follower",
        "duplicates",
        "missed_runs",
        "drain",
        "rollback",
        "no_success",
        "expiry",
        "stuck_jobs",
        "relay",
        "rejected_rows",
    ];

    /// Returns the feature that a replica needs to read it, unless the previous release has it.
    #[must_use]
    pub fn feature(self) -> Option<Feature> {
        match self {
            Self::Rollback => Some(Feature::SafeDeploys),
            Self::NoSuccess | Self::Expiry | Self::StuckJobs => Some(Feature::Checkups),
            Self::Relay | Self::RejectedRows => Some(Feature::Outboxes),
            _ => None,
        }
    }

    /// Returns the name that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}

/// A piece of work within its group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Work {
    /// Its kind.
    pub kind: WorkKind,
    /// The hash of what tells it from other work of that kind.
    pub identity: u64,
    /// The step, if the alert is about one that has channels of its own, or about an approval.
    pub step: Option<String>,
}

impl Work {
    /// Returns the work of a kind of which a group has only one.
    #[must_use]
    pub fn only(kind: WorkKind) -> Self {
        Self { kind, identity: 0, step: None }
    }

    /// Returns the work that this text identifies.
    #[must_use]
    pub fn identified(kind: WorkKind, text: &str) -> Self {
        Self { kind, identity: xxh3_64(text.as_bytes()), step: None }
    }

    /// Returns the id of its alert: 16 hex digits. Both sides of a split find the same.
    #[must_use]
    pub fn alert_id(&self, subject: &Subject) -> String {
        let step = self.step.as_deref().unwrap_or_default();
        let text = format!("{} {} {} {step}", subject.group(), self.kind.as_str(), self.identity);
        format!("{:016x}", xxh3_64(text.as_bytes()))
    }
}

/// What is known of the work that has failed last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Facts {
    /// Of a job: its name, its task or its program.
    pub name: Option<String>,
    /// Its queue.
    pub queue: Option<String>,
    /// The job, array or run as a whole. A retry of this continues the work.
    pub whole: Option<JobId>,
    /// Of a run: the time for which it runs.
    pub time: Option<UnixMs>,
    /// Of a run: its parameters, like `file=north.csv, region=eu`. Long ones are cut.
    pub params: Option<String>,
    /// The node of its last attempt.
    pub node: Option<String>,
}

/// How an alert has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Closure {
    /// When.
    pub at: UnixMs,
    /// Why.
    pub reason: ClosedBy,
    /// The note of a dismissal, or why the ledger closed the alert.
    pub note: StoredReason,
}

/// What has ended an alert.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClosedBy {
    /// The work was mended, by this job or run if there is one.
    Recovery(Option<JobId>),
    /// This token has dismissed it.
    Dismissal(String),
    /// It no longer applies.
    Lapse,
}

/// What the channels have heard of an alert.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Told {
    /// Whether the next message of its group must have it.
    pub is_news: bool,
    /// The failures that no message has named or counted.
    pub untold: u64,
    /// When a message last had it.
    pub at: UnixMs,
    /// The messages since the last news.
    pub repeats: u32,
    /// The channels that have heard of the trouble, but not of its end.
    pub channels: BTreeSet<String>,
    /// Whether a message has used its id as a key.
    pub has_own_key: bool,
    /// The recoveries that have followed each other closely.
    pub recoveries: u32,
    /// No message has the trouble before this time, as during a silence.
    pub held_until: UnixMs,
}

/// The trouble of one piece of work, from its first failure until some time after its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertState {
    /// What is or was wrong. The event is `failed`, `late` or `waiting`.
    pub alert: Alert,
    /// The work.
    pub work: Work,
    /// What is known of the work.
    pub facts: Facts,
    /// When it last failed or became late.
    pub failed_at: UnixMs,
    /// The last scheduled times whose runs have failed, and have not succeeded since.
    pub failed_times: BTreeSet<UnixMs>,
    /// When the alert closes unless the work fails again. It is set for a service that is healthy again, and for a task that
    /// is succeeding with other arguments.
    pub mended_at: Option<UnixMs>,
    /// `None` while it is open.
    pub closure: Option<Closure>,
    /// The channels of its rule. Without any, it is only listed.
    pub to: Vec<String>,
    /// What they have heard.
    pub told: Told,
    /// Of an alert about jobs: the jobs that still have to succeed.
    #[serde(default, skip_serializing_if = "JobsWithoutSuccess::is_empty")]
    pub jobs: JobsWithoutSuccess,
    /// The group in which it shares its messages with other definitions, like `queue/etl/ops`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub batch: Option<String>,
    /// The id that it had before its subject was renamed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_id: Option<String>,
}

impl AlertState {
    /// Returns an open alert of which nobody has heard.
    #[must_use]
    pub fn new(alert: Alert, work: Work, facts: Facts, to: Vec<String>) -> Self {
        let failed_at = alert.since;
        Self {
            alert,
            work,
            facts,
            failed_at,
            failed_times: BTreeSet::new(),
            mended_at: None,
            closure: None,
            to,
            told: Told::default(),
            jobs: JobsWithoutSuccess::default(),
            batch: None,
            first_id: None,
        }
    }

    /// Returns its id.
    #[must_use]
    pub fn id(&self) -> String {
        self.work.alert_id(&self.alert.subject)
    }

    /// Returns the key under which a receiver keeps its incident. Unlike the id, it survives a rename.
    #[must_use]
    pub fn key(&self) -> String {
        self.first_id.clone().unwrap_or_else(|| self.id())
    }

    /// Returns the group with which it shares its messages. The rules of 0.7.0 give each lost node a group of its own, and
    /// leave the node out of the facts.
    #[must_use]
    pub fn message_group(&self) -> String {
        match (&self.alert.subject, self.work.kind, &self.facts.node) {
            (Subject::Node(_), WorkKind::Subject, Some(_)) => LOST_NODES.to_owned(),
            (subject, ..) => self.batch.clone().unwrap_or_else(|| subject.group()),
        }
    }

    /// Returns whether the trouble goes on.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.closure.is_none()
    }

    /// Returns the token that has dismissed it, if one has.
    #[must_use]
    pub fn dismissed_by(&self) -> Option<&str> {
        if let ClosedBy::Dismissal(by) = &self.closure.as_ref()?.reason { Some(by) } else { None }
    }

    /// Returns what a message says of it now: the trouble, or its end.
    #[must_use]
    pub fn current(&self) -> Alert {
        let Some(closure) = &self.closure else { return self.alert.clone() };
        let (event, job) = match closure.reason {
            ClosedBy::Recovery(job) => (AlertEvent::Recovered, job),
            ClosedBy::Dismissal(_) | ClosedBy::Lapse => (AlertEvent::Closed, self.alert.cause.job),
        };
        Alert { event, cause: Cause { text: closure.note.clone(), output: String::new(), job }, ..self.alert.clone() }
    }

    /// Names the subject, such as `schedule nightly`.
    pub(crate) fn owner(&self) -> String {
        let subject = &self.alert.subject;
        subject.name().map_or_else(|| subject.kind().to_owned(), |name| format!("{} {name}", subject.kind()))
    }
}

/// How fast the messages of one group have followed each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pace {
    /// When the last one was made.
    pub sent_at: UnixMs,
    /// How many were made lately.
    pub recent: u64,
    /// The channels that have got the shared key of the group, and not its end.
    pub shared_key_at: BTreeSet<String>,
}
