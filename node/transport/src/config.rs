//! The settings of the transport, the hello and the socket that follow from them, and the reasons why a start can fail.

use crate::gateway::{GatewaySocket, PacketQueues};
use crate::handshake::Hello;
use crate::identity::Identity;
use crate::inbound::VersionRange;
use crate::tls::TlsError;
use quinn::{AsyncUdpSocket, Runtime as _, TokioRuntime};
use relais_host::clock::Clock;
use relais_protocol::ids::Incarnation;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use tokio::runtime::{Handle, Runtime};

/// The settings of the transport.
#[derive(Clone, Debug)]
pub struct NetConfig {
    /// The UDP address to listen at. With port 0 the system chooses a free port.
    pub listen: SocketAddr,
    /// The URL of the cluster, for a worker that uses a [gateway](crate::gateway). Such a worker does not listen.
    pub gateway_url: Option<String>,
    /// The addresses to advertise to peers. If empty, the address that the node listens at.
    pub advertise: Vec<SocketAddr>,
    /// The URL of this node's HTTP API to advertise to peers.
    pub http: Option<String>,
    /// This node's certificates and key. They contain its node id and its cluster id.
    pub identity: Identity,
    /// This node's name.
    pub name: String,
    /// The incarnation of this node's process.
    pub incarnation: Incarnation,
    /// After its start, this node leaves dialling to the voters with lower ids for so long.
    pub first_dial_delay: std::time::Duration,
    /// The version of this software.
    pub software: String,
    /// The supported protocol versions.
    pub versions: VersionRange,
    /// The clock for certificate checks and logs.
    pub clock: Clock,
    /// The runtime for the futures of [`Inbound`](crate::Inbound).
    pub main_runtime: Handle,
}

/// The reasons why the transport can't start.
#[derive(Debug, thiserror::Error)]
pub enum NetError {
    /// The UDP port is in use, or the address does not belong to this machine.
    #[error(
        "can't listen on UDP {addr}: {source}; stop the process that uses the port, or choose another address with --listen"
    )]
    Listen {
        /// The address.
        addr: SocketAddr,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The identity can't be used for TLS.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The thread or its runtime could not be started.
    #[error(
        "can't start the network thread: {0}; check the limits on processes and open files (`ulimit -u`, `ulimit -n`)"
    )]
    Thread(io::Error),
}

pub(super) fn hello_of(config: &NetConfig, local_addr: SocketAddr) -> Hello {
    let advertise = if config.advertise.is_empty() { vec![local_addr] } else { config.advertise.clone() };
    Hello {
        cluster: config.identity.cluster.to_string(),
        node: config.identity.node,
        name: config.name.clone(),
        incarnation: config.incarnation,
        software: config.software.clone(),
        versions: config.versions,
        advertise,
        http: config.http.clone(),
        run: relais_host::entropy::random_u64(),
        dial: 0,
    }
}

/// A node without a UDP socket uses a gateway.
pub(super) fn open_socket(
    udp: Option<UdpSocket>,
    runtime: &Runtime,
) -> io::Result<(Arc<dyn AsyncUdpSocket>, Option<PacketQueues>)> {
    let Some(udp) = udp else {
        let (socket, queues) = GatewaySocket::with_queues();
        return Ok((socket, Some(queues)));
    };

    let _within = runtime.enter();
    Ok((TokioRuntime.wrap_udp_socket(udp)?, None))
}
