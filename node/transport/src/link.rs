//! A connection to a peer, and the calls over it.

use crate::handshake::Hello;
use crate::inbound::PeerInfo;
use crate::refusal::Refusal;
use crate::rpc::frame::header;
use crate::rpc::mux::Mux;
use crate::rpc::{CallError, FrameReceiver, FrameSender, Purpose, StreamKind, decode_answer};
use bytes::Bytes;
use parking_lot::Mutex;
use quinn::Connection;
use relais_protocol::ids::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::runtime::Handle;

/// A connection to a peer whose hello was checked, with its long-lived call streams.
pub(super) struct Link {
    pub(super) peer: NodeId,
    pub(super) connection: Connection,
    pub(super) detail: PeerInfo,
    pub(super) dialled_by: NodeId,
    /// The random number of the peer's process, from its hello.
    pub(super) run: u64,
    /// The number of this connection among those that the dialling process made.
    pub(super) dial: u64,
    /// Whether another connection has to replace this one.
    pub(super) is_outdated: AtomicBool,
    /// Whether the peer has dialled this node: for this connection, or in a [check](crate::dial_check).
    pub(super) has_dialled_in: AtomicBool,
    /// Whether this node is waiting for a sign of life, because another process claims to be the peer.
    pub(super) is_in_doubt: AtomicBool,
    muxes: Mutex<BTreeMap<Purpose, Arc<Mux>>>,
}

impl Link {
    /// Creates a link to the node that sent the hello `theirs`. `dialled_by` dialled it, as its connection number
    /// `dial`.
    pub(super) fn new(
        connection: Connection,
        theirs: &Hello,
        detail: PeerInfo,
        (dialled_by, dial): (NodeId, u64),
    ) -> Arc<Self> {
        Arc::new(Self {
            peer: theirs.node,
            connection,
            detail,
            dialled_by,
            run: theirs.run,
            dial,
            is_outdated: AtomicBool::new(false),
            has_dialled_in: AtomicBool::new(dialled_by == theirs.node),
            is_in_doubt: AtomicBool::new(false),
            muxes: Mutex::default(),
        })
    }

    /// Returns the long-lived call stream for `purpose`. It is opened on first use, and again after it has failed.
    fn mux(&self, purpose: Purpose, net_runtime: &Handle) -> Arc<Mux> {
        let mut muxes = self.muxes.lock();
        match muxes.get(&purpose) {
            Some(mux) if !mux.is_closed() => mux.clone(),
            _ => {
                let mux = Mux::open(self.connection.clone(), purpose, net_runtime);
                muxes.insert(purpose, mux.clone());
                mux
            }
        }
    }

    /// Sends a request and waits for the answer. The future may be dropped at any time; then it is unknown whether the
    /// peer handled the request.
    pub(super) async fn call(
        self: Arc<Self>,
        purpose: Purpose,
        request: Bytes,
        net_runtime: &Handle,
    ) -> Result<Bytes, CallError> {
        header(request.len(), purpose.frame_bytes_max())?;
        if !purpose.is_long_lived() {
            return call_on_own_stream(&self.connection, purpose, request).await;
        }
        let mux = self.mux(purpose, net_runtime);
        // The task of the stream keeps the link alive, not the call.
        drop(self);
        mux.call(request).await
    }

    /// Sends a request and ignores the answer. Returns `false` if the request can't be sent.
    pub(super) fn notify(&self, purpose: Purpose, request: Bytes, net_runtime: &Handle) -> bool {
        let fits = purpose.is_long_lived() && header(request.len(), purpose.frame_bytes_max()).is_ok();
        fits && self.mux(purpose, net_runtime).notify(request)
    }

    /// Opens a framed stream.
    pub(super) async fn open(&self, purpose: Purpose) -> Result<(FrameSender, FrameReceiver), CallError> {
        let (mut send, recv) = self.connection.open_bi().await.map_err(CallError::lost)?;
        let _ = send.set_priority(purpose.priority());
        send.write_all(&[purpose as u8, StreamKind::Frames as u8]).await.map_err(CallError::lost)?;
        Ok((FrameSender::new(send, purpose), FrameReceiver::new(recv, purpose)))
    }

    pub(super) fn is_closed(&self) -> bool {
        self.connection.close_reason().is_some()
    }

    /// Checks whether this link replaces `old`, which is still connected.
    pub(super) fn supersedes(&self, old: &Self) -> Result<(), Refusal> {
        let (new_run, old_run) = (self.detail.incarnation, old.detail.incarnation);
        let from_other_address = self.detail.remote != old.detail.remote;
        if new_run > old_run && !from_other_address {
            return Ok(());
        }
        if new_run != old_run || self.run != old.run {
            return Err(Refusal::Copied);
        }
        let later =
            if self.dialled_by == old.dialled_by { self.dial > old.dial } else { self.dialled_by < old.dialled_by };
        if later { Ok(()) } else { Err(Refusal::Duplicate) }
    }
}

async fn call_on_own_stream(connection: &Connection, purpose: Purpose, request: Bytes) -> Result<Bytes, CallError> {
    let (mut send, recv) = connection.open_bi().await.map_err(CallError::lost)?;
    let _ = send.set_priority(purpose.priority());
    let length = header(request.len(), purpose.frame_bytes_max())?;
    let mut first = vec![purpose as u8, StreamKind::Call as u8];
    first.extend_from_slice(&length);
    send.write_all_chunks(&mut [first.into(), request]).await.map_err(CallError::lost)?;
    let _ = send.finish();
    let mut recv = FrameReceiver::limited(recv, purpose.frame_bytes_max() + 1);
    let answer =
        recv.next().await?.ok_or_else(|| CallError::lost("the stream ended before the response was complete"))?;
    decode_answer(answer)
}
