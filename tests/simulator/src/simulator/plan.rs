//! Derives a plan from a seed: the size of the cluster, the load of its clients, and which faults happen when.

pub(crate) mod leases;
pub(crate) mod networks;
pub(crate) mod outages;
pub(crate) mod pair;
pub(crate) mod removals;
pub(crate) mod sick;

use super::raft::log::{Entry, Membership, Payload};
use crate::rng::{Rng, mix};
use FaultKind::*;
use networks::Topology;
use relais_checkers::history::At;
use relais_protocol::access::token::{Token, TokenRole};
use relais_protocol::feature::RULES;
use relais_protocol::ids::{ClusterId, Epoch, Generation, NodeId, RaftId};
use relais_protocol::jobs::patience::Patience;
use relais_protocol::record::{Batch, Join, Record};
use relais_protocol::time::UnixMs;
use removals::RemovalPlan;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The time before the first fault, in ms. The cluster is running by then.
const FIRST_FAULT_MS: u64 = 1_500;
const IMPATIENT: Patience = Patience::NONE;

/// A planned fault.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FaultPlan {
    pub(crate) kind: FaultKind,
    pub(crate) at: u64,
    pub(crate) until: u64,
    /// The affected node, unless the fault affects the dispatcher, and a second one.
    pub(crate) node: NodeId,
    pub(crate) other: NodeId,
    pub(crate) strength: u64,
}

/// The plan of one run.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) nodes: u32,
    /// The number of initial voters, which are the first nodes.
    pub(crate) founders: u32,
    /// The wanted number of voters, once there are enough nodes.
    pub(crate) voters: usize,
    /// The setting `replace_after`, in ms.
    pub(crate) replace_after_ms: u64,
    pub(crate) removals: Vec<RemovalPlan>,
    /// Nodes that join later, with their start times.
    pub(crate) joins: BTreeMap<NodeId, u64>,
    pub(crate) slots: Vec<u32>,
    pub(crate) clients: usize,
    /// The number of submits of each client.
    pub(crate) submits: u32,
    /// The mean time between two requests of a client, in ms.
    pub(crate) pace_ms: u64,
    pub(crate) heal_at: u64,
    pub(crate) faults: Vec<FaultPlan>,
    /// True if the leader crashes during the first voter change.
    pub(crate) crash_in_change: bool,
    /// True if jobs run longer than a lease.
    pub(crate) long_jobs: bool,
    /// The settings `reassign_after` and `max_lease`.
    pub(crate) patience: Patience,
    /// The outages that must restart no running job. `faults` has their cuts.
    pub(crate) outages: Vec<Range<At>>,
    /// In a pair with a tie-break: how often it says yes, in percent.
    pub(crate) tie_break: Option<u64>,
    /// The number of external workers.
    pub(crate) external_workers: usize,
    /// The number of entries between two checkpoints.
    pub(crate) checkpoint_every: u64,
    /// The number of entries that a purge keeps.
    pub(crate) entries_kept: u64,
    /// The network, unless it is a local one.
    pub(crate) topology: Option<Topology>,
}

impl Plan {
    /// Returns whether a cut link answers probes like a closed port.
    pub(crate) fn has_rejecting_firewall(&self) -> bool {
        (self.long_jobs || !self.outages.is_empty())
            && self.faults.first().is_some_and(|fault| fault.at.is_multiple_of(2))
    }

    pub(crate) fn new(rng: &mut Rng) -> Self {
        let nodes = rng.pick(&[1, 2, 3, 3, 3, 3, 3, 4, 4, 5, 5, 6, 7]).unwrap_or(3);
        let voters = if nodes >= 5 && rng.chance(60) { 5 } else { 3 };
        let founders = if rng.chance(15) { 1 } else { nodes.min(voters as u32) };
        let heal_at = rng.range(7_000, 15_000);
        let late = (founders + 1..=nodes).map(NodeId).filter(|_| rng.chance(60)).collect::<Vec<_>>();
        let joins = late.into_iter().map(|node| (node, rng.range(FIRST_FAULT_MS, heal_at / 2))).collect();
        let mut faults = Vec::new();
        for _ in 0..rng.range(2, 7) {
            let kind = rng.pick(&FaultKind::ALL).unwrap_or(FaultKind::CrashDispatcher);
            plan_fault(rng, kind, nodes, heal_at, &mut faults);
        }
        if rng.chance(50) && nodes > 2 {
            plan_timeline(rng, nodes, heal_at, &mut faults);
        }
        Self {
            nodes,
            founders,
            voters,
            joins,
            // With fewer nodes, each one needs more slots for the same work.
            slots: (0..nodes).map(|_| rng.range(if nodes < 3 { 4 } else { 1 }, 4) as u32).collect(),
            clients: rng.range(2, 4) as usize,
            submits: rng.range(8, 20) as u32,
            pace_ms: rng.range(100, 600),
            heal_at,
            faults,
            crash_in_change: rng.chance(25),
            long_jobs: false,
            // Most faults are shorter than the default, so half of the plans reassign jobs as soon as that is safe.
            patience: if heal_at.is_multiple_of(2) { IMPATIENT } else { Patience::default() },
            outages: Vec::new(),
            tie_break: None,
            external_workers: 0,
            checkpoint_every: rng.range(3, 60),
            entries_kept: rng.range(1, 40),
            replace_after_ms: if rng.chance(50) { rng.range(1_000, 4_000) } else { 60_000 },
            removals: Vec::new(),
            topology: None,
        }
    }
}

/// Adds a combination of faults, each of which is much worse just after the other.
fn plan_timeline(rng: &mut Rng, nodes: u32, heal_at: u64, faults: &mut Vec<FaultPlan>) {
    let node = NodeId(rng.range(1, nodes.into()) as u32);
    let other = another(rng, node, nodes);
    let third = another(rng, other, nodes);
    let timeline = rng.range(0, 6);
    // Two of the combinations affect only one link.
    let strength = rng.range(1, if matches!(timeline, 3 | 4) { 30 } else { 100 });
    let at = rng.range(FIRST_FAULT_MS, heal_at - if timeline == 4 { 5_000 } else { 2_500 });
    let mut plan = |kind, node, from: u64, to: u64| {
        let (at, until) = (at + from, (at + to).min(heal_at));
        faults.push(FaultPlan { kind, at, until: until.max(at), node, other, strength });
    };
    match timeline {
        // An old leader returns with uncommitted entries at the moment at which the new one crashes.
        0 => {
            let end = 430 + rng.range(0, 600);
            plan(SlowDisk, other, 0, end + 500);
            plan(CutDispatcher, node, 0, end);
            plan(CrashLeader, node, end - rng.range(0, 20), end + 3_000);
        }
        // One node is behind, one loses the end of its log, and the one with the whole log crashes.
        1 => {
            let end = rng.range(300, 2_000);
            plan(CutNode, node, 0, end);
            plan(LostTail, other, end - rng.range(0, 30), end + 100);
            plan(CrashDispatcher, node, end - rng.range(0, 30), end + 4_000);
        }
        // The same, but a checksum reveals the damage.
        2 => {
            let end = rng.range(300, 2_000);
            plan(CutNode, node, 0, end);
            plan(FlippedBit, other, end - rng.range(0, 30), end + 100);
            plan(CrashDispatcher, node, end - rng.range(0, 30), end + 4_000);
        }
        // Orders are delayed while their worker restarts, and arrive when it has a lease again.
        3 => {
            let end = rng.range(100, 600);
            plan(HoldDispatcher, node, 0, end + rng.range(150, 700));
            plan(CrashNode, other, end, end + 50);
        }
        // A worker gets one last, late answer, and then nothing more.
        4 => {
            plan(HoldDispatcher, node, 0, 1_900);
            plan(OneWayToDispatcher, other, rng.range(200, 900), 6_500);
        }
        // Two restarts, one after the other, and then a power failure.
        _ => {
            plan(Stop, node, 0, 2_000);
            plan(Stop, third, 2_200, 4_200);
            plan(CrashAll, node, 4_400, 4_800);
        }
    }
}

fn another(rng: &mut Rng, node: NodeId, nodes: u32) -> NodeId {
    if nodes < 2 {
        return node;
    }
    NodeId((node.0 + rng.range(0, u64::from(nodes) - 2) as u32) % nodes + 1)
}

fn plan_fault(rng: &mut Rng, kind: FaultKind, nodes: u32, heal_at: u64, faults: &mut Vec<FaultPlan>) {
    let node = NodeId(rng.range(1, nodes.into()) as u32);
    let other = another(rng, node, nodes);
    let (short, long) = kind.lasts_ms();
    let mut at = rng.range(FIRST_FAULT_MS, heal_at - 500);
    let strength = rng.range(1, 100);
    for _ in 0..kind.times() {
        let until = at + rng.range(short, long);
        faults.push(FaultPlan { kind, at, until: until.min(heal_at), node, other, strength });
        at = until + rng.range(short, long);
        if at >= heal_at {
            return;
        }
    }
}

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FaultKind {
    CrashDispatcher,
    CrashNode,
    CrashTwo,
    CrashAll,
    QuickRestart,
    PauseDispatcher,
    PauseNode,
    CutDispatcher,
    CutNode,
    Split,
    OneWayFromDispatcher,
    OneWayToDispatcher,
    OneWay,
    Bridge,
    Flapping,
    Loss,
    Delay,
    Twice,
    Reorder,
    HoldDispatcher,
    HoldWay,
    SlowDiskDispatcher,
    SlowDisk,
    ClockJump,
    ClockJumpDispatcher,
    FalseEvidence,
    FalseSilence,
    Drain,
    Handover,
    CrashLeader,
    LostTail,
    FlippedBit,
    DiskError,
    DiskFull,
    Stop,
    Join,
    CrashInChange,
    Removal,
    FailsFast,
    Hangs,
    RunsSlowly,
    FailsAtTimes,
    Unfit,
    UnfitDispatcher,
}

impl FaultKind {
    /// The kinds that are chosen at random. Joins, removals, sickness and a crash during a voter change are part of the plan.
    pub(crate) const ALL: [Self; 35] = [
        CrashDispatcher,
        CrashNode,
        CrashTwo,
        CrashAll,
        QuickRestart,
        PauseDispatcher,
        PauseNode,
        CutDispatcher,
        CutNode,
        Split,
        OneWayFromDispatcher,
        OneWayToDispatcher,
        OneWay,
        Bridge,
        Flapping,
        Loss,
        Delay,
        Twice,
        Reorder,
        HoldDispatcher,
        HoldWay,
        SlowDiskDispatcher,
        SlowDisk,
        ClockJump,
        ClockJumpDispatcher,
        FalseEvidence,
        FalseSilence,
        Drain,
        Handover,
        CrashLeader,
        LostTail,
        FlippedBit,
        DiskError,
        DiskFull,
        Stop,
    ];

    /// Returns the name for reports.
    pub(crate) fn name(self) -> String {
        let mut name = String::new();
        for c in format!("{self:?}").chars() {
            if c.is_ascii_uppercase() && !name.is_empty() {
                name.push('-');
            }
            name.push(c.to_ascii_lowercase());
        }
        name
    }

    /// Returns the shortest and the longest duration.
    pub(crate) fn lasts_ms(self) -> (u64, u64) {
        match self {
            QuickRestart => (50, 150),
            Flapping => (200, 1_500),
            PauseDispatcher | PauseNode => (100, 10_000),
            FalseEvidence | Handover => (1, 1),
            Stop => (2_500, 6_000),
            FalseSilence => (450, 1_500),
            HoldDispatcher | HoldWay => (200, 5_000),
            _ => (100, 6_000),
        }
    }

    /// Returns how often the fault is repeated.
    pub(crate) fn times(self) -> u32 {
        match self {
            Flapping => 4,
            Stop => 2,
            FalseEvidence => 3,
            _ => 1,
        }
    }
}

/// A kind of simulation. A seed gives a different run in each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Profile {
    /// One to seven nodes and faults of any kind; some runs have external workers.
    #[default]
    Any,
    /// A pair, with takeovers, splits and merges.
    Pair,
    /// Three nodes whose jobs run longer than a lease, and faults that aim at leases.
    Leases,
    /// Journals alone, in a random order of events.
    Journals,
    /// Like `Any`, always with external workers and jobs for them.
    Outside,
    /// Three to seven nodes and faults of any kind, during which an operator removes nodes.
    Removals,
    /// Replacements of the certificate authority alone, in a random order of events.
    Rotations,
    /// The faults of `Any`, with tried and stored workflows, and their alerts.
    Workflows,
    /// The faults of `Pair`, with tried and stored workflows, and their alerts.
    PairWorkflows,
    /// The faults of `Any`, with services, their alerts, and counted resources.
    Services,
    /// The faults of `Pair`, with services, their alerts, and counted resources.
    PairServices,
    /// Long round trips, loss, NAT and new addresses, and then the loss of a node that the status has promised to survive.
    Networks,
    /// Nodes that stay up and spoil their attempts, leases that change, and short cuts during long attempts.
    Sick,
    /// Network outages of up to 25 seconds on any subset of the nodes, with default settings.
    Outages,
    /// The same for a pair.
    PairOutages,
}

impl Profile {
    /// All of them.
    pub const ALL: [Self; 15] = [
        Self::Any,
        Self::Pair,
        Self::Leases,
        Self::Journals,
        Self::Outside,
        Self::Removals,
        Self::Rotations,
        Self::Workflows,
        Self::PairWorkflows,
        Self::Services,
        Self::PairServices,
        Self::Networks,
        Self::Sick,
        Self::Outages,
        Self::PairOutages,
    ];

    /// Returns the name for commands and reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Any => "any",
            Self::Pair => "pair",
            Self::Leases => "leases",
            Self::Journals => "journals",
            Self::Outside => "outside",
            Self::Removals => "removals",
            Self::Rotations => "rotations",
            Self::Workflows => "workflows",
            Self::PairWorkflows => "pair-workflows",
            Self::Services => "services",
            Self::PairServices => "pair-services",
            Self::Networks => "networks",
            Self::Sick => "sick",
            Self::Outages => "outages",
            Self::PairOutages => "pair-outages",
        }
    }

    pub(crate) fn is_pair(self) -> bool {
        matches!(self, Self::Pair | Self::PairWorkflows | Self::PairServices | Self::PairOutages)
    }

    /// Returns the profile with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|profile| profile.name() == name)
    }

    pub(crate) fn rng(self, seed: u64) -> Rng {
        match self {
            Self::Any => Rng::new(seed),
            other => Rng::new(seed ^ mix(other as u64)),
        }
    }

    /// Returns the plan of a seed. Journals and rotations alone don't use it.
    pub(crate) fn plan(self, rng: &mut Rng, seed: u64) -> Plan {
        match self {
            Self::Journals | Self::Rotations | Self::Workflows | Self::Services => Plan::new(rng),
            Self::Removals => removals::plan(rng),
            Self::Any => {
                let any = Plan::new(rng);
                Plan { external_workers: if rng.chance(15) { rng.range(1, 3) as usize } else { 0 }, ..any }
            }
            Self::Pair | Self::PairWorkflows | Self::PairServices => pair::plan(rng),
            Self::Leases => leases::plan(rng),
            Self::Networks => networks::plan(rng),
            Self::Sick => sick::plan(rng, seed),
            Self::Outages | Self::PairOutages => outages::plan(rng, self.is_pair()),
            Self::Outside => {
                let any = Plan::new(rng);
                Plan { external_workers: rng.range(2, 4) as usize, ..any }
            }
        }
    }
}

/// Returns the first entries of every journal: the membership, the new cluster, and its nodes.
pub(crate) fn initial_entries(plan: &Plan) -> Vec<Entry> {
    let voters = (1..=plan.founders).map(|id| RaftId::new(NodeId(id), 1)).collect();
    let token = Token {
        id: 1,
        name: "join".into(),
        role: TokenRole::Join,
        hash: [1; 32],
        created_at: UnixMs(0),
        expires_at: None,
        fields: Default::default(),
    };
    let mut records =
        vec![Record::Bootstrap { cluster: ClusterId(1), name: "n1".into() }, Record::TokenCreated(Box::new(token))];
    // A pair is what two nodes make of a setting of three or more.
    records.push(Record::Setting { key: "voters".into(), value: plan.voters.max(3).to_string() });
    records.push(Record::Setting { key: "replace_after".into(), value: format!("{}ms", plan.replace_after_ms) });
    let Patience { reassign_after_ms, max_lease_ms } = plan.patience;
    records.push(Record::Setting { key: "reassign_after".into(), value: format!("{reassign_after_ms}ms") });
    records.push(Record::Setting { key: "max_lease".into(), value: format!("{max_lease_ms}ms") });
    if plan.tie_break.is_some() {
        records.push(Record::Setting { key: "takeover".into(), value: "tiebreak:10.0.0.9:80".into() });
    }
    records.extend((2..=plan.nodes).map(|id| {
        Record::Join(Box::new(Join { name: format!("n{id}"), secret_hash: [1; 32], key_hash: [id as u8; 32] }))
    }));
    let batch = Batch { rules: RULES, generation: Generation(0), epoch: Epoch(0), stamp: UnixMs(0), records };
    let payloads = [Payload::Membership(Arc::new(Membership::new(voters))), Payload::Batch(Arc::new(batch))];
    payloads.into_iter().map(|payload| Entry { term: 1, payload }).collect()
}
