//! Gossip between the nodes: their fitness, for the election, and their load, for people. It never decides that a node is dead.

use crate::base::membership::Member;
use crate::base::membership::Membership;
use crate::base::membership::{Effect, Identity, Input, news_about};
use crate::base::membership::{NodeStatus, RoleHint};
use crate::base::node::Node;
use crate::base::shortages::Shortages;
use bytes::Bytes;
use parking_lot::Mutex;
use relais_core::network::RoundTrip;
use relais_host::metrics::MetricsSampler;
use relais_journal::Journal;
use relais_protocol::codec;
use relais_protocol::ids::NodeId;
use relais_protocol::message::{Datagram, LogPosition};
use std::sync::Arc;
use std::time::Duration;

/// Interval between updates of this node's status.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between ticks of the membership.
const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// The gossip of this node, and its own status.
pub(crate) struct Gossip {
    node: Arc<Node>,
    shortages: Arc<Shortages>,
    membership: Mutex<Membership>,
    own: Mutex<Option<NodeStatus>>,
}

impl Gossip {
    /// Creates the service. It knows no other node yet.
    #[must_use]
    pub(crate) fn new(node: Arc<Node>, shortages: Arc<Shortages>, seed: u64) -> Arc<Self> {
        let identity = Identity { node: node.id, incarnation: node.incarnation };
        let membership = Mutex::new(Membership::new(identity, seed));
        Arc::new(Self { node, shortages, membership, own: Mutex::default() })
    }

    /// Runs the gossip, as long as the node runs.
    pub(crate) async fn run(self: Arc<Self>) {
        assert!(!relais_core::planted::is_planted("gossip-panics"), "a planted bug");

        let mut sampler = MetricsSampler::new();
        let mut sampled = tokio::time::Instant::now() - SAMPLE_INTERVAL;
        loop {
            let has_peers = self.own.lock().is_none() || self.node.addresses.read().has_others();
            self.node.next_check_if(TICK_INTERVAL, |view| has_peers && !view.is_non_voter()).await;
            if sampled.elapsed() + TICK_INTERVAL / 2 >= SAMPLE_INTERVAL {
                sampled = tokio::time::Instant::now();
                let connected = self.node.transport().map(|net| net.connected()).unwrap_or_default();
                self.input(Input::Announce(connected));
                let longest = self.node.network.links.read().all().map(|(_, link)| RoundTrip::of(&link)).max();
                self.input(Input::RoundTrip(longest.unwrap_or_default()));
                match sampler.sample(self.node.clock.mono()) {
                    Ok(metrics) => {
                        let status = self.sample(&metrics);
                        *self.own.lock() = Some(status.clone());
                        self.input(Input::Status(status));
                    }
                    Err(error) => tracing::debug!(%error, "cannot read the machine's metrics"),
                }
            }
            self.input(Input::Tick);
        }
    }

    fn sample(&self, metrics: &relais_host::metrics::HostMetrics) -> NodeStatus {
        let facts = self.node.facts.read();
        let view = self.node.election.view();
        let status = self.node.journal().map(|journal| journal.status().borrow().clone()).unwrap_or_default();
        NodeStatus {
            incarnation: self.node.incarnation,
            role: if view.is_dispatcher { RoleHint::Dispatcher } else { RoleHint::Worker },
            ready: self.node.fitness.reason().is_none(),
            slots: facts.slots,
            running: u32::try_from(self.node.worker.state().running).unwrap_or(u32::MAX),
            cpu_percent: metrics.cpu_percent,
            memory_available_bytes: metrics.memory_available_bytes,
            net_in_bytes_per_second: metrics.net_in_bytes_per_second,
            net_out_bytes_per_second: metrics.net_out_bytes_per_second,
            journal_index: status.applied.unwrap_or_default().0,
            last_log: status.last_log.map(|at| LogPosition::new(at.term, at.index)).unwrap_or_default(),
            version: facts.version.clone(),
            journal: self.node.raft_id().journal(),
            limits: self.shortages.reported(),
        }
    }

    pub(crate) fn receive(&self, from: NodeId, bytes: Vec<u8>) {
        // Gossip about a voter can move the dispatcher or get a voter replaced, so workers may only report on each other.
        let credible =
            if self.node.distrusts(from) { news_about(&bytes, |node| self.node.distrusts(node)) } else { Some(bytes) };
        if let Some(bytes) = credible {
            self.input(Input::Datagram { from, bytes });
        }
    }

    fn input(&self, input: Input) {
        let effects = self.membership.lock().handle(self.node.clock.mono(), input);
        for effect in effects {
            match effect {
                Effect::Send { to, bytes } => self.send(to, bytes),
                Effect::Suspect(node, _) => tracing::debug!(%node, "gossip suspects a node"),
                Effect::Down(node, _) => tracing::debug!(%node, "gossip marked a node as down"),
                Effect::Up(..) | Effect::Recovered(..) | Effect::Rejoined => {}
            }
        }
    }

    fn send(&self, to: NodeId, bytes: Vec<u8>) {
        let Some(net) = self.node.transport() else { return };
        // Voters do not relay, so that a broken connection between them is noticed.
        let relay = self.node.relay_to(to).filter(|_| self.node.election.view().is_non_voter());
        let (receiver, datagram) = match relay {
            Some(relay) => (relay, Datagram::Relayed { from: self.node.id, to, bytes }),
            None => (to, Datagram::Gossip(bytes)),
        };
        net.send_datagram(receiver, Bytes::from(codec::encode(codec::FORMAT, &datagram)));
    }

    /// Returns the other nodes, as gossip knows them.
    pub(crate) fn members(&self) -> Vec<Member> {
        self.membership.lock().members(self.node.clock.mono())
    }

    /// Returns the status of this node, as last sampled.
    pub(crate) fn own_status(&self) -> Option<NodeStatus> {
        self.own.lock().clone()
    }
}
