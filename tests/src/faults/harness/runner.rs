//! Runs faults. A failed run is recorded and does not stop the others.

use super::report::{FaultReport, RunResult};
use super::stall_detector::StallDetector;
use crate::cluster;
use crate::faults::{Fault, find};
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use tokio::time::Instant;

/// The factor for time limits in the test run, where other tests run in parallel.
const LIMIT_FACTOR: u32 = 4;
/// The smallest time limit in the test run.
const LIMIT_MIN: Duration = Duration::from_secs(5);

/// Faults that run alone in the test run, because they compare times, clocks or disks, or use up a resource of the
/// whole machine.
const EXCLUSIVE: [&str; 5] = ["F2", "F9", "F14", "F15", "F35"];

/// The number of tries on a machine that stalls.
const TRIES: usize = 3;

/// One run of a variant.
#[derive(Debug)]
pub struct Run {
    /// The number of the run, from 0.
    pub number: usize,
    /// The result so far.
    pub result: RunResult,
    /// Random numbers, which depend only on the number of the run.
    pub random: StdRng,
    strict: bool,
}

impl Run {
    /// Creates a run. `strict` applies the time limits of the table.
    #[must_use]
    pub fn new(number: usize, strict: bool) -> Self {
        Self { number, result: RunResult::default(), random: StdRng::seed_from_u64(number as u64), strict }
    }

    /// Adds a figure or a remark to the report.
    pub fn note(&mut self, text: impl Into<String>) {
        let text = text.into();
        println!("  {text}");
        self.result.notes.push(text);
    }

    /// Skips the run, because the machine can't do it.
    pub fn skip(&mut self, why: impl Into<String>) {
        let why = why.into();
        println!("SKIPPED: {why}");
        self.result.skipped = Some(why);
    }

    /// Returns the time limit for something that the table promises within `design`.
    #[must_use]
    pub fn bound(&self, design: Duration) -> Duration {
        if self.strict { design } else { (design * LIMIT_FACTOR).max(LIMIT_MIN) }
    }

    /// Returns whether this run is for the table, which has time for longer tests.
    #[must_use]
    pub fn is_long(&self) -> bool {
        self.strict
    }
}

fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()))
        .unwrap_or_else(|| "a panic without words".to_owned())
}

/// A variant with the way to run it.
struct TestPermit<'a> {
    fault: &'a Fault,
    variant: &'static str,
    act: &'a dyn Fn(&mut Run),
    number: usize,
    strict: bool,
}

impl TestPermit<'_> {
    /// Runs the variant, and repeats it if it failed on a machine that stalled. Lost or duplicated jobs are never
    /// excused.
    fn take(&self, row: &mut FaultReport) {
        for again in (0..TRIES).rev() {
            let stall_detector = StallDetector::watch();
            let (result, failure) = self.once();
            let disturbed = stall_detector.end().filter(|_| failure.is_some());
            if let Some(why) = disturbed.filter(|_| again > 0 && result.lost + result.duplicates == 0) {
                println!("   AGAIN: it failed, and {why}");
                row.again(result);
                continue;
            }
            row.add(self.variant, result, failure);
            return;
        }
    }

    fn once(&self) -> (RunResult, Option<String>) {
        let began = Instant::now();
        println!("── {} {}, {} run {}", self.fault.id, self.fault.title, self.variant, self.number + 1);
        let mut run = Run::new(self.number, self.strict);
        let ended = catch_unwind(AssertUnwindSafe(|| (self.act)(&mut run)));
        let failure = ended.err().map(|panic| panic_message(panic.as_ref()));
        let result = run.result;
        println!(
            "   {}: acknowledged {}, lost {}, duplicates {}, worst gap {} ms, took {:.1} s",
            failure.as_deref().unwrap_or("as expected"),
            result.acknowledged,
            result.lost,
            result.duplicates,
            result.unavailable.as_millis(),
            began.elapsed().as_secs_f64()
        );
        (result, failure)
    }
}

/// Runs a fault for the table at least `runs` times, its variants in turn, each at least once.
#[must_use]
pub fn row(fault: &Fault, runs: usize) -> FaultReport {
    let mut row = FaultReport::of(fault);
    for number in 0..runs.max(fault.variants.len()) {
        let variant = &fault.variants[number % fault.variants.len()];
        let (variant, act) = (variant.name, &variant.run);
        TestPermit { fault, variant, act, number, strict: true }.take(&mut row);
    }
    row
}

/// Runs `act` once for the table.
pub(crate) fn once(fault: &Fault, act: &dyn Fn(&mut Run)) -> FaultReport {
    let mut row = FaultReport::of(fault);
    TestPermit { fault, variant: "", act, number: 0, strict: true }.take(&mut row);
    row
}

/// Runs the quick variants of a fault once each, or `RELAIS_FAULT_RUNS` times.
///
/// # Panics
/// When something is not as expected.
pub fn short(id: &str) {
    let fault = find(id).unwrap_or_else(|| panic!("there is no fault {id}"));
    let runs = std::env::var("RELAIS_FAULT_RUNS").ok().and_then(|text| text.parse().ok()).unwrap_or(1);
    let _permit =
        if EXCLUSIVE.contains(&id) { cluster::TestPermit::exclusive() } else { cluster::TestPermit::shared() };
    let mut row = FaultReport::of(fault);
    for variant in fault.variants.iter().filter(|variant| variant.quick) {
        for number in 0..runs {
            let (variant, act) = (variant.name, &variant.run);
            TestPermit { fault, variant, act, number, strict: false }.take(&mut row);
        }
    }
    print!("{}", super::report::table(std::slice::from_ref(&row)));
    assert!(row.is_good(), "{id}: {}", row.failures().join("\n"));
}
