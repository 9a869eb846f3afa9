//! The events by which others learn what an entry has changed.

use crate::ledger::cluster::ClockCorrection;
use relais_protocol::cluster::history::Takeover;
use relais_protocol::cluster::merge::Merged;
use relais_protocol::ids::{DispatcherTerm, Fence, Incarnation, JobId, NodeId};
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::state::StateName;
use relais_protocol::schedules::schedule::ScheduleName;

/// A change made by an entry. The dispatcher acts on it, and clients can watch it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// An attempt was assigned to a node, which must be told to start it.
    Started {
        /// The job.
        job: JobId,
        /// The node that runs it.
        node: NodeId,
        /// The incarnation of the node's process.
        incarnation: Incarnation,
        /// The fencing token of the attempt.
        fence: Fence,
    },
    /// The cancellation of a running attempt was requested. Its node must be told to stop it.
    CancelRequested {
        /// The job.
        job: JobId,
        /// The node that runs it.
        node: NodeId,
        /// The fencing token of the attempt.
        fence: Fence,
    },
    /// An attempt was declared lost.
    AttemptLost {
        /// The job.
        job: JobId,
        /// The node that ran it.
        node: NodeId,
        /// The fencing token of the attempt.
        fence: Fence,
    },
    /// A job changed its state.
    State {
        /// The job.
        job: JobId,
        /// The new state.
        state: StateName,
    },
    /// A job was deleted, by request or by retention. Data about it elsewhere can be deleted, too.
    Forgotten(JobId),
    /// The row of a node changed.
    Node(NodeId),
    /// A node was removed from the cluster. All others must refuse it.
    NodeRemoved(NodeId),
    /// A node became the dispatcher.
    Promoted {
        /// The new dispatcher term.
        dispatcher_term: DispatcherTerm,
        /// The new dispatcher.
        node: NodeId,
        /// The incarnation of its process.
        incarnation: Incarnation,
        /// The previous dispatcher.
        before: Option<NodeId>,
    },
    /// A new generation began. A `Promoted` event follows.
    TakenOver(Takeover),
    /// Rows from the other side of a split were merged. If this raised the epoch, a `Promoted` event of the current
    /// dispatcher comes first.
    Merged {
        /// The number of changes and conflicts.
        merged: Merged,
        /// Whether this was the last chunk.
        last: bool,
    },
    /// A schedule was created, changed, removed, paused or resumed.
    Schedule(ScheduleName),
    /// The ledger was loaded from rows. There are no events for the changes that they contain.
    Loaded,
    /// A group ended or was stopped.
    Group(GroupId),
    /// The ledger's time was ahead and was set back.
    ClockCorrected(ClockCorrection),
    /// The run of a workflow may have steps to decide.
    Run {
        /// The run.
        run: JobId,
        /// The job or group of the step that has changed; `None` if the run itself has.
        step: Option<JobId>,
    },
    /// An instance of a service has become healthy on another node than before.
    ServiceMoved {
        /// The name of the service.
        service: String,
        /// The job of the instance.
        job: JobId,
        /// Its node.
        node: NodeId,
    },
}
