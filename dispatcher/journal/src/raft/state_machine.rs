//! Connects the [`StateMachine`] to openraft. Applies entries in memory and decides when to write a checkpoint.

use crate::checkpoints::CheckpointStore;
use crate::checkpoints::meta::CheckpointMeta;
use crate::checkpoints::writer::{CheckpointCommand, CheckpointDraft, CheckpointWriterHandle};
use crate::type_config::{Entry, Snapshot, SnapshotData, TypeConfig};
use crate::types::{LogId, Membership, SnapshotMeta, storage_error};
use crate::{Applied, StateMachine};
use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use relais_protocol::ids::Index;
use relais_protocol::record::Outcomes;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use tokio::sync::{oneshot, watch};

/// The size of the pending changes at which a checkpoint is due.
const CHECKPOINT_BYTES: usize = 8 << 20;
/// The number of entries since the last checkpoint at which the next one is due.
const CHECKPOINT_ENTRIES: u64 = 20_000;
/// The interval of warnings while entries wait for the writer of checkpoints.
const SLOW_CHECKPOINT: std::time::Duration = std::time::Duration::from_secs(30);

/// The state that the state machine has reached.
#[derive(Debug, Clone, Default)]
pub(crate) struct AppliedState {
    /// The last applied entry.
    pub(crate) applied: Option<LogId>,
    /// The members at that entry.
    pub(crate) membership: Membership,
    /// The index after the last entry of the last checkpoint that was started.
    pub(crate) drafted_next: u64,
}

impl AppliedState {
    /// The state after the state machine was loaded from `checkpoints`.
    pub(crate) fn loaded(checkpoints: &CheckpointStore) -> Self {
        let meta = checkpoints.meta();
        Self { drafted_next: meta.next_index(), applied: meta.applied, membership: meta.membership }
    }
}

/// Openraft's view of the state machine.
pub(crate) struct StateMachineAdapter {
    state_machine: Arc<dyn StateMachine>,
    checkpoints: Arc<CheckpointStore>,
    writer: CheckpointWriterHandle,
    applied: Option<LogId>,
    membership: Membership,
    /// The index after the last entry of the last checkpoint that was started.
    drafted_next: u64,
    applied_next: Arc<watch::Sender<u64>>,
    /// Receives the final state when the adapter is dropped.
    final_state: Option<oneshot::Sender<AppliedState>>,
    /// The index after the last entry of the last checkpoint that openraft knows.
    reported_next: Arc<Mutex<u64>>,
}

impl StateMachineAdapter {
    /// An adapter for `state_machine`, which is in the state `at`. `applied_next` publishes the progress. The returned
    /// receiver gets the final state once nothing more will be applied.
    pub(crate) fn new(
        state_machine: Arc<dyn StateMachine>,
        checkpoints: Arc<CheckpointStore>,
        writer: CheckpointWriterHandle,
        at: AppliedState,
        applied_next: Arc<watch::Sender<u64>>,
    ) -> (Self, oneshot::Receiver<AppliedState>) {
        let (final_state, end) = oneshot::channel();
        applied_next.send_replace(at.applied.map_or(0, |id| id.index + 1));
        let reported_next = Arc::new(Mutex::new(checkpoints.meta().next_index()));
        let adapter = Self {
            state_machine,
            checkpoints,
            writer,
            applied: at.applied,
            membership: at.membership,
            drafted_next: at.drafted_next,
            applied_next,
            final_state: Some(final_state),
            reported_next,
        };
        (adapter, end)
    }

    fn next_index(&self) -> u64 {
        self.applied.map_or(0, |id| id.index + 1)
    }

    /// Returns the changes for a checkpoint at the current index. Readers see them from now on.
    fn draft(&mut self, is_compared: bool) -> CheckpointDraft {
        let changes = self.state_machine.drain_changes();
        self.checkpoints.lock().overlays.push_back(changes.clone());
        self.state_machine.drained();
        self.drafted_next = self.next_index();
        CheckpointDraft { changes, applied: self.applied, membership: self.membership.clone(), is_compared }
    }

    async fn checkpoint(&mut self, is_compared: bool) -> io::Result<()> {
        // Wait for room in the queue first, because a draft holds all of its changes in memory.
        let mut room = std::pin::pin!(self.writer.clone().reserve());
        let permit = loop {
            match tokio::time::timeout(SLOW_CHECKPOINT, &mut room).await {
                Ok(permit) => break permit.ok_or_else(|| storage_error("the store has failed"))?,
                Err(_) => tracing::warn!("this node can't apply entries until a checkpoint is written; check its disk"),
            }
        };
        let draft = self.draft(is_compared);
        // Nothing waits for this checkpoint.
        drop(permit.send(|done| CheckpointCommand::Checkpoint(draft, done)));
        Ok(())
    }

    /// Stops the store, so that no checkpoint passes over an entry that was not applied.
    fn stop(&self, reason: String) -> io::Error {
        self.checkpoints.syncer.fail(reason.clone());
        storage_error(reason)
    }

    async fn apply_one(&mut self, entry: Entry) -> io::Result<Outcomes> {
        let index = Index(entry.log_id.index);
        self.applied = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => Ok(Outcomes::default()),
            EntryPayload::Membership(members) => {
                self.membership = Membership::new(Some(entry.log_id), members);
                Ok(Outcomes::default())
            }
            EntryPayload::Normal(payload) => {
                let apply = || self.state_machine.apply(index, &payload.bytes);
                let Applied { outcomes, checkpoint, too_new } = catch_unwind(AssertUnwindSafe(apply))
                    .map_err(|_| self.stop(format!("cannot apply entry {index}: the ledger panicked")))?;
                if let Some(reason) = too_new {
                    return Err(self.stop(reason));
                }
                if checkpoint {
                    self.checkpoint(true).await?;
                }
                Ok(outcomes)
            }
        }
    }

    async fn install(&mut self, stage: u64, meta: &SnapshotMeta) -> io::Result<()> {
        let (applied, membership) = (meta.last_log_id, meta.last_membership.clone());
        let installed =
            self.writer.call(|done| CheckpointCommand::InstallSnapshot(stage, applied, membership.clone(), done)).await;
        match installed {
            Some(true) => {}
            Some(false) => return Err(storage_error("the snapshot to install is missing")),
            None => return Err(storage_error("the store has failed")),
        }
        let (state_machine, checkpoints) = (self.state_machine.clone(), self.checkpoints.clone());
        let loaded = tokio::task::spawn_blocking(move || state_machine.load(checkpoints)).await;
        loaded.map_err(storage_error)?.map_err(storage_error)?;
        self.applied = applied;
        self.membership = membership;
        self.drafted_next = self.next_index();
        *self.reported_next.lock() = self.drafted_next;
        self.applied_next.send_replace(self.drafted_next);
        Ok(())
    }
}

impl Drop for StateMachineAdapter {
    fn drop(&mut self) {
        let at = AppliedState {
            applied: self.applied,
            membership: std::mem::take(&mut self.membership),
            drafted_next: self.drafted_next,
        };
        if let Some(final_state) = self.final_state.take() {
            // Only a fork waits for the final state.
            let _ = final_state.send(at);
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachineAdapter {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Membership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.checkpoints.syncer.flush_progress.wait_durable(entry.log_id.index).await?;
            let outcomes = self.apply_one(entry).await?;
            self.applied_next.send_replace(self.next_index());
            if let Some(responder) = responder {
                responder.send(outcomes);
            }
        }
        let is_due = self.state_machine.pending_bytes() > CHECKPOINT_BYTES
            || self.next_index().saturating_sub(self.drafted_next) > CHECKPOINT_ENTRIES;
        if is_due {
            self.checkpoint(false).await?;
        }
        Ok(())
    }

    /// Uses a checkpoint that openraft does not know yet. If there is none, starts one.
    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let known = self.checkpoints.meta();
        let is_news = known.next_index() > *self.reported_next.lock();
        let mut pending = None;
        if !is_news {
            // Start it here and not in the builder. The builder runs in parallel with later checkpoints, but
            // checkpoints must be written in order.
            let draft = self.draft(false);
            pending = Some(self.writer.send(|done| CheckpointCommand::Checkpoint(draft, done)).await);
        }
        SnapshotBuilder { known, pending, reported_next: self.reported_next.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        match snapshot {
            SnapshotData::Staged(stage) => self.install(stage, meta).await,
            SnapshotData::None => Err(storage_error("the snapshot has no rows")),
            SnapshotData::Outgoing(reader) => {
                let failed = || storage_error("the store has failed");
                let stage = self.writer.call(CheckpointCommand::BeginSnapshot).await.flatten().ok_or_else(failed)?;
                while let Some(rows) = reader.next_page().map_err(storage_error)? {
                    let taken =
                        self.writer.call(|done| CheckpointCommand::SnapshotRows(stage, rows.into(), done)).await;
                    taken.filter(|taken| *taken).ok_or_else(failed)?;
                }
                self.install(stage, meta).await
            }
        }
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let checkpoints = self.checkpoints.clone();
        let reader =
            tokio::task::spawn_blocking(move || checkpoints.snapshot_reader(None)).await.map_err(storage_error)?;
        Ok(reader
            .map(|reader| Snapshot { meta: reader.meta().snapshot_meta(), snapshot: SnapshotData::Outgoing(reader) }))
    }
}

/// Waits for a checkpoint that is being written, or describes a finished one.
pub(crate) struct SnapshotBuilder {
    known: CheckpointMeta,
    pending: Option<Option<oneshot::Receiver<CheckpointMeta>>>,
    reported_next: Arc<Mutex<u64>>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let failed = || storage_error("the store has failed");
        if let Some(pending) = self.pending.take() {
            self.known = pending.ok_or_else(failed)?.await.map_err(|_| failed())?;
        }
        let mut reported = self.reported_next.lock();
        *reported = (*reported).max(self.known.next_index());
        Ok(Snapshot { meta: self.known.snapshot_meta(), snapshot: SnapshotData::None })
    }
}
