//! Injects the planned faults and ends them again.

use super::Simulation;
use super::events::Event;
use super::network::HEALTHY;
use super::node::Node;
use super::plan::FaultKind::*;
use super::plan::{FaultKind, FaultPlan};
use relais_core::election::{Fitness, Input as ElectionInput};
use relais_protocol::ids::{NodeId, RaftId};
use relais_protocol::record::Record;
use relais_protocol::schedules::schedule::Missed;

/// The errors of wall clocks, in ms.
const LARGE_CLOCK_ERROR_MS: i64 = 3_600_000;
const SMALL_CLOCK_ERROR_MS: i64 = 2_500;

/// The effects of an active fault, which end with it.
#[derive(Default)]
pub(crate) struct ActiveFault {
    cut_links: Vec<(NodeId, NodeId)>,
    held: Vec<(NodeId, NodeId)>,
    down: Vec<NodeId>,
    paused: Vec<NodeId>,
    slow: Vec<NodeId>,
    drained: Vec<NodeId>,
    full: Vec<NodeId>,
    unfit: Option<NodeId>,
    disturbed: bool,
    /// The node whose clock is wrong for a while, and its error.
    skewed: Option<(NodeId, i64)>,
}

impl ActiveFault {
    /// These nodes are down and start again when the fault ends.
    pub(crate) fn down(nodes: &[NodeId]) -> Self {
        Self { down: nodes.to_vec(), ..Self::default() }
    }

    /// The disk of this node is slow.
    pub(crate) fn slow(node: NodeId) -> Self {
        Self { slow: vec![node], ..Self::default() }
    }

    /// The disk of this node is full.
    pub(crate) fn full(node: NodeId) -> Self {
        Self { full: vec![node], ..Self::default() }
    }
}

impl Simulation {
    pub(crate) fn begin_fault(&mut self, number: usize) {
        let plan = self.plan.faults[number];
        let dispatcher = self.dispatcher().unwrap_or(plan.node);
        self.trace.line(self.now, 0, || format!("FAULT {} ({plan:?}) dispatcher {dispatcher}", plan.kind.name()));
        if matches!(plan.kind, LostTail | FlippedBit) && !self.may_damage(plan.node) {
            return;
        }
        *self.faults.entry(plan.kind).or_default() += 1;
        self.record_trouble(plan, dispatcher);
        let struck = match plan.kind {
            CrashDispatcher | QuickRestart => self.crash_nodes(&[dispatcher]),
            CrashNode => self.crash_nodes(&[plan.node]),
            CrashTwo => self.crash_nodes(&[dispatcher, plan.node]),
            CrashAll => self.crash_nodes(&self.ids.clone()),
            PauseDispatcher => self.pause_node(dispatcher),
            PauseNode => self.pause_node(plan.node),
            CutDispatcher | CutNode | Split | OneWayFromDispatcher | OneWayToDispatcher | OneWay | Bridge
            | Flapping | FalseSilence => self.cut_links(plan, dispatcher),
            HoldDispatcher | HoldWay => self.hold_messages(plan, dispatcher),
            Loss | Delay | Twice | Reorder => self.disturb_network(plan),
            SlowDiskDispatcher => self.slow_disk(dispatcher, plan.strength),
            SlowDisk => self.slow_disk(plan.node, plan.strength),
            ClockJump => self.shift_clock(plan.node, plan.strength),
            ClockJumpDispatcher => self.shift_clock(dispatcher, plan.strength),
            FalseEvidence => self.report_dead(plan.node, dispatcher),
            Drain => self.drain(plan.node, true),
            Handover => {
                self.hand_over(dispatcher);
                ActiveFault::default()
            }
            CrashLeader => self.crash_nodes(&[self.leader().unwrap_or(dispatcher)]),
            LostTail | FlippedBit => self.damage(plan),
            DiskError => self.fail_sync(plan.node),
            DiskFull => self.fill_disk(plan.node),
            Stop => {
                self.stop(plan.node);
                ActiveFault::down(&[plan.node])
            }
            Unfit => self.make_unfit(plan.node, plan.strength),
            // Its disk still works, so there is always a voter that can lead.
            UnfitDispatcher => self.make_unfit(dispatcher, 0),
            // These act on each attempt that starts while they last.
            FailsFast | Hangs | RunsSlowly | FailsAtTimes => ActiveFault::default(),
            Join | CrashInChange | Removal => ActiveFault::default(),
        };
        self.active_faults.insert(number, struck);
    }

    pub(crate) fn end_fault(&mut self, number: usize) {
        let Some(struck) = self.active_faults.remove(&number) else { return };
        self.trace.line(self.now, 0, || format!("fault {} is over", self.plan.faults[number].kind.name()));
        for (from, to) in struck.cut_links {
            self.network.link(from, to).cuts -= 1;
        }
        for (from, to) in struck.held {
            self.network.link(from, to).holds -= 1;
        }
        if struck.disturbed {
            for (from, to) in self.all_links() {
                let link = self.network.link(from, to);
                *link = super::network::Link { cuts: link.cuts, holds: link.holds, ..HEALTHY };
            }
        }
        if let Some(node) = struck.unfit {
            self.node(node).fitness = Fitness::Fit;
        }
        if let Some((node, by)) = struck.skewed {
            self.node(node).skew -= by;
        }
        self.release_messages();
        for node in struck.down {
            self.node(node).sync_fails = false;
            self.start_node(node);
        }
        for node in struck.paused {
            self.resume(node);
        }
        for node in struck.slow {
            self.restore_disk_speed(node);
        }
        for node in struck.drained {
            self.drain(node, false);
        }
        for node in struck.full {
            self.free_disk(node);
        }
    }

    /// Ends all faults and corrects all wall clocks.
    pub(crate) fn heal(&mut self) {
        for number in self.active_faults.keys().copied().collect::<Vec<_>>() {
            self.end_fault(number);
        }
        self.network.heal();
        self.release_messages();
        for node in self.ids.clone() {
            self.node(node).skew = 0;
            self.node(node).sync_fails = false;
            self.free_disk(node);
            self.resume(node);
            self.start_node(node);
            self.drain(node, false);
        }
    }

    /// Returns whether an active fault will start this node when it ends.
    pub(crate) fn will_be_restarted(&self, node: NodeId) -> bool {
        self.active_faults.values().any(|struck| struck.down.contains(&node))
    }

    fn release_messages(&mut self) {
        for (from, to, message) in self.network.release() {
            let delay = self.network_rng.range(0, 20);
            self.schedule(delay, Event::Deliver(from, to, message));
        }
    }

    pub(crate) fn all_links(&self) -> Vec<(NodeId, NodeId)> {
        let all = &self.ids;
        all.iter().flat_map(|a| all.iter().map(|b| (*a, *b))).filter(|(a, b)| a != b).collect()
    }

    pub(crate) fn crash_nodes(&mut self, nodes: &[NodeId]) -> ActiveFault {
        for node in nodes {
            self.crash(*node);
        }
        ActiveFault::down(nodes)
    }

    fn make_unfit(&mut self, node: NodeId, strength: u64) -> ActiveFault {
        self.node(node).fitness = if strength > 60 { Fitness::CannotWrite } else { Fitness::Unfit };
        ActiveFault { unfit: Some(node), ..ActiveFault::default() }
    }

    fn pause_node(&mut self, node: NodeId) -> ActiveFault {
        self.node(node).paused = self.node(node).process.is_some();
        ActiveFault { paused: vec![node], ..ActiveFault::default() }
    }

    fn cut_links(&mut self, plan: FaultPlan, dispatcher: NodeId) -> ActiveFault {
        let (half, node) = (self.plan.nodes / 2, plan.node);
        let far = |id: NodeId| (id.0 + plan.strength as u32) % self.plan.nodes < half;
        let bridge = NodeId(self.plan.nodes);
        let mut cut_links = self.all_links();
        cut_links.retain(|(from, to)| match plan.kind {
            CutDispatcher => *from == dispatcher || *to == dispatcher,
            CutNode | Flapping => *from == node || *to == node,
            Split => far(*from) != far(*to),
            Bridge => *from != bridge && *to != bridge && far(*from) != far(*to),
            OneWayFromDispatcher => *from == dispatcher && (plan.strength > 50 || *to == node),
            OneWayToDispatcher => *to == dispatcher && (plan.strength > 50 || *from == node),
            FalseSilence => *from == dispatcher && *to == node,
            _ => *from == node && *to == plan.other,
        });
        for (from, to) in &cut_links {
            self.network.link(*from, *to).cuts += 1;
        }
        ActiveFault { cut_links, ..ActiveFault::default() }
    }

    fn hold_messages(&mut self, plan: FaultPlan, dispatcher: NodeId) -> ActiveFault {
        let from = if plan.kind == HoldDispatcher { dispatcher } else { plan.node };
        let held: Vec<_> = self
            .all_links()
            .into_iter()
            .filter(|(a, b)| *a == from && (plan.strength > 30 || *b == plan.other))
            .collect();
        for (from, to) in &held {
            self.network.link(*from, *to).holds += 1;
        }
        ActiveFault { held, ..ActiveFault::default() }
    }

    fn disturb_network(&mut self, plan: FaultPlan) -> ActiveFault {
        for (from, to) in self.all_links() {
            let link = self.network.link(from, to);
            match plan.kind {
                Loss => link.loss = plan.strength / 2,
                Delay => link.delay = (plan.strength, plan.strength + 30),
                Twice => link.duplicate = plan.strength,
                _ => link.delay = (0, plan.strength * 4),
            }
        }
        ActiveFault { disturbed: true, ..ActiveFault::default() }
    }

    /// Shifts a wall clock by seconds or by an hour, for a while or for good. While one clock is off by an hour, no
    /// other one is shifted so far if a schedule makes up for missed times: two wrong clocks of three are believed, and
    /// an hour of scheduled times is more work than there is time for.
    fn shift_clock(&mut self, node: NodeId, strength: u64) -> ActiveFault {
        let is_far =
            |other: &Node| other.id != node && other.skew.unsigned_abs() > LARGE_CLOCK_ERROR_MS.unsigned_abs() / 2;
        let makes_up = self.schedules.iter().any(|set| set.schedule.missed == Missed::All);
        let far = if makes_up && self.nodes.iter().any(is_far) { SMALL_CLOCK_ERROR_MS } else { LARGE_CLOCK_ERROR_MS };
        let by = [far, -far, SMALL_CLOCK_ERROR_MS, -SMALL_CLOCK_ERROR_MS][strength as usize % 4];
        self.node(node).skew += by;
        ActiveFault { skewed: (strength % 8 > 3).then_some((node, by)), ..ActiveFault::default() }
    }

    /// Reports a living dispatcher as dead to one node.
    fn report_dead(&mut self, node: NodeId, dispatcher: NodeId) -> ActiveFault {
        if node != dispatcher && self.node(node).is_responsive() {
            // Only one voter is wrong, so its earlier heartbeats must not excuse the election.
            self.step_election(node, ElectionInput::Gone(dispatcher));
        }
        ActiveFault::default()
    }

    fn drain(&mut self, node: NodeId, on: bool) -> ActiveFault {
        self.send_to_any_node(vec![Record::Drain { node, on }]);
        ActiveFault { drained: if on { vec![node] } else { Vec::new() }, ..ActiveFault::default() }
    }
}

impl Simulation {
    pub(crate) fn slow_disk(&mut self, node: NodeId, strength: u64) -> ActiveFault {
        self.node(node).sync_ms = (strength, strength * 15);
        ActiveFault::slow(node)
    }

    /// Restores the speed of a disk, and writes everything that waits.
    pub(crate) fn restore_disk_speed(&mut self, node: NodeId) {
        self.node(node).sync_ms = (1, 4);
        if let Some(last) = self.node(node).process.as_deref().map(|process| process.raft.log().last_index()) {
            self.sync(node, last);
        }
    }

    /// Makes the next sync fail. The process must exit without an acknowledgement.
    pub(crate) fn fail_sync(&mut self, node: NodeId) -> ActiveFault {
        self.node(node).sync_fails = true;
        ActiveFault::down(&[node])
    }

    /// Fills a disk. The node must not be the dispatcher.
    pub(crate) fn fill_disk(&mut self, node: NodeId) -> ActiveFault {
        self.node(node).limited = true;
        self.step_election(node, ElectionInput::Ready(false));
        ActiveFault::full(node)
    }

    pub(crate) fn free_disk(&mut self, node: NodeId) {
        if std::mem::take(&mut self.node(node).limited) {
            self.step_election(node, ElectionInput::Ready(true));
        }
    }

    /// Returns whether `node` can lose its journal without losing acknowledged entries: a majority of every set of
    /// voters, as any node knows them, must keep its journals.
    pub(crate) fn may_damage(&self, node: NodeId) -> bool {
        if self.pair.is_some() {
            return self.may_damage_pair(node);
        }
        let is_lost = |raft: &RaftId| {
            let owner = &self.nodes[raft.node().0 as usize - 1];
            owner.id == node || owner.raft_id() != *raft || owner.disk.flipped || owner.disk.log.is_damaged()
        };
        let bears = |set: &std::collections::BTreeSet<RaftId>| {
            set.is_empty() || set.iter().filter(|raft| is_lost(raft)).count() * 2 < set.len()
        };
        self.nodes[node.0 as usize - 1].disk.journal > 0
            && self.nodes.iter().all(|node| node.members().sets.iter().all(bears))
    }

    /// Crashes a node and damages its journal.
    pub(crate) fn damage(&mut self, plan: FaultPlan) -> ActiveFault {
        let struck = self.crash_nodes(&[plan.node]);
        let cut_links = self.rng.range(1, 1 + plan.strength / 3);
        let disk = &mut self.node(plan.node).disk;
        // The log and the checkpoint are in one store, so only entries after the checkpoint can be missing.
        let floor = disk.checkpoint.max(disk.log.log.base().index);
        let end = disk.log.log.last_index().saturating_sub(cut_links).max(floor);
        if plan.kind == FaultKind::LostTail && end < disk.log.high_water {
            disk.log.log.truncate(end);
        } else {
            disk.flipped = true;
        }
        struck
    }

    /// Returns the leader of the journal in the highest term.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        let leading = self.nodes.iter().filter_map(|node| {
            let process = node.process.as_deref().filter(|process| process.raft.leads())?;
            Some((process.raft.stable.term, node.id))
        });
        leading.max().map(|(_, id)| id)
    }
}
