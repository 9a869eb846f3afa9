//! The head row: the cluster's id, its dispatcher, its time and the next id for a node.

use crate::ledger::{Event, Ledger};
use crate::planted::is_planted;
use crate::rows::tables;
use relais_protocol::codec;
use relais_protocol::ids::{ClusterId, DispatcherTerm, Incarnation, NodeId};
use relais_protocol::record::Outcome;
use relais_protocol::time::UnixMs;

impl Ledger {
    /// Returns the current dispatcher term.
    #[must_use]
    pub fn dispatcher_term(&self) -> DispatcherTerm {
        self.cluster.head.dispatcher_term
    }

    /// Returns the current dispatcher and the incarnation of its process.
    #[must_use]
    pub fn dispatcher(&self) -> Option<(NodeId, Incarnation)> {
        self.cluster.head.dispatcher
    }

    /// Returns the cluster id, or `None` before the cluster is created.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterId> {
        self.cluster.head.cluster
    }

    /// Returns the ledger's time: the latest timestamp of an entry, unless the time was corrected.
    #[must_use]
    pub fn now(&self) -> UnixMs {
        self.cluster.head.now
    }

    pub(in crate::ledger) fn write_head(&mut self) {
        self.overlay.write(tables::HEAD.to_vec(), Some(codec::encode(codec::FORMAT, &self.cluster.head)));
    }

    pub(in crate::ledger) fn create_cluster(&mut self, cluster: ClusterId, name: String) -> Outcome {
        if self.cluster.head.cluster.is_none() {
            self.cluster.head.cluster = Some(cluster);
            self.cluster.head.next_node = 2;
            self.admit(NodeId(1), name, [0; 32]);
        }
        Outcome::Done
    }

    pub(in crate::ledger) fn promote(&mut self, node: NodeId, incarnation: Incarnation) -> Outcome {
        let before = self.cluster.head.dispatcher.map(|(node, _)| node);
        if !is_planted("epoch-not-raised") {
            self.cluster.head.dispatcher_term.epoch =
                self.cluster.head.dispatcher_term.epoch.next(self.side_of_epochs());
        }
        self.cluster.head.dispatcher = Some((node, incarnation));
        self.await_reports(node);
        self.events.push(Event::Promoted {
            dispatcher_term: self.cluster.head.dispatcher_term,
            node,
            incarnation,
            before,
        });
        Outcome::Done
    }

    pub(in crate::ledger) fn raise_epoch(&mut self, other: relais_protocol::ids::Epoch) {
        self.cluster.head.dispatcher_term.epoch =
            self.cluster.head.dispatcher_term.epoch.healed(other, self.side_of_epochs());
        if let Some((node, incarnation)) = self.cluster.head.dispatcher {
            let dispatcher_term = self.cluster.head.dispatcher_term;
            self.events.push(Event::Promoted { dispatcher_term, node, incarnation, before: Some(node) });
        }
    }

    /// Returns an id for a new node. The two sides of a split never take the same one.
    pub(in crate::ledger) fn take_node_id(&mut self) -> NodeId {
        let next = self.cluster.head.side.next_of_parity(u64::from(self.cluster.head.next_node) - 1);
        let node = NodeId(next as u32);
        self.cluster.head.next_node = node.0 + 1;
        node
    }

    /// Keeps new nodes from getting an id that is in use.
    pub(in crate::ledger) fn reserve_node_id(&mut self, id: NodeId) {
        self.cluster.head.next_node = self.cluster.head.next_node.max(id.0 + 1);
    }
}
