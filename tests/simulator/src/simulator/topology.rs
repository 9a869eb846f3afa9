//! Lays the network of a plan, and models who can dial whom in it. Messages pass between two nodes only once one of them has
//! dialled the other at its present address. Here all nodes try to connect, also those without a vote.

use super::Simulation;
use super::events::{Event, NetworkEvent};
use relais_protocol::ids::NodeId;
use relais_protocol::nodes::network::NodeAddress;

/// The round trips of a handshake.
const HANDSHAKE_ROUND_TRIPS: u64 = 2;
/// The shortest and the longest time until a node starts again at its new address, in ms.
const MOVE_MS: (u64, u64) = (100, 900);

impl Simulation {
    /// Sets up the network of the plan, if it has one.
    pub(crate) fn lay_network(&mut self) {
        let Some(topology) = self.plan.topology.clone() else { return };
        for (from, to) in self.all_links() {
            let link = self.network.link(from, to);
            link.delay = topology.delay(from, to);
            link.loss = topology.loss;
            link.awaits_dial = true;
        }

        for node in &mut self.nodes {
            node.host = topology.has_names.then(|| format!("n{}.test:1", node.id));
        }
        let addresses: Vec<NodeAddress> = self.nodes.iter().map(|node| node.address()).collect();
        for node in &mut self.nodes {
            node.disk.addresses.clone_from(&addresses);
        }

        if let Some((from, to, at)) = topology.broken {
            self.schedule(at, Event::Network(NetworkEvent::Breaks(from, to)));
        }
        for (node, at) in topology.moves {
            self.schedule(at, Event::Network(NetworkEvent::Moves(node)));
        }
        self.schedule(topology.loss_at, Event::Network(NetworkEvent::Loss));
    }

    pub(crate) fn on_network_event(&mut self, event: NetworkEvent) {
        match event {
            NetworkEvent::Dialled(from, to) => {
                if self.is_dial_answered(from, to) && !self.network.is_connected(from, to) {
                    self.trace.line(self.now, from.0.into(), || format!("has dialled n{to}"));
                    self.network.set_connected(from, to, true);
                }
            }
            NetworkEvent::Breaks(from, to) => {
                self.trace.line(self.now, 0, || format!("FAULT the way from n{from} to n{to} breaks"));
                self.network.link(from, to).cuts += 1;
            }
            NetworkEvent::Moves(node) => {
                self.crash(node);
                let addr = &mut self.node(node).addr;
                addr.set_port(addr.port() + 1);
                let pause = self.rng.range(MOVE_MS.0, MOVE_MS.1);
                self.schedule(pause, Event::Start(node));
            }
            NetworkEvent::Loss => self.lose_what_is_promised(),
            NetworkEvent::AfterLoss => self.check_promise(),
        }
    }

    /// Returns whether `from` knows an address at which it can dial `to`.
    pub(crate) fn can_dial(&self, from: NodeId, to: NodeId) -> bool {
        // When the faults are over, the network is a local one again.
        let Some(topology) = self.plan.topology.as_ref().filter(|_| self.history.recovery.is_none()) else {
            return true;
        };
        let known = self.process(from).and_then(|process| process.network.book.of(to));
        let is_current = |known: &NodeAddress| known.host.is_some() || known.addr == self.nodes[to.0 as usize - 1].addr;
        !topology.behind_nat.contains(&to) && known.is_some_and(is_current)
    }

    fn is_dial_answered(&self, from: NodeId, to: NodeId) -> bool {
        self.process(to).is_some() && self.network.is_open(from, to) && self.can_dial(from, to)
    }

    pub(crate) fn dial_peers(&mut self, id: NodeId) {
        for peer in self.ids.clone() {
            if peer != id && !self.network.is_connected(id, peer) && self.is_dial_answered(id, peer) {
                let takes_ms = HANDSHAKE_ROUND_TRIPS * self.network.round_trip_ms(id, peer);
                self.schedule(takes_ms, Event::Network(NetworkEvent::Dialled(id, peer)));
            }
        }
    }

    /// Ends the connections of a process that has ended.
    pub(crate) fn end_connections(&mut self, id: NodeId) {
        if self.plan.topology.is_none() {
            return;
        }
        for peer in self.ids.clone() {
            self.network.set_connected(id, peer, false);
        }
    }
}
