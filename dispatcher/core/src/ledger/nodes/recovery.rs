//! Resets what the rows of nodes say about machines and journals that a takeover or a restore has left behind.

use crate::ledger::Ledger;
use relais_protocol::fields::Fields;
use relais_protocol::ids::NodeId;
use relais_protocol::nodes::node::{NodeFacts, NodeRow};

impl Ledger {
    /// The journals of all other nodes belong to the history that was left, so they must not join this one. A node that
    /// returns reports the id of its new journal.
    pub(in crate::ledger) fn reset_journal_ids(&mut self, survivor: NodeId) {
        let others: Vec<NodeId> = self.nodes.rows().map(|row| row.id).filter(|id| *id != survivor).collect();
        let stamp = self.stamp();
        for id in others {
            if let Some(row) = self.nodes.change(id, stamp) {
                row.facts.journal = 0;
            }
        }
    }

    pub(in crate::ledger) fn forget_machines(&mut self) {
        let nodes: Vec<NodeId> = self.nodes().map(|row| row.id).collect();
        let stamp = self.stamp();
        for id in nodes {
            let Some(row) = self.nodes.change(id, stamp) else { continue };
            // The addresses, the journal and the version are those of a machine that is gone.
            let NodeFacts { name, labels, kinds, witness, .. } = std::mem::take(&mut row.facts);
            row.facts = NodeFacts { name, labels, kinds, witness, ..NodeFacts::default() };
        }
    }

    /// Gives the row with this name to the node that restores a backup.
    pub(in crate::ledger) fn reuse_node(&mut self, name: &str) -> Option<&NodeRow> {
        let id = self.nodes().find(|row| row.name == name)?.id;
        let row = self.nodes.change(id, self.stamp())?;
        row.draining = false;
        row.fields = Fields::default();
        Some(row)
    }
}
