//! Damages the store of a stopped node at random, by a seed.

use crate::cluster::Cluster;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};

/// A text in the jobs, by which their records are found in the store. The keys of the usual load are another one.
pub(crate) const MARKER: &str = "a-marker-in-the-job";
const KEY: &str = "quick-";
const PAGE: usize = 4_096;

/// Random numbers. Equal seeds give equal damage.
pub(crate) struct Random(StdRng);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(StdRng::seed_from_u64(seed))
    }

    pub(crate) fn below(&mut self, end: usize) -> usize {
        self.0.random_range(0..end.max(1))
    }
}

/// A kind of damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Damage {
    /// Flips one bit of any file.
    FlipBit,
    /// Flips a bit in each record of the log, so every copy is damaged.
    FlipRecords,
    /// Zeroes a page of any file.
    ZeroPage,
    /// Cuts 1 B to 1 MB off the used part of a database.
    CutTail,
    /// Writes random bytes after the used part of a database, or over its end.
    GarbageTail,
    /// Truncates a checkpoint.
    TruncateSnapshot,
}

impl Damage {
    /// The kinds that are chosen at random.
    pub(crate) const ALL: [Self; 5] =
        [Self::FlipBit, Self::ZeroPage, Self::CutTail, Self::GarbageTail, Self::TruncateSnapshot];

    /// Returns whether the damage always hits data in use.
    pub(crate) fn always_hits(self) -> bool {
        self == Self::FlipRecords
    }

    /// Damages the journal in `dir`, and returns a description.
    pub(crate) fn does(self, random: &mut Random, dir: &Path) -> String {
        match self {
            Self::FlipBit => flip_bit(random, dir),
            Self::FlipRecords => flip_records(dir),
            Self::ZeroPage => zero_page(random, dir),
            Self::CutTail => cut_tail(random, dir),
            Self::GarbageTail => garbage_tail(random, dir),
            Self::TruncateSnapshot => truncate_snapshot(random, dir),
        }
    }
}

fn read(path: &Path) -> Vec<u8> {
    fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn write(path: &Path, bytes: &[u8]) {
    fs::write(path, bytes).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
}

/// Returns all files of a store, except the ballast, which has no data.
fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("a folder").flatten() {
        let path = entry.path();
        if path.is_dir() {
            found.extend(files(&path));
        } else if entry.file_name() != "ballast" {
            found.push(path);
        }
    }
    found.sort();
    found
}

fn any_file(random: &mut Random, dir: &Path) -> PathBuf {
    let files: Vec<PathBuf> = files(dir).into_iter().filter(|file| used(&read(file)) > 0).collect();
    files[random.below(files.len())].clone()
}

/// Returns the files of the log, the newest last.
fn log(dir: &Path) -> Vec<PathBuf> {
    files(&dir.join("wal"))
}

/// Returns the databases of the checkpoints.
fn checkpoints(dir: &Path) -> Vec<PathBuf> {
    files(&dir.join("checkpoints")).into_iter().filter(|path| path.ends_with("db")).collect()
}

fn database(random: &mut Random, dir: &Path) -> PathBuf {
    let newest = log(dir).pop().into_iter();
    let all: Vec<_> = newest.chain(checkpoints(dir)).collect();
    all[random.below(all.len())].clone()
}

/// Returns the length of the used part. Databases end in long runs of zeros.
fn used(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

fn flip_bit(random: &mut Random, dir: &Path) -> String {
    let path = any_file(random, dir);
    let mut bytes = read(&path);
    let (at, bit) = (random.below(used(&bytes)), random.below(8));
    bytes[at] ^= 1 << bit;
    write(&path, &bytes);
    format!("bit {bit} of byte {at} of {}", path.display())
}

fn flip_records(dir: &Path) -> String {
    let mut records = 0;
    for path in log(dir) {
        let mut bytes = read(&path);
        let mut places = Vec::new();
        for marker in [MARKER, KEY] {
            let found = bytes.windows(marker.len()).enumerate().filter(|(_, window)| *window == marker.as_bytes());
            places.extend(found.map(|(place, _)| place));
        }
        for place in &places {
            bytes[place + 3] ^= 0x10;
        }
        records += places.len();
        write(&path, &bytes);
    }
    assert!(records > 0, "the log in {} holds no record that is known", dir.display());
    format!("a bit in each of {records} records of the log in {}", dir.display())
}

fn zero_page(random: &mut Random, dir: &Path) -> String {
    let path = any_file(random, dir);
    let mut bytes = read(&path);
    let page = random.below(used(&bytes).div_ceil(PAGE)) * PAGE;
    let end = (page + PAGE).min(bytes.len());
    bytes[page..end].fill(0);
    write(&path, &bytes);
    format!("page at {page} of {} zeroed", path.display())
}

fn cut_tail(random: &mut Random, dir: &Path) -> String {
    let path = database(random, dir);
    let bytes = read(&path);
    let scale = [1, 4_096, 1 << 20][random.below(3)];
    let cut = 1 + random.below(scale);
    let left = used(&bytes).saturating_sub(cut);
    let file = OpenOptions::new().write(true).open(&path).expect("a database");
    file.set_len(left as u64).expect("a shorter database");
    format!("{cut} bytes off the end of {}, {left} left", path.display())
}

fn garbage_tail(random: &mut Random, dir: &Path) -> String {
    let path = database(random, dir);
    let mut bytes = read(&path);
    let over = random.below(256);
    let from = if random.below(2) == 0 { used(&bytes).saturating_sub(over) } else { bytes.len() };
    let length = 1 + random.below(64 << 10);
    bytes.truncate(from);
    bytes.extend((0..length).map(|_| random.below(256) as u8));
    write(&path, &bytes);
    format!("{length} bytes of garbage from {from} on of {}", path.display())
}

fn truncate_snapshot(random: &mut Random, dir: &Path) -> String {
    let all = checkpoints(dir);
    let path = all[random.below(all.len())].clone();
    let left = random.below(used(&read(&path)));
    let file = OpenOptions::new().write(true).open(&path).expect("a snapshot");
    file.set_len(left as u64).expect("a shorter snapshot");
    format!("{} truncated to {left}", path.display())
}

/// Returns every job of a node's own replica, by id.
pub(crate) fn jobs_here(cluster: &Cluster, node: usize) -> BTreeMap<String, Value> {
    let mut jobs = BTreeMap::new();
    let mut cursor = String::new();
    loop {
        let page = cluster.nodes[node].read(&format!("/v1/jobs?consistency=local&limit=500{cursor}"));
        let page = page.unwrap_or_else(|| panic!("{} gives no list of jobs", cluster.nodes[node].name));
        for job in page["jobs"].as_array().into_iter().flatten() {
            jobs.insert(job["id"].as_str().unwrap_or_default().to_owned(), job.clone());
        }
        match page["next_cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return jobs,
        }
    }
}
