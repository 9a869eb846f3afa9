//! Multiplexes calls over one long-lived stream. Each frame carries the number of its call, and answers may arrive in
//! any order.
//!
//! ```text
//! call ──(number, request)──► bounded queue ──► task that owns the stream ══► peer
//!   ▲                                                    │
//!   └───────────── oneshot, found by number ◄────────────┘
//! ```
//!
//! A task on the transport's thread owns the stream, so a cancelled call can't interrupt a frame.

use super::frame::{FrameReceiver, HEADER_BYTES, header};
use super::{CallError, Purpose, StreamKind, decode_answer};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use quinn::{Connection, SendStream};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

/// The bytes of a call's number, in front of each request and answer.
pub(crate) const CALL_ID_BYTES: usize = 8;
/// The bytes of an answer's status, after the number.
pub(crate) const STATUS_BYTES: usize = 1;
/// The number of a request that needs no answer. Version 0.5.0 answers it all the same.
pub(crate) const NO_ANSWER: u64 = u64::MAX;
const QUEUE_MAX: usize = 1_024;
/// Frames are combined into one write until they reach this size.
const BATCH_BYTES: usize = 64 * 1024;
/// Longer contents are passed on without a copy.
const COPY_MAX: usize = 8 * 1024;

/// The calling side of a long-lived stream.
pub(crate) struct Mux {
    requests: mpsc::Sender<(u64, Bytes)>,
    pending: Arc<Mutex<PendingCalls>>,
    next: AtomicU64,
}

#[derive(Default)]
struct PendingCalls {
    calls: HashMap<u64, oneshot::Sender<Bytes>>,
    /// The reason why the stream has ended, once it has.
    closed: Option<String>,
}

/// Removes a call from the pending ones when its future ends or is dropped.
struct CallGuard<'a>(&'a Mux, u64);

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        self.0.pending.lock().calls.remove(&self.1);
    }
}

impl Mux {
    /// Creates the multiplexer. The stream is opened in the background.
    pub(crate) fn open(connection: Connection, purpose: Purpose, net_runtime: &Handle) -> Arc<Self> {
        let (requests, queue) = mpsc::channel(QUEUE_MAX);
        let pending = Arc::<Mutex<PendingCalls>>::default();
        let mux = Arc::new(Self { requests, pending: pending.clone(), next: AtomicU64::new(0) });
        net_runtime.spawn(async move {
            let why = drive(&connection, purpose, queue, &pending).await;
            let mut pending = pending.lock();
            pending.closed = Some(why.to_string());
            pending.calls.clear();
        });
        mux
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.pending.lock().closed.is_some()
    }

    /// Makes one call and waits for the answer.
    pub(crate) async fn call(&self, request: Bytes) -> Result<Bytes, CallError> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let (answer, answered) = oneshot::channel();
        {
            let mut pending = self.pending.lock();
            if let Some(why) = &pending.closed {
                return Err(CallError::lost(why));
            }
            pending.calls.insert(number, answer);
        }
        let _guard = CallGuard(self, number);
        let lost =
            || CallError::Lost(self.pending.lock().closed.clone().unwrap_or_else(|| "the stream ended".to_owned()));
        self.requests.send((number, request)).await.map_err(|_| lost())?;
        decode_answer(answered.await.map_err(|_| lost())?)
    }

    /// Sends a request that needs no answer. Returns `false` if the queue is full.
    pub(crate) fn notify(&self, request: Bytes) -> bool {
        self.requests.try_send((NO_ANSWER, request)).is_ok()
    }
}

async fn drive(
    connection: &Connection,
    purpose: Purpose,
    queue: mpsc::Receiver<(u64, Bytes)>,
    pending: &Mutex<PendingCalls>,
) -> CallError {
    let (mut send, recv) = match connection.open_bi().await {
        Ok(stream) => stream,
        Err(e) => return CallError::lost(e),
    };
    let _ = send.set_priority(purpose.priority());
    if let Err(e) = send.write_all(&[purpose as u8, StreamKind::Calls as u8]).await {
        return CallError::lost(e);
    }
    let max = purpose.frame_bytes_max();
    let recv = FrameReceiver::limited(recv, CALL_ID_BYTES + STATUS_BYTES + max);
    tokio::select! {
        e = write_requests(send, queue, max) => e,
        e = read_answers(recv, pending) => e,
    }
}

async fn write_requests(mut send: SendStream, mut queue: mpsc::Receiver<(u64, Bytes)>, max: usize) -> CallError {
    let mut batch = WriteBatch::new(CALL_ID_BYTES + max);
    while let Some((number, request)) = queue.recv().await {
        if let Err(e) = batch.put(&number.to_be_bytes(), request) {
            return e;
        }
        while !batch.is_full()
            && let Ok((number, request)) = queue.try_recv()
        {
            if let Err(e) = batch.put(&number.to_be_bytes(), request) {
                return e;
            }
        }
        if let Err(e) = batch.write(&mut send).await {
            return e;
        }
    }
    CallError::lost("the stream is no longer in use")
}

async fn read_answers(mut recv: FrameReceiver, pending: &Mutex<PendingCalls>) -> CallError {
    loop {
        let mut answer = match recv.next().await {
            Ok(Some(answer)) if answer.len() >= CALL_ID_BYTES + STATUS_BYTES => answer,
            Ok(Some(_)) => return CallError::lost("the peer sent a response without a request number"),
            Ok(None) => return CallError::lost("the peer closed the stream"),
            Err(e) => return e.into(),
        };
        let call = pending.lock().calls.remove(&answer.get_u64());
        // The call may have been cancelled.
        if let Some(call) = call {
            let _ = call.send(answer);
        }
    }
}

/// Frames that are combined into one write.
pub(crate) struct WriteBatch {
    max: usize,
    parts: Vec<Bytes>,
    tail: BytesMut,
    bytes: usize,
}

impl WriteBatch {
    pub(crate) fn new(max: usize) -> Self {
        Self { max, parts: Vec::new(), tail: BytesMut::new(), bytes: 0 }
    }

    pub(crate) fn put(&mut self, head: &[u8], content: Bytes) -> Result<(), CallError> {
        let length = header(head.len() + content.len(), self.max)?;
        self.tail.put_slice(&length);
        self.tail.put_slice(head);
        self.bytes += HEADER_BYTES + head.len() + content.len();
        if content.len() <= COPY_MAX {
            self.tail.put_slice(&content);
        } else {
            self.parts.push(self.tail.split().freeze());
            self.parts.push(content);
        }
        Ok(())
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= BATCH_BYTES
    }

    pub(crate) async fn write(&mut self, send: &mut SendStream) -> Result<(), CallError> {
        self.parts.push(self.tail.split().freeze());
        self.bytes = 0;
        let mut parts = std::mem::take(&mut self.parts);
        send.write_all_chunks(&mut parts).await.map_err(CallError::lost)
    }
}
