//! The field `alert` of a schedule, a job or a queue.

use serde::{Deserialize, Serialize};

/// The most channels that one rule names.
pub const CHANNELS_MAX: usize = 16;

/// Who hears of trouble, and when work is late. What it leaves out comes from the queue, or else from the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AlertRule {
    /// The names of the channels. With an empty list, nobody hears.
    pub to: Option<Vec<String>>,
    /// So long after its time, the work must have succeeded, in ms.
    pub late_ms: Option<u64>,
}
