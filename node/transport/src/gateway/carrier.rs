//! Sends and receives the packets in a WebSocket, in the same way at both of its ends.
//!
//! Proxies buffer megabytes and never drop a packet, so QUIC would fill them, and a heartbeat would wait for seconds behind a
//! large file. So each ping counts the bytes sent, its pong confirms them, and only a window of bytes may be unconfirmed.

use bytes::{Buf, Bytes};
use futures::{FutureExt, Sink, SinkExt, Stream, StreamExt};
use relais_protocol::ids::NodeId;
use std::io;
use std::pin::pin;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_websockets::{Error, Limits, Message, WebSocketStream};

/// The window is what the other end has confirmed in the last such interval. So this is also about the longest delay.
const PING_INTERVAL: Duration = Duration::from_millis(300);
const WINDOW_BYTES_MIN: u64 = 64 << 10;
/// Pongs must come back well before the smallest window is full.
const BYTES_PER_PING: u64 = WINDOW_BYTES_MIN / 4;
/// The longest message is a greeting with a certificate.
const MESSAGE_BYTES_MAX: usize = 4 << 10;

pub(super) fn limits() -> Limits {
    Limits::default().max_payload_len(Some(MESSAGE_BYTES_MAX))
}

/// A QUIC packet, with the node to which the worker sends it or from which it gets it.
#[derive(Debug)]
pub(super) struct Packet {
    pub(super) node: NodeId,
    pub(super) bytes: Bytes,
}

impl Packet {
    pub(super) fn encode(&self) -> Message {
        Message::binary([&self.node.0.to_be_bytes()[..], &self.bytes].concat())
    }

    pub(super) fn decode(mut bytes: Bytes) -> io::Result<Self> {
        let node = bytes.try_get_u32().map_err(|_| io::Error::other("a message is too short"))?;
        Ok(Self { node: NodeId(node), bytes })
    }
}

/// Carries packets until the WebSocket breaks, `deliver` fails, or `outgoing` ends.
pub(super) async fn carry(
    websocket: WebSocketStream<impl AsyncRead + AsyncWrite + Unpin>,
    outgoing: impl Stream<Item = Packet>,
    mut deliver: impl FnMut(Packet) -> io::Result<()>,
    silence_max: Duration,
) -> io::Result<()> {
    let (sink, mut messages) = websocket.split();
    let (confirm, confirmed) = watch::channel(0);

    let receiving = async {
        loop {
            let next = timeout(silence_max, messages.next())
                .await
                .map_err(|_| io::Error::other("the connection timed out"))?;
            let message =
                next.ok_or_else(|| io::Error::other("the connection was closed"))?.map_err(io::Error::other)?;

            if message.is_binary() {
                deliver(Packet::decode(message.into_payload().into())?)?;
                // One read can bring more packets than their receiver has room for.
                tokio::task::consume_budget().await;
            } else if message.is_pong()
                && let Ok(count) = message.as_payload()[..].try_into()
            {
                confirm.send_replace(u64::from_be_bytes(count));
            }
        }
    };
    tokio::select! {
        ended = receiving => ended,
        ended = send(sink, outgoing, confirmed) => ended.map_err(io::Error::other),
    }
}

async fn send(
    mut sink: impl Sink<Message, Error = Error> + Unpin,
    outgoing: impl Stream<Item = Packet>,
    mut confirmed: watch::Receiver<u64>,
) -> Result<(), Error> {
    let mut outgoing = pin!(outgoing.fuse());
    let mut ticks = interval(PING_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let mut sent: u64 = 0;
    let mut next_ping_at = 0;
    let mut window = WINDOW_BYTES_MIN;
    let mut confirmed_at_tick = 0;
    loop {
        let confirmed_now = *confirmed.borrow_and_update();
        let has_room = sent.saturating_sub(confirmed_now) < window;

        tokio::select! {
            _ = ticks.tick() => {
                window = confirmed_now.saturating_sub(confirmed_at_tick).max(WINDOW_BYTES_MIN);
                confirmed_at_tick = confirmed_now;
                next_ping_at = sent;
            }
            _ = confirmed.changed() => continue,
            mut next = outgoing.next(), if has_room => {
                if next.is_none() {
                    return Ok(());
                }
                // The packets that wait already share one write.
                while let Some(packet) = next.take() {
                    sent += packet.bytes.len() as u64;
                    sink.feed(packet.encode()).await?;
                    if sent < next_ping_at {
                        next = outgoing.next().now_or_never().flatten();
                    }
                }
            }
        }

        if sent >= next_ping_at {
            sink.feed(Message::ping(sent.to_be_bytes().to_vec())).await?;
            next_ping_at = sent + BYTES_PER_PING;
        }
        sink.flush().await?;
    }
}
