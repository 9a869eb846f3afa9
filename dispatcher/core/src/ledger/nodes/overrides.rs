//! Keeps the labels and slots that were set for a node's name, so that they survive a reinstall of the machine.

use crate::ledger::Ledger;
use relais_protocol::access::document::{DocumentChange, DocumentId, DocumentKind};
use relais_protocol::alerts::alert::{from_text, to_text};
use relais_protocol::feature::Feature;
use relais_protocol::ids::NodeId;
use relais_protocol::nodes::node::{NodeRow, NodeSet};

fn document_of(name: &str) -> DocumentId {
    DocumentKind::State.named(&format!("overrides_of_{name}"))
}

impl Ledger {
    /// Saves the overrides of a node that is about to be removed.
    pub(super) fn save_overrides(&mut self, node: NodeId) {
        let Some(row) = self.permanent_node(node).filter(|row| !row.set.is_void()) else { return };
        self.change_document(DocumentChange::put(document_of(&row.name), to_text(&row.set), None));
    }

    /// Gives a node that has just joined the overrides of its predecessor.
    pub(super) fn inherit_overrides(&mut self, node: NodeId) {
        let Some(id) = self.permanent_node(node).map(|row| document_of(&row.name)) else { return };
        let Some(saved) = self.document(&id).and_then(|(_, saved)| from_text::<NodeSet>(&saved.text)) else { return };

        let stamp = self.stamp();
        if let Some(row) = self.nodes.change(node, stamp) {
            row.set = NodeSet { changed: stamp, ..saved };
        }
        self.change_document(DocumentChange { content: None, ..DocumentChange::put(id, String::new(), None) });
    }

    fn permanent_node(&self, node: NodeId) -> Option<&NodeRow> {
        self.node(node).filter(|row| !row.is_ephemeral() && self.entry_has(Feature::MissingWork))
    }
}
