//! Rebuilding a store without sled's help, and the limits on the disk space and the age of what that needs.

use super::fixture::{Map, Rng, destroy_databases, set};
use crate::checkpoints::fallback::{DELAY, MAX_AGE, file};
use crate::log::Log;
use crate::raft::state_machine::{AppliedState, StateMachineAdapter};
use crate::store::writers::Writers;
use crate::tests::fixture::to_apply;
use crate::type_config::{Entry, Payload};
use crate::types::log_id;
use crate::*;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::{EntryPayload, RaftLogReader, RaftSnapshotBuilder};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{fs, io};

const MIB: u64 = 1 << 20;

/// Makes the writers run as tasks, so that they follow the paused clock.
struct InstantDisk;

impl Disk for InstantDisk {
    fn pace(&self) -> Duration {
        Duration::ZERO
    }

    fn before_sync(&self, _: Synced, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn after_sync(&self, _: Synced, _: &Path) -> io::Result<()> {
        Ok(())
    }
}

/// A journal's directory, which outlives the processes that open it.
struct Home {
    dir: tempfile::TempDir,
    free_bytes: Arc<AtomicU64>,
    failure: Arc<Mutex<Option<String>>>,
}

impl Home {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap(), free_bytes: Arc::new(u64::MAX.into()), failure: Arc::default() }
    }

    fn journal(&self) -> PathBuf {
        self.dir.path().join("journal")
    }

    /// Opens the store and replays its log. The error says how the store is damaged.
    async fn open(&self) -> Result<Running, String> {
        let failure = self.failure.clone();
        let on_fatal = Arc::new(move |reason| *failure.lock() = Some(reason));
        let mut options = StoreOptions::new(self.journal(), RaftId(1), on_fatal);
        let free_bytes = self.free_bytes.clone();
        options.has_space = Arc::new(move |bytes| bytes <= free_bytes.load(Ordering::Relaxed));
        options.disk = Some(Arc::new(InstantDisk));
        let store = match open(options).await.unwrap() {
            Opened::Clean(store) => store,
            Opened::Damaged { reason, .. } => return Err(reason),
        };

        let map = Arc::new(Map::default());
        map.load(store.checkpoints.clone()).unwrap();
        let at = AppliedState::loaded(&store.checkpoints);
        let (checkpoints, writer) = (store.checkpoints.clone(), store.checkpoint_writer.clone());
        let (mut adapter, _) =
            StateMachineAdapter::new(map.clone(), checkpoints, writer, at, Arc::new(watch::channel(0).0));
        let mut log = store.log.clone();
        let tail = log.try_get_log_entries(store.checkpoints.meta().next_index()..).await.unwrap();
        adapter.apply(to_apply(tail)).await.unwrap();
        Ok(Running { log, adapter, map, rng: Rng(1), store })
    }

    /// Returns the contents of the fallback snapshot and of the log files that are kept for it.
    fn fallback_files(&self) -> Vec<Vec<u8>> {
        let log_files = fs::read_dir(self.journal().join("wal")).unwrap().map(|entry| entry.unwrap().path());
        let retired = log_files.filter(|path| path.extension().is_some());
        let paths = retired.chain([self.journal().join(file::NAME)]);
        paths.filter(|path| path.exists()).map(|path| fs::read(path).unwrap()).collect()
    }

    fn fallback_bytes(&self) -> u64 {
        self.fallback_files().iter().map(|file| file.len() as u64).sum()
    }

    /// Stops the store, destroys its databases, and checks that it still has every row.
    async fn assert_rebuilds(&self, running: Running) -> Running {
        let expected = running.stop().await;
        destroy_databases(&self.journal());
        let rebuilt = self.open().await.unwrap();
        assert!(rebuilt.store.checkpoint_damage.is_some());
        assert!(rebuilt.map.rows() == expected, "rows were lost");
        rebuilt
    }
}

struct Running {
    store: Store,
    log: Log,
    adapter: StateMachineAdapter,
    map: Arc<Map>,
    rng: Rng,
}

impl Running {
    async fn write(&mut self, key: u64, row: &[u8]) {
        let log_id = log_id(1, 2, self.log.next_index());
        let entry = Entry { log_id, payload: EntryPayload::Normal(Payload::new(set(key, row))) };
        self.log.blocking_append([entry.clone()]).await.unwrap();
        self.adapter.apply(to_apply([entry])).await.unwrap();
    }

    /// Writes a checkpoint, and purges the whole log.
    async fn checkpoint(&mut self) {
        // The first builder may only report a checkpoint that was already written.
        for _ in 0..2 {
            self.adapter.get_snapshot_builder().await.build_snapshot().await.unwrap();
        }
        self.log.purge(self.log.last().unwrap()).await.unwrap();
        self.log.notify_checkpoint();
        tokio::time::sleep(Duration::from_millis(1)).await;
    }

    /// Writes 1 MiB that can't be compressed to each key, with a checkpoint after each.
    async fn fill(&mut self, keys: impl IntoIterator<Item = u64>) {
        for key in keys {
            let row: Vec<u8> = (0..MIB / 8).flat_map(|_| self.rng.below(u64::MAX).to_le_bytes()).collect();
            self.write(key, &row).await;
            self.checkpoint().await;
        }
    }

    fn rewrites(&self) -> u64 {
        self.store.syncer.counters.fallback_snapshots.load(Ordering::Relaxed)
    }

    async fn stop(self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        self.store.checkpoint_writer.close().await;
        Writers::shut_down(self.store.writers, self.store.checkpoints).await;
        self.map.rows()
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_is_rebuilt_at_every_stage_of_its_life() {
    let home = Home::new();
    let mut running = home.open().await.unwrap();
    running.write(0, b"only in the log").await;
    running = home.assert_rebuilds(running).await;

    for round in 0..4 {
        running.fill(round..round + 5).await;
        running.write(round, b"").await;
        running = home.assert_rebuilds(running).await;
    }
    assert!(!home.journal().join("wal/0000000000000001").exists(), "the log alone was enough");

    // An operator can force a rebuild by deleting the databases.
    let expected = running.stop().await;
    fs::remove_dir_all(home.journal().join("checkpoints")).unwrap();
    assert!(home.open().await.unwrap().map.rows() == expected);
}

#[tokio::test(start_paused = true)]
async fn rewrites_and_disk_space_are_proportional_to_the_ledger() {
    let home = Home::new();
    let mut running = home.open().await.unwrap();
    running.fill(0..12).await;
    let rewrites_before = running.rewrites();

    for key in 0..36 {
        running.fill([key % 12]).await;
        // Twice the ledger, and one more log file.
        assert!(home.fallback_bytes() < (12 + 12 + 6) * MIB, "{} bytes", home.fallback_bytes());
    }
    let rewrites = running.rewrites() - rewrites_before;
    assert!((2..=4).contains(&rewrites), "{rewrites} rewrites for a log of three times the ledger's size");

    for key in 1..12 {
        running.write(key, b"").await;
    }
    running.checkpoint().await;
    assert!(home.fallback_bytes() < 2 * MIB, "{} bytes for one row", home.fallback_bytes());
}

#[tokio::test(start_paused = true)]
async fn deleted_rows_leave_the_snapshot_after_an_hour_or_soon_after_a_restart() {
    let home = Home::new();
    let contains = |text: &[u8]| home.fallback_files().iter().any(|file| file.windows(text.len()).any(|at| at == text));
    let mut running = home.open().await.unwrap();
    running.write(1, b"first secret").await;
    running.write(2, b"ANOTHER-VALUE").await;
    tokio::time::sleep(DELAY).await;
    running.checkpoint().await;

    running.write(1, b"").await;
    running.checkpoint().await;
    assert!(contains(b"first secret"));
    tokio::time::sleep(MAX_AGE).await;
    running.checkpoint().await;
    assert!(!contains(b"first secret") && contains(b"ANOTHER-VALUE"));

    running.write(2, b"").await;
    running.stop().await;
    let mut running = home.open().await.unwrap();
    tokio::time::sleep(DELAY).await;
    running.checkpoint().await;
    assert!(!contains(b"ANOTHER-VALUE"));
}

#[tokio::test(start_paused = true)]
async fn an_unusable_snapshot_is_replaced_at_the_start_and_never_trusted() {
    type Spoil = fn(&Path, &[u8]);
    let ways: [(&str, Spoil); 4] = [
        ("missing, as after an upgrade", |path, _| fs::remove_file(path).unwrap()),
        ("outdated, as after a rollback", |path, earlier| fs::write(path, earlier).unwrap()),
        ("empty", |path, _| fs::write(path, "").unwrap()),
        ("with a damaged header", |path, _| flip_byte(path, 14)),
    ];
    for (what, spoil) in ways {
        let home = Home::new();
        let path = home.journal().join(file::NAME);
        let mut running = home.open().await.unwrap();
        tokio::time::sleep(DELAY).await;
        running.fill([0]).await;
        let earlier = fs::read(&path).unwrap();
        running.fill([1; 7]).await;
        running.stop().await;
        spoil(&path, &earlier);

        let unlucky = Home::new();
        super::damage::copy(&home.journal(), &unlucky.journal());
        destroy_databases(&unlucky.journal());
        let reason = unlucky.open().await.err().unwrap_or_else(|| panic!("a snapshot was trusted: {what}"));
        assert!(reason.contains("the fallback snapshot can't replace it"), "{what}: {reason}");

        let running = home.open().await.unwrap();
        home.assert_rebuilds(running).await;
    }
}

fn flip_byte(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[tokio::test(start_paused = true)]
async fn damaged_rows_in_the_snapshot_are_detected() {
    let home = Home::new();
    let mut running = home.open().await.unwrap();
    tokio::time::sleep(DELAY).await;
    running.fill([0]).await;
    // So far, the log alone is enough.
    flip_byte(&home.journal().join(file::NAME), 500_000);
    running = home.assert_rebuilds(running).await;

    running.fill([1; 7]).await;
    running.stop().await;
    flip_byte(&home.journal().join(file::NAME), 500_000);
    destroy_databases(&home.journal());
    let reason = home.open().await.err().expect("a wrong row was accepted");
    assert!(reason.contains("count or hash doesn't match"), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn a_database_that_loses_a_row_stops_the_store_and_keeps_the_good_snapshot() {
    let home = Home::new();
    let mut running = home.open().await.unwrap();
    running.fill(0..6).await;

    // Each of the two databases takes its turn as the newest.
    for _ in 0..2 {
        let database = running.store.checkpoints.lock().database.clone();
        let key = running.store.checkpoints.meta().space().key(&3_u64.to_be_bytes());
        database.kv.write(&key, None).unwrap();
        running.adapter.get_snapshot_builder().await.build_snapshot().await.unwrap();
    }
    tokio::time::sleep(MAX_AGE).await;
    running.adapter.get_snapshot_builder().await.build_snapshot().await.unwrap();
    let failure = home.failure.lock().take().expect("the loss went unnoticed");
    assert!(failure.contains("count or hash doesn't match"), "{failure}");

    let expected = running.stop().await;
    assert!(home.open().await.unwrap().map.rows() == expected);
}

#[tokio::test(start_paused = true)]
async fn a_nearly_full_disk_neither_stops_the_store_nor_fills_up_with_old_log() {
    let home = Home::new();
    let mut running = home.open().await.unwrap();
    running.fill(0..6).await;

    home.free_bytes.store(MIB, Ordering::Relaxed);
    for key in 0..24 {
        running.fill([key % 6]).await;
        assert!(home.fallback_bytes() < (6 + 6 + 6) * MIB, "{} bytes", home.fallback_bytes());
    }
    assert_eq!(*home.failure.lock(), None);
    home.assert_rebuilds(running).await;
}

#[tokio::test(start_paused = true)]
async fn the_first_snapshot_waits_for_disk_space() {
    let home = Home::new();
    home.free_bytes.store(0, Ordering::Relaxed);
    let mut running = home.open().await.unwrap();
    tokio::time::sleep(DELAY).await;
    running.fill(0..2).await;
    assert_eq!((running.rewrites(), home.failure.lock().take()), (0, None));

    home.free_bytes.store(u64::MAX, Ordering::Relaxed);
    tokio::time::sleep(DELAY).await;
    running.checkpoint().await;
    assert_eq!(running.rewrites(), 1);
}

#[tokio::test]
async fn a_database_that_makes_sled_hang_is_given_up() {
    let home = Home::new();
    let mut running = home.open().await.unwrap();
    running.write(0, b"kept").await;
    running.checkpoint().await;
    running.stop().await;

    // Opening a pipe blocks until somebody writes to it.
    for database in fs::read_dir(home.journal().join("checkpoints")).unwrap() {
        let pipe = database.unwrap().path().join("snap.hangs");
        assert!(std::process::Command::new("mkfifo").arg(pipe).status().unwrap().success());
    }
    let mut options = StoreOptions::new(home.journal(), RaftId(1), Arc::new(|reason| panic!("{reason}")));
    options.open_limit = Duration::from_secs(1);
    let Opened::Clean(store) = open(options).await.unwrap() else { panic!("it was not rebuilt") };
    assert_eq!(store.last_index(), Some(0));
    assert!(store.checkpoint_damage.is_some_and(|damage| damage.contains("within 1 s")));
}
