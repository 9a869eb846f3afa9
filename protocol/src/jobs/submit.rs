//! A new job, as a client submits it or a step becomes it.

use crate::ids::JobId;
use crate::jobs::spec::JobSpec;
use serde::{Deserialize, Serialize};

/// Submits a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Submit {
    /// Its id, chosen by the node that received the request.
    pub id: JobId,
    /// Its spec.
    pub spec: JobSpec,
    /// A hash of the request body. It tells a repeated request from one that reuses the idempotency key for another
    /// job.
    pub body_hash: u64,
    /// The name of the token that submitted it.
    pub submitted_by: String,
}
