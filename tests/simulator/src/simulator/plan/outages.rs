//! Plans whose only faults are network outages that the default settings promise to ride out.

use super::FaultKind::{CutNode, OneWay, Split};
use super::{FaultPlan, Plan, another};
use crate::rng::Rng;
use relais_checkers::history::At;
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::patience::Patience;
use std::collections::BTreeMap;

const OUTAGES: usize = 3;
const LONGEST_OUTAGE_MS: u64 = 25_000;
/// The cluster is whole again within this time after an outage, in ms.
const RECOVERY_MS: u64 = 6_000;

pub(crate) fn plan(rng: &mut Rng, is_pair: bool) -> Plan {
    let any = Plan::new(&mut rng.split());
    let nodes = if is_pair { 2 } else { rng.range(3, 5) as u32 };
    let voters = if nodes == 5 && rng.chance(50) { 5 } else { nodes.min(3) };

    let mut faults = Vec::new();
    let mut outages = Vec::new();
    let mut until = 0;
    for _ in 0..OUTAGES {
        let at = until + RECOVERY_MS + rng.range(0, 2_000);
        until = at + if rng.chance(30) { LONGEST_OUTAGE_MS } else { rng.range(500, LONGEST_OUTAGE_MS) };
        faults.extend(cuts(rng, nodes, at, until));
        outages.push(At(at)..At(until));
    }

    Plan {
        nodes,
        founders: voters,
        voters: voters as usize,
        joins: BTreeMap::new(),
        slots: vec![6; nodes as usize],
        // Clients cancel jobs, which would look like a kill.
        clients: 0,
        heal_at: until,
        faults,
        outages,
        crash_in_change: false,
        replace_after_ms: 60_000,
        patience: Patience::default(),
        ..any
    }
}

/// Returns the faults of one outage: a partition, a link that fails in one direction, or any subset of the nodes cut off.
fn cuts(rng: &mut Rng, nodes: u32, at: u64, until: u64) -> Vec<FaultPlan> {
    let node = NodeId(rng.range(1, nodes.into()) as u32);
    let fault =
        FaultPlan { kind: CutNode, at, until, node, other: another(rng, node, nodes), strength: rng.range(1, 100) };
    match rng.range(0, 5) {
        0 => return vec![FaultPlan { kind: Split, ..fault }],
        1 => return vec![FaultPlan { kind: OneWay, ..fault }],
        _ => {}
    }

    let mut faults = vec![fault];
    for other in (1..=nodes).map(NodeId).filter(|other| *other != node) {
        if rng.chance(50) {
            // The ports of a switch don't fail and return at the same moment.
            let spread_ms = (until - at) / 4;
            let at = at + rng.range(0, spread_ms);
            faults.push(FaultPlan { node: other, at, until: until - rng.range(0, spread_ms), ..fault });
        }
    }
    faults
}
