//! QUIC settings: time-outs, flow control, buffers, and keys that survive a restart.

mod congestion;
pub(super) mod partition;

use crate::identity::NodeKey;
use congestion::FlooredCubic;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{AckFrequencyConfig, EndpointConfig, IdleTimeout, ServerConfig, TransportConfig, VarInt};
use quinn_proto::HashedConnectionIdGenerator;
use std::sync::Arc;
use std::time::Duration;

/// QUIC application error codes with which connections are closed.
pub(super) const CLOSE_GOODBYE: u32 = 1;
pub(super) const CLOSE_DUPLICATE: u32 = 2;
pub(super) const CLOSE_REFUSED: u32 = 3;
pub(super) const CLOSE_DONE: u32 = 4;
pub(super) const CLOSE_BUSY: u32 = 5;
pub(super) const CLOSE_REMOVED: u32 = 6;

/// The idle time-out for `near` peers. It is well below a worker's lease (3 s).
const NEAR_IDLE_MS: u32 = 1_500;
/// The idle time-out for joining. A wrong address fails after it, so it must outlast some lost packets on a long link.
const JOIN_IDLE_MS: u32 = 3_000;
/// The keep-alive interval for `near` peers.
const NEAR_KEEP_ALIVE: Duration = Duration::from_millis(400);
/// A packet that only acknowledges others is sent after this many, or after 25 ms. QUIC's default is every second packet.
/// But most packets get an answer, which can carry the acknowledgement.
const ACK_PACKETS: u32 = 4;
/// The idle time-out and the keep-alive interval for all other peers. The dialling node's settings decide, since the shorter
/// time-out applies to both sides.
const FAR_IDLE_MS: u32 = 15_000;
const FAR_KEEP_ALIVE: Duration = Duration::from_secs(5);
/// Other peers acknowledge only every tenth packet, or after 150 ms; quinn shortens that to the round-trip time, but not
/// below 25 ms. This saves CPU in large clusters. The price: lost packets are sent again that much later.
const FAR_ACK_PACKETS: u32 = 10;
const FAR_ACK_DELAY: Duration = Duration::from_millis(150);
/// The initial estimate of the round-trip time. It decides how soon a lost first packet is sent again.
const FIRST_RTT: Duration = Duration::from_millis(100);
/// After this many acknowledgements, the first round trip is about a hundredth of the average.
const SETTLED_ACKS: u64 = 32;
/// If more datagrams are queued, the oldest are dropped: an old heartbeat is worth nothing.
const DATAGRAM_SEND_BYTES: usize = 4 * 1024;
const DATAGRAM_RECEIVE_BYTES: usize = 64 * 1024;

const MIB: u32 = 1024 * 1024;
/// Flow-control limits before the peer is authenticated.
const HANDSHAKE_WINDOW: u32 = 256 * 1024;
const HANDSHAKE_STREAMS: u32 = 2;
/// Flow-control limits for an authenticated peer.
const PEER_WINDOW: u32 = 64 * MIB;
const PEER_STREAMS: u32 = 1_024;
const STREAM_WINDOW: u32 = 8 * MIB;
const SEND_WINDOW: u64 = 16 * MIB as u64;

fn transport(idle_ms: u32, keep_alive: Option<Duration>) -> Arc<TransportConfig> {
    Arc::new(settings(idle_ms, keep_alive))
}

fn settings(idle_ms: u32, keep_alive: Option<Duration>) -> TransportConfig {
    let mut acks = AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(VarInt::from_u32(ACK_PACKETS));
    let mut config = TransportConfig::default();
    config
        .ack_frequency_config(Some(acks))
        .max_idle_timeout(Some(IdleTimeout::from(VarInt::from_u32(idle_ms))))
        .keep_alive_interval(keep_alive)
        .initial_rtt(FIRST_RTT)
        .max_concurrent_bidi_streams(VarInt::from_u32(HANDSHAKE_STREAMS))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .receive_window(VarInt::from_u32(HANDSHAKE_WINDOW))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW))
        .send_window(SEND_WINDOW)
        .congestion_controller_factory(Arc::new(FlooredCubic::default()))
        .datagram_send_buffer_size(DATAGRAM_SEND_BYTES)
        .datagram_receive_buffer_size(Some(DATAGRAM_RECEIVE_BYTES));
    config
}

/// Raises the limits of a connection after its peer is authenticated.
pub(super) fn raise_limits(connection: &quinn::Connection) {
    connection.set_receive_window(VarInt::from_u32(PEER_WINDOW));
    connection.set_max_concurrent_bi_streams(VarInt::from_u32(PEER_STREAMS));
}

pub(super) fn server(tls: QuicServerConfig) -> ServerConfig {
    let mut config = ServerConfig::with_crypto(Arc::new(tls));
    config
        .transport_config(transport(FAR_IDLE_MS, None))
        .max_incoming(1_024)
        .incoming_buffer_size(64 * 1024)
        .incoming_buffer_size_total(4 * u64::from(MIB));
    config
}

/// Returns the client configuration for `near` peers.
pub(super) fn client(tls: QuicClientConfig) -> quinn::ClientConfig {
    let mut config = quinn::ClientConfig::new(Arc::new(tls));
    config.transport_config(transport(NEAR_IDLE_MS, Some(NEAR_KEEP_ALIVE)));
    config
}

/// Returns the client configuration for all other peers.
pub(super) fn far_client(near: &quinn::ClientConfig) -> quinn::ClientConfig {
    let mut config = near.clone();
    let mut acks = AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(VarInt::from_u32(FAR_ACK_PACKETS)).max_ack_delay(Some(FAR_ACK_DELAY));
    let mut settings = settings(FAR_IDLE_MS, Some(FAR_KEEP_ALIVE));
    settings.ack_frequency_config(Some(acks));
    config.transport_config(Arc::new(settings));
    config
}

/// Returns the client configuration for joining.
pub(super) fn join_client(tls: QuicClientConfig) -> quinn::ClientConfig {
    let mut config = quinn::ClientConfig::new(Arc::new(tls));
    config.transport_config(transport(JOIN_IDLE_MS, Some(NEAR_KEEP_ALIVE)));
    config
}

/// Returns the client configuration for tunnels.
pub(super) fn tunnel_client(tls: QuicClientConfig) -> quinn::ClientConfig {
    let mut config = quinn::ClientConfig::new(Arc::new(tls));
    config.transport_config(transport(FAR_IDLE_MS, Some(NEAR_KEEP_ALIVE)));
    config
}

/// Returns the endpoint configuration. Both keys are derived from the node's key. So a restarted node recognizes the
/// connection ids of its previous run. It answers them with a stateless reset, and the peers dial again at once.
pub(super) fn endpoint(key: &NodeKey) -> EndpointConfig {
    let reset = aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA256, &key.derive("relais stateless reset"));
    let mut ids = [0; 8];
    ids.copy_from_slice(&key.derive("relais connection ids")[..8]);
    let ids = u64::from_be_bytes(ids);
    let mut config = EndpointConfig::new(Arc::new(reset));
    config.cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(ids)));
    config
}

/// Returns the round trip of a connection. QUIC's average begins with the first packet, which may have waited for seconds in the
/// socket of a stalled peer. That would look like distance and make all leases longer. So a new connection has its shortest one.
pub(super) fn round_trip(stats: &quinn::ConnectionStats) -> Duration {
    if stats.frame_rx.acks < SETTLED_ACKS { stats.path.min_rtt } else { stats.path.rtt }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_handshake_is_no_distance_but_a_later_change_is() {
        let mut stats = quinn::ConnectionStats::default();
        stats.path.min_rtt = Duration::from_millis(1);
        stats.path.rtt = Duration::from_millis(700);

        stats.frame_rx.acks = 3;
        assert_eq!(round_trip(&stats), Duration::from_millis(1));
        stats.frame_rx.acks = 100;
        assert_eq!(round_trip(&stats), Duration::from_millis(700));
    }
}
