//! The kinds of objects that a project can contain.

use relais_protocol::access::document::DocumentKind;
use relais_protocol::schedules::schedule::{DefinitionKind, Schedule};

/// The kinds of objects. Each can name those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Channel,
    Connection,
    Queue,
    Schedule,
    Workflow,
    Service,
}

impl Kind {
    /// In the order in which a document is recognized: a workflow with a misplaced `schedule` or `queue` is still a workflow.
    pub(super) const ALL: [Self; 6] =
        [Self::Workflow, Self::Service, Self::Schedule, Self::Connection, Self::Channel, Self::Queue];

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Channel => "channel",
            Self::Connection => "connection",
            Self::Queue => "queue",
            Self::Schedule => "schedule",
            Self::Workflow => "workflow",
            Self::Service => "service",
        }
    }

    /// Returns the kind with which it shares its names.
    pub(super) fn names(self) -> Self {
        self.min(Self::Schedule)
    }

    pub(super) fn of(schedule: &Schedule) -> Self {
        match schedule.kind() {
            DefinitionKind::Schedule => Self::Schedule,
            DefinitionKind::Workflow => Self::Workflow,
            DefinitionKind::Service => Self::Service,
        }
    }
}

/// The kinds that the ledger keeps as documents.
pub(super) const DOCUMENTS: [(Kind, DocumentKind); 2] =
    [(Kind::Channel, DocumentKind::Channel), (Kind::Connection, DocumentKind::Connection)];
