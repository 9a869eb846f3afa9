//! The entries that start a dispatcher term.
//!
//! Usually that is one `Promote` record. A node that becomes the dispatcher right after its own restart does more. Its
//! ledger still lists its earlier process as online, and after a restart of the whole cluster those of all other nodes,
//! too. Jobs that became due meanwhile would go to processes that no longer exist, and be lost. So the entry of the
//! `Promote` record first makes all nodes suspect. Each one gets jobs again after its next report.
//!
//! These records count only if they name the current term and the current processes, and after a start the ledger is
//! behind the log. So an empty entry goes first: when it is applied, the ledger has caught up.

use super::DispatcherCore;
use crate::ledger::{Ledger, NodeRow};
use relais_protocol::ids::{Incarnation, NodeId};
use relais_protocol::nodes::node::NodeState;
use relais_protocol::record::Record;

impl DispatcherCore {
    /// Proposes the first entry that is needed to start a term.
    pub(super) fn promote(&mut self, ledger: &Ledger, node: NodeId, incarnation: Incarnation) {
        let promote = Record::Promote { node, incarnation };
        if ledger.node(node).is_some_and(|row| row.incarnation < incarnation) {
            self.batches.promote_after_empty_entry(promote);
        } else {
            self.batches.promote(vec![promote]);
        }
    }

    /// Starts the term if the entry that was just committed is the empty one.
    pub(super) fn continue_promotion(&mut self, ledger: &Ledger) {
        let Some(promote) = self.batches.take_deferred_promote() else { return };
        let suspect = |row: &NodeRow| Record::NodeStateChanged {
            node: row.id,
            incarnation: row.incarnation,
            node_state: NodeState::Suspect,
        };
        let online = ledger.nodes().filter(|row| row.node_state == NodeState::Online);
        self.batches.promote(online.map(suspect).chain([promote]).collect());
    }
}
