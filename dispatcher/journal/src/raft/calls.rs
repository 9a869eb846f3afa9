//! Calls to openraft. Converts its errors to those of [`crate::Journal`].

use crate::log::Log;
use crate::raft::Raft;
use crate::raft::status::{JournalStatus, Role};
use crate::type_config::{Payload, TypeConfig};
use crate::{ChangeError, ProposeError, ReadError};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};
use openraft::raft::ClientWriteResponse;
use openraft::{LinearizerOption, RaftMetrics, ServerState};
use relais_protocol::ids::{Generation, Index, RaftId};
use relais_protocol::record::Outcomes;
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// How long to wait for the result of a proposal after the node has lost the leadership.
const DEPOSED_DELAY: Duration = Duration::from_millis(500);

/// Resolves when this node has not been the leader for a while. Openraft answers a proposal only when its result is
/// certain. A former leader without a majority never learns the result.
async fn wait_until_deposed(role: &mut watch::Receiver<Role>) {
    loop {
        role.wait_for(|role| *role != Role::Leader).await.ok();
        tokio::time::sleep(DEPOSED_DELAY).await;
        if *role.borrow() != Role::Leader {
            return;
        }
    }
}

/// Waits while this node is a new leader whose first entry isn't committed. Until then, openraft rejects all changes.
async fn wait_until_established(raft: &Raft) {
    let is_pending = |metrics: &RaftMetrics<TypeConfig>| {
        let has_own_commit = metrics.local_committed.is_some_and(|at| at.leader_id == metrics.vote.leader_id);
        metrics.state == ServerState::Leader && !has_own_commit
    };
    let mut metrics = raft.metrics();
    while is_pending(&metrics.borrow_and_update()) && metrics.changed().await.is_ok() {}
}

type ProposalResult = Result<ClientWriteResponse<TypeConfig>, WriteError>;
type WriteError = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;

/// Appends an entry and waits until it is committed and applied on this node. Entries keep the order of the calls,
/// because each one has reached openraft or is queued for `turn` before this function returns.
pub(crate) fn propose(
    raft: Raft,
    role: watch::Receiver<Role>,
    turn: Arc<tokio::sync::Mutex<()>>,
    payload: Bytes,
) -> impl Future<Output = Result<(Index, Outcomes), ProposeError>> {
    let (payload, appended) = Payload::proposed(payload);
    let writing = async move {
        let turn = turn.lock().await;
        wait_until_established(&raft).await;
        let mut writing = pin!(raft.client_write(payload));
        // The first poll hands the entry to openraft.
        let written = writing.as_mut().now_or_never();
        drop(turn);
        match written {
            Some(written) => written,
            None => writing.await,
        }
    };
    // Tokio could otherwise postpone one of those steps to give other tasks a turn.
    let mut writing = tokio::task::coop::unconstrained(writing).boxed();
    let first_poll = writing.as_mut().now_or_never();
    await_proposal(first_poll, writing, role, appended)
}

async fn await_proposal(
    first_poll: Option<ProposalResult>,
    writing: BoxFuture<'static, ProposalResult>,
    mut role: watch::Receiver<Role>,
    appended: Arc<AtomicBool>,
) -> Result<(Index, Outcomes), ProposeError> {
    let written = match first_poll {
        Some(first_poll) => first_poll,
        None => {
            tokio::select! {
                written = writing => written,
                () = wait_until_deposed(&mut role) => return Err(ProposeError::Unknown),
            }
        }
    };
    let unless_appended = |error| if appended.load(Ordering::Acquire) { ProposeError::Unknown } else { error };
    match written {
        Ok(response) => Ok((Index(response.log_id.index), response.data)),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => {
            Err(unless_appended(ProposeError::NotLeader { leader: to.leader_id.map(RaftId) }))
        }
        Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => Err(ProposeError::Unknown),
        Err(_) => Err(unless_appended(ProposeError::Stopped)),
    }
}

fn change_error(error: WriteError) -> ChangeError {
    use openraft::errors::ChangeMembershipError as Change;
    match error {
        RaftError::Fatal(_) => ChangeError::Stopped,
        RaftError::APIError(ClientWriteError::ForwardToLeader(to)) => {
            ChangeError::NotLeader { leader: to.leader_id.map(RaftId) }
        }
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => ChangeError::Unknown,
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            Change::InProgress(_) | Change::UncommittedLeaderLog(_),
        )) => ChangeError::InProgress,
        RaftError::APIError(error) => ChangeError::Refused(error.to_string()),
    }
}

/// Waits for a membership change in a separate task. A leader that is deposed in the meantime would never get an
/// answer.
async fn await_change<F>(raft: Raft, mut role: watch::Receiver<Role>, changing: F) -> Result<(), ChangeError>
where
    F: Future<Output = Result<(), WriteError>> + Send + 'static,
{
    let changing = tokio::spawn(async move {
        wait_until_established(&raft).await;
        changing.await
    });
    let deposed = wait_until_deposed(&mut role);
    tokio::select! {
        changed = changing => changed.map_err(|_| ChangeError::Stopped)?.map_err(change_error),
        () = deposed => Err(ChangeError::Unknown),
    }
}

/// Adds a learner.
pub(crate) async fn add_learner(
    raft: Raft,
    status: watch::Receiver<JournalStatus>,
    role: watch::Receiver<Role>,
    id: RaftId,
) -> Result<(), ChangeError> {
    let is_member = {
        let status = status.borrow();
        status.voters.contains(&id) || status.learners.contains(&id)
    };
    if is_member {
        return Ok(());
    }
    await_change(
        raft.clone(),
        role,
        async move { raft.add_learner(id.0, openraft::EmptyNode {}, false).await.map(drop) },
    )
    .await
}

/// Changes the set of voters.
pub(crate) async fn change_voters(
    raft: Raft,
    mut status: watch::Receiver<JournalStatus>,
    role: watch::Receiver<Role>,
    voters: BTreeSet<RaftId>,
) -> Result<(), ChangeError> {
    let (now, is_joint) = {
        let status = status.borrow();
        (status.voters.clone(), status.is_joint)
    };
    if now == voters && !is_joint {
        return Ok(());
    }
    for id in voters.difference(&now) {
        add_learner(raft.clone(), status.clone(), role.clone(), *id).await?;
    }
    for id in voters.difference(&now) {
        wait_until_caught_up(&mut status, *id).await?;
    }
    let ids: BTreeSet<u64> = voters.iter().map(|id| id.0).collect();
    await_change(raft.clone(), role, async move { raft.change_membership(ids, false).await.map(drop) }).await
}

/// Waits until `id` has nearly all entries. Otherwise all writes would have to wait for it after the change.
async fn wait_until_caught_up(status: &mut watch::Receiver<JournalStatus>, id: RaftId) -> Result<(), ChangeError> {
    /// The number of entries that may still be on their way.
    const MAX_LAG: u64 = 64;
    let near = status.wait_for(|status| {
        let matched = status.matched.get(&id).copied().flatten().map_or(0, |at| at.0 + 1);
        let last = status.last_log.map_or(0, |last| last.index + 1);
        status.role != Role::Leader || (matched > 0 && matched + MAX_LAG >= last)
    });
    let status = near.await.map_err(|_| ChangeError::Stopped)?.clone();
    if status.role == Role::Leader { Ok(()) } else { Err(ChangeError::NotLeader { leader: status.leader }) }
}

/// Returns the index for a linearizable read. A majority must confirm that this node is the leader within `limit`.
pub(crate) async fn read_index(raft: Raft, limit: Duration) -> Result<Index, ReadError> {
    if relais_core::planted::is_planted("read-round-skipped") {
        return Ok(Index(raft.metrics().borrow_watched().last_applied.map_or(0, |at| at.index)));
    }
    // A maximum age of zero means that earlier answers don't count.
    let new_round = LinearizerOption::new(Some(Duration::ZERO), true).with_wait_timeout(limit);
    match raft.get_read_linearizer(new_round).await {
        Ok(linearizer) => Ok(Index(linearizer.read_log_id().index())),
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => {
            Err(ReadError::NotLeader { leader: to.leader_id.map(RaftId) })
        }
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Err(ReadError::NoMajority),
        Err(RaftError::Fatal(_)) => Err(ReadError::Stopped),
    }
}

/// Makes this empty node the only voter of the first history.
pub(crate) async fn found(raft: Raft, log: Log) -> Result<(), ChangeError> {
    log.set_history(Generation(0)).await.map_err(|_| ChangeError::Stopped)?;
    let id = raft.metrics().borrow_watched().id;
    let members: BTreeSet<u64> = [id].into();
    match raft.initialize(members).await {
        Ok(()) => Ok(()),
        Err(RaftError::APIError(e)) => Err(ChangeError::Refused(e.to_string())),
        Err(RaftError::Fatal(_)) => Err(ChangeError::Stopped),
    }
}

/// Removes a learner.
pub(crate) async fn remove_learner(raft: Raft, role: watch::Receiver<Role>, node: RaftId) -> Result<(), ChangeError> {
    let nodes = openraft::ChangeMembers::RemoveNodes([node.0].into());
    await_change(raft.clone(), role, async move { raft.change_membership(nodes, false).await.map(drop) }).await
}
