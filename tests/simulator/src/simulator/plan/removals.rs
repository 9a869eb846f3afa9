//! Plans in which an operator removes one or two nodes, among faults of any kind.

use super::FaultKind::{FlippedBit, LostTail};
use super::{FIRST_FAULT_MS, Plan};
use crate::rng::Rng;
use relais_protocol::ids::NodeId;

/// A planned removal. The times are in ms.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RemovalPlan {
    pub(crate) node: NodeId,
    /// When the operator asks for it first.
    pub(crate) at: u64,
    /// From when on the operator insists, even if the node is online.
    pub(crate) force_at: u64,
    /// When its machine is lost for good, if it is.
    pub(crate) gone_at: Option<u64>,
}

/// Returns a plan with at least three voters. Either one machine is lost for good and removed, or nodes that work are.
pub(crate) fn plan(rng: &mut Rng) -> Plan {
    let mut any = Plan::new(rng);
    while any.founders < 3 {
        any = Plan::new(rng);
    }
    // A lost journal beside a lost machine would be more than the cluster promises to survive.
    any.faults.retain(|fault| !matches!(fault.kind, LostTail | FlippedBit));
    // Some jobs need the zone of the odd nodes.
    let mut even: Vec<NodeId> = (2..=any.nodes).step_by(2).map(NodeId).collect();
    let is_gone = rng.chance(30);
    let mut removals = Vec::new();
    for _ in 0..if is_gone { 1 } else { rng.range(1, 2) } {
        let Some(node) = rng.pick(&even) else { break };
        even.retain(|other| *other != node);
        let at = rng.range(FIRST_FAULT_MS, any.heal_at - 1_000);
        let force_at = if rng.chance(50) { at } else { at + rng.range(1_000, 6_000) };
        let gone_at = is_gone.then(|| rng.range(FIRST_FAULT_MS, at));
        removals.push(RemovalPlan { node, at, force_at, gone_at });
    }
    // The nodes that stay must have room for every job.
    let slots = any.slots.iter().map(|slots| 4.min(slots + 2)).collect();
    Plan { removals, slots, ..any }
}
