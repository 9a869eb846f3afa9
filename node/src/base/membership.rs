//! SWIM gossip: which nodes are up, and their status. A state machine without IO.
//!
//! ```text
//! transport ── Datagram ──►┌────────────┐── Send ──► transport
//! clock ────── Tick ──────►│ Membership │── Up, Suspect, Recovered, Down ──► node table, election's hints
//! node ─ Announce, Status ►└────────────┘
//! ```
//!
//! It reads no clock, opens no socket, and takes its random numbers from a seed. Its results are hints only: the
//! election relies on heartbeats, and the dispatcher on leases. It knows no addresses and admits no nodes. The
//! transport finds a node by its id, and has verified each sender.
//!
//! A gossip packet has at most 1,120 bytes. A dead node is suspected after about a second, and down about three seconds
//! later. A node that leaves is down at once. Between far nodes, probes get more time. With many nodes, each publishes
//! its status less often, so that the load of a node does not grow with their number.

mod config;
mod member;
mod node_status;
mod peer;
mod random;
mod timers;
mod wire;

#[cfg(test)]
mod tests;

pub use member::{Identity, Member, MemberState};
pub use node_status::{LimitStatus, NodeStatus, RoleHint};

use config::{
    ALONE_AFTER_MS, ANNOUNCE_FIRST, ANNOUNCE_INTERVAL_MS, ANNOUNCE_ROUND, LEAVE_MESSAGES, REJOIN_INTERVAL_MS,
};
use config::{STATUS_INTERVAL_MS, STATUS_INTERVAL_PER_MEMBER_MS};
use foca::{Foca, Message};
use node_status::{StatusTable, StatusUpdate, UpdateFilter};
use peer::Peer;
use random::SplitMix;
use relais_core::network::RoundTrip;
use relais_protocol::ids::{Incarnation, NodeId};
use relais_protocol::time::Mono;
use std::collections::{BTreeMap, BTreeSet};
use timers::{Step, Timers};
use wire::{Packet, Wire};

/// An input of the membership.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// A gossip datagram has arrived.
    Datagram {
        /// Its sender, as verified by the transport.
        from: NodeId,
        /// Its content.
        bytes: Vec<u8>,
    },
    /// [`Membership::next_deadline`] has come. Additional ticks do no harm.
    Tick,
    /// These nodes exist. Announce this node to them now, and again while they are not up.
    Announce(Vec<NodeId>),
    /// These nodes have left the cluster. Do not announce this node to them, or list them, any more.
    Forget(Vec<NodeId>),
    /// The status of this node. The other nodes get it within about a second.
    Status(NodeStatus),
    /// The longest round trip between two nodes. Probes get more time if it is long.
    RoundTrip(RoundTrip),
    /// Leave the cluster. No later input has any effect.
    Leave,
}

/// An effect of an input: something to send, or a change to know about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send a gossip datagram. It may get lost.
    Send {
        /// The receiver.
        to: NodeId,
        /// At most 1,120 bytes.
        bytes: Vec<u8>,
    },
    /// A node is up: for the first time, or again, or in a newer run of its process.
    Up(NodeId, Incarnation),
    /// A node did not answer. It has some seconds to refute the suspicion.
    Suspect(NodeId, Incarnation),
    /// A node has refuted the suspicion.
    Recovered(NodeId, Incarnation),
    /// A run of a node has ended, or no node can reach it.
    Down(NodeId, Incarnation),
    /// The other nodes had declared this node down, and it has rejoined them.
    Rejoined,
}

/// Returns a gossip datagram with only the news about the nodes that `keep` accepts, or `None` if it is malformed.
#[must_use]
pub fn news_about(bytes: &[u8], keep: impl Fn(NodeId) -> bool) -> Option<Vec<u8>> {
    wire::filter(bytes, keep).ok()
}

/// The membership of one node.
pub struct Membership {
    me: Identity,
    foca: Foca<Peer, Wire, SplitMix, UpdateFilter>,
    timers: Timers,
    statuses: StatusTable,
    /// The other nodes of the cluster, whether they were ever up or not.
    known: BTreeSet<NodeId>,
    /// The state of each node that was reported to the caller last.
    reported: BTreeMap<NodeId, (Incarnation, MemberState)>,
    /// The last node that this one was announced to.
    announced_to: NodeId,
    next_announce_at: Option<Mono>,
    own_status: Option<NodeStatus>,
    sequence: u64,
    next_status_at: Option<Mono>,
    heard_at: Option<Mono>,
    rejoined_at: Option<Mono>,
    left: bool,
    refused: u64,
}

impl Membership {
    /// Creates a membership that knows no other node. It always makes the same choices with the same seed.
    #[must_use]
    pub fn new(me: Identity, seed: u64) -> Self {
        let peer = Peer { node: me.node, incarnation: me.incarnation, rejoins: 0 };
        let rng = SplitMix::new(seed);
        Self {
            me,
            foca: Foca::with_custom_broadcast(peer, config::foca_config(), rng, Wire, UpdateFilter::new(me.node)),
            timers: Timers::default(),
            statuses: StatusTable::default(),
            known: BTreeSet::new(),
            reported: BTreeMap::new(),
            announced_to: me.node,
            next_announce_at: None,
            own_status: None,
            sequence: 0,
            next_status_at: None,
            heard_at: None,
            rejoined_at: None,
            left: false,
            refused: 0,
        }
    }

    /// Handles an input and returns its effects. It never fails: malformed datagrams are counted, see
    /// [`Self::refused`], and change nothing.
    pub fn handle(&mut self, now: Mono, input: Input) -> Vec<Effect> {
        let mut effects = Vec::new();
        if self.left {
            return effects;
        }
        match input {
            Input::Datagram { from, bytes } => self.receive(now, from, &bytes, &mut effects),
            Input::Tick => self.tick(now, &mut effects),
            Input::Announce(nodes) => {
                self.known.extend(nodes.into_iter().filter(|node| *node != self.me.node));
                self.announce(now, ANNOUNCE_FIRST, &mut effects);
            }
            Input::Forget(nodes) => nodes.iter().for_each(|node| self.forget(*node)),
            Input::Status(status) => {
                self.own_status = Some(status);
                self.next_status_at.get_or_insert(now);
                self.tick(now, &mut effects);
            }
            Input::RoundTrip(round_trip) => self.timers.follow(round_trip),
            Input::Leave => self.leave(now, &mut effects),
        }
        self.report_changes(&mut effects);
        effects
    }

    /// Returns when the next [`Input::Tick`] is due; `None` if nothing is due before another input.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Mono> {
        if self.left {
            return None;
        }
        [self.timers.first(), self.next_announce_at, self.next_status_at].into_iter().flatten().min()
    }

    /// Returns all members but this node, by id. A node that has been down for an hour is not a member any more.
    #[must_use]
    pub fn members(&self, now: Mono) -> Vec<Member> {
        let known = self.reported.iter().filter(|(node, _)| self.known.contains(node));
        known
            .map(|(&node, &(incarnation, state))| Member {
                node,
                incarnation,
                state,
                status: self.statuses.status(node, incarnation).cloned(),
                heard_ms: self.statuses.heard(node).map(|at| now.since(at)),
            })
            .collect()
    }

    /// The number of datagrams that were refused: malformed, or with a wrong sender or receiver.
    #[must_use]
    pub fn refused(&self) -> u64 {
        self.refused
    }

    fn receive(&mut self, now: Mono, from: NodeId, bytes: &[u8], effects: &mut Vec<Effect>) {
        let addressed = |packet: &Packet<'_>| {
            let Packet { header, .. } = packet;
            header.src.node == from && from != self.me.node && header.dst.node == self.me.node
        };
        let Some(packet) = wire::inspect(bytes).ok().filter(addressed) else {
            self.refused += 1;
            return;
        };
        let declares_us_down = packet.header.message == Message::TurnUndead;
        if declares_us_down && self.rejoined_at.is_some_and(|at| now.since(at) < REJOIN_INTERVAL_MS) {
            return;
        }
        self.heard_at = Some(now);
        self.statuses.record_heard(from, now);
        for (update, _) in packet.updates {
            if update.node != self.me.node {
                self.statuses.insert(update, now);
            }
        }
        self.step(now, effects, |foca, step| foca.handle_data(bytes, step));
    }

    fn tick(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        while let Some(timer) = self.timers.due(now) {
            self.step(now, effects, |foca, step| foca.handle_timer(timer, step));
        }
        if self.next_status_at.is_some_and(|at| at <= now) {
            self.publish_status(now);
        }
        if self.next_announce_at.is_some_and(|at| at <= now) {
            self.announce(now, ANNOUNCE_ROUND, effects);
        }
    }

    /// Puts the status of this node into the backlog that the next packets carry.
    fn publish_status(&mut self, now: Mono) {
        let Some(status) = self.own_status.clone() else {
            self.next_status_at = None;
            return;
        };
        self.sequence += 1;
        let update =
            StatusUpdate::new(self.me.node, self.sequence, NodeStatus { incarnation: self.me.incarnation, ..status });
        if let Err(error) = self.foca.add_broadcast(&update.to_bytes()) {
            tracing::debug!(%error, "cannot publish the status of this node");
        }
        let members = self.foca.num_members() as u64;
        self.next_status_at = Some(now.plus(STATUS_INTERVAL_MS.max(members * STATUS_INTERVAL_PER_MEMBER_MS)));
    }

    /// Announces this node to the next few nodes that are not up. If no node is heard, it includes those that seem to
    /// be up.
    fn announce(&mut self, now: Mono, limit: usize, effects: &mut Vec<Effect>) {
        let alone = self.heard_at.is_none_or(|at| now.since(at) >= ALONE_AFTER_MS);
        let up = |node: &NodeId| self.reported.get(node).is_some_and(|(_, state)| *state != MemberState::Down);
        let after = self.known.iter().filter(|node| **node > self.announced_to);
        let around = after.chain(self.known.iter().filter(|node| **node <= self.announced_to));
        let chosen: Vec<NodeId> = around.filter(|node| alone || !up(node)).take(limit).copied().collect();
        for node in chosen {
            self.announced_to = node;
            self.step(now, effects, |foca, step| foca.announce(Peer::unknown(node), step));
        }
        self.next_announce_at = (!self.known.is_empty()).then(|| now.plus(ANNOUNCE_INTERVAL_MS));
    }

    fn forget(&mut self, node: NodeId) {
        self.known.remove(&node);
        self.statuses.forget(node);
    }

    fn leave(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        self.step(now, effects, |foca, step| foca.leave_cluster(step));
        for _ in 1..LEAVE_MESSAGES {
            self.step(now, effects, |foca, step| foca.gossip(step));
        }
        self.left = true;
    }

    /// Calls the gossip library, and turns its output into effects.
    fn step(
        &mut self,
        now: Mono,
        effects: &mut Vec<Effect>,
        act: impl FnOnce(&mut Foca<Peer, Wire, SplitMix, UpdateFilter>, &mut Step<'_>) -> Result<(), foca::Error>,
    ) {
        let mut step = Step { now, timers: &mut self.timers, sends: Vec::new(), rejoined: false };
        if let Err(error) = act(&mut self.foca, &mut step) {
            tracing::debug!(%error, "a gossip step failed");
        }
        effects.extend(step.sends.into_iter().map(|(to, bytes)| Effect::Send { to, bytes }));
        if step.rejoined {
            self.rejoined_at = Some(now);
            effects.push(Effect::Rejoined);
            // The others learn the new identity from any message. But only an announcement gets an answer, so announce
            // this node even to those that seem to be up, until one answers.
            self.heard_at = None;
            self.next_announce_at = Some(now);
        }
    }

    /// Compares the members with what was reported last, and reports the differences by node id.
    fn report_changes(&mut self, effects: &mut Vec<Effect>) {
        let me = self.me.node;
        let mut changes = Vec::new();
        let mut present = 0;
        for member in self.foca.iter_membership_state().filter(|member| member.id().node != me) {
            present += 1;
            let now = (member.id().incarnation, MemberState::from(member.state()));
            if self.reported.get(&member.id().node) != Some(&now) {
                changes.push((member.id().node, now));
            }
        }
        changes.sort_unstable_by_key(|(node, _)| *node);
        for (node, now) in changes {
            let before = self.reported.insert(node, now);
            if now.1 != MemberState::Down {
                self.known.insert(node);
            }
            member::report_change(node, before, now, effects);
        }
        if present < self.reported.len() {
            self.drop_removed();
        }
        if !self.known.is_empty() && self.next_announce_at.is_none() {
            self.next_announce_at = self.heard_at.map(|at| at.plus(ANNOUNCE_INTERVAL_MS));
        }
    }

    /// Drops nodes that the library has removed, because they were down for long.
    fn drop_removed(&mut self) {
        let present: BTreeSet<NodeId> = self.foca.iter_membership_state().map(|member| member.id().node).collect();
        let gone: Vec<NodeId> = self.reported.keys().filter(|node| !present.contains(node)).copied().collect();
        for node in gone {
            self.reported.remove(&node);
            self.statuses.forget(node);
        }
    }
}
