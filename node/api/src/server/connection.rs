//! Time-outs and limits for each client connection.
//!
//! ```text
//!   accepted ──first byte──► request head ──handler starts──► handler ──response written──► idle ──byte──► head …
//!   5 s                      5 to 10 s                        no limit                      80 s
//!
//!   client does not read the response: 15 to 20 s
//! ```
//!
//! The HTTP library limits the time only for the first request head of a connection. This wrapper around the socket
//! also limits the later ones, and it closes connections whose client does not read its response. It does not parse
//! HTTP: it sees only bytes. [`RequestTracker`] shows whether a handler has a request. [`crate::http::body`] limits the
//! time for bodies.
//!
//! The library also starts a request for each head in its read buffer. So a connection may have at most [`PIPELINED_MAX`]
//! pipelined requests.
//!
//! Time is counted in ticks of one timer, so that a request usually needs no clock reading.
//!
//! With TLS the wrapper sees the decrypted bytes, so the same limits hold. [`Connection::accept`] tells both apart by the
//! first byte.

use crate::auth::LocalUser;
use crate::server::certificate::Certificate;
use nix::sys::socket::{setsockopt, sockopt};
use std::cell::Cell;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

/// The length of a tick.
const TICK: Duration = Duration::from_secs(5);
/// The ticks within which a request head must be complete.
const HEAD_TICKS: u32 = 2;
/// The ticks after which a response counts as not read by the client.
const UNREAD_TICKS: u32 = 4;
/// The ticks after which an idle connection is closed; slightly longer than the keep-alive time.
const IDLE_TICKS: u32 = 16;

/// The number of bytes to read before yielding. Otherwise the library reads on, 128 KiB and more, before it notices
/// that no handler reads the body.
const YIELD_BYTES: usize = 16 << 10;
/// The maximum number of pipelined requests.
const PIPELINED_MAX: u32 = 64;
/// The first byte of a TLS connection. No HTTP request begins with it.
const TLS_HANDSHAKE: u8 = 0x16;

/// Tracks which requests of a connection are with a handler. Time-outs for the client apply only while there are none.
#[derive(Clone, Default)]
pub(crate) struct RequestTracker(Rc<TrackerState>);

#[derive(Default)]
struct TrackerState {
    /// Requests with a handler, including responses that are still being streamed.
    handled: Cell<u32>,
    /// The tick in which the current request head began to arrive.
    head_since: Cell<Option<u32>>,
    /// Request heads that have arrived, but have no handler yet.
    pipelined: Cell<u32>,
}

/// Marks a request as handled until it is dropped.
pub(crate) struct HandledRequest(RequestTracker);

impl RequestTracker {
    /// Marks the next request as handled.
    pub(crate) fn start_handler(&self) -> HandledRequest {
        self.0.handled.set(self.0.handled.get() + 1);
        self.0.head_since.set(None);
        self.0.pipelined.set(self.0.pipelined.get().saturating_sub(1));
        HandledRequest(self.clone())
    }

    fn is_waiting_for_client(&self) -> bool {
        self.0.handled.get() == 0
    }
}

impl Drop for HandledRequest {
    fn drop(&mut self) {
        let state = &self.0.0;
        state.handled.set(state.handled.get().saturating_sub(1));
    }
}

/// Counts request lines by their end: ` HTTP/1.x` before a line break. Bodies are JSON, where no line ends like this.
#[derive(Clone, Copy, Debug, Default)]
struct RequestLines {
    /// How many bytes of the version have matched so far.
    matched: usize,
}

impl RequestLines {
    const VERSION: &[u8] = b" HTTP/1.";

    /// Returns how many request lines end in `bytes`.
    fn count(&mut self, bytes: &[u8]) -> u32 {
        let (mut count, mut from) = (0, 0);
        for to in memchr::memchr_iter(b'\n', bytes).map(|at| at + 1).chain([bytes.len()]) {
            count += self.count_in_line(&bytes[from..to]);
            from = to;
        }
        count
    }

    /// Like [`RequestLines::count`], for bytes that have a line break only at their end.
    fn count_in_line(&mut self, bytes: &[u8]) -> u32 {
        // Only the last bytes matter: the version, its digit and the line break.
        let from = bytes.len().saturating_sub(Self::VERSION.len() + 3);
        if from > 0 {
            self.matched = 0;
        }
        let mut count = 0;
        for byte in &bytes[from..] {
            let digit = Self::VERSION.len();
            self.matched = match (self.matched, byte) {
                (matched, byte) if Self::VERSION.get(matched) == Some(byte) => matched + 1,
                (matched, b'0'..=b'9') if matched == digit => matched + 1,
                (matched, b'\r') if matched > digit => matched,
                (matched, b'\n') if matched > digit => {
                    count += 1;
                    0
                }
                (_, byte) => usize::from(*byte == b' '),
            };
        }
        count
    }
}

/// The current tick, and the ticks of the last events.
#[derive(Clone, Copy, Debug, Default)]
struct Ticks {
    now: u32,
    last_transfer: u32,
    blocked_since: Option<u32>,
}

impl Ticks {
    /// Returns which time-out has expired, if any.
    fn expired(self, head_since: Option<u32>, is_waiting_for_client: bool) -> Option<&'static str> {
        let since = |then: u32| self.now.saturating_sub(then);
        if head_since.is_some_and(|began| since(began) >= HEAD_TICKS) {
            return Some("timed out waiting for request headers");
        }
        if self.blocked_since.is_some_and(|began| since(began) >= UNREAD_TICKS) {
            return Some("timed out because the client isn't reading the response");
        }
        (is_waiting_for_client && since(self.last_transfer) >= IDLE_TICKS).then_some("closed an idle connection")
    }
}

/// Whether a connection is encrypted. Handlers find it beside the [`RequestTracker`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct IsEncrypted(pub(crate) bool);

/// A client connection with its time-outs and limits.
pub(crate) struct Connection {
    io: Either<TcpStream, Box<TlsStream<TcpStream>>>,
    tracker: RequestTracker,
    timer: Pin<Box<Sleep>>,
    ticks: Ticks,
    request_lines: RequestLines,
    /// Bytes read since the last yield.
    read_since_yield: usize,
}

impl Connection {
    pub(crate) fn local_user(&self) -> LocalUser {
        let socket = match &self.io {
            Either::Left(plain) => plain,
            Either::Right(encrypted) => encrypted.get_ref().0,
        };
        let ends = socket.peer_addr().ok().zip(socket.local_addr().ok());
        ends.map(|(client, server)| LocalUser::of(client, server)).unwrap_or_default()
    }

    /// Waits until the client begins to send, and completes the TLS handshake if it sends one. The caller limits the
    /// time.
    ///
    /// # Errors
    /// If the connection breaks, or the client does not accept the certificate.
    pub(crate) async fn accept(io: TcpStream, certificate: &Certificate) -> io::Result<Self> {
        let mut first = [0];
        io.peek(&mut first).await?;
        // Without a certificate, the client gets what it would get from a server without TLS: an HTTP error.
        let config = if first == [TLS_HANDSHAKE] { certificate.current() } else { None };
        let io = match config {
            None => Either::Left(io),
            Some(config) => Either::Right(Box::new(TlsAcceptor::from(config).accept(io).await?)),
        };
        Ok(Self {
            io,
            tracker: RequestTracker::default(),
            timer: Box::pin(sleep(TICK)),
            ticks: Ticks::default(),
            request_lines: RequestLines::default(),
            read_since_yield: 0,
        })
    }

    /// Whether the client uses TLS.
    pub(crate) fn is_encrypted(&self) -> IsEncrypted {
        IsEncrypted(matches!(self.io, Either::Right(_)))
    }

    /// The tracker for the handlers of this connection.
    pub(crate) fn tracker(&self) -> RequestTracker {
        self.tracker.clone()
    }

    fn check_time_outs(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        while self.timer.as_mut().poll(cx).is_ready() {
            self.timer.as_mut().reset(Instant::now() + TICK);
            self.ticks.now += 1;
            if let Some(why) = self.ticks.expired(self.tracker.0.head_since.get(), self.tracker.is_waiting_for_client())
            {
                if self.ticks.blocked_since.is_some() {
                    self.discard_unsent();
                }
                return Err(io::Error::new(io::ErrorKind::TimedOut, why));
            }
        }
        Ok(())
    }

    /// Makes the kernel discard the data that the client has not read.
    fn discard_unsent(&self) {
        let at_once = nix::libc::linger { l_onoff: 1, l_linger: 0 };
        let socket = match &self.io {
            Either::Left(socket) => socket,
            Either::Right(tls) => tls.get_ref().0,
        };
        if let Err(error) = setsockopt(socket, sockopt::Linger, &at_once) {
            tracing::debug!(%error, "can't discard unsent data while closing a connection");
        }
    }

    /// Records whether the client accepted data.
    fn record_write(&mut self, polled: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if polled.is_pending() {
            self.ticks.blocked_since.get_or_insert(self.ticks.now);
        } else {
            self.ticks.blocked_since = None;
            self.ticks.last_transfer = self.ticks.now;
        }
        polled
    }
}

impl AsyncRead for Connection {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.check_time_outs(cx)?;
        if this.read_since_yield >= YIELD_BYTES {
            this.read_since_yield = 0;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let before = into.filled().len();
        ready!(Pin::new(&mut this.io).poll_read(cx, into))?;
        let received = &into.filled()[before..];
        this.read_since_yield += received.len();
        if received.is_empty() {
            return Poll::Ready(Ok(()));
        }
        let state = &this.tracker.0;
        this.ticks.last_transfer = this.ticks.now;
        if this.tracker.is_waiting_for_client() {
            state.head_since.set(state.head_since.get().or(Some(this.ticks.now)));
        }
        state.pipelined.set(state.pipelined.get() + this.request_lines.count(received));
        if state.pipelined.get() > PIPELINED_MAX {
            return Poll::Ready(Err(io::Error::other("too many pipelined requests")));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.check_time_outs(cx)?;
        let polled = Pin::new(&mut this.io).poll_write(cx, bytes);
        this.record_write(polled)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.check_time_outs(cx)?;
        let polled = Pin::new(&mut this.io).poll_write_vectored(cx, pieces);
        this.record_write(polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.check_time_outs(cx)?;
        let polled = Pin::new(&mut this.io).poll_flush(cx);
        // TLS accepts data before the client does, and holds it back.
        if polled.is_pending() {
            this.ticks.blocked_since.get_or_insert(this.ticks.now);
        } else {
            this.ticks.blocked_since = None;
        }
        polled
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.check_time_outs(cx)?;
        Pin::new(&mut this.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_phase_has_its_time_out() {
        let at = |now, last_transfer, blocked_since| Ticks { now, last_transfer, blocked_since };
        assert_eq!(at(9, 9, None).expired(None, true), None);
        assert!(
            at(11, 11, None).expired(Some(10), true).is_none() && at(12, 12, None).expired(Some(10), true).is_some()
        );
        assert!(
            at(13, 10, Some(10)).expired(None, false).is_none() && at(14, 10, Some(10)).expired(None, false).is_some()
        );
        assert!(at(25, 10, None).expired(None, true).is_none() && at(26, 10, None).expired(None, true).is_some());
        assert_eq!(at(9_999, 0, None).expired(None, false), None, "there is no limit for handlers");
    }

    #[test]
    fn request_lines_are_counted_across_reads() {
        let text = b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\nPOST /v1/jobs HTTP/1.0\n\n{\"a\": \"GET HTTP/1.1\"}\nGET  HTTP/1.1\r\n";
        assert_eq!(RequestLines::default().count(text), 3);
        for size in 1..text.len() {
            let mut request_lines = RequestLines::default();
            assert_eq!(
                text.chunks(size).map(|piece| request_lines.count(piece)).sum::<u32>(),
                3,
                "in pieces of {size}"
            );
        }
        let mut request_lines = RequestLines::default();
        assert_eq!(
            request_lines.count(&[b'x'; 5_000]) + request_lines.count(b" HTTP/1.1\r") + request_lines.count(b"\n"),
            1
        );
    }

    #[test]
    fn time_outs_pause_while_a_handler_runs() {
        let tracker = RequestTracker::default();
        tracker.0.head_since.set(Some(3));
        let (first, second) = (tracker.start_handler(), tracker.start_handler());
        assert!(tracker.0.head_since.get().is_none() && !tracker.is_waiting_for_client());
        drop(first);
        assert!(!tracker.is_waiting_for_client());
        drop(second);
        assert!(tracker.is_waiting_for_client());
    }
}
