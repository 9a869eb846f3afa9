//! Sends the requests of openraft to its peers, over [`Link`]. The receiving side is in [`crate::raft::rpc_server`].
//!
//! All failures of the link are reported to openraft as "unreachable", because only then does it wait before it tries
//! again.

use crate::Link;
use crate::log::Log;
use crate::raft::learner_throttle::LearnerThrottle;
use crate::raft::peer_link::{CALL_TIMEOUT, CallError, PeerLink};
use crate::raft::pipeline::Pipeline;
use crate::raft::rpc::{Request, Response};
use crate::raft::status::JournalStatus;
use crate::type_config::{SnapshotData, TypeConfig};
use crate::types::{LogId, Vote};
use openraft::error::{Fatal, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::{EmptyNode, OptionalSend, Snapshot};
use relais_protocol::ids::RaftId;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The delay before the next attempt to reach a peer.
const BACKOFF: Duration = Duration::from_millis(15);
/// The delay before the next attempt while the disk of the peer is full. Each attempt sends entries in vain.
const FULL_BACKOFF: Duration = Duration::from_millis(500);
/// The timeouts for one part of a snapshot, and for the start or the installation of a whole one. The start may have to
/// delete an incomplete snapshot first.
const PART_TIMEOUT: Duration = Duration::from_secs(10);
const INSTALL_TIMEOUT: Duration = Duration::from_secs(120);

type RpcError = RPCError<u64, EmptyNode, RaftError<u64>>;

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
            peer: PeerLink { link: self.link.clone(), log: self.log.clone(), from: self.id, to },
            is_full: false,
            throttle: LearnerThrottle::new(to, self.status.clone()),
            confirmed: None,
            sent_commit: None,
            pipeline: None,
        }
    }
}

/// Sends the requests of openraft to one peer.
pub(crate) struct Peer {
    peer: PeerLink,
    /// Whether the disk of the peer was full at the last request.
    is_full: bool,
    throttle: LearnerThrottle,
    /// The vote and the last log id that the peer has confirmed.
    confirmed: Option<(Vote, Option<LogId>)>,
    /// The last commit index that was sent to the peer.
    sent_commit: Option<LogId>,
    /// The requests that are under way behind `confirmed`.
    pipeline: Option<Pipeline>,
}

impl Peer {
    /// Returns whether a request only tells the peer that more of its entries are committed. This is neither true of a
    /// heartbeat nor of the request that confirms the leadership, because that one is always the first request of a new
    /// [`Peer`].
    fn is_commit_notification(&self, rpc: &AppendEntriesRequest<TypeConfig>) -> bool {
        let is_known = self.confirmed == Some((rpc.vote, rpc.prev_log_id));
        rpc.entries.is_empty() && is_known && rpc.leader_commit > self.sent_commit
    }

    /// Returns the pipeline for a request that continues where a far voter has confirmed an entry of this leader. So the request
    /// that confirms the leadership is never answered from an earlier one.
    fn take_pipeline(&mut self, rpc: &AppendEntriesRequest<TypeConfig>) -> Option<Pipeline> {
        let running = self.pipeline.take();
        let own_entry = rpc.prev_log_id.filter(|previous| previous.leader_id == rpc.vote.leader_id)?;

        let continues = self.confirmed == Some((rpc.vote, rpc.prev_log_id));
        let is_useful = continues && self.peer.link.is_far() && self.throttle.is_voter();
        is_useful.then(|| running.unwrap_or_else(|| Pipeline::behind(own_entry)))
    }

    async fn append(&mut self, rpc: AppendEntriesRequest<TypeConfig>) -> Result<AppendEntriesResponse<u64>, CallError> {
        let pipeline = self.take_pipeline(&rpc);
        self.confirmed = None;

        if let Some(mut pipeline) = pipeline
            && let Some(synced) = pipeline.append(&self.peer, &rpc).await?
        {
            self.pipeline = Some(pipeline);
            self.confirmed = Some((rpc.vote, Some(synced)));
            return Ok(AppendEntriesResponse::PartialSuccess(Some(synced)));
        }

        let last = rpc.entries.last().map(|entry| entry.log_id);
        let asked = (rpc.vote, last.or(rpc.prev_log_id));
        let began = Instant::now();
        let Response::Append(response) = self.peer.call_within(CALL_TIMEOUT, Request::Append(rpc)).await? else {
            return Err(CallError::Answer);
        };

        self.confirmed = (response == AppendEntriesResponse::Success).then_some(asked);
        self.throttle.after(last.map(|last| last.index), began.elapsed()).await;
        Ok(response)
    }

    async fn send(&self, vote: Vote, snapshot: Snapshot<TypeConfig>) -> Result<Vote, CallError> {
        let SnapshotData::Outgoing(reader) = *snapshot.snapshot else {
            return Err(CallError::Rows("the snapshot has no rows".to_owned()));
        };
        let stage = match self.peer.call_within(INSTALL_TIMEOUT, Request::BeginSnapshot { vote }).await? {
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
            match self.peer.call_within(PART_TIMEOUT, request).await? {
                Response::Taken => {}
                _ => return Err(CallError::Answer),
            }
        }
        let meta = reader.meta();
        let end = Request::EndSnapshot { stage, vote, meta: snapshot.meta, rows: meta.rows, hash: meta.hash };
        match self.peer.call_within(INSTALL_TIMEOUT, end).await? {
            Response::Voted { vote } => Ok(vote),
            _ => Err(CallError::Answer),
        }
    }
}

impl RaftNetwork<TypeConfig> for Peer {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, RpcError> {
        if let Some(committed) = rpc.leader_commit {
            self.peer.log.wait_committed(committed.index).await.map_err(|_| unreachable(&CallError::Log))?;
        }
        self.throttle.before(&rpc).await;
        let is_commit_notification = self.is_commit_notification(&rpc);
        self.sent_commit = rpc.leader_commit;
        if is_commit_notification {
            // The peer has already confirmed these entries. The next ones need not wait for another answer.
            self.peer.tell(Request::Append(rpc));
            return Ok(AppendEntriesResponse::Success);
        }

        let answer = self.append(rpc).await;
        self.is_full = matches!(answer, Err(CallError::Full));
        answer.map_err(|error| {
            self.throttle.failed();
            unreachable(&error)
        })
    }

    async fn vote(&mut self, rpc: VoteRequest<u64>, _option: RPCOption) -> Result<VoteResponse<u64>, RpcError> {
        match self.peer.call_within(CALL_TIMEOUT, Request::Vote(rpc)).await {
            Ok(Response::Vote(response)) => Ok(response),
            Ok(_) => Err(unreachable(&CallError::Answer)),
            Err(e) => Err(unreachable(&e)),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<TypeConfig>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<TypeConfig, Fatal<u64>>> {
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

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(if self.is_full { FULL_BACKOFF } else { BACKOFF }))
    }
}
