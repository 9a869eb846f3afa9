//! Checkpoints of jobs: an attempt notes how far it has come, and the next attempt continues there.

use crate::cluster::history::Stamp;
use crate::fields::{Fields, of};
use crate::ids::{Fence, JobId};
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};

/// The most bytes in a checkpoint.
pub const CHECKPOINT_BYTES_MAX: usize = 4 << 10;

/// A checkpoint that an attempt has written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobCheckpoint {
    /// The job.
    pub job: JobId,
    /// The attempt.
    pub fence: Fence,
    /// Grows with each checkpoint of the attempt, from 1. With 0, the dispatcher assigns the next number.
    pub number: u64,
    /// Its content. If that has a secret, this is masked, and the true text is in [`Fields::sealed_text`].
    pub text: String,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::JobCheckpoint>,
}

impl JobCheckpoint {
    /// Returns its place among the checkpoints of its job. A greater one is newer.
    #[must_use]
    pub fn position(&self) -> (Fence, u64) {
        (self.fence, self.number)
    }
}

/// The stored checkpoint of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobCheckpointRow {
    /// The job.
    pub job: JobId,
    /// Only a checkpoint with a greater [`JobCheckpoint::position`] replaces this one.
    pub position: (Fence, u64),
    /// The content; `None` if the job begins from the start.
    pub text: Option<String>,
    /// When the content was stored.
    pub at: UnixMs,
    /// The latest attempts that began with a checkpoint, and its first characters.
    pub resumed: Vec<(Fence, String)>,
    /// The last change of this row.
    pub changed: Stamp,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::JobCheckpoint>,
}
