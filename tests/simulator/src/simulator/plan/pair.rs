//! Plans for a pair: cuts that last longer than a takeover, a machine that is lost with its disk, planned stops, and
//! common faults in between.

use super::super::plan::FaultKind::*;
use super::FaultKind;
use super::{FaultPlan, Plan};
use crate::rng::Rng;
use relais_protocol::ids::NodeId;
use std::collections::BTreeMap;

/// The time before the first fault, in ms. The cluster is running by then.
const FIRST_FAULT_MS: u64 = 1_500;

/// The kinds that are chosen at random.
const COMMON: [FaultKind; 24] = [
    CrashDispatcher,
    CrashNode,
    CrashAll,
    QuickRestart,
    PauseDispatcher,
    PauseNode,
    CutNode,
    OneWayFromDispatcher,
    OneWayToDispatcher,
    Flapping,
    Loss,
    Delay,
    Twice,
    Reorder,
    HoldDispatcher,
    SlowDisk,
    ClockJump,
    FalseEvidence,
    Handover,
    LostTail,
    FlippedBit,
    DiskError,
    Stop,
    Drain,
];

/// Returns a plan for a pair.
pub(crate) fn plan(rng: &mut Rng) -> Plan {
    let heal_at = rng.range(12_000, 20_000);
    let mut faults = Vec::new();
    for _ in 0..rng.range(1, 4) {
        let kind = rng.pick(&COMMON).unwrap_or(CutNode);
        let at = rng.range(FIRST_FAULT_MS, heal_at - 1_000);
        let until = at + rng.range(100, 7_000);
        let (node, other) = choose_sides(rng);
        let strength = rng.range(1, 100);
        faults.push(FaultPlan { kind, at, until: until.min(heal_at), node, other, strength });
    }
    for _ in 0..rng.range(1, 2) {
        plan_timeline(rng, heal_at, &mut faults);
    }
    let any = Plan::new(&mut rng.split());
    Plan {
        nodes: 2,
        founders: 2,
        voters: 2,
        joins: BTreeMap::new(),
        slots: vec![rng.range(2, 6) as u32, rng.range(2, 6) as u32],
        clients: rng.range(3, 4) as usize,
        submits: rng.range(20, 40) as u32,
        pace_ms: rng.range(60, 350),
        heal_at,
        faults,
        crash_in_change: false,
        tie_break: rng.chance(20).then(|| rng.range(20, 100)),
        ..any
    }
}

fn choose_sides(rng: &mut Rng) -> (NodeId, NodeId) {
    let node = rng.range(1, 2) as u32;
    (NodeId(node), NodeId(3 - node))
}

/// Adds a combination of faults that only a pair can survive.
fn plan_timeline(rng: &mut Rng, heal_at: u64, faults: &mut Vec<FaultPlan>) {
    let (node, other) = choose_sides(rng);
    let at = rng.range(FIRST_FAULT_MS, heal_at - 7_500);
    let timeline = rng.range(0, 9);
    let strength = rng.range(1, 100);
    let mut plan = |kind, node, strength, from: u64, to: u64| {
        let (at, until) = (at + from, (at + to).min(heal_at));
        faults.push(FaultPlan { kind, at, until: until.max(at), node, other, strength });
    };
    match timeline {
        // A cut that lasts longer than a takeover.
        0..5 => plan(CutNode, node, strength, 0, rng.range(4_000, 10_000)),
        // The dispatcher's last messages are lost, and then its machine with its disk.
        5 | 6 => {
            let end = rng.range(15, 120);
            plan(SlowDisk, other, rng.range(2, 6), 0, end + 300);
            plan(OneWayFromDispatcher, node, 100, 60, 60 + end);
            plan(FlippedBit, node, strength, 60 + end - 1, rng.range(3_000, 7_000));
        }
        // One node is killed and the other continues; then that one is killed while the first comes back.
        7 => {
            let first = rng.range(3_500, 5_500);
            plan(CrashNode, node, strength, 0, first);
            plan(CrashNode, other, strength, first - rng.range(0, 500), first + rng.range(200, 3_000));
        }
        // A cut, during which one side is killed and started again.
        8 => {
            let cut = rng.range(5_000, 9_000);
            plan(CutNode, node, strength, 0, cut);
            plan(CrashNode, node, strength, rng.range(500, 4_500), cut - rng.range(0, 400));
        }
        // One node is stopped as planned, and then the other crashes.
        _ => {
            plan(Stop, node, strength, 0, rng.range(2_500, 5_000));
            plan(CrashNode, other, strength, rng.range(200, 6_000), rng.range(6_100, 7_400));
        }
    }
}
