//! Runs faults. A failed run is recorded and does not stop the others.

use super::report::{FaultReport, RunResult};
use crate::cluster::TestPermit;
use crate::faults::{Fault, Variant, find};
use crate::tier;
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use tokio::time::Instant;

/// One run of a variant.
#[derive(Debug)]
pub struct Run {
    /// The number of the run, from 0.
    pub number: usize,
    /// The result so far.
    pub result: RunResult,
    /// Random numbers, which depend only on the number of the run.
    pub random: StdRng,
    is_long: bool,
}

impl Run {
    fn new(number: usize, is_long: bool) -> Self {
        Self { number, result: RunResult::default(), random: StdRng::seed_from_u64(number as u64), is_long }
    }

    /// Adds a figure or a remark to the report.
    pub fn note(&mut self, text: impl Into<String>) {
        let text = text.into();
        println!("  {text}");
        self.result.notes.push(text);
    }

    /// Returns whether this is the long run or a run for the table. Other runs are judged on safety alone.
    #[must_use]
    pub fn is_long(&self) -> bool {
        self.is_long
    }

    /// Returns `long` in a long run, and `quick` otherwise.
    #[must_use]
    pub fn size<T>(&self, quick: T, long: T) -> T {
        if self.is_long { long } else { quick }
    }

    /// Checks a time that the table promises, but only in a long run. The variant must be [`Variant::timed`].
    ///
    /// # Panics
    /// When `took` is above `limit` in a long run.
    #[track_caller]
    pub fn assert_within(&self, what: &str, took: Duration, limit: Duration) {
        assert!(!self.is_long || took <= limit, "{what} took {took:?}; the limit is {limit:?}");
    }
}

fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()))
        .unwrap_or_else(|| "a panic without words".to_owned())
}

/// Runs `act` as a variant of `fault`, and adds the outcome to `row`.
fn record(row: &mut FaultReport, fault: &Fault, variant: &Variant, mut run: Run, act: &dyn Fn(&mut Run)) {
    let _permit = if run.is_long && variant.is_timed { TestPermit::exclusive() } else { TestPermit::shared() };
    let began = Instant::now();
    println!("── {} {}, {} run {}", fault.id, fault.title, variant.name, run.number + 1);
    let ended = catch_unwind(AssertUnwindSafe(|| act(&mut run)));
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
    row.add(variant.name, result, failure);
}

/// Runs a fault for the table at least `runs` times, its variants in turn, each at least once.
#[must_use]
pub fn row(fault: &Fault, runs: usize) -> FaultReport {
    let mut row = FaultReport::of(fault);
    for number in 0..runs.max(fault.variants.len()) {
        let variant = &fault.variants[number % fault.variants.len()];
        record(&mut row, fault, variant, Run::new(number, true), &variant.run);
    }
    row
}

/// Runs `act` once for the table, in place of the first variant.
pub(crate) fn once(fault: &Fault, act: &dyn Fn(&mut Run)) -> FaultReport {
    let mut row = FaultReport::of(fault);
    record(&mut row, fault, &fault.variants[0], Run::new(0, true), act);
    row
}

/// Tests the first variant of a fault.
///
/// # Panics
/// When something is not as expected.
pub fn first_variant(id: &str) {
    test(id, |variants| &variants[..1]);
}

/// Tests all variants of a fault but the first one.
///
/// # Panics
/// When something is not as expected.
pub fn other_variants(id: &str) {
    test(id, |variants| &variants[1..]);
}

fn test(id: &str, choose: fn(&[Variant]) -> &[Variant]) {
    let fault = find(id).unwrap_or_else(|| panic!("there is no fault {id}"));
    let mut row = FaultReport::of(fault);
    for variant in choose(fault.variants) {
        for number in 0..tier::count("RELAIS_FAULT_RUNS", 1, 1) as usize {
            record(&mut row, fault, variant, Run::new(number, tier::is_long()), &variant.run);
        }
    }
    print!("{}", super::report::table(std::slice::from_ref(&row)));
    assert!(row.is_good(), "{id}: {}", row.failures().join("\n"));
}
