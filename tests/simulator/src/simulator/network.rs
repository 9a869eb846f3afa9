//! A model of the network. Datagrams can be lost. Messages in streams are only late, unless the link is cut.

use super::events::Message;
use crate::rng::Rng;
use relais_protocol::ids::NodeId;

/// All node ids are below this.
const IDS: usize = 8;

/// One direction of a link between two nodes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Link {
    /// The number of faults that cut the link.
    pub(crate) cuts: u32,
    /// The number of faults that hold its messages.
    pub(crate) holds: u32,
    /// The percentage of datagrams that are lost. Messages in streams are delayed instead.
    pub(crate) loss: u64,
    /// The percentage of messages that arrive twice.
    pub(crate) duplicate: u64,
    /// The shortest and the longest delay, in ms.
    pub(crate) delay: (u64, u64),
    /// True until one of the two nodes has dialled the other. On a local network they need not.
    pub(crate) awaits_dial: bool,
}

/// A link without faults.
pub(crate) const HEALTHY: Link = Link { cuts: 0, holds: 0, loss: 0, duplicate: 0, delay: (1, 3), awaits_dial: false };

/// How a message is delivered.
pub(crate) enum Delivery {
    /// It arrives after the first delay, and again after the second one, in ms.
    Arrives(u64, Option<u64>),
    /// It is held until its link is released.
    Held,
    /// It is lost.
    Lost,
}

/// All links.
pub(crate) struct Network {
    links: [[Link; IDS]; IDS],
    /// Held messages.
    pub(crate) held: Vec<(NodeId, NodeId, Message)>,
}

impl Network {
    pub(crate) fn new() -> Self {
        Self { links: [[HEALTHY; IDS]; IDS], held: Vec::new() }
    }

    pub(crate) fn link(&mut self, from: NodeId, to: NodeId) -> &mut Link {
        &mut self.links[from.0 as usize][to.0 as usize]
    }

    /// Returns whether both directions between two nodes are open.
    pub(crate) fn is_open(&self, a: NodeId, b: NodeId) -> bool {
        let cuts = |from: NodeId, to: NodeId| self.links[from.0 as usize][to.0 as usize].cuts;
        cuts(a, b) + cuts(b, a) == 0
    }

    /// Returns whether messages pass between two nodes.
    pub(crate) fn is_connected(&self, a: NodeId, b: NodeId) -> bool {
        self.is_open(a, b) && !self.links[a.0 as usize][b.0 as usize].awaits_dial
    }

    /// Sets whether two nodes have a connection.
    pub(crate) fn set_connected(&mut self, a: NodeId, b: NodeId, is_connected: bool) {
        self.link(a, b).awaits_dial = !is_connected;
        self.link(b, a).awaits_dial = !is_connected;
    }

    /// Returns the mean time of a round trip between two nodes, in ms.
    pub(crate) fn round_trip_ms(&self, a: NodeId, b: NodeId) -> u64 {
        let one_way = |from: NodeId, to: NodeId| {
            let (shortest, longest) = self.links[from.0 as usize][to.0 as usize].delay;
            shortest.midpoint(longest)
        };
        one_way(a, b) + one_way(b, a)
    }

    /// Repairs all links. Held messages stay until they are released.
    pub(crate) fn heal(&mut self) {
        self.links = [[HEALTHY; IDS]; IDS];
    }

    /// Removes and returns the messages whose links hold nothing any more.
    pub(crate) fn release(&mut self) -> Vec<(NodeId, NodeId, Message)> {
        let links = self.links;
        let is_free = |from: NodeId, to: NodeId| links[from.0 as usize][to.0 as usize].holds == 0;
        let (free, held) = std::mem::take(&mut self.held).into_iter().partition(|(from, to, _)| is_free(*from, *to));
        self.held = held;
        free
    }

    pub(crate) fn route(&mut self, rng: &mut Rng, from: NodeId, to: NodeId, datagram: bool) -> Delivery {
        if from == to {
            return Delivery::Arrives(0, None);
        }
        let link = *self.link(from, to);
        if link.cuts > 0 || link.awaits_dial {
            return Delivery::Lost;
        }
        if link.holds > 0 && !datagram {
            return Delivery::Held;
        }
        let mut delay = rng.range(link.delay.0, link.delay.1);
        if rng.chance(link.loss) {
            if datagram {
                return Delivery::Lost;
            }
            // The sender notices the loss after a round trip.
            delay += 2 * link.delay.0 + rng.range(30, 250);
        }
        let duplicate = rng.chance(link.duplicate).then(|| delay + rng.range(0, 200));
        Delivery::Arrives(delay, duplicate)
    }
}
