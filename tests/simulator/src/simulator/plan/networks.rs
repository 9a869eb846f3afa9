//! Plans for the networks that people have: long round trips, loss, nodes behind NAT, links that work one way only, and
//! addresses that change. When all that has settled, a node is lost.

use super::Plan;
use crate::rng::Rng;
use relais_protocol::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// The longest round trips of the plans, in ms. The last one is beyond what the cluster supports.
const ROUND_TRIPS_MS: [u64; 10] = [4, 40, 80, 160, 160, 300, 600, 600, 740, 1_100];
/// The network does not change after this time, in ms.
const LAST_CHANGE_MS: u64 = 12_000;

/// The network of one run.
#[derive(Clone, Debug)]
pub(crate) struct Topology {
    /// The longest round trip, in ms, without jitter.
    pub(crate) round_trip_ms: u64,
    /// The time from each node to the middle of the network, in ms.
    reach_ms: Vec<u64>,
    /// The percentage of packets that are lost.
    pub(crate) loss: u64,
    /// Nodes that can dial, but can't be dialled. The first node never is one.
    pub(crate) behind_nat: BTreeSet<NodeId>,
    /// One direction of one link, and the time at which it breaks.
    pub(crate) broken: Option<(NodeId, NodeId, u64)>,
    /// Whether the nodes advertise host names, which follow their addresses.
    pub(crate) has_names: bool,
    /// Nodes that start again at another address, and when. Without names, the first node stays.
    pub(crate) moves: BTreeMap<NodeId, u64>,
    /// When the status is read, and a node is lost.
    pub(crate) loss_at: u64,
}

impl Topology {
    /// Returns the shortest and the longest delay from one node to another, in ms.
    pub(crate) fn delay(&self, from: NodeId, to: NodeId) -> (u64, u64) {
        let delay = self.reach_ms[from.0 as usize - 1] + self.reach_ms[to.0 as usize - 1];
        (delay.max(1), delay + delay / 20 + 2)
    }

    /// Returns whether it is within what the manual promises without any setting.
    pub(crate) fn is_ordinary(&self) -> bool {
        self.round_trip_ms <= 600 && self.loss <= 2
    }

    /// Returns the time in which the cluster must commit again after a loss that it has promised to survive, in ms.
    pub(crate) fn recovery_limit_ms(&self) -> u64 {
        let round_trips = if self.is_ordinary() { 16 } else { 32 };
        3_000 + round_trips * self.round_trip_ms
    }
}

/// Returns a plan with three to six nodes, and no fault but those of its network.
pub(crate) fn plan(rng: &mut Rng) -> Plan {
    let any = Plan::new(&mut rng.split());
    let nodes = rng.pick(&[3, 3, 3, 4, 5, 5, 6]).unwrap_or(3);
    let voters = if nodes >= 5 && rng.chance(70) { 5 } else { 3 };
    let founders = if rng.chance(30) { 1 } else { voters as u32 };
    let topology = topology(rng, nodes);

    // The clients must be done soon after the network has healed, or they would count as stuck.
    let heal_at = topology.loss_at + topology.recovery_limit_ms() + 1_000;
    let pace_ms = rng.range(1_000, 2_500).min(heal_at / 20);

    Plan {
        nodes,
        founders,
        voters,
        joins: BTreeMap::new(),
        slots: vec![4; nodes as usize],
        pace_ms,
        heal_at,
        faults: Vec::new(),
        crash_in_change: false,
        long_jobs: true,
        replace_after_ms: 600_000,
        topology: Some(topology),
        ..any
    }
}

fn topology(rng: &mut Rng, nodes: u32) -> Topology {
    let round_trip_ms = rng.pick(&ROUND_TRIPS_MS).unwrap_or(600);
    let is_even = rng.chance(50);
    let reach_ms =
        (0..nodes).map(|_| rng.range(if is_even { round_trip_ms / 4 } else { 0 }, round_trip_ms / 4)).collect();
    let loss = rng.pick(&[0, 0, 1, 2, 2, 2, 10, 25]).unwrap_or(2);

    let behind_nat = if rng.chance(30) { some_of(rng, 2..=nodes) } else { BTreeSet::new() };
    let broken = rng.chance(20).then(|| {
        let from = NodeId(rng.range(1, nodes.into()) as u32);
        (from, super::another(rng, from, nodes), rng.range(0, LAST_CHANGE_MS))
    });

    let has_names = rng.chance(40);
    let moved = match (rng.chance(40), has_names) {
        (false, _) => BTreeSet::new(),
        (true, true) => (1..=nodes).map(NodeId).collect(),
        (true, false) => some_of(rng, 2..=nodes),
    };
    let moves_at = rng.range(2_000, LAST_CHANGE_MS - 1_000);
    let moves = moved.into_iter().map(|node| (node, moves_at + rng.range(0, 500))).collect();

    // Loss is measured over twelve seconds, and a cluster that starts with one voter adds the others one by one.
    let loss_at = LAST_CHANGE_MS + 9_000 + 40 * round_trip_ms;
    Topology { round_trip_ms, reach_ms, loss, behind_nat, broken, has_names, moves, loss_at }
}

fn some_of(rng: &mut Rng, nodes: impl Iterator<Item = u32>) -> BTreeSet<NodeId> {
    let mut chosen = BTreeSet::new();
    for node in nodes {
        if rng.chance(65) {
            chosen.insert(NodeId(node));
        }
    }
    chosen
}
