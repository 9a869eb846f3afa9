//! The resources that the processes of an attempt have used.

use serde::{Deserialize, Serialize};

/// The CPU time and the peak memory of an attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Usage {
    /// User and system time on all cores together, in ms.
    pub cpu_ms: u64,
    /// The peak of its control group, or else that of its largest process.
    pub peak_memory_bytes: u64,
}
