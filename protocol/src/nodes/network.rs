//! What nodes tell each other about the network: their addresses, and their links. None of it is in the journal, because
//! it must also spread while there is no majority.

use crate::ids::{Incarnation, NodeId};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// The path on a node's HTTP port at which a worker without UDP opens its WebSocket.
pub const GATEWAY_PATH: &str = "/v1/gateway";

/// Where a node can be dialled. `node.json` stores this for each other node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeAddress {
    /// The node.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// Its IP address and port.
    pub addr: SocketAddr,
    /// The `HOST:PORT` that it advertises, if that has a host name.
    #[serde(default)]
    pub host: Option<String>,
    /// Tells which of two addresses of the node is the newer one.
    #[serde(default)]
    pub version: AddressVersion,
}

/// Orders the addresses that one node has had. Only the node itself raises it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AddressVersion {
    /// The run of the node's process.
    pub incarnation: Incarnation,
    /// Counts the addresses of that run from 1. It is 0 for an address from the ledger or from a hello, which have neither
    /// this count nor a host name.
    pub change: u32,
}

impl NodeAddress {
    /// Returns the address of a node of which only the IP address is known.
    #[must_use]
    pub fn without_host(node: NodeId, name: String, addr: SocketAddr, incarnation: Incarnation) -> Self {
        Self { node, name, addr, host: None, version: AddressVersion { incarnation, change: 0 } }
    }

    /// Returns the address as people should write it: with the host name, if there is one.
    #[must_use]
    pub fn text(&self) -> String {
        self.host.clone().unwrap_or_else(|| self.addr.to_string())
    }
}

/// A connection to another node, as measured at one end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// The node at the other end.
    pub to: NodeId,
    /// The time of a round trip, in µs.
    pub round_trip_us: u32,
    /// The share of sent packets that were lost.
    pub loss_percent: u8,
    /// Whether the other node has dialled this one. Behind NAT, a node only has links that it has dialled itself.
    pub has_dialled_in: bool,
}
