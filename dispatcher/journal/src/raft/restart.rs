//! Stops the openraft instance and starts a new one: on a fork of the log, or on an empty journal.
//!
//! Both operations run in a task of their own and are never cancelled. If one fails halfway, the store fails and the
//! process ends. The next open then completes the operation.

use crate::log::Log;
use crate::log::state::ForkPoint;
use crate::raft::instance::{Instance, StoreHandle};
use crate::raft::state_machine::AppliedState;
use crate::raft::{OpenJournal, Shared};
use crate::store::Opened;
use crate::store::folder;
use crate::{Fork, ForkError, ResetError, store};
use relais_protocol::ids::{Generation, RaftId};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// See [`Journal::fork`](crate::Journal::fork).
pub(crate) async fn fork(shared: Arc<Shared>, fork: Fork) -> Result<ForkPoint, ForkError> {
    let _alone = shared.changing.lock().await;
    let store = shared.current.read().store.clone();
    let own = check_journal_number(&shared, &store, fork.journal)
        .map_err(|refused| refused.map_or(ForkError::Stopped, ForkError::Refused))?;
    if store.log.is_empty() {
        return Err(ForkError::Empty);
    }
    let history = store.log.vote_state().history.unwrap_or_default();
    if fork.generation <= history {
        return Err(ForkError::Refused(format!("generation {} is not higher than {history}", fork.generation)));
    }
    let at = stop_instance(&shared).await.ok_or(ForkError::Stopped)?;
    let new = RaftId::new(own.node(), fork.journal);
    let forked = fork_log(&store, fork.generation, new, &at).await;
    let (log, mark) = forked.ok_or(ForkError::Stopped)?;
    let store = StoreHandle { log, ..store };
    shared.current.write().store = store.clone();
    start_instance(&shared, new, &store, at).await.ok_or(ForkError::Stopped)?;
    tracing::info!(%new, generation = %mark.generation, index = %mark.index, "forked the journal; this node is its only voter");
    Ok(mark)
}

async fn fork_log(
    store: &StoreHandle,
    generation: Generation,
    new: RaftId,
    at: &AppliedState,
) -> Option<(Log, ForkPoint)> {
    let log = if relais_core::planted::is_planted("tail-dropped") {
        drop_uncommitted(store, at).await?
    } else {
        store.log.clone()
    };
    log.fork(generation, new, at.applied).await.ok().flatten()
}

/// A deliberate bug for tests: forgets all entries that are not known to be committed.
async fn drop_uncommitted(store: &StoreHandle, at: &AppliedState) -> Option<crate::log::Log> {
    use openraft::storage::RaftLogStorage;
    let mut log = store.log.clone();
    let applied = at.applied?;
    log.truncate_after(Some(applied)).await.ok()?;
    Some(log)
}

/// See [`Journal::reset`](crate::Journal::reset).
pub(crate) async fn reset(shared: Arc<Shared>, journal: u32) -> Result<RaftId, ResetError> {
    let _alone = shared.changing.lock().await;
    let store = shared.current.read().store.clone();
    let own = check_journal_number(&shared, &store, journal)
        .map_err(|refused| refused.map_or(ResetError::Stopped, ResetError::Refused))?;
    let new = RaftId::new(own.node(), journal);
    let mut options = shared.current.read().options.clone();
    let dir = options.dir.clone();
    let prepared = blocking(move || folder::prepare(&dir, new)).await;
    prepared.map_err(|why| ResetError::Failed(why.to_string()))?;
    let fatal = |why: String| {
        store.syncer.fail(format!("cannot reset the journal: {why}"));
        ResetError::Stopped
    };
    stop_instance(&shared).await.ok_or(ResetError::Stopped)?;
    close_store(&shared).await;
    let dir = options.dir.clone();
    blocking(move || Ok(folder::replace(&dir)?)).await.map_err(&fatal)?;
    options.id = new;
    let store = match store::open(options).await {
        Ok(Opened::Clean(store)) => store,
        Ok(Opened::Damaged { reason, .. }) => return Err(fatal(reason)),
        Err(e) => return Err(fatal(e.to_string())),
    };
    let current = OpenJournal::new(store);
    let store = current.store.clone();
    *shared.current.write() = current;
    let at = shared.load(&store).await.map_err(|e| fatal(e.to_string()))?;
    start_instance(&shared, new, &store, at).await.ok_or(ResetError::Stopped)?;
    Ok(new)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, crate::disk::StoreError> + Send + 'static,
) -> Result<T, String> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|e| e.to_string())?.map_err(|e| e.to_string())
}

/// Returns the current raft id if the journal is running and `journal` is a higher number. The error is the reason, or
/// `None` if the journal has stopped.
fn check_journal_number(shared: &Shared, store: &StoreHandle, journal: u32) -> Result<RaftId, Option<String>> {
    let own = shared.current.read().instance.as_ref().map(|instance| instance.id);
    let is_closed = shared.is_closed.load(Ordering::Acquire) || store.syncer.has_failed();
    let own = own.filter(|_| !is_closed).ok_or(None)?;
    if journal > own.journal() {
        return Ok(own);
    }
    Err(Some(format!("journal number {journal} is not higher than {}", own.journal())))
}

/// Stops the instance. Until the next one starts, the status shows this node as a learner without a leader.
async fn stop_instance(shared: &Shared) -> Option<AppliedState> {
    let mut instance = shared.current.write().instance.take()?;
    instance.abort_tasks().await;
    shared.context.publisher.pause();
    instance.stop().await
}

async fn start_instance(shared: &Shared, id: RaftId, store: &StoreHandle, at: AppliedState) -> Option<()> {
    match Instance::start(id, &shared.context, store, at).await {
        Ok(instance) => {
            shared.current.write().instance = Some(instance);
            Some(())
        }
        Err(e) => {
            store.syncer.fail(e.to_string());
            None
        }
    }
}

/// Closes the store.
pub(crate) async fn close_store(shared: &Shared) {
    let (store, writers) = {
        let mut current = shared.current.write();
        (current.store.clone(), current.writers.take())
    };
    let Some(writers) = writers else { return };
    store.checkpoint_writer.close().await;
    writers.shut_down(store.checkpoints).await;
}
