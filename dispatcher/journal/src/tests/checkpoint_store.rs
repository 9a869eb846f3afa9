//! Compares the stored ledger with a model: reads, scans and snapshots while checkpoints are written.

use super::fixture::Rng;
use crate::checkpoints::row_codec;
use crate::checkpoints::writer::{CheckpointCommand, CheckpointDraft};
use crate::types::{Membership, log_id};
use crate::*;
use std::collections::BTreeMap;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

struct Fixture {
    dir: tempfile::TempDir,
    store: Store,
    rng: Rng,
    index: u64,
    model: Model,
}

impl Fixture {
    async fn new(seed: u64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let options = StoreOptions::new(dir.path().join("journal"), RaftId(1), Arc::new(|e| panic!("{e}")));
        let Opened::Clean(store) = open(options).await.unwrap() else { panic!("a new store is damaged") };
        Self { dir, store, rng: Rng(seed), index: 0, model: Model::new() }
    }

    /// Changes some random rows in the model. Returns the draft of a checkpoint, which readers see at once.
    fn draft(&mut self, count: u64) -> CheckpointDraft {
        let mut changes = BTreeMap::new();
        for _ in 0..count {
            let key = self.rng.below(200).to_be_bytes()[6..].to_vec();
            let length = [0, 3, 300, 5_000, 40_000][self.rng.below(5) as usize];
            let row = (length > 0).then(|| vec![self.rng.below(256) as u8; length]);
            changes.insert(key, row);
        }
        self.draft_of(changes)
    }

    /// Makes these changes in the model. Returns the draft of a checkpoint, which readers see at once.
    fn draft_of(&mut self, changes: BTreeMap<Vec<u8>, Option<Vec<u8>>>) -> CheckpointDraft {
        for (key, row) in &changes {
            match row {
                Some(row) => drop(self.model.insert(key.clone(), row.clone())),
                None => drop(self.model.remove(key)),
            }
        }
        self.index += 1;
        let applied = Some(log_id(1, 1, self.index));
        let changes: Arc<Changes> = Arc::new(changes.into_iter().collect());
        self.store.checkpoints.lock().overlays.push_back(changes.clone());
        CheckpointDraft { changes, applied, membership: Membership::default(), is_compared: false }
    }

    async fn checkpoint(&mut self, count: u64) {
        let draft = self.draft(count);
        self.store.checkpoint_writer.call(|done| CheckpointCommand::Checkpoint(draft, done)).await.unwrap();
    }

    fn check_reads(&mut self) {
        let rows: &dyn Rows = &*self.store.checkpoints;
        for key in 0..200u64 {
            let key = &key.to_be_bytes()[6..];
            assert_eq!(rows.read(key), self.model.get(key).cloned());
        }
        let (a, b) = (self.rng.below(200), self.rng.below(200));
        let (from, to) = (a.min(b).to_be_bytes()[6..].to_vec(), a.max(b).to_be_bytes()[6..].to_vec());
        for (to, reverse) in [(to.clone(), false), (to, true), (Vec::new(), false), (Vec::new(), true)] {
            let in_range = |key: &[u8]| key >= from.as_slice() && (to.is_empty() || key < to.as_slice());
            let mut expected: Vec<_> = self.model.clone().into_iter().filter(|(key, _)| in_range(key)).collect();
            if reverse {
                expected.reverse();
            }
            let mut seen = Vec::new();
            rows.scan(&from, &to, reverse, &mut |key, row| {
                seen.push((key.to_vec(), row.to_vec()));
                true
            });
            assert!(seen == expected, "scan of {from:?}..{to:?}, reverse {reverse}");
        }
    }
}

#[tokio::test]
async fn reads_and_scans_see_drained_changes() {
    let mut fixture = Fixture::new(1).await;
    for _ in 0..20 {
        fixture.checkpoint(30).await;
        fixture.check_reads();
        let (first, second) = (fixture.draft(20), fixture.draft(20));
        fixture.check_reads();
        for draft in [first, second] {
            fixture.store.checkpoint_writer.call(|done| CheckpointCommand::Checkpoint(draft, done)).await.unwrap();
            fixture.check_reads();
        }
    }
}

#[tokio::test]
async fn a_snapshot_is_not_affected_by_later_checkpoints() {
    for seed in 0..5 {
        let mut fixture = Fixture::new(seed).await;
        fixture.checkpoint(400).await;
        let expected = fixture.model.clone();
        let reader = fixture.store.checkpoints.snapshot_reader(None).unwrap();
        let meta = reader.meta().clone();
        let mut seen = Model::new();
        let mut pages = 0;
        while let Some(page) = reader.next_page().unwrap() {
            pages += 1;
            assert!(page.len() <= 1 << 20);
            for (key, row) in row_codec::unpack(&page).unwrap() {
                assert!(seen.insert(key, row.unwrap()).is_none(), "a row came twice");
            }
            fixture.checkpoint(60).await;
        }
        assert!(pages > 1);
        assert!(seen == expected, "seed {seed}");
        let mut counted = crate::checkpoints::meta::CheckpointMeta::default();
        seen.iter().for_each(|(key, row)| counted.add(key, row));
        assert_eq!((counted.rows, counted.hash), (meta.rows, meta.hash));
        assert_ne!(fixture.store.checkpoints.meta().hash, meta.hash);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn checkpoints_wait_for_a_slow_backup() {
    const PRESERVED_MAX: usize = 200_000;
    let mut fixture = Fixture::new(7).await;
    fixture.checkpoint(400).await;
    let expected = fixture.model.clone();
    let reader = fixture.store.checkpoints.snapshot_reader(Some(PRESERVED_MAX)).unwrap();
    // This one goes to the other database, and the next one to that of the reader.
    fixture.checkpoint(400).await;
    let draft = fixture.draft(400);
    let writer = fixture.store.checkpoint_writer.clone();
    let writing = tokio::spawn(async move { writer.call(|done| CheckpointCommand::Checkpoint(draft, done)).await });
    while !reader.is_behind() {
        tokio::task::yield_now().await;
    }
    assert!(!writing.is_finished());
    let mut seen = Model::new();
    while let Some(page) = tokio::task::block_in_place(|| reader.next_page()).unwrap() {
        seen.extend(row_codec::unpack(&page).unwrap().into_iter().map(|(key, row)| (key, row.unwrap())));
    }
    writing.await.unwrap().unwrap();
    assert!(seen == expected);
    fixture.check_reads();
}

/// Rows with many chunks are written while other threads read. Each read must return a row as it was before or after
/// the write. It must not take the intact store for damaged, which would panic here.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_see_complete_rows_during_a_checkpoint() {
    const ROWS: u64 = 8;
    let mut fixture = Fixture::new(3).await;
    let stop = Arc::new(std::sync::atomic::AtomicBool::new(false));
    let readers: Vec<_> = (0..2)
        .map(|_| {
            let (checkpoints, stop) = (fixture.store.checkpoints.clone(), stop.clone());
            std::thread::spawn(move || {
                let is_whole = |row: &[u8]| row.iter().all(|byte| *byte == row[0]) && row.len() % 1_000 == 1;
                let mut reads = 0u64;
                while !stop.load(std::sync::atomic::Ordering::Acquire) {
                    let rows: &dyn Rows = &*checkpoints;
                    rows.scan(&[], &[], reads.is_multiple_of(2), &mut |_, row| {
                        assert!(is_whole(row), "a row of {} bytes", row.len());
                        true
                    });
                    reads += 1;
                }
                reads
            })
        })
        .collect();
    for round in 0..30u64 {
        // Most rows are new and come after all others, some replace older ones.
        let changes = (0..ROWS).map(|n| {
            let length = [5_001, 90_001, 300_001][((round + n) % 3) as usize];
            let key = if n % 4 == 0 { round / 2 * ROWS + n } else { round * ROWS + n };
            (key.to_be_bytes().to_vec(), Some(vec![(round + n) as u8; length]))
        });
        let draft = fixture.draft_of(changes.collect());
        fixture.store.checkpoint_writer.call(|done| CheckpointCommand::Checkpoint(draft, done)).await.unwrap();
    }
    stop.store(true, std::sync::atomic::Ordering::Release);
    let reads: u64 = readers.into_iter().map(|reader| reader.join().expect("a reader that saw all whole")).sum();
    assert!(reads > 0);
}

#[tokio::test]
async fn the_space_of_deleted_rows_is_returned_unless_a_snapshot_reads_them() {
    let mut fixture = Fixture::new(4).await;
    let folder = fixture.dir.path().join("journal/checkpoints");
    let largest_file = || {
        let files = std::fs::read_dir(&folder).unwrap().map(|database| database.unwrap().path().join("db"));
        files.map(|file| file.metadata().unwrap().len()).max().unwrap()
    };
    let write = async |fixture: &mut Fixture, row: Option<Vec<u8>>| {
        let draft = fixture.draft_of((0..200u8).map(|key| (vec![0, key], row.clone())).collect());
        fixture.store.checkpoint_writer.call(|done| CheckpointCommand::Checkpoint(draft, done)).await.unwrap();
    };
    write(&mut fixture, Some(vec![7; 60_000])).await;
    fixture.checkpoint(5).await;
    let (full, expected) = (largest_file(), fixture.model.len());
    let reader = fixture.store.checkpoints.snapshot_reader(None).unwrap();
    write(&mut fixture, None).await;
    for _ in 0..3 {
        fixture.checkpoint(5).await;
    }
    let pages = std::iter::from_fn(|| reader.next_page().unwrap());
    assert_eq!(pages.map(|page| row_codec::unpack(&page).unwrap().len()).sum::<usize>(), expected);
    drop(reader);
    for _ in 0..6 {
        fixture.checkpoint(5).await;
        fixture.check_reads();
    }
    assert!(largest_file() < full / 4, "{} of {full} bytes", largest_file());
    assert_eq!(fixture.store.syncer.counters.compactions.load(std::sync::atomic::Ordering::Relaxed), 2);
}

#[tokio::test]
async fn a_scan_does_not_read_far_ahead_among_large_rows() {
    let mut fixture = Fixture::new(1).await;
    let draft = fixture.draft_of((0..20).map(|key| (vec![0, key], Some(vec![key; 500_000]))).collect());
    fixture.store.checkpoint_writer.call(|done| CheckpointCommand::Checkpoint(draft, done)).await.unwrap();
    for reverse in [false, true] {
        let page = fixture.store.checkpoints.scan_page(&[], &[], reverse, 256).unwrap();
        assert_eq!((page.rows.len(), page.is_last), (1, false));
    }
    fixture.check_reads();
}
