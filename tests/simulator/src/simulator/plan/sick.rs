//! Plans with sick nodes. The cluster always has a majority and a sound network, so each lost attempt needs a cause on its own node.
//!
//! The variants take turns by the number of the seed, so that a short sweep has all of them.

use super::FaultKind::*;
use super::{FaultKind, FaultPlan, Plan, another};
use crate::rng::Rng;
use relais_protocol::ids::NodeId;
use std::collections::BTreeMap;

const SICKNESSES: [FaultKind; 4] = [FailsFast, Hangs, RunsSlowly, FailsAtTimes];
/// By this time all nodes are well again, and the stream of jobs ends, in ms.
pub(crate) const QUIET_FROM_MS: u64 = 22_000;
/// How long a run goes on after that time or after a cut, in ms.
const AFTERMATH_MS: u64 = 8_000;
/// The time of the cut, in ms. An attempt from the first seconds has a long enough lease by then.
const CUT_AT_MS: u64 = 180_000;

fn fault(rng: &mut Rng, kind: FaultKind, node: NodeId, at: u64, lasts_ms: u64) -> FaultPlan {
    FaultPlan { kind, at, until: at + lasts_ms, node, other: node, strength: rng.range(1, 100) }
}

/// Returns the faults of one sick node.
fn sickness(rng: &mut Rng, kind: FaultKind, node: NodeId, is_noticed: bool) -> Vec<FaultPlan> {
    let mut at = rng.range(3_000, 3_500);
    let until = at + rng.range(6_000, 10_000);

    let mut faults = Vec::new();
    while at < until {
        let lasts_ms = if kind == FailsAtTimes { rng.range(500, 3_000) } else { until - at };
        faults.push(fault(rng, kind, node, at, lasts_ms));

        if is_noticed {
            let noticed_at = at + rng.range(100, 2_000);
            faults.push(fault(rng, Unfit, node, noticed_at, lasts_ms));
        }
        at += lasts_ms + rng.range(300, 2_000);
    }
    faults
}

/// Returns a plan with three to five nodes, of which a minority gets sick.
pub(crate) fn plan(rng: &mut Rng, seed: u64) -> Plan {
    let any = Plan::new(&mut rng.split());
    let kind = SICKNESSES[seed as usize % SICKNESSES.len()];
    let is_noticed = seed.is_multiple_of(3);

    // The wait for the cut takes most of such a run, and costs least in a small cluster.
    let has_cut = seed.is_multiple_of(5);
    let nodes = if has_cut { 3 } else { rng.range(3, 5) as u32 };

    let node = NodeId(rng.range(1, nodes.into()) as u32);
    let other = another(rng, node, nodes);
    let mut faults = sickness(rng, kind, node, is_noticed);

    if nodes == 5 && rng.chance(30) {
        let second_kind = rng.pick(&SICKNESSES).unwrap_or(kind);
        faults.extend(sickness(rng, second_kind, other, false));
    }
    if is_noticed {
        let at = rng.range(5_000, 17_000);
        faults.push(fault(rng, UnfitDispatcher, other, at, 3_000));
    }

    if has_cut {
        let lasts_ms = rng.range(3_000, 4_000);
        faults.push(fault(rng, CutNode, other, CUT_AT_MS, lasts_ms));
    } else if rng.chance(40) {
        let at = rng.range(5_000, 15_000);
        let lasts_ms = rng.range(100, 5_000);
        faults.push(fault(rng, CrashDispatcher, other, at, lasts_ms));
    }

    Plan {
        nodes,
        founders: 3,
        voters: 3,
        joins: BTreeMap::new(),
        slots: (0..nodes).map(|_| rng.range(3, 4) as u32).collect(),
        clients: 2,
        submits: rng.range(6, 12) as u32,
        pace_ms: rng.range(500, 1_000),
        heal_at: AFTERMATH_MS + if has_cut { CUT_AT_MS } else { QUIET_FROM_MS },
        faults,
        crash_in_change: false,
        // Only its age then protects an attempt from the cut.
        patience: super::IMPATIENT,
        ..any
    }
}
