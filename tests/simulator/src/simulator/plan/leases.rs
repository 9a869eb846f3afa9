//! Plans with jobs that run longer than a lease, and faults that aim at leases: a late answer to a worker, and a
//! dispatcher that is cut off together with its running jobs, also while it stands still.

use super::FaultKind;
use super::FaultKind::*;
use super::{FaultPlan, IMPATIENT, Plan};
use crate::rng::Rng;
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::patience::Patience;
use std::collections::BTreeMap;

/// The time before the first fault, in ms. The cluster is running by then.
const FIRST_FAULT_MS: u64 = 2_500;
/// The time between two combinations of faults, in ms. The cluster has recovered by then.
const COMBINATION_MS: u64 = 9_500;

/// Returns a plan with three nodes, long jobs, spare slots for retries, and two combinations of faults.
pub(crate) fn plan(rng: &mut Rng) -> Plan {
    let any = Plan::new(&mut rng.split());
    let mut faults = Vec::new();
    let first = NodeId(rng.range(1, 3) as u32);
    let second = NodeId(first.0 % 3 + 1);
    for (number, other) in [(0, first), (1, second)] {
        let at = FIRST_FAULT_MS + number * COMBINATION_MS + rng.range(0, 1_000);
        let mut plan = |kind: FaultKind, strength, from: u64, to: u64| {
            faults.push(FaultPlan { kind, at: at + from, until: at + to, node: other, other, strength });
        };
        if rng.chance(30) {
            // The dispatcher wakes up, reads the heartbeats that have waited, and hears nothing more.
            plan(PauseDispatcher, 100, 0, rng.range(900, 1_900));
            plan(CutDispatcher, 100, rng.range(120, 300), 8_000);
        } else if rng.chance(60) {
            // A worker gets one last, late answer, and then nothing more.
            plan(HoldDispatcher, 30, 0, 1_900);
            plan(OneWayToDispatcher, 30, rng.range(520, 800), 7_500);
        } else {
            plan(CutDispatcher, 100, 0, rng.range(6_000, 8_000));
        }
    }
    Plan {
        nodes: 3,
        founders: 3,
        voters: 3,
        joins: BTreeMap::new(),
        slots: (0..3).map(|_| rng.range(4, 8) as u32).collect(),
        clients: 3,
        submits: rng.range(12, 20) as u32,
        pace_ms: rng.range(300, 800),
        heal_at: FIRST_FAULT_MS + 2 * COMBINATION_MS,
        faults,
        crash_in_change: false,
        long_jobs: true,
        // Leases then grow with the age of their attempts, and some of them outlast the fault.
        patience: if rng.chance(35) { Patience { reassign_after_ms: 3_500, max_lease_ms: 5_000 } } else { IMPATIENT },
        ..any
    }
}
