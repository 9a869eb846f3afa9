//! Carries the QUIC packets of a worker that has no UDP through a WebSocket. The node at its other end is the *gateway*.
//!
//! ```text
//! worker ══ WebSocket ══ (proxy ══ load balancer ══) gateway ── UDP ── each voter
//! ```
//!
//! The gateway only passes packets on, so mutual TLS holds from end to end. A packet names a node, never an address. To the
//! voters, a new WebSocket looks like a NAT that has changed a port, so the QUIC connections outlive it.

mod carrier;
mod greeting;
mod https;
mod relay;
mod socket;
mod trust;

pub use https::GatewayError;
pub(crate) use https::open;
pub(crate) use relay::Relay;
pub(crate) use socket::{GatewaySocket, PacketQueues};

use relais_protocol::ids::NodeId;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

/// The prefix `100::/64`, which is reserved for packets that no network carries.
const DISCARD_PREFIX: u128 = 0x100 << 112;

/// The seed that stands for the current gateway. No node has the id 0.
pub const ANY_GATEWAY: SocketAddr = address_behind_gateway(NodeId(0));

/// Returns the address at which a worker with a gateway dials a node. QUIC needs an address, so this one holds the node's id.
#[must_use]
pub const fn address_behind_gateway(node: NodeId) -> SocketAddr {
    SocketAddr::new(IpAddr::V6(Ipv6Addr::from_bits(DISCARD_PREFIX | node.0 as u128)), 1)
}

fn node_at(addr: SocketAddr) -> Option<NodeId> {
    let IpAddr::V6(ip) = addr.ip() else { return None };
    u32::try_from(ip.to_bits() ^ DISCARD_PREFIX).ok().map(NodeId)
}

#[cfg(test)]
mod tests;
