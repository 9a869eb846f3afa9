//! Derives a plan from a seed: the number of hosts, the voters, the load, and which faults happen when.

use crate::rng::Rng;
use relais_protocol::ids::NodeId;

/// A planned fault.
#[derive(Clone, Debug)]
pub(crate) struct FaultPlan {
    pub(crate) kind: FaultKind,
    /// When it begins, in ms after the cluster is complete.
    pub(crate) at: u64,
    /// Its duration, in ms.
    pub(crate) lasts: u64,
    /// The affected node, unless the fault affects the dispatcher.
    pub(crate) node: NodeId,
    /// The strength, from 1 to 100.
    pub(crate) strength: u64,
    pub(crate) rng: Rng,
}

/// The state of one run.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) hosts: u32,
    /// The setting `voters`.
    pub(crate) voters: usize,
    /// The number of log entries that are kept before a checkpoint.
    pub(crate) kept_entries: u64,
    pub(crate) clients: u64,
    /// The mean time between two requests of a client, in ms.
    pub(crate) pace_ms: u64,
    pub(crate) faults: Vec<FaultPlan>,
}

impl Plan {
    pub(crate) fn new(rng: &mut Rng) -> Self {
        let hosts = rng.pick(&[3, 3, 3, 4, 5, 5]).unwrap_or(3);
        let voters = if hosts == 5 && rng.chance(60) { 5 } else { 3 };
        let faults_for_ms = rng.range(3_500, 7_000);
        let faults = (0..rng.range(3, 8)).map(|_| fault(rng, hosts, faults_for_ms)).collect();
        Self {
            hosts,
            voters,
            kept_entries: rng.pick(&[8, 20, 60, 5_000]).unwrap_or(20),
            clients: rng.range(2, 5),
            pace_ms: rng.range(20, 150),
            faults,
        }
    }
}

fn fault(rng: &mut Rng, hosts: u32, until: u64) -> FaultPlan {
    let kind = rng.pick(&FaultKind::ALL).unwrap_or(FaultKind::KillNode);
    let (short, long) = kind.lasts_ms();
    let lasts = rng.range(short, long).min(until - 500);
    FaultPlan {
        kind,
        at: rng.range(0, until - lasts),
        lasts,
        node: NodeId(rng.range(1, hosts.into()) as u32),
        strength: rng.range(1, 100),
        rng: rng.split(),
    }
}

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FaultKind {
    KillDispatcher,
    KillNode,
    CutPowerOfDispatcher,
    CutPowerOfNode,
    CutPowerOfAll,
    CutDispatcher,
    CutNode,
    Split,
    OneWay,
    Bridge,
    Loss,
    Delay,
    Twice,
    Reorder,
    SlowDiskOfDispatcher,
    SlowDisk,
    Damage,
    DamageInAGap,
    ReplaceVoter,
    Handover,
}

use FaultKind::*;

impl FaultKind {
    pub(crate) const ALL: [Self; 20] = [
        KillDispatcher,
        KillNode,
        CutPowerOfDispatcher,
        CutPowerOfNode,
        CutPowerOfAll,
        CutDispatcher,
        CutNode,
        Split,
        OneWay,
        Bridge,
        Loss,
        Delay,
        Twice,
        Reorder,
        SlowDiskOfDispatcher,
        SlowDisk,
        Damage,
        DamageInAGap,
        ReplaceVoter,
        Handover,
    ];

    /// Returns the name for reports.
    pub(crate) fn name(self) -> &'static str {
        match self {
            KillDispatcher => "kill-dispatcher",
            KillNode => "kill-node",
            CutPowerOfDispatcher => "power-cut-dispatcher",
            CutPowerOfNode => "power-cut-node",
            CutPowerOfAll => "power-cut-all",
            CutDispatcher => "cut-dispatcher",
            CutNode => "cut-node",
            Split => "split",
            OneWay => "one-way",
            Bridge => "bridge",
            Loss => "loss",
            Delay => "delay",
            Twice => "twice",
            Reorder => "reorder",
            SlowDiskOfDispatcher => "slow-disk-dispatcher",
            SlowDisk => "slow-disk",
            Damage => "damage",
            DamageInAGap => "damage-in-a-gap",
            ReplaceVoter => "replace-voter",
            Handover => "handover",
        }
    }

    /// Returns the shortest and the longest duration, in ms.
    pub(crate) fn lasts_ms(self) -> (u64, u64) {
        match self {
            KillDispatcher | KillNode | CutPowerOfDispatcher | CutPowerOfNode | CutPowerOfAll => (20, 1_500),
            Damage => (10, 500),
            DamageInAGap => (900, 1_800),
            Handover => (1, 1),
            ReplaceVoter => (1, 2_000),
            _ => (100, 3_000),
        }
    }
}
