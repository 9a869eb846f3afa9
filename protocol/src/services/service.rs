//! Services: programs that are kept running.
//!
//! A service is stored as a schedule without times, so projects, secrets, backups and merges need no second version. Each of
//! its *instances* is a job with one attempt. The journal entry that ends such a job also creates the next one.

use crate::cluster::history::Stamp;
use crate::ids::NodeId;
use crate::reason::StoredReason;
use serde::{Deserialize, Serialize};

/// The most instances that `count` can ask for.
pub const COUNT_MAX: u32 = 100;
/// An instance that has been healthy for so many ms is stable: its earlier failures are forgotten.
pub const STABLE_MS: u64 = 60_000;
/// An instance is proven once it has stayed healthy for so many ms, unless its service sets `healthy_for`.
pub const HEALTHY_FOR_MS: u64 = 10_000;

/// What a service has besides its job.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Service {
    /// The number of instances; `None` for one on every suitable node.
    pub count: Option<u32>,
    /// The service on whose nodes it runs.
    pub with: Option<String>,
    /// The port on which it listens.
    pub port: Option<u16>,
    /// Its health check.
    pub health: Option<HealthCheck>,
    /// The last change that needs new instances. The ledger sets it.
    pub version: Stamp,
}

/// Finds out whether an instance works. All times are in ms.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HealthCheck {
    /// What it does.
    pub probe: Probe,
    /// The pause between two checks.
    pub every_ms: u64,
    /// The time limit of a check.
    pub timeout_ms: u64,
    /// After so many failed checks in a row, the instance is stopped.
    pub failures: u16,
    /// Until the first success, checks that fail within this time of the start don't count.
    pub start_period_ms: u64,
}

/// What a health check does.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Probe {
    /// Gets a path from a port of the node.
    Http(u16, String),
    /// Connects to a port of the node.
    Tcp(u16),
    /// Runs a command.
    Command(Vec<String>),
    /// Waits for the program to send `READY=1` to its `NOTIFY_SOCKET`.
    Notify,
}

/// The place of a job in its service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Instance {
    /// The name of the service.
    pub service: String,
    /// The number of the instance, from 1. With one on every node it is the id of the node, or 0 while no node is suitable.
    pub number: u32,
    /// The service as it was when the job was created.
    pub of: Service,
    /// What the earlier jobs of the instance have left to this one.
    pub past: Past,
}

/// What an instance remembers from one job to the next.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Past {
    /// How many jobs have failed in a row.
    pub failures: u32,
    /// Why the last one has failed.
    pub error: Option<StoredReason>,
    /// The node of the last job, if that had one.
    pub node: Option<NodeId>,
    /// Whether any other node is better than that one.
    pub moves: bool,
    /// The node on which it was last healthy.
    pub healthy_on: Option<NodeId>,
}
