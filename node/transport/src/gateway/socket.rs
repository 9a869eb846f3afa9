//! The worker's end: a socket for QUIC, and the task that keeps a WebSocket open for its packets.

use super::carrier::{self, Packet};
use super::https::{self, Opened};
use super::{ANY_GATEWAY, address_behind_gateway, node_at};
use crate::connections::close_if_silent;
use crate::dialler::Dialler;
use crate::refusal::Refusal;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, FuturesUnordered};
use parking_lot::Mutex;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Further packets are dropped, which tells QUIC to slow down. A longer queue would delay heartbeats on a slow line.
const OUTGOING_PACKETS_MAX: usize = 96;
const INCOMING_PACKETS_MAX: usize = 1_024;
/// If the gateway's machine dies, nobody closes the WebSocket. The next one must be open before a lease of 3 s ends.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// After this time without a dispatcher, the gateway itself may be cut off.
const SEARCH_MAX: Duration = Duration::from_secs(2);
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const LONGEST_PAUSE: Duration = Duration::from_secs(3);

/// Stands in for the UDP socket.
#[derive(Debug)]
pub(crate) struct GatewaySocket {
    outgoing: mpsc::Sender<Packet>,
    incoming: Mutex<mpsc::Receiver<Packet>>,
}

/// The other ends of the socket's queues.
pub(crate) struct PacketQueues {
    outgoing: mpsc::Receiver<Packet>,
    incoming: mpsc::Sender<Packet>,
}

impl GatewaySocket {
    pub(crate) fn with_queues() -> (Arc<Self>, PacketQueues) {
        let (send, outgoing) = mpsc::channel(OUTGOING_PACKETS_MAX);
        let (incoming, receive) = mpsc::channel(INCOMING_PACKETS_MAX);
        (Arc::new(Self { outgoing: send, incoming: Mutex::new(receive) }), PacketQueues { outgoing, incoming })
    }
}

#[derive(Debug)]
struct AlwaysWritable;

impl UdpPoller for AlwaysWritable {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl AsyncUdpSocket for GatewaySocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(AlwaysWritable)
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if let Some(node) = node_at(transmit.destination) {
            let _ = self.outgoing.try_send(Packet { node, bytes: Bytes::copy_from_slice(transmit.contents) });
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        // Without its task, the socket is as silent as one without a network.
        let Some(packet) = ready!(self.incoming.lock().poll_recv(context)) else { return Poll::Pending };

        let len = packet.bytes.len().min(buffers[0].len());
        buffers[0][..len].copy_from_slice(&packet.bytes[..len]);
        meta[0] = RecvMeta { addr: address_behind_gateway(packet.node), len, stride: len, ecn: None, dst_ip: None };
        Poll::Ready(Ok(1))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(ANY_GATEWAY)
    }
}

impl PacketQueues {
    /// Carries packets until the WebSocket breaks or is silent for so long, or the socket is dropped.
    pub(crate) async fn carry(&mut self, opened: Opened, silence_max: Duration) -> io::Result<()> {
        let outgoing = stream::poll_fn(|context| self.outgoing.poll_recv(context));
        let deliver = |packet| {
            let _ = self.incoming.try_send(packet);
            Ok(())
        };
        carrier::carry(opened.websocket, outgoing, deliver, silence_max).await
    }

    /// Opens one WebSocket after another. The node has `seeds` while it finds no dispatcher.
    pub(crate) async fn keep_open(
        mut self,
        url: String,
        dialler: Dialler,
        mut seeds: watch::Receiver<Vec<SocketAddr>>,
    ) {
        loop {
            let not_before = Instant::now() + FIRST_PAUSE;
            let opened = first_opened(&url, &dialler).await;
            let Opened { gateway, took, .. } = opened;
            *dialler.shared.gateway.write() = Some(gateway);
            tracing::info!(url, %gateway, "opened a WebSocket to the cluster");

            // A voter learns the new path only from a packet. One that does not answer there is dialled again.
            for link in dialler.shared.links.read().values() {
                let _ = link.connection.send_datagram(Bytes::new());
                tokio::spawn(close_if_silent(link.clone()));
            }

            // A new WebSocket breaks the handshakes that are under way, so a far worker must wait longer.
            tokio::select! {
                ended = self.carry(opened, SILENCE_MAX + took) => match ended {
                    Ok(()) => return,
                    Err(error) => tracing::warn!(%gateway, %error, "lost the WebSocket connection to the cluster; reconnecting"),
                },
                Some(()) = search_lasts(&mut seeds, SEARCH_MAX + 4 * took) => {
                    tracing::warn!(%gateway, "can't reach a dispatcher through this gateway; opening a new WebSocket");
                }
            }
            sleep_until(not_before).await;
        }
    }
}

/// Waits until the node has had seeds for so long. Returns `None` if the transport is closed.
async fn search_lasts(seeds: &mut watch::Receiver<Vec<SocketAddr>>, limit: Duration) -> Option<()> {
    loop {
        seeds.wait_for(|seeds| !seeds.is_empty()).await.ok()?;
        if timeout(limit, seeds.wait_for(Vec::is_empty)).await.is_err() {
            return Some(());
        }
    }
}

/// Attempts overlap, because a load balancer may pass one to a dead machine, and wait there for a minute.
async fn first_opened(url: &str, dialler: &Dialler) -> Opened {
    let began = Instant::now();
    let mut attempts = FuturesUnordered::new();
    loop {
        let own = dialler.credentials.borrow().identity.clone();
        let cluster_cas = own.trusted().map(|ca| ca.sha256()).collect();
        attempts.push(async move { https::open(url, cluster_cas, Some(&own)).await });

        let mut pause = pin!(sleep((began.elapsed() / 4).clamp(FIRST_PAUSE, LONGEST_PAUSE)));
        loop {
            tokio::select! {
                Some(attempt) = attempts.next() => match attempt {
                    Ok(opened) => return opened,
                    Err(error) => dialler.shared.refusals.note(url, Refusal::Other, &error),
                },
                () = &mut pause => break,
            }
        }
    }
}
