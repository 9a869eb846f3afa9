//! Decides when this node asks for votes, and when it grants them.
//!
//! Openraft uses one lease for two purposes: a follower withholds its vote for that long after hearing from its leader, and a leader
//! rejects writes unless a majority has answered within that time. The first must be shorter than a failover, but the second must
//! be longer than a distant voter's round trip. So openraft's lease never expires, and this module enforces the short one.

use crate::raft::Raft;
use crate::type_config::TypeConfig;
use crate::types::{LogId, Vote};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{Fatal, RaftError};
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::{Instant, ServerState};
use std::time::Duration;

/// How long a follower withholds its vote after the last message from its leader.
const VOTE_LEASE: Duration = Duration::from_millis(80);
/// Ranks above every real candidate of the same term.
const NO_CANDIDATE: u64 = u64::MAX;

/// Answers a candidate's request for a vote.
pub(super) async fn answer(
    raft: &Raft,
    vote: Vote,
    last_log_id: Option<LogId>,
) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
    let (own_vote, renewed_at) = raft.with_raft_state(|state| (*state.vote_ref(), state.vote_last_modified())).await?;
    let has_expired = renewed_at.is_none_or(|at| at.elapsed() > VOTE_LEASE);

    // Openraft ignores its lease for a candidate that the current leader has nominated.
    let leadership_transfer_from = has_expired.then_some(own_vote);
    raft.vote(VoteRequest { vote, last_log_id, leadership_transfer_from }).await
}

/// Starts an election in a new term.
pub(super) async fn campaign(raft: &Raft) -> Result<(), Fatal<TypeConfig>> {
    let (state, own_vote) = {
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow_watched();
        (metrics.state, metrics.vote)
    };
    // A leader that lost its majority still leads as far as openraft knows, and openraft never lets a leader campaign. Voting for a
    // candidate that doesn't exist makes it step down, and is as safe as voting for one that has crashed.
    if state == ServerState::Leader {
        let term = own_vote.leader_id.term;
        let step_down = VoteRequest {
            vote: Vote::new(term, NO_CANDIDATE),
            last_log_id: Some(crate::types::log_id(term, NO_CANDIDATE, 0)),
            leadership_transfer_from: Some(own_vote),
        };
        raft.vote(step_down).await.map_err(|_| Fatal::Stopped)?;
    }
    raft.trigger().elect(false).await
}
