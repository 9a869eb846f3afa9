//! The limits that a node sets for the processes of a job of kind `exec`: the resources that the job has reserved.

use serde::{Deserialize, Serialize};

/// The name of the label by which a node tells which limits it enforces.
pub const LABEL: &str = "relais/limits";

/// Limits for all processes of an attempt together. 0 means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Limits {
    /// The CPU, in thousandths of a core.
    pub cpu_millis: u32,
    /// The memory, in bytes.
    pub memory_bytes: u64,
}
