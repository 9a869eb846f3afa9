//! Handles the requests of peers, and passes them to openraft.

use crate::checkpoints::writer::{CheckpointCommand, CheckpointWriterHandle};
use crate::disk::syncer::Syncer;
use crate::log::Log;
use crate::raft::Raft;
use crate::raft::append_queue::AppendQueue;
use crate::raft::rpc::{self, Envelope, Request, Response};
use crate::raft::votes;
use crate::type_config::{Snapshot, SnapshotData};
use crate::types::{SnapshotMeta, Vote};
use bytes::Bytes;
use relais_protocol::ids::RaftId;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Handles the requests of peers.
pub(crate) struct RpcServer {
    /// Openraft.
    pub(crate) raft: Raft,
    /// The writer of the checkpoints, for incoming snapshots.
    pub(crate) writer: CheckpointWriterHandle,
    /// The log, for its history.
    pub(crate) log: Log,
    /// Counters, and whether the disk is full.
    pub(crate) syncer: Arc<Syncer>,
    /// The raft id of this journal.
    pub(crate) own: RaftId,
    /// The entries that wait for openraft.
    pub(crate) appends: Arc<AppendQueue>,
}

impl RpcServer {
    /// Handles a request of the peer `from`.
    pub(crate) async fn answer(&self, from: RaftId, bytes: &[u8]) -> Bytes {
        let response = match rpc::decode::<Envelope>(bytes) {
            Ok(envelope) if envelope.to != self.own.0 => Response::Failed(format!(
                "this is journal {}, but the request is for {}",
                self.own,
                RaftId(envelope.to)
            )),
            Ok(envelope) if !is_sent_by(&envelope, from) => {
                Response::Failed(format!("{from} sent a request that claims to be from {}", RaftId(envelope.from)))
            }
            Ok(envelope) if self.syncer.is_full() && envelope.request.needs_room() => Response::Full,
            Ok(envelope) => match self.check_history(&envelope).await {
                Ok(()) => respond(self, envelope.request).await,
                Err(why) => Response::Failed(why),
            },
            Err(e) => Response::Failed(format!("cannot decode the request: {e}")),
        };
        rpc::encode(&response)
    }

    /// Checks that the sender's journal has the same history. Openraft would replace entries of one history by those of
    /// another one. But both sides of a split have acknowledged entries, and only a merge keeps all of them. An empty
    /// journal accepts the history of its leader.
    async fn check_history(&self, envelope: &Envelope) -> Result<(), String> {
        let own = self.log.vote_state().history.filter(|_| !self.log.is_empty());
        match (own, envelope.history) {
            (Some(own), Some(other)) if own == other => Ok(()),
            (Some(own), other) => {
                let other = other.map_or_else(|| "none".to_owned(), |other| other.to_string());
                Err(format!("journal {} has history {own}, but the sender has history {other}", self.own))
            }
            (None, Some(other)) if envelope.request.is_leader_request() => {
                self.log.set_history(other).await.map_err(|e| e.to_string())
            }
            (None, _) => Ok(()),
        }
    }
}

fn is_sent_by(envelope: &Envelope, from: RaftId) -> bool {
    let is_own_vote = envelope.request.vote_owner().is_none_or(|vote_owner| vote_owner == envelope.from);
    is_own_vote && RaftId(envelope.from).node() == from.node()
}

async fn respond(server: &RpcServer, request: Request) -> Response {
    let RpcServer { raft, writer, syncer, appends, log, .. } = server;
    let failed = |what: &str| Response::Failed(what.to_owned());
    match request {
        Request::Append(append) if !append.entries.is_empty() => appends.append(raft, log, append).await,
        Request::Append(append) => match raft.append_entries(append).await {
            Ok(response) => Response::Append(response.into()),
            Err(e) => Response::Failed(e.to_string()),
        },
        Request::Vote { vote, last_log_id } => match votes::answer(raft, vote, last_log_id).await {
            Ok(response) => {
                syncer.counters.votes_granted.fetch_add(u64::from(response.vote_granted), Ordering::Relaxed);
                Response::Vote(response)
            }
            Err(e) => Response::Failed(e.to_string()),
        },
        Request::BeginSnapshot { vote } => match raft.with_raft_state(|state| *state.vote_ref()).await {
            Ok(own) if vote < own => Response::Voted { vote: own },
            Ok(_) => match writer.call(CheckpointCommand::BeginSnapshot).await {
                Some(Some(stage)) => Response::Begun { stage },
                Some(None) => failed("a snapshot is being installed"),
                None => failed("the store has failed"),
            },
            Err(e) => Response::Failed(e.to_string()),
        },
        Request::SnapshotRows { stage, rows } => {
            match writer.call(|done| CheckpointCommand::SnapshotRows(stage, rows, done)).await {
                Some(true) => Response::Taken,
                Some(false) => failed("a newer snapshot was started, or the rows are malformed"),
                None => failed("the store has failed"),
            }
        }
        Request::EndSnapshot { stage, vote, meta, rows, hash } => {
            // Use a separate task, because this future may be dropped. A verified snapshot blocks all others until it
            // is released, and once openraft knows about it, its rows must stay available.
            let task = tokio::spawn(install(raft.clone(), writer.clone(), stage, vote, meta, (rows, hash)));
            task.await.unwrap_or_else(|e| Response::Failed(e.to_string()))
        }
    }
}

/// Installs a received snapshot, if its rows have the expected count and hash.
async fn install(
    raft: Raft,
    writer: CheckpointWriterHandle,
    stage: u64,
    vote: Vote,
    meta: SnapshotMeta,
    expected: (u64, u128),
) -> Response {
    match writer.call(|done| CheckpointCommand::VerifySnapshot(stage, expected, done)).await {
        Some(true) => {}
        Some(false) => return Response::Failed("the received rows have the wrong count or hash".to_owned()),
        None => return Response::Failed("the store has failed".to_owned()),
    }
    let snapshot = Snapshot { meta, snapshot: SnapshotData::Staged(stage) };
    let installed = raft.install_full_snapshot(vote, snapshot).await;
    writer.call(|done| CheckpointCommand::ReleaseSnapshot(stage, done)).await;
    match installed {
        Ok(response) => Response::Voted { vote: response.vote },
        Err(e) => Response::Failed(e.to_string()),
    }
}
