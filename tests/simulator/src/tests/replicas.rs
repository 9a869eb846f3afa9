//! Sweeps seeds of the journal simulator, and checks that planted bugs are found.

use super::{number, seed_count, threads};
use crate::journal_simulator::{one_seed, sweep};
use std::process::Command;

/// The planted bugs, each with a seed that finds it. If the simulator changes, the search goes on from there.
const PLANTED: [(&str, u64); 4] =
    [("sync-skipped", 5), ("early-acknowledgement", 1), ("old-raft-id-reused", 25), ("read-round-skipped", 7)];
/// The largest number of seeds in which each planted bug is searched.
const PLANTED_SEEDS: u64 = 200;

#[test]
fn seeds_have_no_violation() {
    let first = number("RELAIS_REPLICA_FIRST_SEED").unwrap_or(1);
    let swept = sweep(first, seed_count("RELAIS_REPLICA_SEEDS", 30, 400), threads());
    println!("{swept}");
    let complaints: Vec<String> = swept.violated().take(10).map(|report| report.failure_message()).collect();
    assert!(complaints.is_empty(), "{} seeds broke a promise\n{}", swept.violated().count(), complaints.join("\n"));
    if swept.reports.len() >= 100 {
        assert!(swept.sum(|c| c.snapshots) > 0, "no snapshot was installed");
        assert!(swept.sum(|c| c.put_aside) > 0, "no journal was put aside");
        assert!(swept.faults().len() >= 15, "only {} kinds of fault struck", swept.faults().len());
    }
}

#[test]
fn one_seed_again() {
    let seed = number("RELAIS_REPLICA_SEED").unwrap_or(1);
    let (report, _) = one_seed(seed, false);
    println!("{report:#?}");
    assert!(report.violations.is_empty(), "{}", report.failure_message());
}

/// Searches the bug that is planted in this process.
fn search_here(bug: &str) {
    let first = PLANTED.iter().find(|(name, _)| *name == bug).map_or(1, |(_, seed)| *seed);
    let mut reports = (first..first + PLANTED_SEEDS).map(|seed| one_seed(seed, false).0);
    if let Some(report) = reports.find(|report| !report.violations.is_empty()) {
        println!("FOUND IN seed {}: {}", report.seed, report.violations[0]);
    }
}

/// Runs itself in a child process for each bug, since the switch is read once per process.
#[test]
fn planted_bugs_are_found() {
    if let Ok(bug) = std::env::var("RELAIS_PLANTED") {
        return search_here(&bug);
    }
    let this = std::env::current_exe().expect("a test knows its own file");
    for (name, _) in PLANTED {
        let child = Command::new(&this)
            .args(["--exact", "tests::replicas::planted_bugs_are_found", "--nocapture"])
            .env("RELAIS_PLANTED", name)
            .output()
            .expect("a test can run itself");
        let output = String::from_utf8_lossy(&child.stdout);
        let found = output.split_once("FOUND IN ").and_then(|(_, rest)| rest.lines().next());
        println!("{name}: found in {}", found.unwrap_or_else(|| panic!("{name} was not found: {output}")));
    }
}
