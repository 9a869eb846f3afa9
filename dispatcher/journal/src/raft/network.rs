//! Sends the requests of openraft to its peers, over [`Link`]. The receiving side is in [`crate::raft::rpc_server`].
//!
//! All failures of the link are reported to openraft as "unreachable", because only then does it wait before it tries
//! again.

use crate::Link;
use crate::log::Log;
use crate::raft::append_stream::AppendStream;
use crate::raft::learner_throttle::LearnerThrottle;
use crate::raft::peer_link::{CALL_TIMEOUT, CallError, PeerLink};
use crate::raft::rpc::{Request, Response};
use crate::raft::status::JournalStatus;
use crate::type_config::{Snapshot, SnapshotData, TypeConfig};
use crate::types::Vote;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::{EmptyNode, OptionalSend};
use relais_protocol::ids::RaftId;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The delay before the next attempt to reach a peer.
const BACKOFF: Duration = Duration::from_millis(15);
/// The delay before the next attempt while the disk of the peer is full. Each attempt sends entries in vain.
const FULL_BACKOFF: Duration = Duration::from_millis(500);
/// The timeouts for one part of a snapshot, and for the start or the installation of a whole one. The start may have to
/// delete an incomplete snapshot first.
const PART_TIMEOUT: Duration = Duration::from_secs(10);
const INSTALL_TIMEOUT: Duration = Duration::from_secs(120);

type RpcError = RPCError<TypeConfig>;

fn unreachable(error: &CallError) -> RpcError {
    RPCError::Unreachable(Unreachable::new(error))
}

/// Creates a [`Peer`] for each member.
pub(crate) struct PeerFactory {
    /// The raft id of this journal.
    pub(crate) id: RaftId,
    /// Sends requests to peers.
    pub(crate) link: Arc<dyn Link>,
    /// The log, for its history.
    pub(crate) log: Log,
    /// The status of this journal.
    pub(crate) status: watch::Receiver<JournalStatus>,
}

impl RaftNetworkFactory<TypeConfig> for PeerFactory {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> Peer {
        let to = RaftId(target);
        Peer {
            link: PeerLink { link: self.link.clone(), log: self.log.clone(), from: self.id, to },
            is_full: false,
            throttle: LearnerThrottle::new(to, self.status.clone()),
        }
    }
}

/// Sends the requests of openraft to one peer.
pub(crate) struct Peer {
    link: PeerLink,
    /// Whether the disk of the peer was full at the last request.
    is_full: bool,
    throttle: LearnerThrottle,
}

impl Peer {
    fn stream<S>(&mut self, requests: S) -> AppendStream<'_, S>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
    {
        AppendStream::new(&self.link, &mut self.throttle, &mut self.is_full, requests)
    }

    async fn send(&self, vote: Vote, snapshot: Snapshot) -> Result<Vote, CallError> {
        let SnapshotData::Outgoing(reader) = snapshot.snapshot else {
            return Err(CallError::Rows("the snapshot has no rows".to_owned()));
        };
        let stage = match self.link.call_within(INSTALL_TIMEOUT, Request::BeginSnapshot { vote }).await? {
            Response::Begun { stage } => stage,
            Response::Voted { vote } => return Ok(vote),
            _ => return Err(CallError::Answer),
        };
        loop {
            let pages = reader.clone();
            let page = tokio::task::spawn_blocking(move || pages.next_page()).await;
            let page = page.map_err(|e| CallError::Rows(e.to_string()))?;
            let Some(rows) = page.map_err(|e| CallError::Rows(e.to_string()))? else { break };
            let request = Request::SnapshotRows { stage, rows: rows.into() };
            match self.link.call_within(PART_TIMEOUT, request).await? {
                Response::Taken => {}
                _ => return Err(CallError::Answer),
            }
        }
        let meta = reader.meta();
        let end = Request::EndSnapshot { stage, vote, meta: snapshot.meta, rows: meta.rows, hash: meta.hash };
        match self.link.call_within(INSTALL_TIMEOUT, end).await? {
            Response::Voted { vote } => Ok(vote),
            _ => Err(CallError::Answer),
        }
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        let answer = self.stream(futures::stream::iter([rpc])).next_answer().await;
        answer.unwrap_or(Err(CallError::Answer)).map_err(|error| unreachable(&error))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let answers = futures::stream::unfold(self.stream(requests), |mut stream| async move {
            let answer = stream.next_answer().await?;
            Some((answer.map_err(|error| unreachable(&error)), stream))
        });
        std::future::ready(Ok(answers.boxed())).boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let VoteRequest { vote, last_log_id, .. } = request;
        match self.link.call_within(CALL_TIMEOUT, Request::Vote { vote, last_log_id }).await {
            Ok(Response::Vote(response)) => Ok(response),
            Ok(_) => Err(unreachable(&CallError::Answer)),
            Err(e) => Err(unreachable(&e)),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send(vote, snapshot) => match sent {
                Ok(vote) => Ok(SnapshotResponse::new(vote)),
                Err(e) => {
                    self.is_full = matches!(e, CallError::Full);
                    Err(StreamingError::Unreachable(Unreachable::new(&e)))
                }
            },
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(if self.is_full { FULL_BACKOFF } else { BACKOFF })))
    }
}
