//! Forwards HTTP requests from a node without a ledger to one that has it. A forwarded request is not forwarded again.
//!
//! Each request is one stream: the request and the details of its caller in a frame each, the head of the response in the
//! next one, then the body. If the
//! client disconnects, the stream ends, and the work for it stops.

use crate::base::client::{DispatcherClient, PAUSE};
use crate::base::election::Changes;
use crate::base::node::Node;
use crate::base::replica::Replica;
use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use relais_api::backend::{ForwardedHead, ForwardedRequest, ForwardedResponse};
use relais_api::{Api, large_work};
use relais_host::failure::DispatcherUnavailable;
use relais_protocol::codec;
use relais_protocol::ids::NodeId;
use relais_protocol::message::{CALL_BYTES_MAX, Call, Reply};
use relais_transport::{FrameReceiver, FrameSender, Purpose};
use std::io;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

/// Forwards HTTP requests to other nodes, and answers theirs.
pub(crate) struct Forwarding {
    node: Arc<Node>,
    client: Arc<DispatcherClient>,
    replica: Arc<Replica>,
    /// The HTTP API of this node. The HTTP server owns it.
    api: OnceLock<Weak<Api>>,
    permits: Arc<Semaphore>,
}

impl Forwarding {
    /// Creates the service. It does nothing until its methods are called.
    #[must_use]
    pub(crate) fn new(node: Arc<Node>, client: Arc<DispatcherClient>, replica: Arc<Replica>) -> Arc<Self> {
        Arc::new(Self { node, client, replica, api: OnceLock::new(), permits: Arc::new(Semaphore::new(FORWARDED_MAX)) })
    }
}

/// The longest wait that a read may request, and the time for its answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(610);
/// Time to open a stream: their number is limited.
const OPEN_LIMIT: Duration = Duration::from_secs(1);
/// Time for the body of a response that was complete when its head was sent.
const BODY_LIMIT: Duration = Duration::from_secs(30);
/// The number of requests that a node forwards at once. It leaves enough streams for the API and the journal.
pub(crate) const FORWARDED_MAX: usize = 700;
/// Time for the status of a token.
const TOKEN_LIMIT: Duration = Duration::from_secs(2);
/// Size limit of one frame of a body.
const PIECE_BYTES: usize = 256 << 10;

/// Answers a request. `worker` is its sender if that isn't trusted to have authorized it. `api` is `None` once the HTTP server has
/// stopped.
async fn answer_with(api: Option<Arc<Api>>, worker: Option<NodeId>, request: ForwardedRequest) -> ForwardedResponse {
    match (api, worker) {
        (Some(api), Some(worker)) => api.answer_for_worker(worker, request).await,
        (Some(api), None) => api.answer_forwarded(request).await,
        (None, _) => ForwardedResponse {
            head: ForwardedHead { status: 503, ..ForwardedHead::default() },
            body: stream::empty().boxed(),
        },
    }
}

/// The result of sending a request to one node.
enum ForwardResult {
    Answered(ForwardedResponse),
    /// The node did not accept the request.
    NotAccepted,
    /// The node accepted the request, but did not answer.
    NotAnswered,
}

/// Sends a body as it is produced. If it fails, the stream is aborted, so that the receiver notices.
async fn write_body(mut send: FrameSender, mut body: stream::BoxStream<'static, io::Result<Bytes>>) {
    loop {
        let piece = tokio::select! {
            piece = body.next() => piece,
            () = send.closed() => return,
        };
        match piece {
            Some(Ok(mut piece)) => {
                while !piece.is_empty() {
                    let part = piece.split_to(piece.len().min(PIECE_BYTES));
                    if send.send(part).await.is_err() {
                        return;
                    }
                }
            }
            Some(Err(_)) => return send.abort(),
            None => return send.finish(),
        }
    }
}

/// Joins the frames of a stream; `None` if it breaks off.
async fn read_all(mut recv: FrameReceiver) -> Option<Bytes> {
    let mut pieces = Vec::new();
    while let Some(piece) = recv.next().await.ok()? {
        pieces.push(piece);
    }

    let bytes = pieces.iter().map(Bytes::len).sum();
    Some(large_work::compute(bytes, move || Bytes::from(pieces.concat())).await)
}

/// Returns the frames of a stream as a body. It fails when the dispatcher changes, so that a client that follows events
/// asks again, and does not wait for a machine that may be gone.
fn body_of(recv: FrameReceiver, changed: Changes) -> stream::BoxStream<'static, io::Result<Bytes>> {
    stream::unfold(Some((recv, changed)), |from| async {
        let (mut recv, mut changed) = from?;
        let next = tokio::select! {
            biased;
            next = recv.next() => next.map_err(io::Error::other),
            () = changed.dispatcher_changes() => Err(io::Error::other("the dispatcher has changed")),
        };
        match next {
            Ok(piece) => piece.map(|piece| (Ok(piece), Some((recv, changed)))),
            Err(error) => Some((Err(error), None)),
        }
    })
    .boxed()
}

impl Forwarding {
    /// Sets the HTTP API, once it has started.
    pub(crate) fn set_api(&self, api: &Arc<Api>) {
        let _ = self.api.set(Arc::downgrade(api));
    }

    /// Forwards a request to another node: the dispatcher, or any other one that can answer. A node that has just
    /// started is not connected yet, so the request is held for a while.
    pub(crate) async fn forward(
        self: Arc<Self>,
        request: ForwardedRequest,
    ) -> Result<ForwardedResponse, DispatcherUnavailable> {
        let Ok(permit) = self.permits.clone().try_acquire_owned() else {
            return Err(DispatcherUnavailable(format!(
                "this node has no journal and is already forwarding {FORWARDED_MAX} requests; use another node"
            )));
        };

        let is_repeatable = request.repeatable;
        let bytes = request.body.len();
        let encode = move || [Bytes::from(codec::encode(codec::FORMAT, &request)), Bytes::from(request.caller_details)];
        let message = large_work::compute(bytes, encode).await;

        let deadline = self.client.hold_until();
        loop {
            for node in self.candidates() {
                match self.forward_to(node, message.clone()).await {
                    ForwardResult::Answered(response) => return Ok(response.with(permit)),
                    ForwardResult::NotAnswered if !is_repeatable => {
                        let name = self.node.name_of(node);
                        let why = format!(
                            "`{name}` received the request but did not respond; the request may have taken effect, so check \
                             before you retry"
                        );
                        return Err(DispatcherUnavailable(why));
                    }
                    ForwardResult::NotAnswered | ForwardResult::NotAccepted => {}
                }
            }
            if Instant::now() >= deadline {
                return Err(DispatcherUnavailable(self.client.why_no_dispatcher()));
            }
            sleep(PAUSE).await;
        }
    }

    async fn forward_to(&self, node: NodeId, message: [Bytes; 2]) -> ForwardResult {
        // The loss of the connection to a dead machine is noticed late. A new dispatcher is known sooner.
        let mut changed = self.node.election.changed();
        let Some(net) = self.node.transport() else { return ForwardResult::NotAccepted };
        let Ok(Ok((mut send, mut recv))) = timeout(OPEN_LIMIT, net.open(node, Purpose::Api)).await else {
            return ForwardResult::NotAccepted;
        };
        let answer = async {
            for frame in message {
                send.send(frame).await.ok()?;
            }
            send.finish();
            recv.next().await.ok()?
        };
        let answered = tokio::select! {
            biased;
            answered = timeout(ANSWER_LIMIT, answer) => answered,
            () = changed.dispatcher_changes() => return ForwardResult::NotAnswered,
        };
        let Ok(Some(head)) = answered else { return ForwardResult::NotAnswered };
        match codec::decode::<Option<ForwardedHead>>(codec::FORMAT, &head, CALL_BYTES_MAX) {
            Ok(Some(head)) if head.whole => {
                match timeout(self.node.limit_to(node, BODY_LIMIT, CALL_BYTES_MAX), read_all(recv)).await {
                    Ok(Some(body)) => {
                        ForwardResult::Answered(ForwardedResponse { head, body: stream::iter([Ok(body)]).boxed() })
                    }
                    _ => ForwardResult::NotAnswered,
                }
            }
            Ok(Some(head)) => ForwardResult::Answered(ForwardedResponse { head, body: body_of(recv, changed) }),
            Ok(None) => ForwardResult::NotAccepted,
            Err(_) => ForwardResult::NotAnswered,
        }
    }

    /// Returns the status of a token, by the hex form of its hash, as another node knows it.
    pub(crate) async fn token_status(self: Arc<Self>, hex: String) -> Result<Vec<u8>, DispatcherUnavailable> {
        let call = Call::TokenLookup { method: String::new(), target: String::new(), body: hex.into_bytes() };
        let deadline = self.client.hold_until();
        loop {
            for node in self.candidates() {
                if let Some(Reply::TokenLookup { body, .. }) = self.node.call(node, &call, TOKEN_LIMIT).await {
                    return Ok(body);
                }
            }
            if Instant::now() >= deadline {
                return Err(DispatcherUnavailable(self.client.why_no_dispatcher()));
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns all other trusted nodes, the dispatcher first. A worker-only node must neither see requests nor vouch for tokens.
    fn candidates(&self) -> Vec<NodeId> {
        let dispatcher = self.node.election.view().dispatcher;
        let known: Vec<NodeId> = self.node.addresses.read().others().map(|other| other.node).collect();
        let rest = known.into_iter().filter(|node| Some(*node) != dispatcher && !self.node.distrusts(*node));
        dispatcher.into_iter().chain(rest).filter(|node| *node != self.node.id).collect()
    }

    /// Answers a token lookup of another node.
    pub(crate) async fn token_reply(&self, hex: &[u8]) -> Reply {
        let api = self.api.get().and_then(Weak::upgrade);
        match api {
            Some(api) if self.replica.has_ledger() => {
                let body = api.token_status_json(hex).await;
                Reply::TokenLookup { status: 200, content_type: "application/json".to_owned(), body }
            }
            _ => Reply::Failed("the request was forwarded to a node that doesn't store the cluster's data".to_owned()),
        }
    }

    /// Answers a request that another node has forwarded.
    pub(crate) async fn answer(self: Arc<Self>, from: NodeId, mut send: FrameSender, mut recv: FrameReceiver) {
        let Ok(Some(message)) = recv.next().await else { return };
        let Ok(Some(details)) = recv.next().await else { return };
        let caller_details = Vec::from(details);
        let bytes = message.len();
        let decode = move || codec::decode::<ForwardedRequest>(codec::FORMAT, &message, CALL_BYTES_MAX);
        let message =
            large_work::compute(bytes, decode).await.map(|request| ForwardedRequest { caller_details, ..request });
        let (Some(api), Ok(request)) = (self.api.get().filter(|_| self.replica.has_ledger()), message) else {
            let nothing = codec::encode(codec::FORMAT, &None::<ForwardedHead>);
            let _ = send.send(nothing.into()).await;
            return send.finish();
        };
        let worker = self.node.distrusts(from).then_some(from);
        let response = tokio::select! {
            response = answer_with(api.upgrade(), worker, request).boxed() => response,
            // The node that asked, or its client, has disconnected.
            () = send.closed() => return,
        };
        if send.send(codec::encode(codec::FORMAT, &Some(response.head)).into()).await.is_ok() {
            write_body(send, response.body).await;
        }
    }
}
