//! Uses a store like openraft does, and keeps a model of what the store must have after each restart.

use super::super::fixture::{Map, Rng, set};
use super::cut_disk::CutDisk;
use crate::log::Log;
use crate::raft::state_machine::{AppliedState, StateMachineAdapter};
use crate::tests::fixture::to_apply;
use crate::type_config::{Entry, Payload, TypeConfig};
use crate::types::{LogId, Vote, log_id};
use crate::*;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine, Snapshot};
use openraft::{EntryPayload, RaftLogReader, RaftSnapshotBuilder};
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The maximum number of operations in one run.
const STEPS: u64 = 40;
/// The raft id of the store.
pub(super) const OWN: u64 = 1;
/// The number of snapshots that peers offer. Each one is this many entries ahead of the one before.
const SNAPSHOTS: u64 = 3;
const AHEAD: u64 = 1_000;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// An open store.
struct RunningStore {
    log: Log,
    adapter: StateMachineAdapter,
    ledger_rows: Rows,
}

/// Connects the store as for openraft. This is the only place that knows the parts of a [`Store`].
async fn start(store: Store) -> RunningStore {
    let state_machine = Arc::new(Map::default());
    state_machine.load(store.checkpoints.clone()).expect("a map can be loaded");
    let (at, applied_next) = (AppliedState::loaded(&store.checkpoints), Arc::new(watch::channel(0).0));
    let ledger_rows = state_machine.rows();
    let (adapter, _) =
        StateMachineAdapter::new(state_machine, store.checkpoints, store.checkpoint_writer, at, applied_next);
    RunningStore { log: store.log, adapter, ledger_rows }
}

/// How often each operation was done, over all seeds.
#[derive(Debug, Default)]
pub(super) struct OperationCounts {
    pub(super) opened: AtomicU64,
    pub(super) appended: AtomicU64,
    pub(super) voted: AtomicU64,
    pub(super) applied: AtomicU64,
    pub(super) checkpoints: AtomicU64,
    pub(super) truncated: AtomicU64,
    pub(super) purged: AtomicU64,
    pub(super) installed: AtomicU64,
    pub(super) compacted: AtomicU64,
    pub(super) fallback_snapshots: AtomicU64,
}

fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

/// Why a run has ended early.
pub(super) enum RunError {
    /// An operation has failed. That is fine after the power has failed.
    Failed(String),
    /// Acknowledged data is missing.
    Lost(String),
}

impl From<std::io::Error> for RunError {
    fn from(error: std::io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<openraft::StorageError<TypeConfig>> for RunError {
    fn from(error: openraft::StorageError<TypeConfig>) -> Self {
        Self::Failed(error.to_string())
    }
}

fn lost<T>(what: impl Into<String>) -> Result<T, RunError> {
    Err(RunError::Lost(what.into()))
}

/// A peer that offers a snapshot.
struct Peer {
    adapter: tokio::sync::Mutex<StateMachineAdapter>,
    at: LogId,
    rows: Rows,
    _dir: tempfile::TempDir,
}

/// Returns the peers. They are shared by all seeds.
fn peers() -> &'static Vec<Peer> {
    static PEERS: OnceLock<Vec<Peer>> = OnceLock::new();
    let make = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        (1..=SNAPSHOTS).map(|number| runtime.block_on(peer(number))).collect()
    };
    // Use a separate thread, because the caller already runs in a runtime.
    PEERS.get_or_init(|| std::thread::scope(|scope| scope.spawn(make).join().expect("snapshots")))
}

async fn peer(number: u64) -> Peer {
    let dir = tempfile::tempdir().unwrap();
    let fatal: OnFatal = Arc::new(|reason| panic!("fatal: {reason}"));
    let options = StoreOptions::new(dir.path().join("journal"), RaftId(2), fatal);
    let Opened::Clean(store) = open(options).await.unwrap() else { panic!("a new store is damaged") };
    let RunningStore { mut adapter, .. } = start(store).await;
    let (mut rows, mut at) = (Rows::new(), log_id(0, 0, 0));
    for key in 0..30 {
        at = log_id(number * AHEAD, 3, number * AHEAD + key);
        let entry = Entry { log_id: at, payload: normal(key, &vec![number as u8; 40 * key as usize + 1]) };
        apply(&mut rows, &entry);
        adapter.apply(to_apply([entry])).await.unwrap();
    }
    adapter.get_snapshot_builder().await.build_snapshot().await.unwrap();
    Peer { adapter: tokio::sync::Mutex::new(adapter), at, rows, _dir: dir }
}

fn normal(key: u64, value: &[u8]) -> openraft::type_config::alias::PayloadOf<TypeConfig> {
    EntryPayload::Normal(Payload::new(set(key, value)))
}

/// Applies an entry like [`Map`] does.
fn apply(rows: &mut Rows, entry: &Entry) {
    if let EntryPayload::Normal(payload) = &entry.payload {
        let (key, value) = payload.bytes.split_at(8);
        match value {
            [] => drop(rows.remove(key)),
            _ => drop(rows.insert(key.to_vec(), value.to_vec())),
        }
    }
}

/// The expected state of the store: what it has acknowledged, and what it may have in addition.
#[derive(Default)]
pub(super) struct Model {
    vote: Option<Vote>,
    /// A vote that was not acknowledged yet.
    pending_vote: Option<Vote>,
    /// The entries in the log.
    entries: BTreeMap<u64, Entry>,
    /// All entries that were ever in the log, each with the one before it.
    ever: BTreeMap<LogId, (Option<LogId>, Entry)>,
    /// All entries before this index are acknowledged.
    next_acknowledged: u64,
    /// The committed entries. They never change.
    committed: BTreeMap<u64, Entry>,
    /// The last entry that is acknowledged as committed.
    applied: Option<LogId>,
    last: Option<LogId>,
    purged: Option<LogId>,
    checkpoint: Option<LogId>,
    /// The number of peers whose snapshot was installed or was about to be installed.
    snapshots: usize,
    /// The losses since the last successful check.
    pub(super) losses: String,
}

fn next(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index + 1)
}

impl Model {
    /// Returns the rows after the entry `at`.
    fn rows(&self, at: Option<LogId>) -> Rows {
        let base = peers()[..self.snapshots].iter().rfind(|peer| Some(peer.at) <= at);
        let mut rows = base.map(|peer| peer.rows.clone()).unwrap_or_default();
        let from = next(base.map(|peer| peer.at));
        self.committed.range(from..next(at).max(from)).for_each(|(_, entry)| apply(&mut rows, entry));
        rows
    }

    /// Checks that the opened store has everything that it has acknowledged. Then updates the model to what is there.
    async fn check(&mut self, running: &mut RunningStore) -> Result<(), RunError> {
        let vote = running.log.read_vote().await?;
        let leader = |vote: Option<Vote>| vote.map(|vote| vote.leader_id);
        if leader(vote) != leader(self.vote) && (vote.is_none() || leader(vote) != leader(self.pending_vote)) {
            return lost(format!("it voted {:?}, or {:?}, and knows {vote:?}", self.vote, self.pending_vote));
        }
        (self.vote, self.pending_vote) = (vote, None);

        let (at, _) = running.adapter.applied_state().await?;
        let state = running.log.get_log_state().await?;
        if at < state.last_purged_log_id {
            return lost(format!("it has rows up to {at:?} and a log after {:?}", state.last_purged_log_id));
        }
        let expected = self.rows(at);
        if running.ledger_rows != expected {
            let (found, expected) = (running.ledger_rows.len(), expected.len());
            return lost(format!("it has {found} rows after {at:?}, or others than the {expected} that were made"));
        }
        let (first, end) = (next(state.last_purged_log_id), next(state.last_log_id));
        let found = if first < end { running.log.try_get_log_entries(first..end).await? } else { Vec::new() };
        if found.len() as u64 != end.saturating_sub(first) {
            return lost(format!("its log has {} entries from {first} to {end}", found.len()));
        }
        let mut before = state.last_purged_log_id;
        for entry in &found {
            match self.ever.get(&entry.log_id) {
                Some((previous, written)) if *previous == before && written == entry => {}
                _ => return lost(format!("{} after {before:?} is not as it was written", entry.log_id)),
            }
            before = Some(entry.log_id);
        }
        let found: BTreeMap<u64, _> = found.into_iter().map(|entry| (entry.log_id.index, entry)).collect();
        for index in next(at)..self.next_acknowledged {
            // If the store went back to an older checkpoint, it needs purged entries again.
            let written = self.entries.get(&index).or_else(|| self.committed.get(&index));
            if !found.contains_key(&index) || found.get(&index) != written {
                let end = self.next_acknowledged;
                return lost(format!("entry {index} is not there: acknowledged before {end}, rows up to {at:?}"));
            }
        }
        let committed = running.log.read_committed().await?.filter(|committed| Some(*committed) > at);
        if committed.is_some_and(|id| found.get(&id.index).is_none_or(|entry| entry.log_id != id)) {
            return lost(format!("{committed:?} is committed and not in the log"));
        }
        self.entries = found;
        self.next_acknowledged = next(at.max(state.last_log_id));
        self.last = state.last_log_id;
        (self.purged, self.checkpoint) = (state.last_purged_log_id, at);
        // Entries that were not acknowledged as committed may be gone.
        let committed = committed.max(self.applied).max(at);
        self.committed.split_off(&next(committed));
        // Apply the committed entries again, as openraft does.
        let again: Vec<_> =
            self.entries.range(next(at)..next(committed).max(next(at))).map(|(_, e)| e.clone()).collect();
        self.committed.extend(again.iter().map(|entry| (entry.log_id.index, entry.clone())));
        self.applied = committed;
        if !again.is_empty() {
            running.adapter.apply(to_apply(again)).await?;
        }
        if self.last < committed
            && let Some(upto) = committed
        {
            running.log.purge(upto).await?;
            self.entries.clear();
            (self.last, self.purged) = (committed, committed);
        }
        self.losses.clear();
        Ok(())
    }

    async fn vote(&mut self, running: &mut RunningStore, node: u64, counts: &OperationCounts) -> Result<(), RunError> {
        let term = self.vote.map_or(0, |vote| vote.leader_id.term).max(self.last.map_or(0, |last| last.leader_id.term));
        // The store must never vote twice in one term.
        let vote = Vote::new(term + 1, node);
        self.pending_vote = Some(vote);
        running.log.save_vote(&vote).await?;
        self.vote = Some(vote);
        count(&counts.voted);
        Ok(())
    }

    async fn append(
        &mut self,
        running: &mut RunningStore,
        rng: &mut Rng,
        counts: &OperationCounts,
    ) -> Result<(), RunError> {
        let Some(leader) = self.vote.map(|vote| vote.leader_id) else { return Ok(()) };
        let mut entries = Vec::new();
        for _ in 0..1 + rng.below(8) {
            let log_id = log_id(leader.term, leader.node_id, next(self.last));
            let length = match rng.below(40) {
                0 => 40_000,
                n if n < 5 => 0,
                _ => rng.below(900),
            };
            let value = vec![rng.below(255) as u8 + 1; length as usize];
            let payload = if rng.below(20) == 0 { EntryPayload::Blank } else { normal(rng.below(40), &value) };
            let entry = Entry { log_id, payload };
            self.ever.insert(log_id, (self.last, entry.clone()));
            self.entries.insert(log_id.index, entry.clone());
            self.last = Some(log_id);
            entries.push(entry);
        }
        running.log.blocking_append(entries).await?;
        self.next_acknowledged = next(self.last);
        count(&counts.appended);
        Ok(())
    }

    /// Commits and applies some entries of the log.
    async fn commit(
        &mut self,
        running: &mut RunningStore,
        rng: &mut Rng,
        counts: &OperationCounts,
    ) -> Result<(), RunError> {
        let from = next(self.applied);
        let Some(some) = next(self.last).checked_sub(from).filter(|some| *some > 0) else { return Ok(()) };
        let entries = running.log.try_get_log_entries(from..from + 1 + rng.below(some)).await?;
        let committed = entries.last().map(|entry| entry.log_id);
        self.committed.extend(entries.iter().map(|entry| (entry.log_id.index, entry.clone())));
        running.log.save_committed(committed).await?;
        running.adapter.apply(to_apply(entries)).await?;
        self.applied = committed;
        self.next_acknowledged = self.next_acknowledged.max(next(committed));
        count(&counts.applied);
        Ok(())
    }

    /// Replaces some entries, as a new leader does.
    async fn truncate(
        &mut self,
        running: &mut RunningStore,
        rng: &mut Rng,
        counts: &OperationCounts,
    ) -> Result<(), RunError> {
        let from = next(self.applied);
        let Some(some) = next(self.last).checked_sub(from).filter(|some| *some > 0) else { return Ok(()) };
        self.vote(running, 2 + rng.below(2), counts).await?;
        let since = from + rng.below(some);
        self.next_acknowledged = self.next_acknowledged.min(since);
        if !self.entries.contains_key(&since) {
            return Ok(());
        }
        let kept = self.entries.range(..since).next_back().map(|(_, entry)| entry.log_id).or(self.purged);
        running.log.truncate_after(kept).await?;
        self.entries.split_off(&since);
        self.last = kept;
        count(&counts.truncated);
        Ok(())
    }

    async fn purge(
        &mut self,
        running: &mut RunningStore,
        rng: &mut Rng,
        counts: &OperationCounts,
    ) -> Result<(), RunError> {
        let from = next(self.purged);
        let Some(some) = next(self.checkpoint).checked_sub(from).filter(|some| *some > 0) else { return Ok(()) };
        let Some(upto) = self.entries.get(&(from + rng.below(some))).map(|entry| entry.log_id) else { return Ok(()) };
        running.log.purge(upto).await?;
        self.entries = self.entries.split_off(&(upto.index + 1));
        self.purged = Some(upto);
        count(&counts.purged);
        Ok(())
    }

    /// Installs a snapshot, as on a node that is far behind. Purges the log at the same time.
    async fn install(&mut self, running: &mut RunningStore, counts: &OperationCounts) -> Result<(), RunError> {
        let Some(peer) = peers().iter().find(|peer| Some(peer.at) > self.last) else { return Ok(()) };
        let Some(snapshot) = peer.adapter.lock().await.get_current_snapshot().await? else { return Ok(()) };
        self.snapshots = peers().iter().filter(|other| other.at <= peer.at).count();
        let Snapshot { meta, snapshot } = snapshot;
        self.last = Some(peer.at);
        let RunningStore { log, adapter, .. } = running;
        let (installed, purged) = tokio::join!(adapter.install_snapshot(&meta, snapshot), log.purge(peer.at));
        installed?;
        purged?;
        self.entries.clear();
        (self.purged, self.applied, self.checkpoint) = (self.last, self.last, self.last);
        self.next_acknowledged = next(self.last);
        count(&counts.installed);
        // The sender of the snapshot leads a later term than all before.
        self.vote(running, 2, counts).await
    }

    /// Runs the process once, until it ends.
    pub(super) async fn run(
        &mut self,
        disk: &Arc<CutDisk>,
        options: StoreOptions,
        rng: &mut Rng,
        counts: &OperationCounts,
    ) -> Result<(), RunError> {
        let store = match open(options).await {
            Ok(Opened::Clean(store)) => store,
            Ok(Opened::Damaged { reason, .. }) => {
                return Err(RunError::Failed(format!("it is to be put aside: {reason}")));
            }
            Err(error) => return Err(RunError::Failed(error.to_string())),
        };
        let mut running = start(store).await;
        if disk.is_over() {
            return Ok(());
        }
        self.check(&mut running).await?;
        count(&counts.opened);
        self.vote(&mut running, 1 + rng.below(3), counts).await?;
        let mut building = None;
        for _ in 0..rng.below(STEPS) {
            match rng.below(100) {
                0..50 => self.append(&mut running, rng, counts).await?,
                50..72 => self.commit(&mut running, rng, counts).await?,
                72..78 => self.vote(&mut running, 1 + rng.below(3), counts).await?,
                78..84 => self.truncate(&mut running, rng, counts).await?,
                84..90 => self.purge(&mut running, rng, counts).await?,
                90..92 => {
                    // A checkpoint in progress would be older than the snapshot.
                    building = None;
                    self.install(&mut running, counts).await?;
                }
                _ if building.is_none() && self.applied > self.checkpoint => {
                    let mut builder = running.adapter.get_snapshot_builder().await;
                    building = Some(tokio::spawn(async move { builder.build_snapshot().await }));
                }
                _ => tokio::time::sleep(Duration::from_millis(rng.below(200))).await,
            }
            if let Some(built) = building.take_if(|building| building.is_finished()) {
                let built = built.await.map_err(|error| RunError::Failed(error.to_string()))??;
                self.checkpoint = self.checkpoint.max(built.meta.last_log_id);
                count(&counts.checkpoints);
            }
            if disk.is_over() {
                return Ok(());
            }
        }
        Ok(())
    }
}
