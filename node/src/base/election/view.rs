//! The view of the election for the rest of the node.

use relais_core::election::Candidate;
use relais_protocol::ids::{DispatcherTerm, NodeId};
use relais_protocol::time::Mono;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::watch;

/// The latest state of the election.
#[derive(Clone, Debug, Default)]
pub(crate) struct ElectionView {
    /// Whether this node is the dispatcher.
    pub is_dispatcher: bool,
    /// When this node last became the dispatcher.
    pub leads_since: Mono,
    /// The dispatcher, while its heartbeats arrive.
    pub dispatcher: Option<NodeId>,
    /// The highest known dispatcher term.
    pub dispatcher_term: DispatcherTerm,
    /// The voters.
    pub voters: BTreeSet<NodeId>,
    /// Whether this node is a voter.
    pub is_voter: bool,
    /// The number of other voters that were heard within a lease.
    pub heard_voters: usize,
    /// When each node was last heard.
    pub heard_at: BTreeMap<NodeId, Mono>,
    /// The candidates for the dispatcher role, best first, each with its status.
    pub candidates: Vec<Candidate>,
    /// The voter to which this node should hand its role, if it is an unfit dispatcher.
    pub fitter_successor: Option<NodeId>,
    /// When the ledger here was last known to be current.
    pub fresh_at: Mono,
    /// The number of elections that this node has started.
    pub elections: u64,
    /// The number of times that this node has resigned.
    pub resignations: u64,
}

impl ElectionView {
    /// Whether there are voters, and this node is not one of them.
    #[must_use]
    pub(crate) fn is_non_voter(&self) -> bool {
        !self.voters.is_empty() && !self.is_voter
    }
}

/// Waits for changes of the dispatcher or its term.
pub(crate) struct Changes(watch::Receiver<(Option<NodeId>, DispatcherTerm)>);

impl Changes {
    pub(super) fn new(receiver: watch::Receiver<(Option<NodeId>, DispatcherTerm)>) -> Self {
        Self(receiver)
    }

    /// Waits for the next change.
    pub(crate) async fn dispatcher_changes(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Waits until `node` is the dispatcher.
    pub(crate) async fn until_dispatcher(&mut self, node: NodeId) {
        if self.0.wait_for(|(dispatcher, _)| *dispatcher == Some(node)).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
