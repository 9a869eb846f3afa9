//! Takes a store through a long, quiet life: a small ledger, small changes, and many restarts.
//!
//! The other fault tests write a lot between restarts. Here, sled is often reopened soon after it has abandoned a
//! segment, which is when its recovery is most fragile. The store has no log entries, so neither the previous checkpoint
//! nor the fallback snapshot can hide a database that sled fails to recover.
//!
//! Set `RELAIS_QUIET_SEEDS=100` to run this many seeds at full length.

use super::super::fixture::Rng;
use super::cut_disk::CutDisk;
use super::{number, temporary_home};
use crate::checkpoints::writer::{CheckpointCommand, CheckpointDraft};
use crate::types::{Membership, log_id};
use crate::*;
use std::collections::BTreeMap;

/// The rows of a checkpoint, and its position.
#[derive(Clone, Default, PartialEq)]
struct Contents {
    next_index: u64,
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Contents {
    fn of(store: &Store) -> Self {
        let mut rows = BTreeMap::new();
        store.checkpoints.scan(&[], &[], false, &mut |key, row| {
            rows.insert(key.to_vec(), row.to_vec());
            true
        });
        Self { next_index: store.checkpoints.meta().next_index(), rows }
    }
}

struct Life {
    rng: Rng,
    /// The number of different keys, and the longest row.
    keys: u64,
    row_bytes: u64,
    acknowledged: Contents,
    /// The newest checkpoint that was started. A crash may have interrupted it.
    attempted: Contents,
}

impl Life {
    fn new(seed: u64) -> Self {
        let mut rng = Rng(seed);
        let keys = [6, 12, 40, 300][seed as usize % 4];
        let row_bytes = [3_000, 8_000, 20_000][rng.below(3) as usize];
        Self { rng, keys, row_bytes, acknowledged: Contents::default(), attempted: Contents::default() }
    }

    fn draft(&mut self) -> CheckpointDraft {
        let mut changes = BTreeMap::new();
        for _ in 0..self.rng.below(12) {
            let key = self.rng.below(self.keys).to_be_bytes().to_vec();
            let length = self.rng.below(self.row_bytes);
            let is_deleted = self.rng.below(8) == 0;
            let row: Option<Vec<u8>> = (!is_deleted).then(|| (0..length).map(|_| self.rng.below(256) as u8).collect());
            match &row {
                Some(row) => self.attempted.rows.insert(key.clone(), row.clone()),
                None => self.attempted.rows.remove(&key),
            };
            changes.insert(key, row);
        }

        let applied = Some(log_id(1, 1, self.attempted.next_index));
        self.attempted.next_index += 1;
        let changes = Arc::new(changes.into_iter().collect());
        CheckpointDraft { changes, applied, membership: Membership::default(), is_compared: false }
    }

    /// Opens the store, checks it, and writes a few checkpoints. Without a `disk`, the store is then closed cleanly.
    async fn run(&mut self, mut options: StoreOptions, disk: Option<Arc<CutDisk>>) -> Result<(), String> {
        let has_crashed = || disk.as_ref().is_some_and(|disk| disk.is_over());
        options.disk = disk.clone().map(|disk| disk as Arc<dyn Disk>);
        let store = match open(options).await {
            Ok(Opened::Clean(store)) => store,
            _ if has_crashed() => return Ok(()),
            Ok(Opened::Damaged { reason, .. }) => return Err(reason),
            Err(error) => return Err(error.to_string()),
        };

        let found = Contents::of(&store);
        if found != self.acknowledged && found != self.attempted {
            let (found, expected) = (found.next_index, self.acknowledged.next_index);
            return Err(format!("expected the rows of checkpoint {expected}, but found those of {found}, or others"));
        }
        self.acknowledged = found.clone();
        self.attempted = found;

        for _ in 0..self.rng.below(5) {
            let draft = self.draft();
            match store.checkpoint_writer.call(|done| CheckpointCommand::Checkpoint(draft, done)).await {
                Some(_) => self.acknowledged = self.attempted.clone(),
                None if has_crashed() => return Ok(()),
                None => return Err("a checkpoint failed".to_owned()),
            }
        }
        if disk.is_none() {
            store.checkpoint_writer.close().await;
            store.writers.shut_down(store.checkpoints).await;
        }
        Ok(())
    }
}

fn live(seed: u64, restarts: u64) {
    let home = temporary_home();
    let mut life = Life::new(seed);
    let mut cache = None;
    for restart in 0..restarts {
        let crashes = life.rng.below(4) == 0;
        let unsynced = cache.take();
        let disk = crashes.then(|| Arc::new(CutDisk::new(home.path(), unsynced, Rng(life.rng.below(u64::MAX)))));
        let options = StoreOptions::new(home.path().join("journal"), RaftId(1), Arc::new(drop));

        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(crashes).build().unwrap();
        if let Err(why) = runtime.block_on(life.run(options, disk.clone())) {
            panic!("seed {seed}, restart {restart}: {why}");
        }
        if let Some(disk) = disk {
            disk.end().unwrap();
            drop(runtime);
            cache = disk.after().unwrap().0;
        }
    }
}

#[test]
fn a_small_ledger_survives_many_restarts() {
    let long_seeds = number("RELAIS_QUIET_SEEDS").or((number("RELAIS_LONG") == Some(1)).then_some(8));
    let (seeds, restarts) = long_seeds.map_or((2, 150), |seeds| (seeds, 1_000));
    for seed in 0..seeds {
        live(seed, restarts);
    }
}
