//! Silences: times of maintenance in which alerts open, but make no messages.

use crate::alerts::alert::Subject;
use crate::alerts::alert_state::AlertState;
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};

/// Holds back the messages about one target. A target has one silence at most.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    /// A workflow, a schedule, a service, a queue or a node.
    pub target: Subject,
    /// When it ends.
    pub until: UnixMs,
    /// The token that has set it.
    pub by: String,
    /// Why it was set.
    pub note: String,
}

impl Silence {
    /// Returns the targets whose silence holds back an alert: its subject, its queue, and the node on which it has failed.
    pub fn targets_of(state: &AlertState) -> impl Iterator<Item = Subject> {
        let queue = state.facts.queue.clone().map(Subject::Queue);
        let node = state.facts.node.clone().map(Subject::Node);
        [Some(state.alert.subject.clone()), queue, node].into_iter().flatten()
    }
}
