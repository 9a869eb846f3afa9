//! Damages stores at random. All damage must be detected, or be harmless.

use super::fixture::{Map, Rng, cluster, set};
use crate::checkpoints::database;
use crate::disk;
use crate::disk::double_buffered_file::DoubleBufferedFile;
use crate::log::wal;
use crate::memory::InMemoryNetwork;
use crate::*;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A stopped store, and what it has acknowledged.
pub(super) struct Sample {
    dir: tempfile::TempDir,
    pub(super) journal: PathBuf,
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
    last: Index,
    term: u64,
}

/// A store with small and large entries, deleted rows, two checkpoints, and some entries after them.
pub(super) async fn sample() -> Sample {
    let dir = tempfile::tempdir().unwrap();
    let network = InMemoryNetwork::new();
    let node = cluster(&network, dir.path(), 1).await.remove(0);
    let mut last = Index(0);
    for n in 0..240u64 {
        let payload = match n {
            80 | 160 => Bytes::from_static(b"!audit  it"),
            n if n % 20 == 3 => set(n, &vec![n as u8; 30_000]),
            n if n % 7 == 0 => set(n / 2, b""),
            n => set(n, &[n as u8; 200]),
        };
        last = node.propose(payload).await.0;
    }
    let mut checkpoint = node.journal.hashed_checkpoint();
    checkpoint.wait_for(|made| made.is_some_and(|made| made.index.0 > 120)).await.unwrap();
    let (rows, term, journal) = (node.state_machine.rows(), node.term(), node.dir.clone());
    node.stop(&network).await;
    Sample { dir, journal, rows, last, term }
}

pub(super) fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        if entry.file_type().unwrap().is_dir() {
            found.extend(files(&entry.path()));
        } else if entry.file_name() != "ballast" {
            found.push(entry.path());
        }
    }
    found.sort();
    found
}

fn flip_a_bit(rng: &mut Rng, dir: &Path) -> String {
    let files = files(dir);
    let path = &files[rng.below(files.len() as u64) as usize];
    let mut bytes = fs::read(path).unwrap();
    // Choose a byte that is in use: sled's files end with many zeros.
    let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1) as u64;
    if used == 0 {
        return format!("{} is empty", path.display());
    }
    let (at, bit) = (rng.below(used) as usize, rng.below(8));
    bytes[at] ^= 1 << bit;
    fs::write(path, bytes).unwrap();
    format!("bit {bit} of byte {at} of {}", path.display())
}

/// Returns whether a file belongs to the log.
fn is_log(path: &Path) -> bool {
    path.parent().is_some_and(|folder| folder.ends_with(wal::FOLDER))
}

fn shorten(rng: &mut Rng, dir: &Path) -> String {
    let used: Vec<_> = files(dir).into_iter().filter(|path| path.ends_with("db") || is_log(path)).collect();
    let path = &used[rng.below(used.len() as u64) as usize];
    let length = fs::metadata(path).unwrap().len();
    let scale = [16, 4_096, 1 << 20][rng.below(3) as usize];
    let cut = 1 + rng.below(scale).min(length - 1);
    fs::OpenOptions::new().write(true).open(path).unwrap().set_len(length - cut).unwrap();
    format!("{cut} bytes off the end of {}", path.display())
}

fn truncate_or_remove(rng: &mut Rng, dir: &Path) -> String {
    let files = files(dir);
    let path = &files[rng.below(files.len() as u64) as usize];
    if rng.below(4) == 0 {
        fs::remove_file(path).unwrap();
        return format!("{} removed", path.display());
    }
    let length = rng.below(fs::metadata(path).unwrap().len());
    fs::OpenOptions::new().write(true).open(path).unwrap().set_len(length).unwrap();
    format!("{} truncated to {length}", path.display())
}

pub(super) async fn open_store(dir: &Path) -> Result<Opened, OpenError> {
    let mut options = StoreOptions::new(dir, RaftId(1), Arc::new(|reason| panic!("fatal: {reason}")));
    options.open_limit = Duration::from_secs(20);
    open(options).await
}

/// Starts a journal on the store and checks that it has everything that was acknowledged.
pub(super) async fn is_complete(store: Store, sample: &Sample) -> bool {
    let network = InMemoryNetwork::new();
    let state_machine = Arc::new(Map::default());
    let journal = RaftJournal::start(store, state_machine.clone(), network.link(RaftId(1))).await.unwrap();
    let term_kept = journal.status().borrow().term >= sample.term;
    journal.campaign().await.unwrap();
    let applied = tokio::time::timeout(Duration::from_secs(10), journal.wait_applied(sample.last)).await;
    let whole = applied.is_ok() && state_machine.rows() == sample.rows;
    journal.shutdown().await;
    term_kept && whole
}

/// Damages 50 copies of a store, or as many as `RELAIS_DAMAGE_CASES` says. Returns how often the damage was detected.
async fn damage(first_seed: u64, how: fn(&mut Rng, &Path) -> String) -> usize {
    let cases = std::env::var("RELAIS_DAMAGE_CASES").ok().and_then(|cases| cases.parse().ok()).unwrap_or(50);
    let sample = sample().await;
    let mut detected = 0;
    for seed in first_seed..first_seed + cases {
        let dir = sample.dir.path().join(format!("case-{seed}"));
        copy(&sample.journal, &dir);
        let what = how(&mut Rng(seed), &dir);
        match open_store(&dir).await {
            Ok(Opened::Damaged { .. }) => detected += 1,
            Ok(Opened::Clean(store)) => {
                assert!(is_complete(store, &sample).await, "seed {seed}: not noticed: {what}");
            }
            Err(e) => panic!("seed {seed}: {what}: an error and no verdict: {e}"),
        }
        fs::remove_dir_all(dir).unwrap();
    }
    println!("{cases} cases from seed {first_seed}: {detected} noticed, the others harmless");
    detected
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flipped_bits_are_detected_or_harmless() {
    let detected = damage(0, flip_a_bit).await;
    assert!(detected >= 5, "noticed {detected}: the damage does not reach the data");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shortened_files_are_detected_or_harmless() {
    let detected = damage(1_000_000, shorten).await;
    assert!(detected >= 5, "noticed {detected}: the damage does not reach the data");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn truncated_and_deleted_files_are_detected_or_harmless() {
    let detected = damage(2_000_000, truncate_or_remove).await;
    assert!(detected >= 5, "noticed {detected}: the damage does not reach the data");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undamaged_store_opens_and_a_foreign_one_is_refused() {
    let sample = sample().await;
    let Ok(Opened::Clean(store)) = open_store(&sample.journal).await else { panic!("not clean") };
    assert!(is_complete(store, &sample).await);
    let options = StoreOptions::new(&sample.journal, RaftId(2), Arc::new(|_| {}));
    assert!(matches!(open(options).await, Err(OpenError::Foreign { found: RaftId(1), .. })));
    let aside = put_aside(&sample.journal).unwrap();
    assert!(aside.ends_with("journal-1.damaged-1") && aside.exists() && !sample.journal.exists());
    let Ok(Opened::Clean(_)) = open_store(&sample.journal).await else { panic!("no fresh store") };
    assert!(put_aside(&sample.journal).unwrap().ends_with("journal-1.damaged-2"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_torn_entry_is_dropped_but_a_lost_acknowledged_one_is_damage() {
    let sample = sample().await;
    let newest = files(&sample.journal).into_iter().rfind(|path| is_log(path)).unwrap();
    let whole = fs::read(&newest).unwrap();
    let end = whole.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    let mut torn = whole.clone();
    torn[end..end + 9_000].fill(1);
    fs::write(&newest, torn).unwrap();
    let Ok(Opened::Clean(store)) = open_store(&sample.journal).await else { panic!("a torn entry is no damage") };
    assert!(is_complete(store, &sample).await);
    fs::write(&newest, &whole[..end - 1]).unwrap();
    let Ok(Opened::Damaged { reason, .. }) = open_store(&sample.journal).await else { panic!("not noticed") };
    assert!(reason.contains("acknowledged entries"), "{reason}");
}

/// Returns the databases of the checkpoints, the newest one last.
fn checkpoints(dir: &Path) -> Vec<PathBuf> {
    let (_, bytes) = DoubleBufferedFile::open(&dir.join(database::NEWEST_FILE)).unwrap();
    let newest: database::NewestCheckpoint = disk::decode("the name of the newest checkpoint", Some(&bytes)).unwrap();
    let mut found: Vec<_> = files(dir).into_iter().filter(|path| path.ends_with("db")).collect();
    found.sort_by_key(|path| path.parent().unwrap().ends_with(newest.number.to_string()));
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_checkpoint_is_replaced_by_the_one_before() {
    let sample = sample().await;
    let found = checkpoints(&sample.journal);
    assert_eq!(found.len(), 2, "two in turn");
    fs::write(&found[1], b"nothing").unwrap();
    let Ok(Opened::Clean(store)) = open_store(&sample.journal).await else { panic!("the older one is not used") };
    assert!(is_complete(store, &sample).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_incomplete_checkpoint_is_ignored() {
    let sample = sample().await;
    fs::write(&checkpoints(&sample.journal)[0], b"half of it").unwrap();
    let Ok(Opened::Clean(store)) = open_store(&sample.journal).await else { panic!("it should not matter") };
    assert!(is_complete(store, &sample).await);
}
