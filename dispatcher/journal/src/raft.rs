//! Implements [`Journal`] with openraft.
//!
//! Openraft's own election timer and heartbeats are disabled. The election calls [`Journal::campaign`] and
//! [`Journal::heartbeat`] instead.

mod append_queue;
mod append_stream;
mod calls;
mod instance;
mod learner_throttle;
mod network;
mod peer_link;
pub(crate) mod restart;
pub(crate) mod rpc;
mod rpc_server;
pub(crate) mod state_machine;
pub(crate) mod status;
mod votes;

use crate::backup::LedgerSnapshot;
use crate::checkpoints::meta::Checkpoint;
use crate::disk::syncer::Counters;
use crate::log::state::ForkPoint;
use crate::raft::instance::{Instance, InstanceContext, StoreHandle};
use crate::raft::rpc_server::RpcServer;
use crate::raft::state_machine::{AppliedState, StateMachineAdapter};
use crate::raft::status::{JournalStatus, Role, StatusPublisher};
use crate::store::writers::Writers;
use crate::store::{Store, StoreOptions};
use crate::type_config::TypeConfig;
use crate::{
    ChangeError, Fork, ForkError, Journal, Link, LoadError, ProposeError, ReadError, ResetError, StateMachine, Stopped,
};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use relais_protocol::ids::{Index, RaftId};
use relais_protocol::record::Outcomes;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;

/// A handle to a running openraft.
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachineAdapter>;

/// Why the journal cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The state machine cannot be loaded.
    #[error(transparent)]
    Load(#[from] LoadError),
    /// Openraft reported an error.
    #[error("the journal cannot start: {0}")]
    Raft(String),
}

/// The journal of this node.
pub struct RaftJournal {
    shared: Arc<Shared>,
}

/// The state that all calls share, also with a running fork or reset.
pub(crate) struct Shared {
    /// The parts that stay the same across forks and resets.
    pub(crate) context: InstanceContext,
    /// Locked by an operation that replaces `current`: a fork, a reset or the shutdown.
    pub(crate) changing: tokio::sync::Mutex<()>,
    /// The open store and the running openraft.
    pub(crate) current: RwLock<OpenJournal>,
    /// Keeps proposals in order while they wait for a new leader's first commit.
    proposing: Arc<tokio::sync::Mutex<()>>,
    /// Whether [`Journal::shutdown`] was called.
    pub(crate) is_closed: AtomicBool,
}

/// An open store and the openraft instance that uses it.
pub(crate) struct OpenJournal {
    /// The options that the store was opened with.
    pub(crate) options: StoreOptions,
    /// The parts of the store.
    pub(crate) store: StoreHandle,
    /// The writers. `None` when the store is closed.
    pub(crate) writers: Option<Writers>,
    /// The openraft instance. `None` during a fork or a reset, and after the shutdown.
    pub(crate) instance: Option<Instance>,
}

impl OpenJournal {
    /// Takes an open store apart.
    pub(crate) fn new(store: Store) -> Self {
        let Store { options, log, checkpoints, checkpoint_writer, syncer, writers, .. } = store;
        let store = StoreHandle { log, checkpoints, checkpoint_writer, syncer, kept_entries: options.kept_entries };
        Self { options, store, writers: Some(writers), instance: None }
    }
}

impl Shared {
    fn raft(&self) -> Option<Raft> {
        self.current.read().instance.as_ref().map(|instance| instance.raft.clone())
    }

    /// Returns whether a missing instance is only due to a fork or a reset.
    fn is_restarting(&self) -> bool {
        !self.is_closed.load(Ordering::Acquire) && !self.current.read().store.syncer.has_failed()
    }

    /// Loads the state machine from the newest checkpoint.
    pub(crate) async fn load(&self, store: &StoreHandle) -> Result<AppliedState, StartError> {
        let (state_machine, rows) = (self.context.state_machine.clone(), store.checkpoints.clone());
        let loaded = tokio::task::spawn_blocking(move || state_machine.load(rows)).await;
        loaded.map_err(|e| StartError::Raft(e.to_string()))??;
        Ok(AppliedState::loaded(&store.checkpoints))
    }
}

impl RaftJournal {
    /// Starts the journal: loads `state_machine` from the store, applies the entries that are known to be committed,
    /// and connects to the peers. The node never starts as the leader.
    ///
    /// # Errors
    /// The state machine cannot be loaded, or openraft rejects the data in the store.
    pub async fn start(
        store: Store,
        state_machine: Arc<dyn StateMachine>,
        link: Arc<dyn Link>,
    ) -> Result<Self, StartError> {
        let id = store.id;
        let applied_next = Arc::new(watch::channel(0).0);
        let context = InstanceContext { state_machine, link, publisher: Arc::default(), applied_next };
        let shared = Shared {
            context,
            changing: tokio::sync::Mutex::default(),
            current: RwLock::new(OpenJournal::new(store)),
            proposing: Arc::default(),
            is_closed: AtomicBool::new(false),
        };
        let store = shared.current.read().store.clone();
        let at = shared.load(&store).await?;
        let instance = Instance::start(id, &shared.context, &store, at).await?;
        shared.current.write().instance = Some(instance);
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Sets whether the node refuses new entries and snapshots from a leader because its disk is full. It still answers
    /// heartbeats and votes, and applies the entries that it has. If the node is the leader, its dispatcher must stop
    /// the proposals.
    pub fn close(&self, closed: bool) {
        self.shared.current.read().store.syncer.set_full(closed);
    }

    /// Returns the rows of the newest checkpoint, for a backup; `None` if there is no checkpoint yet. Blocks.
    pub fn ledger_snapshot(&self) -> Option<LedgerSnapshot> {
        let checkpoints = self.shared.current.read().store.checkpoints.clone();
        LedgerSnapshot::of(&checkpoints)
    }

    /// Returns the size of all frames in the log, for metrics.
    pub fn log_bytes(&self) -> u64 {
        self.shared.current.read().store.log.bytes()
    }

    /// Calls openraft. Returns `unavailable` if there is no instance during a fork or a reset.
    fn call<T, E, F>(
        &self,
        unavailable: impl Fn() -> E + Send + 'static,
        stopped: impl Fn(&E) -> bool + Send + 'static,
        operation: impl FnOnce(Raft, &StatusPublisher) -> F,
    ) -> BoxFuture<'static, Result<T, E>>
    where
        F: Future<Output = Result<T, E>> + Send + 'static,
        T: Send + 'static,
        E: Send + 'static,
    {
        let shared = self.shared.clone();
        let pending = shared.raft().map(|raft| operation(raft, &shared.context.publisher));
        async move {
            let result = match pending {
                Some(pending) => pending.await,
                None => Err(unavailable()),
            };
            // The instance was stopped by a fork or a reset, not the journal.
            result.map_err(|error| if stopped(&error) && shared.is_restarting() { unavailable() } else { error })
        }
        .boxed()
    }
}

impl Journal for RaftJournal {
    fn propose(&self, payload: Bytes) -> BoxFuture<'static, Result<(Index, Outcomes), ProposeError>> {
        let unavailable = || ProposeError::NotLeader { leader: None };
        self.call(
            unavailable,
            |e| *e == ProposeError::Stopped,
            |raft, publisher| calls::propose(raft, publisher.role(), self.shared.proposing.clone(), payload),
        )
    }

    fn read_index(&self) -> BoxFuture<'static, Result<Index, ReadError>> {
        let unavailable = || ReadError::NotLeader { leader: None };
        let link = &self.shared.context.link;
        let distance = self.status().borrow().voters.iter().map(|voter| link.allowance(*voter, 0)).max();
        let limit = peer_link::CALL_TIMEOUT + distance.unwrap_or_default();
        self.call(unavailable, |e| *e == ReadError::Stopped, |raft, _| calls::read_index(raft, limit))
    }

    fn wait_applied(&self, index: Index) -> BoxFuture<'static, Result<(), Stopped>> {
        let mut applied = self.shared.context.applied_next.subscribe();
        let mut role = self.shared.context.publisher.role();
        async move {
            tokio::select! {
                biased;
                applied = applied.wait_for(|next| *next > index.0) => applied.map(drop).map_err(|_| Stopped),
                _ = role.wait_for(|role| *role == Role::Stopped) => Err(Stopped),
            }
        }
        .boxed()
    }

    fn bootstrap(&self) -> BoxFuture<'static, Result<(), ChangeError>> {
        let log = self.shared.current.read().store.log.clone();
        let unavailable = || ChangeError::InProgress;
        self.call(unavailable, |e| *e == ChangeError::Stopped, |raft, _| calls::found(raft, log))
    }

    fn campaign(&self) -> BoxFuture<'static, Result<(), Stopped>> {
        let (shared, raft) = (self.shared.clone(), self.shared.raft());
        async move {
            let Some(raft) = raft else { return Ok(()) };
            let result = votes::campaign(&raft).await;
            if result.is_err() && !shared.is_restarting() { Err(Stopped) } else { Ok(()) }
        }
        .boxed()
    }

    fn heartbeat(&self) -> BoxFuture<'static, Result<(), Stopped>> {
        let (shared, raft) = (self.shared.clone(), self.shared.raft());
        async move {
            let Some(raft) = raft else { return Ok(()) };
            let result = raft.trigger().heartbeat().await;
            if result.is_err() && !shared.is_restarting() { Err(Stopped) } else { Ok(()) }
        }
        .boxed()
    }

    fn add_learner(&self, node: RaftId) -> BoxFuture<'static, Result<(), ChangeError>> {
        let unavailable = || ChangeError::NotLeader { leader: None };
        self.call(
            unavailable,
            |e| *e == ChangeError::Stopped,
            |raft, publisher| calls::add_learner(raft, publisher.status(), publisher.role(), node),
        )
    }

    fn remove_learner(&self, node: RaftId) -> BoxFuture<'static, Result<(), ChangeError>> {
        let unavailable = || ChangeError::NotLeader { leader: None };
        self.call(
            unavailable,
            |e| *e == ChangeError::Stopped,
            |raft, publisher| calls::remove_learner(raft, publisher.role(), node),
        )
    }

    fn change_voters(&self, voters: BTreeSet<RaftId>) -> BoxFuture<'static, Result<(), ChangeError>> {
        let unavailable = || ChangeError::NotLeader { leader: None };
        self.call(
            unavailable,
            |e| *e == ChangeError::Stopped,
            |raft, publisher| calls::change_voters(raft, publisher.status(), publisher.role(), voters),
        )
    }

    fn status(&self) -> watch::Receiver<JournalStatus> {
        self.shared.context.publisher.status()
    }

    fn checkpoint(&self) -> watch::Receiver<Option<Checkpoint>> {
        self.shared.current.read().store.checkpoints.watch_checkpoints()
    }

    fn hashed_checkpoint(&self) -> watch::Receiver<Option<Checkpoint>> {
        self.shared.current.read().store.checkpoints.watch_hashes()
    }

    fn handle_rpc(&self, from: RaftId, request: Bytes) -> BoxFuture<'static, Bytes> {
        let current = self.shared.current.read();
        let server = current.instance.as_ref().map(|instance| RpcServer {
            raft: instance.raft.clone(),
            writer: current.store.checkpoint_writer.clone(),
            log: current.store.log.clone(),
            syncer: current.store.syncer.clone(),
            own: instance.id,
            appends: instance.appends.clone(),
        });
        async move {
            match server {
                Some(server) => server.answer(from, &request).await,
                None => rpc::encode(&rpc::Response::Failed("this journal is restarting".to_owned())),
            }
        }
        .boxed()
    }

    fn purged(&self) -> u64 {
        self.shared.current.read().store.log.purged_next()
    }

    fn counters(&self) -> Arc<Counters> {
        self.shared.current.read().store.syncer.counters.clone()
    }

    fn fork(&self, fork: Fork) -> BoxFuture<'static, Result<ForkPoint, ForkError>> {
        let forking = restart::fork(self.shared.clone(), fork);
        async { tokio::spawn(forking).await.unwrap_or(Err(ForkError::Stopped)) }.boxed()
    }

    fn reset(&self, journal: u32) -> BoxFuture<'static, Result<RaftId, ResetError>> {
        let resetting = restart::reset(self.shared.clone(), journal);
        async { tokio::spawn(resetting).await.unwrap_or(Err(ResetError::Stopped)) }.boxed()
    }

    fn shutdown(&self) -> BoxFuture<'static, ()> {
        let shared = self.shared.clone();
        async move {
            shared.is_closed.store(true, Ordering::Release);
            let _alone = shared.changing.lock().await;
            let instance = shared.current.write().instance.take();
            if let Some(mut instance) = instance {
                instance.abort_tasks().await;
                instance.stop().await;
            }
            shared.context.publisher.stop();
            restart::close_store(&shared).await;
        }
        .boxed()
    }
}
