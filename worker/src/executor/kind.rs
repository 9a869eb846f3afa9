//! Chooses the executor for each kind of job.

use super::{Clock, Exec, Executor, Http, Noop};
use relais_protocol::jobs::kind::JobKind;
use std::sync::Arc;

/// The parts of a node that executors are made of.
pub struct Tools {
    /// The wall clock.
    pub clock: Clock,
    /// Runs processes.
    pub exec: Arc<Exec>,
    /// Runs the engine of copies, and connects it with the cluster.
    pub copy: Option<Arc<dyn Executor>>,
    /// Sends messages to channels.
    pub message: Option<Arc<dyn Executor>>,
}

impl Tools {
    /// Returns what runs the orders of this kind.
    pub(super) fn executor(&self, kind: JobKind) -> Option<Arc<dyn Executor>> {
        match kind {
            JobKind::Exec => Some(self.exec.clone()),
            JobKind::Http => Some(Arc::new(Http::new(self.clock.clone()))),
            JobKind::Noop => Some(Arc::new(Noop::new(self.clock.clone()))),
            JobKind::Copy => self.copy.clone(),
            JobKind::Message => self.message.clone(),
            // Their orders have the kind `copy`.
            JobKind::FileWait | JobKind::Sql => None,
            JobKind::External | JobKind::Custom => None,
        }
    }
}
