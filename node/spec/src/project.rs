//! The parts of a project's check that the command line and the API share.

use crate::{FieldError, Warning};
use relais_protocol::access::document::DocumentId;
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::queues::queue::QueuePattern;
use relais_protocol::time::UnixMs;
use std::collections::BTreeSet;

/// The name for the values of a project without those of any environment.
pub const DEFAULT_ENVIRONMENT: &str = "default";

/// Returns the queue for work that names none, if these are the queues of its token or its project.
#[must_use]
pub fn only_queue(queues: &[QueuePattern]) -> Option<QueueName> {
    let (first, others) = queues.split_first()?;
    let is_alone = others.iter().all(|other| other == first);
    first.queue().filter(|queue| is_alone && queue.as_str() != QueueName::DEFAULT)
}

/// A function that checks the JSON texts of a project's documents without a cluster.
pub type CheckDocuments = fn(texts: &[&str], now: UnixMs) -> Findings;

/// The mistakes in some documents. The pointers begin with `/documents/NUMBER`.
pub struct Findings {
    /// The mistakes that `apply` would refuse.
    pub errors: Vec<FieldError>,
    /// Values that may be mistakes.
    pub warnings: Vec<Warning>,
    /// The secrets, connections and channels that the cluster must have already.
    pub assumed: BTreeSet<DocumentId>,
}

/// The key with which the document of a workflow or a schedule gives its previous name.
pub const RENAMED_FROM: &str = "renamed_from";
