//! Short output, which is stored whole in its job's row.
//!
//! An attempt's `output_tail` contains the bytes of both streams. Its parts say which stream each byte belongs to and when it arrived.

use crate::time::UnixMs;
use serde::{Deserialize, Serialize};

/// Consecutive bytes of one stream that arrived at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OutputPart {
    /// Whether they were written to stderr rather than stdout.
    pub is_stderr: bool,
    /// How many there are.
    pub bytes: u16,
    /// When they reached the node.
    pub time: Option<UnixMs>,
}
