//! Instances on a node that waits for its last jobs before it stops. That wait can be long, so an instance that has no
//! other place goes on until it is over.

use super::Open;
use crate::ledger::Ledger;
use relais_protocol::feature::Feature;
use relais_protocol::node::{NodeRow, NodeState};

impl Ledger {
    /// Returns whether an instance stays on its leaving node for now.
    pub(super) fn outlasts_jobs(&self, open: &Open, node: &NodeRow) -> bool {
        let is_fit = !node.draining && !node.stops_services();
        self.entry_has(Feature::Deploys) && is_fit && self.nodes.runs_jobs(node.id) && self.node_for(open).is_none()
    }

    /// The end of any job can end the stay of such an instance, or make room for it elsewhere.
    pub(super) fn has_instance_on_leaving_node(&self) -> bool {
        let holds_one = |row: &NodeRow| row.node_state == NodeState::Leaving && self.nodes.instances_on(row.id) > 0;
        !self.services.open.is_empty() && self.entry_has(Feature::Deploys) && self.nodes().any(holds_one)
    }
}
