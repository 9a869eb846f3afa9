//! Serves the streams that peers open. The transport's thread reads the requests, and the main runtime handles them.
//! Short requests that are cheap to handle stay on the transport's thread, since waking another thread would cost more.

use crate::counters::count;
use crate::link::Link;
use crate::quic::CLOSE_REFUSED;
use crate::rpc::mux::{CALL_ID_BYTES, NO_ANSWER, STATUS_BYTES, WriteBatch};
use crate::rpc::{FrameReceiver, FrameSender, Purpose, StreamKind, encode_answer};
use crate::shared::Shared;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::FutureExt;
use quinn::{RecvStream, SendStream, VarInt};
use relais_protocol::ids::NodeId;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};

/// The highest number of calls of one long-lived stream that are handled at the same time. Further calls wait in the
/// stream.
const CONCURRENT_MAX: usize = 1_024;
/// Longer requests are always handled by the main runtime.
const SHORT_REQUEST_BYTES: usize = 16 * 1024;

/// Accepts the streams of a peer until the connection ends.
pub(super) async fn accept_streams(shared: Arc<Shared>, link: Arc<Link>) {
    while let Ok((send, recv)) = link.connection.accept_bi().await {
        tokio::spawn(serve(shared.clone(), link.peer, send, recv));
    }
}

async fn serve(shared: Arc<Shared>, from: NodeId, mut send: SendStream, mut recv: RecvStream) {
    let mut first = [0; 2];
    if recv.read_exact(&mut first).await.is_err() {
        return;
    }
    let (Some(purpose), Some(kind)) = (Purpose::from_byte(first[0]), StreamKind::from_byte(first[1])) else {
        tracing::debug!(%from, purpose = first[0], kind = first[1], "refused a stream with an unknown purpose or kind");
        let _ = send.reset(VarInt::from_u32(CLOSE_REFUSED));
        let _ = recv.stop(VarInt::from_u32(CLOSE_REFUSED));
        return;
    };
    let _ = send.set_priority(purpose.priority());
    match kind {
        StreamKind::Hello => {}
        StreamKind::Call => {
            let main = shared.main_runtime.clone();
            main.spawn(serve_call(shared, from, purpose, send, recv));
        }
        StreamKind::Calls => serve_calls(shared, from, purpose, send, recv).await,
        StreamKind::Frames => {
            let (send, recv) = (FrameSender::new(send, purpose), FrameReceiver::new(recv, purpose));
            shared.notify(|node| node.stream(from, purpose, send, recv));
        }
    }
}

/// Serves a call that has its own stream.
async fn serve_call(shared: Arc<Shared>, from: NodeId, purpose: Purpose, send: SendStream, recv: RecvStream) {
    let max = purpose.frame_bytes_max();
    let request = match FrameReceiver::limited(recv, max).next().await {
        Ok(Some(request)) => request,
        Ok(None) => return,
        Err(e) => {
            tracing::debug!(%from, ?purpose, "failed to read a request: {e}");
            return;
        }
    };
    let (status, content) = encode_answer(handle(&shared, from, purpose, request).await, max);
    let mut answer = BytesMut::with_capacity(STATUS_BYTES + content.len());
    answer.put_u8(status);
    answer.put_slice(&content);
    let mut send = FrameSender::limited(send, STATUS_BYTES + max);
    // The caller may be gone. Then nobody needs the answer.
    if send.send(answer.freeze()).await.is_ok() {
        send.finish();
    }
}

/// Serves the long-lived stream of a purpose.
async fn serve_calls(shared: Arc<Shared>, from: NodeId, purpose: Purpose, send: SendStream, recv: RecvStream) {
    let max = purpose.frame_bytes_max();
    let (answers, queue) = mpsc::channel(CONCURRENT_MAX);
    let recv = FrameReceiver::limited(recv, CALL_ID_BYTES + max);
    tokio::select! {
        () = read_requests(&shared, from, purpose, recv, answers) => {}
        () = write_answers(send, queue, max) => {}
    }
}

type Numbered = (u64, Result<Bytes, String>);

async fn read_requests(
    shared: &Arc<Shared>,
    from: NodeId,
    purpose: Purpose,
    mut recv: FrameReceiver,
    answers: mpsc::Sender<Numbered>,
) {
    let concurrent = Arc::new(Semaphore::new(CONCURRENT_MAX));
    loop {
        let mut request = match recv.next().await {
            Ok(Some(request)) if request.len() >= CALL_ID_BYTES => request,
            Ok(_) => return,
            Err(e) => {
                tracing::debug!(%from, ?purpose, "failed to read from a stream of requests: {e}");
                return;
            }
        };
        let number = request.get_u64();
        let Ok(permit) = concurrent.clone().acquire_owned().await else {
            return;
        };
        let (shared, answers) = (shared.clone(), answers.clone());
        let main = shared.main_runtime.clone();
        let is_short = request.len() <= SHORT_REQUEST_BYTES && purpose.is_cheap();
        let work = async move {
            let answer = handle(&shared, from, purpose, request).await;
            if number != NO_ANSWER {
                let _ = answers.send((number, answer)).await;
            }
            drop(permit);
        };
        if is_short {
            tokio::spawn(work);
        } else {
            main.spawn(work);
        }
    }
}

async fn write_answers(mut send: SendStream, mut queue: mpsc::Receiver<Numbered>, max: usize) {
    let mut batch = WriteBatch::new(CALL_ID_BYTES + STATUS_BYTES + max);
    let put = |batch: &mut WriteBatch, (number, answer): Numbered| {
        let (status, content) = encode_answer(answer, max);
        let mut head = [0; CALL_ID_BYTES + STATUS_BYTES];
        head[..CALL_ID_BYTES].copy_from_slice(&number.to_be_bytes());
        head[CALL_ID_BYTES] = status;
        batch.put(&head, content).is_ok()
    };
    while let Some(answer) = queue.recv().await {
        let mut fits = put(&mut batch, answer);
        while fits
            && !batch.is_full()
            && let Ok(answer) = queue.try_recv()
        {
            fits = put(&mut batch, answer);
        }
        if !fits || batch.write(&mut send).await.is_err() {
            return;
        }
    }
}

/// Calls the node's handler. If the handler panics, the caller gets an error and the stream stays usable.
async fn handle(shared: &Shared, from: NodeId, purpose: Purpose, request: Bytes) -> Result<Bytes, String> {
    count(&shared.counters.calls_in, 1);
    let inbound = shared.inbound.clone();
    let work = AssertUnwindSafe(async move { inbound.call(from, purpose, request).await });
    match work.catch_unwind().await {
        Ok(answer) => answer,
        Err(_) => {
            tracing::error!(%from, ?purpose, "a request handler panicked");
            Err("internal error: the handler panicked".to_owned())
        }
    }
}
