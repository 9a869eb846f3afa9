//! The instances and units that the processes of jobs have.

use relais_protocol::ids::NodeId;
use relais_protocol::jobs::role::JobRole;
use relais_protocol::message::StartOrder;

/// The resource of which the cluster has a pool. Each node has its own units of the other one.
pub(crate) const POOL: &str = "licence";

/// A resource that only one process may hold at a time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Claim {
    Instance(String, u32),
    /// The node unless it is of the pool, the resource, and the unit.
    Unit(Option<NodeId>, String, String),
}

/// Returns what the process of an order has to itself.
pub(crate) fn claims_of(node: NodeId, order: &StartOrder) -> Vec<Claim> {
    let units = order.fields.units().into_iter().flatten().flat_map(|(name, units)| {
        units.iter().map(move |unit| Claim::Unit((name != POOL).then_some(node), name.clone(), unit.clone()))
    });
    units
        .chain(JobRole::of_order(&order.fields).instance().map(|own| Claim::Instance(own.service.clone(), own.number)))
        .collect()
}
