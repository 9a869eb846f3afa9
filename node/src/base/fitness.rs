//! The fitness of this node: it is fit, or unfit for a named reason. The API calls an unfit node `limited`.
//!
//! Each check notes here what it finds, and everything else reads the one result.

use parking_lot::RwLock;
use std::collections::BTreeMap;
use tokio::sync::Notify;

/// A fault that makes a node unfit. Of several troubles the first one is named, since it often causes the later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Trouble {
    LowSpace,
    FewDescriptors,
    /// The data directory is read-only, hangs or is gone.
    BrokenDisk,
    NoProcesses,
    CrashedActor,
    WrongClock,
    HealthCommand,
}

impl Trouble {
    /// Returns whether most jobs would still succeed on the node.
    pub(crate) fn lets_jobs_run(self) -> bool {
        match self {
            Self::LowSpace | Self::FewDescriptors | Self::CrashedActor | Self::WrongClock => true,
            Self::BrokenDisk | Self::NoProcesses | Self::HealthCommand => false,
        }
    }
}

/// The present troubles of a node, each with its description.
pub(crate) type Troubles = BTreeMap<Trouble, String>;

/// The findings of this node's checks.
#[derive(Default)]
pub(crate) struct OwnFitness {
    troubles: RwLock<Troubles>,
    /// Notified when a trouble begins or ends.
    pub(crate) changed: Notify,
}

impl OwnFitness {
    /// Notes the result of a check: the description of its trouble, or `None` if all is well.
    pub(crate) fn note(&self, trouble: Trouble, found: Option<String>) {
        let before = match &found {
            Some(reason) => self.troubles.write().insert(trouble, reason.clone()),
            None => self.troubles.write().remove(&trouble),
        };

        match (before, found) {
            (None, Some(reason)) => tracing::warn!(reason, "this node is unfit"),
            (Some(was), None) => tracing::info!(was, "a problem on this node was resolved"),
            _ => return,
        }
        self.changed.notify_one();
    }

    /// Returns why this node is unfit, or `None` if it is fit.
    pub(crate) fn reason(&self) -> Option<String> {
        self.troubles.read().values().next().cloned()
    }

    pub(crate) fn troubles(&self) -> Troubles {
        self.troubles.read().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_fit_when_its_last_trouble_has_ended() {
        let fitness = OwnFitness::default();
        fitness.note(Trouble::HealthCommand, Some("it fails".to_owned()));
        fitness.note(Trouble::LowSpace, Some("it is full".to_owned()));
        assert_eq!(fitness.reason().as_deref(), Some("it is full"));

        fitness.note(Trouble::LowSpace, None);
        assert_eq!(fitness.reason().as_deref(), Some("it fails"));

        fitness.note(Trouble::HealthCommand, None);
        assert_eq!(fitness.reason(), None);
    }
}
