//! Runs every fuzz target with the corpus in the tree and with seeded mutations of it.
//!
//! `RELAIS_FUZZ_CASES` sets the number of mutated inputs, `RELAIS_SEED` their seed. `RELAIS_FUZZ_TARGET` selects one target,
//! and with `RELAIS_FUZZ_SECONDS` each runs for so long instead. `RELAIS_FUZZ_WRITE=1` adds missing inputs to the corpus.
//! To run a target with libFuzzer: `cargo fuzz run --fuzz-dir tests/fuzz records`, with `-s none` if
//! there is no nightly toolchain.

use relais_tests::fuzz::{Mutator, Outcome, TARGETS, Target};
use relais_tests::tier;
use std::alloc::{GlobalAlloc, Layout};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use tikv_jemallocator::Jemalloc;
use tokio::time::Instant;

/// Set for the child process that runs the targets.
const CHILD: &str = "RELAIS_FUZZ_CHILD";
/// The size limit of the corpus in the tree.
const CORPUS_BYTES_MAX: u64 = 200 << 10;

/// So many mutations of a text that were taken are mutated further, if they have up to so many bytes.
const GROWN_MAX: usize = 500;
const GROWN_BYTES_MAX: usize = 2 << 10;

/// The allocator of the program, wrapped to record the largest allocation.
struct Watched;

static LARGEST: AtomicUsize = AtomicUsize::new(0);

/// Written only if it grows, since all threads of all tests call this.
fn note(size: usize) {
    if size > LARGEST.load(Ordering::Relaxed) {
        LARGEST.fetch_max(size, Ordering::Relaxed);
    }
}

#[expect(unsafe_code, reason = "an allocator is watched only by being one; each call is passed on as it is")]
unsafe impl GlobalAlloc for Watched {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        note(layout.size());
        unsafe { Jemalloc.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        note(layout.size());
        unsafe { Jemalloc.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        note(size);
        unsafe { Jemalloc.realloc(block, layout, size) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { Jemalloc.dealloc(block, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Watched = Watched;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

fn folder(target: &Target) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus").join(target.name)
}

fn corpus(target: &Target) -> Vec<(String, Vec<u8>)> {
    let folder = folder(target);
    if number("RELAIS_FUZZ_WRITE") == Some(1) {
        std::fs::create_dir_all(&folder).expect("the corpus");
        for (name, bytes) in (target.seeds)() {
            let path = folder.join(name);
            if !path.exists() {
                std::fs::write(path, bytes).expect("a seed");
            }
        }
    }
    let entries = std::fs::read_dir(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut found: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
    found.sort();
    let read = |path: PathBuf| (path.display().to_string(), std::fs::read(&path).expect("an input"));
    found.into_iter().map(read).collect()
}

/// Runs one input. A failure names it.
fn give(target: &Target, name: &str, bytes: &[u8]) -> Outcome {
    struct FailureReport<'a>(&'a str, &'a str, &'a [u8]);
    impl Drop for FailureReport<'_> {
        fn drop(&mut self) {
            if std::thread::panicking() {
                let path = std::env::temp_dir().join(format!("relais-fuzz-{}.input", self.0));
                let kept = std::fs::write(&path, self.2).is_ok();
                let place = if kept { path.display().to_string() } else { format!("{:?}", self.2) };
                eprintln!("{}: {} was the input ({place})", self.0, self.1);
            }
        }
    }
    let _told = FailureReport(target.name, name, bytes);
    LARGEST.store(0, Ordering::Relaxed);
    let came = target.run(bytes);
    let largest = LARGEST.load(Ordering::Relaxed);
    assert!(largest <= target.allocation_max, "{largest} bytes were allocated at once for {} bytes", bytes.len());
    came
}

/// Runs itself in a child process, since the allocator is shared and other tests allocate, too.
#[test]
fn every_fuzz_target_survives() {
    if std::env::var_os(CHILD).is_some() {
        return fuzz_every_target();
    }
    let this = std::env::current_exe().expect("a test knows its own file");
    let child = Command::new(&this)
        .args(["--exact", "fuzz::every_fuzz_target_survives", "--nocapture"])
        .env(CHILD, "1")
        .output()
        .expect("a test can run itself");
    let told = [child.stdout, child.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).concat();
    println!("{told}");
    assert!(child.status.success() && told.contains("in the corpus taken"), "a reader did not stand it");
}

fn fuzz_every_target() {
    let cases = tier::count("RELAIS_FUZZ_CASES", 1_500, 20_000);
    let seed = number("RELAIS_SEED").unwrap_or(1);
    let mut corpus_bytes = 0;
    let only = std::env::var("RELAIS_FUZZ_TARGET").ok();
    for target in TARGETS.into_iter().filter(|target| only.as_ref().is_none_or(|name| name == target.name)) {
        let corpus = corpus(&target);
        assert!(corpus.len() >= 4, "{} has a corpus of {}", target.name, corpus.len());
        let began = Instant::now();
        let (mut taken, mut changed_taken) = (0, 0);
        for (name, bytes) in &corpus {
            corpus_bytes += bytes.len() as u64;
            taken += u64::from(give(&target, name, bytes) == Outcome::Taken);
        }
        assert!(taken > 0, "{} takes nothing of its corpus", target.name);

        let mut inputs: Vec<Vec<u8>> = corpus.iter().map(|(_, bytes)| bytes.clone()).collect();
        let mut mutator = Mutator::new(seed);
        let share = (cases * u64::from(target.share) / 100).max(1);
        let seconds = number("RELAIS_FUZZ_SECONDS");
        let mut count = 0;
        while seconds.map_or(count < share, |seconds| began.elapsed().as_secs() < seconds) {
            let bytes = mutator.next_with_words(&inputs, target.words);
            let is_taken = give(&target, &format!("case {count} of RELAIS_SEED={seed}"), &bytes) == Outcome::Taken;
            changed_taken += u64::from(is_taken);
            count += 1;

            // Without feedback on coverage, this is how the inputs get far from the corpus.
            if is_taken && !target.words.is_empty() && bytes.len() <= GROWN_BYTES_MAX {
                if inputs.len() == corpus.len() + GROWN_MAX {
                    inputs.remove(corpus.len());
                }
                inputs.push(bytes);
            }
        }

        let took = began.elapsed().as_secs_f64();
        let name = target.name;
        println!(
            "{name:<11} {taken} of {} in the corpus taken, {changed_taken} of {count} changed, {took:.1} s",
            corpus.len()
        );
    }
    assert!(corpus_bytes <= CORPUS_BYTES_MAX, "the corpus has {corpus_bytes} bytes");
}

/// Each target has its `cargo fuzz` program, and the other way round.
#[test]
fn every_reader_has_its_cargo_fuzz_target() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/fuzz_targets");
    let mut found: Vec<String> = std::fs::read_dir(folder)
        .expect("the targets")
        .flatten()
        .map(|entry| entry.path().file_stem().unwrap_or_default().to_string_lossy().into_owned())
        .collect();
    let mut wanted: Vec<String> = TARGETS.iter().map(|target| target.name.to_owned()).collect();
    found.sort();
    wanted.sort();
    assert_eq!(found, wanted);
}
