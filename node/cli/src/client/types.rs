//! The API's objects, with the fields that the command line shows.
//!
//! Missing fields and `null` become defaults, so that responses of nodes with another version can still be shown.

use serde::{Deserialize, Deserializer};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;

/// A job of `GET /v1/jobs/{id}`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Job {
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) id: String,
    pub(crate) group: Option<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) kind: String,
    pub(crate) name: Option<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) queue: String,
    pub(crate) priority: Option<i64>,
    pub(crate) payload: Value,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) state: String,
    pub(crate) attempt: Option<u64>,
    pub(crate) node: Option<String>,
    pub(crate) created_at: Option<String>,
    pub(crate) run_at: Option<String>,
    pub(crate) started_at: Option<String>,
    pub(crate) finished_at: Option<String>,
    pub(crate) exit_code: Option<i64>,
    pub(crate) progress: Value,
    pub(crate) checkpoint: Option<String>,
    pub(crate) result: Value,
    pub(crate) error: Option<JobError>,
    pub(crate) cancel_requested: Option<Value>,
    pub(crate) notify: Option<Notify>,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) submitted_by: Value,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) attempts: Vec<Attempt>,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) deduplicated: bool,
}

/// Whom a job notifies of its end.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Notify {
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) webhook: Webhook,
}

/// The webhook of a job, and the state of its delivery.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Webhook {
    pub(crate) state: Option<String>,
    pub(crate) error: Option<String>,
    pub(crate) tries: Option<u64>,
    pub(crate) next_try_at: Option<String>,
}

/// The error of a failed job or attempt.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct JobError {
    #[serde(rename = "type", deserialize_with = "null_as_default")]
    pub(crate) kind: String,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) message: String,
}

/// One execution of a job.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Attempt {
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) number: u64,
    pub(crate) node: Option<String>,
    pub(crate) epoch: Option<u64>,
    pub(crate) started_at: Option<String>,
    pub(crate) finished_at: Option<String>,
    pub(crate) outcome: Option<String>,
    pub(crate) exit_code: Option<i64>,
    pub(crate) signal: Value,
    pub(crate) error: Option<JobError>,
    pub(crate) output_tail: Option<String>,
    pub(crate) resumed_from: Option<String>,
}

/// A row of `GET /v1/nodes`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Node {
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) name: String,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) role: String,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) status: String,
    pub(crate) reason: Option<String>,
    pub(crate) version: Option<String>,
    pub(crate) pid: Option<u64>,
    pub(crate) http: Option<String>,
    pub(crate) https: Option<String>,
    pub(crate) slots: Option<u64>,
    pub(crate) running: Option<u64>,
    pub(crate) cpu_percent: Option<f64>,
    pub(crate) memory_available_bytes: Option<u64>,
    pub(crate) net_in_bytes_per_second: Option<f64>,
    pub(crate) net_out_bytes_per_second: Option<f64>,
    pub(crate) journal_index: Option<u64>,
    pub(crate) last_heard_ms: Option<u64>,
    pub(crate) machine: Option<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) draining: bool,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) voter: bool,
    /// `None` in lists, and if the node does not answer.
    pub(crate) actors: Option<Vec<Value>>,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) labels: BTreeMap<String, String>,
}

/// The node that responds: `GET /v1/cluster/journal`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Journal {
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) node: String,
}

/// A node that was removed.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct NodeRemoved {
    /// The folder with its data, if it has responded itself.
    pub(crate) data_dir: Option<String>,
}

/// The response of `GET /readyz?verbose`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Readiness {
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) ready: bool,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) warnings: Vec<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) parts: Vec<Part>,
}

/// The health of one part of a node.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Part {
    pub(crate) name: String,
    pub(crate) healthy: bool,
    pub(crate) detail: String,
}

/// A row of `GET /v1/queues`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Queue {
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) name: String,
    pub(crate) weight: Option<u64>,
    pub(crate) concurrency: Option<u64>,
    pub(crate) rate: Option<QueueRate>,
    pub(crate) retention: Value,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) paused: bool,
    pub(crate) held_by: Option<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) scheduled: u64,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) queued: u64,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) running: u64,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) retrying: u64,
    pub(crate) oldest_age_ms: Option<u64>,
    pub(crate) unschedulable: Option<Unschedulable>,
}

/// Queued jobs that no online node could run.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Unschedulable {
    pub(crate) jobs: u64,
    pub(crate) reason: String,
}

/// A rate limit: at most `count` jobs start in any period of length `per`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct QueueRate {
    pub(crate) count: u64,
    pub(crate) per: String,
}

/// The response of `GET /v1/cluster`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Cluster {
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) id: String,
    pub(crate) name: Option<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) status: String,
    pub(crate) reason: Option<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) warnings: Vec<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) backups: ScheduledBackups,
    /// `None` from nodes before version 0.5.0.
    pub(crate) upgrade: Option<Upgrade>,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) mode: String,
    pub(crate) epoch: Option<u64>,
    pub(crate) generation: Option<u64>,
    pub(crate) dispatcher: Option<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) nodes: NodeCount,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) high_availability: bool,
    pub(crate) survives: Option<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) succession: Vec<Value>,
}

/// The response of `GET /v1/cluster/certificates`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Certificates {
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) authority: CertificateAuthority,
    pub(crate) rotation: Option<CaRotation>,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) nodes: Vec<NodeCertificates>,
}

/// The certificate authority of the cluster.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct CertificateAuthority {
    pub(crate) expires_at: Option<String>,
}

/// The replacement of the certificate authority.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct CaRotation {
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) step: String,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) waiting_for: Vec<String>,
}

/// When the certificates of a node expire.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct NodeCertificates {
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) name: String,
    pub(crate) expires_at: Option<String>,
    pub(crate) http_expires_at: Option<String>,
}

/// The number of nodes in the cluster.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct NodeCount {
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) online: u64,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) registered: u64,
}

/// The state of the last upgrade.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Upgrade {
    pub(crate) finished: bool,
    pub(crate) oldest_version: String,
    pub(crate) finishes_at: Option<String>,
}

/// The scheduled backups of the cluster.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ScheduledBackups {
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) enabled: bool,
    pub(crate) last_at: Option<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) overdue: bool,
}

/// Why a job is in its state: `GET /v1/jobs/{id}/explain`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Explanation {
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) state: String,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) why: String,
    /// The number of attempts so far.
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) attempts: u64,
}

/// A change of the dispatcher: a row of `GET /v1/cluster/failovers`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Failover {
    pub(crate) epoch: Option<u64>,
    pub(crate) from: Option<String>,
    pub(crate) to: Option<String>,
    pub(crate) cause: Option<String>,
    pub(crate) elected_at: Option<String>,
    pub(crate) unavailable_ms: Option<u64>,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) phases_ms: FailoverPhases,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) jobs: FailoverJobs,
}

/// The end of each phase of a failover, in ms after the old dispatcher was suspected.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct FailoverPhases {
    pub(crate) confirmed: Option<u64>,
    pub(crate) reconciled: Option<u64>,
    pub(crate) first_dispatch: Option<u64>,
}

/// The number of jobs by how a failover affected them.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct FailoverJobs {
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) kept: u64,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) adopted: u64,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) retried: u64,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) duplicate: u64,
}

/// A token of `POST` or `GET /v1/tokens`. Only the response to `POST` contains the secret.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Token {
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) id: String,
    pub(crate) kind: Option<String>,
    pub(crate) role: Option<String>,
    pub(crate) name: Option<String>,
    pub(crate) token: Option<String>,
    pub(crate) join: Option<String>,
    /// The queues that the token is limited to.
    pub(crate) queues: Option<Vec<String>>,
    pub(crate) created_at: Option<String>,
    pub(crate) expires_at: Option<String>,
    pub(crate) revoked_at: Option<String>,
    /// What changes with the first API token of the cluster.
    pub(crate) warning: Option<String>,
}

/// A request that changed something or was refused: a row of `GET /v1/audit`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct AuditEntry {
    pub(crate) id: String,
    pub(crate) time: String,
    pub(crate) token: Option<String>,
    pub(crate) token_id: Option<String>,
    pub(crate) address: Option<String>,
    pub(crate) action: String,
    pub(crate) target: Option<String>,
    pub(crate) result: String,
    pub(crate) count: u64,
}

impl fmt::Display for JobError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.kind)?;
        if self.message.is_empty() { Ok(()) } else { write!(f, ": {}", self.message) }
    }
}

fn is_terminal(state: &str) -> bool {
    ["succeeded", "failed", "cancelled", "expired"].contains(&state)
}

impl Explanation {
    /// Returns true if the job has ended.
    pub(crate) fn is_terminal(&self) -> bool {
        is_terminal(&self.state)
    }
}

impl Job {
    /// Returns true if the job has ended.
    pub(crate) fn is_terminal(&self) -> bool {
        is_terminal(&self.state)
    }

    /// Returns the name of the job, or else its command, or else its kind.
    pub(crate) fn title(&self) -> String {
        if let Some(name) = self.name.as_deref().filter(|name| !name.is_empty()) {
            return name.to_owned();
        }
        let command = self.payload.get("command").and_then(Value::as_array);
        let words: Vec<&str> = command.into_iter().flatten().filter_map(Value::as_str).collect();
        if words.is_empty() { self.kind.clone() } else { words.join(" ") }
    }
}

/// Deserializes `null` as the default value, like a missing field.
pub(crate) fn null_as_default<'de, D, T>(input: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Ok(Option::deserialize(input)?.unwrap_or_default())
}
