//! A running openraft instance on an open store. A fork or a reset stops the instance and starts a new one. The status
//! and the applied index are published without interruption.

use crate::checkpoints::CheckpointStore;
use crate::checkpoints::meta::Checkpoint;
use crate::checkpoints::writer::CheckpointWriterHandle;
use crate::disk::syncer::Syncer;
use crate::log::{APPEND_ENTRIES, Log};
use crate::raft::Raft;
use crate::raft::append_queue::AppendQueue;
use crate::raft::network::PeerFactory;
use crate::raft::state_machine::{AppliedState, StateMachineAdapter};
use crate::raft::status::StatusPublisher;
use crate::raft::{StartError, status};
use crate::{Link, StateMachine};
use openraft::async_runtime::WatchReceiver;
use openraft::{Config, SnapshotPolicy, StepDownPolicy};
use relais_protocol::ids::RaftId;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

/// The maximum size of the entries that are kept although a checkpoint includes them.
const KEPT_BYTES: u64 = 256 << 20;
const NEVER_MS: u64 = 10 * 365 * 24 * 3_600_000;

/// The parts that all instances share.
pub(crate) struct InstanceContext {
    /// The state machine.
    pub(crate) state_machine: Arc<dyn StateMachine>,
    /// Sends requests to peers.
    pub(crate) link: Arc<dyn Link>,
    /// Publishes the status of the journal.
    pub(crate) publisher: Arc<StatusPublisher>,
    /// The index after the last applied entry.
    pub(crate) applied_next: Arc<watch::Sender<u64>>,
}

/// The parts of a store that an instance uses. Clones share the same store.
#[derive(Clone)]
pub(crate) struct StoreHandle {
    /// The log and the vote state.
    pub(crate) log: Log,
    /// The checkpoints.
    pub(crate) checkpoints: Arc<CheckpointStore>,
    /// The writer of the checkpoints.
    pub(crate) checkpoint_writer: CheckpointWriterHandle,
    /// Syncs files and stops the store at the first failure.
    pub(crate) syncer: Arc<Syncer>,
    /// The number of log entries to keep although a checkpoint includes them.
    pub(crate) kept_entries: u64,
}

/// A running openraft instance.
pub(crate) struct Instance {
    /// The raft id of the instance.
    pub(crate) id: RaftId,
    /// Openraft.
    pub(crate) raft: Raft,
    /// The entries of leaders that wait for it.
    pub(crate) appends: Arc<AppendQueue>,
    tasks: Vec<JoinHandle<()>>,
    is_closing: Arc<AtomicBool>,
    end: Option<oneshot::Receiver<AppliedState>>,
}

fn config(kept_entries: u64) -> Config {
    Config {
        cluster_name: "relais".to_owned(),
        // With elections disabled, these only set openraft's lease; see `votes`.
        election_timeout_min: NEVER_MS - 1,
        election_timeout_max: NEVER_MS,
        // With heartbeats disabled, this only sets how long a removed leader keeps replicating before it steps down.
        heartbeat_interval: 55,
        removed_leader_step_down: StepDownPolicy::After(0),
        // A restarted leader must wait for the election like any other node.
        enable_leader_restore: Some(false),
        max_payload_entries: APPEND_ENTRIES,
        replication_lag_threshold: kept_entries,
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: kept_entries,
        purge_batch_size: kept_entries.min(256),
        enable_tick: false,
        enable_heartbeat: false,
        enable_elect: false,
        ..Config::default()
    }
}

impl Instance {
    /// Starts an instance under `id`. `at` is the state of the state machine. Openraft then applies the entries that
    /// are known to be committed.
    ///
    /// # Errors
    /// Openraft rejects the data in the store.
    pub(crate) async fn start(
        id: RaftId,
        context: &InstanceContext,
        store: &StoreHandle,
        at: AppliedState,
    ) -> Result<Self, StartError> {
        let refused = |e: &dyn std::fmt::Display| StartError::Raft(e.to_string());
        let StoreHandle { log, checkpoints, checkpoint_writer, syncer, kept_entries } = store;
        let (state_machine, applied_next) = (context.state_machine.clone(), context.applied_next.clone());
        let (adapter, end) =
            StateMachineAdapter::new(state_machine, checkpoints.clone(), checkpoint_writer.clone(), at, applied_next);
        let config = Arc::new(config(*kept_entries).validate().map_err(|e| refused(&e))?);
        let status = context.publisher.status();
        let peers = PeerFactory { id, link: context.link.clone(), log: log.clone(), status };
        let raft = Raft::new(id.0, config, peers, log.clone(), adapter).await.map_err(|e| refused(&e))?;
        // The answer shows that openraft is running and has set its metrics.
        raft.with_raft_state(|_| ()).await.map_err(|e| refused(&e))?;
        context.publisher.publish(status::now(&raft, log));
        let is_closing = Arc::new(AtomicBool::new(false));
        let publish_status =
            publish_status(raft.clone(), log.clone(), context.publisher.clone(), syncer.clone(), is_closing.clone());
        let purge_after_checkpoints =
            purge_after_checkpoints(raft.clone(), log.clone(), checkpoints.watch_checkpoints());
        let tasks = vec![tokio::spawn(publish_status), tokio::spawn(purge_after_checkpoints)];
        Ok(Self { id, raft, appends: Arc::default(), tasks, is_closing, end: Some(end) })
    }

    /// Stops the instance. It writes and applies nothing after that. Returns the final state of the state machine.
    pub(crate) async fn stop(&mut self) -> Option<AppliedState> {
        self.is_closing.store(true, Ordering::Release);
        // It is fine if openraft has already stopped.
        drop(self.raft.shutdown().await);
        self.end.take()?.await.ok()
    }

    /// Stops the background tasks, so that the status is no longer updated.
    pub(crate) async fn abort_tasks(&mut self) {
        self.is_closing.store(true, Ordering::Release);
        for task in std::mem::take(&mut self.tasks) {
            task.abort();
            drop(task.await);
        }
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// Publishes the status. If openraft stops unexpectedly, the store fails and the process ends.
async fn publish_status(
    raft: Raft,
    log: Log,
    publisher: Arc<StatusPublisher>,
    syncer: Arc<Syncer>,
    is_closing: Arc<AtomicBool>,
) {
    status::publish_changes(raft.clone(), log, publisher).await;
    if !is_closing.load(Ordering::Acquire) {
        let why = raft.metrics().borrow_watched().running_state.as_ref().err().map(ToString::to_string);
        syncer
            .fail(format!("the journal stopped unexpectedly: {}", why.unwrap_or_else(|| "unknown reason".to_owned())));
    }
}

/// Tells openraft about new checkpoints, so that it purges the log. Purges more if the entries are large.
async fn purge_after_checkpoints(raft: Raft, log: Log, mut checkpoints: watch::Receiver<Option<Checkpoint>>) {
    while checkpoints.changed().await.is_ok() {
        log.notify_checkpoint();
        if raft.trigger().snapshot().await.is_err() {
            return;
        }
        let at = checkpoints.borrow_and_update().map(|checkpoint| checkpoint.index.0);
        if let (Some(at), Some(upto)) = (at, log.purge_for_bytes(KEPT_BYTES))
            && raft.trigger().purge_log(upto.min(at)).await.is_err()
        {
            return;
        }
    }
}
