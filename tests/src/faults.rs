//! Fault injection on clusters of real processes: the faults of `docs/internals/guarantees.md#faults`, judged by the shared
//! checkers.
//!
//! ```text
//!   FAULTS ── Fault "F7" ── Variant "alone", "1|1|1" …  ── fn(&mut Run)
//!                                                           │ Scenario: cluster + load + observers
//!                                                           │ inject, wait, heal
//!                                                           ▼ Scenario::close: checkers, result, assertions
//!   table (program `faults`) ◄── FaultReport ◄── runner ◄── RunResult, or the panic of a failed assertion
//! ```
//!
//! There are two ways to run them:
//! - As tests: `tests/nodes/faults.rs`. Outside the long run, the first variant of each fault runs under a light load,
//!   and is judged on safety alone. The long run has all variants, the full load and the time limits. Each variant runs
//!   once, or `RELAIS_FAULT_RUNS` times.
//! - `cargo run -p relais-tests -- faults [F7 F8 …] [--runs 5]` prints the table, with at least that many
//!   runs of each fault, its variants in turn, each as in the long run. It exits with 1 if a fault fails.
//!   `--rounds 300` instead kills one or two random nodes with kill -9, 300 times in one run.
//!
//! # How to add a fault
//! 1. Add a file to `faults/`, with a function `fn(&mut Run)` for each variant. It starts a [`Scenario`] (a cluster
//!    under load), injects the fault, declares the outage with [`Scenario::declare_outage`], waits for conditions, and
//!    ends with [`Scenario::close`]. That stops the load, waits for all jobs to end, runs the checkers, fills the
//!    result and panics if anything is wrong. Assert everything else that the table promises in the function itself,
//!    times with [`Run::assert_within`]. [`Run::note`] adds a figure to the report. If the machine can't run the fault,
//!    panic with what it needs.
//! 2. Add a `pub const F7: Fault` to that file, and its name to [`FAULTS`].
//! 3. Add it to `tests/nodes/faults.rs`. `every_variant_has_a_test` fails without that.

pub mod damaged_journal;
mod data_format;
mod disk_errors;
mod duplicate_node;
mod exhausted_resources;
mod full_disk;
mod garbage_packets;
mod harness;
mod kill;
mod lossy_network;
mod pair;
mod partition;
mod pause;
mod power_loss;
mod random_kills;
mod rolling_restart;
mod slow_disk;
mod wrong_certificate;
mod wrong_clock;

pub use harness::report::{FaultReport, RunResult, table};
pub use harness::runner::{Run, first_variant, other_variants, row};
pub use harness::scenario::{InjectedFault, Scenario, ScenarioResult};
pub use random_kills::long as random_kills;

/// A fault, with its variants.
#[derive(Clone, Copy, Debug)]
pub struct Fault {
    /// Its number in `docs/internals/guarantees.md#faults`, such as `F7`.
    pub id: &'static str,
    /// The title.
    pub title: &'static str,
    /// The variants, at least one. Only the first one runs outside the long run.
    pub variants: &'static [Variant],
}

/// A variant of a fault.
#[derive(Clone, Copy, Debug)]
pub struct Variant {
    /// Its name in reports.
    pub name: &'static str,
    /// True if it measures times or loads the machine. In the long run it then has the machine alone, and its nodes
    /// have the timers of production.
    pub is_timed: bool,
    /// Runs the variant once, and panics if the outcome is wrong.
    pub run: fn(&mut Run),
}

impl Variant {
    /// Returns a variant that can always share the machine.
    #[must_use]
    pub const fn new(name: &'static str, run: fn(&mut Run)) -> Self {
        Self { name, is_timed: false, run }
    }

    /// Returns a variant that measures times or loads the machine.
    #[must_use]
    pub const fn timed(name: &'static str, run: fn(&mut Run)) -> Self {
        Self { name, is_timed: true, run }
    }
}

/// All faults, in the order of the table.
pub const FAULTS: &[Fault] = &[
    kill::F1,
    kill::F2,
    kill::F3,
    pause::F4,
    pause::F5,
    duplicate_node::F6,
    partition::F7,
    lossy_network::F8,
    wrong_clock::F9,
    full_disk::F10,
    disk_errors::F11,
    damaged_journal::F12,
    damaged_journal::F13,
    slow_disk::F14,
    power_loss::F15,
    rolling_restart::F16,
    pair::F33,
    pair::F34,
    wrong_certificate::F18,
    garbage_packets::F19,
    exhausted_resources::F35,
    data_format::F36,
    random_kills::ROW,
];

/// Returns the fault with this number, in upper or lower case.
#[must_use]
pub fn find(id: &str) -> Option<&'static Fault> {
    FAULTS.iter().find(|fault| fault.id.eq_ignore_ascii_case(id))
}
