//! The identity of a node in the gossip library: the node, the run of its process, and its rejoins.
//!
//! In SWIM, a node that was declared down by mistake can't refute that. It has to rejoin with a newer identity. The
//! incarnation of the run must not change for that, since a newer incarnation tells the dispatcher that every attempt
//! of the node is lost. So the rejoins are counted separately, and only the gossip sees them.

use relais_protocol::ids::{Incarnation, NodeId};
use serde::{Deserialize, Serialize};

/// The gossip identity of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Peer {
    /// The node. Its id is its address, because the transport finds it by that.
    pub(super) node: NodeId,
    /// The run of its process.
    pub(super) incarnation: Incarnation,
    /// How often this run has rejoined after it was declared down by mistake.
    pub(super) rejoins: u16,
}

impl Peer {
    /// A node of which only the id is known. Only an announcement may be sent to it.
    pub(super) fn unknown(node: NodeId) -> Self {
        Self { node, incarnation: Incarnation(0), rejoins: 0 }
    }
}

impl foca::Identity for Peer {
    type Addr = NodeId;

    fn renew(&self) -> Option<Self> {
        let rejoins = self.rejoins.checked_add(1)?;
        Some(Self { rejoins, ..*self })
    }

    fn addr(&self) -> NodeId {
        self.node
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        (self.incarnation, self.rejoins) > (adversary.incarnation, adversary.rejoins)
    }
}
