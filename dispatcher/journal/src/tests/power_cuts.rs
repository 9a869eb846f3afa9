//! Cuts the power of a single store, with many random seeds.
//!
//! The test drives the store like openraft does. It appends, applies, truncates and purges entries, stores votes,
//! writes checkpoints and installs snapshots. Before or after a random sync, which may also be one of the open, the
//! power fails or the process is killed. The store is then opened again with what is left on the disk. It must have
//! everything that it has acknowledged, even if all its sled databases are destroyed too. Then the test continues with it.
//!
//! Set `RELAIS_POWER_SEEDS=10000` to run this many seeds, and `RELAIS_POWER_SEED=7` to run a single one.

mod cut_disk;
mod model;
mod quiet_life;

use super::fixture::{Rng, destroy_databases};
use crate::*;
use cut_disk::CutDisk;
use model::{Model, OWN, OperationCounts, RunError};
use parking_lot::Mutex;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

/// The default number of seeds, and that of the long run.
const SEEDS: u64 = 100;
const LONG_SEEDS: u64 = 2_000;
/// The number of seeds within which a deliberate bug must be found.
const PLANTED_SEEDS: u64 = 300;
/// The number of times that the store is opened with each seed.
const RUNS: u64 = 8;

/// Returns a directory in memory if possible, where syncs take no time.
fn temporary_home() -> tempfile::TempDir {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() }.unwrap()
}

/// Runs one store with one seed. The error says what it has lost.
fn one_seed(seed: u64, planted: PlantedBug, counts: &OperationCounts) -> Result<(), String> {
    let home = temporary_home();
    let (mut rng, mut model) = (Rng(seed), Model::default());
    let mut cache = None;
    for number in 1..=RUNS {
        let disk = Arc::new(CutDisk::new(home.path(), cache, Rng(rng.below(u64::MAX))));
        let failed = Arc::new(Mutex::new(None));
        let fatal = failed.clone();
        let on_fatal: OnFatal = Arc::new(move |reason| *fatal.lock() = Some(reason));
        let mut options = StoreOptions::new(home.path().join("journal"), RaftId(OWN), on_fatal);
        options.disk = Some(disk.clone());
        options.sync.planted = planted;
        options.compact_from_bytes = 0;
        let counters = options.status.counters.clone();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let ran = runtime.block_on(model.run(&disk, options, &mut rng, counts));
        let was_over = disk.is_over();
        disk.end().unwrap();
        // This also drops everything that still uses the store.
        drop(runtime);
        counts.compacted.fetch_add(counters.compactions.load(Ordering::Relaxed), Ordering::Relaxed);
        counts.fallback_snapshots.fetch_add(counters.fallback_snapshots.load(Ordering::Relaxed), Ordering::Relaxed);
        let wrong = match ran {
            Err(RunError::Lost(why)) => Some(why),
            _ if was_over => None,
            Err(RunError::Failed(why)) => Some(failed.lock().take().unwrap_or(why)),
            Ok(()) => failed.lock().take(),
        };
        if let Some(why) = wrong {
            let losses = &model.losses;
            return Err(format!("seed {seed}, run {number}: {why}; before it, this was not synced and cut:\n{losses}"));
        }
        let (left, lost) = disk.after().unwrap();
        cache = left;
        model.losses.push_str(&format!("the end of run {number}:\n{lost}\n"));
        if rng.below(5) == 0 {
            destroy_databases(&home.path().join("journal"));
            model.losses.push_str("all databases were destroyed\n");
        }
    }
    Ok(())
}

fn sweep(seeds: std::ops::Range<u64>, planted: PlantedBug, counts: &OperationCounts) -> Vec<String> {
    let (next, found) = (AtomicU64::new(seeds.start), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(2, usize::from) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    if let Err(why) = one_seed(seed, planted, counts) {
                        found.lock().push(why);
                    }
                }
            });
        }
    });
    found.into_inner()
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[test]
fn acknowledged_data_survives_power_cuts() {
    let counts = OperationCounts::default();
    let seeds = match number("RELAIS_POWER_SEED") {
        Some(seed) => seed..seed + 1,
        None => {
            0..number("RELAIS_POWER_SEEDS").unwrap_or(if number("RELAIS_LONG") == Some(1) { LONG_SEEDS } else { SEEDS })
        }
    };
    let all = seeds.end - seeds.start;
    let began = tokio::time::Instant::now();
    let lost = sweep(seeds, PlantedBug::None, &counts);
    println!(
        "{all} seeds in {:.1} s, {} of them lost something; {counts:?}",
        began.elapsed().as_secs_f64(),
        lost.len()
    );
    assert!(
        lost.is_empty(),
        "{} of {all} seeds lost something, like {}",
        lost.len(),
        lost[..lost.len().min(3)].join("\n")
    );
    let OperationCounts { truncated, purged, installed, checkpoints, compacted, fallback_snapshots, .. } = counts;
    for (what, number) in [
        ("truncated", truncated),
        ("purged", purged),
        ("installed", installed),
        ("checkpoints", checkpoints),
        ("compacted", compacted),
        ("fallback snapshots", fallback_snapshots),
    ] {
        assert!(all < 100 || number.into_inner() > 0, "{what}: never");
    }
}

#[test]
fn deliberate_bugs_are_found() {
    for planted in [PlantedBug::SkipFsync, PlantedBug::SkipVoteFsync, PlantedBug::CheckpointInPlace] {
        let counts = OperationCounts::default();
        let found = (0..PLANTED_SEEDS).find_map(|seed| sweep(seed..seed + 1, planted, &counts).pop());
        let why = found.unwrap_or_else(|| panic!("{planted:?} was not found"));
        println!("{planted:?}: {:?}", why.lines().next());
    }
}
