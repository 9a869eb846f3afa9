//! Sweeps the profiles that remove nodes and that replace the certificate authority. The voters are reconciled in every
//! profile with whole nodes.

use super::{seed_count, threads};
use crate::simulator::{Profile, SweepReport, sweep};

/// Sweeps a profile, and checks that there is no violation.
fn sweep_without_violation(profile: Profile, seeds: u64) -> SweepReport {
    let swept = sweep(profile, seed_count("RELAIS_FIRST_SEED", 1, 1), seeds, threads());
    println!("{}: {swept}", profile.name());
    let complaints: Vec<String> = swept.violated().take(10).map(|report| report.failure_message()).collect();
    assert!(complaints.is_empty(), "{} seeds broke a promise\n{}", swept.violated().count(), complaints.join("\n"));
    swept
}

#[test]
fn a_removed_node_neither_votes_nor_works() {
    let swept = sweep_without_violation(Profile::Removals, seed_count("RELAIS_SPECIAL_SEEDS", 6, 200));
    assert!(swept.reports.iter().all(|report| report.faults.contains_key("removal")), "a seed removed no node");
}

#[test]
fn nodes_trust_each_other_while_their_authority_is_replaced() {
    let swept = sweep_without_violation(Profile::Rotations, seed_count("RELAIS_SPECIAL_SEEDS", 100, 10_000));
    assert!(swept.median(|report| report.jobs as u64) >= 2, "most seeds should replace the authority twice or more");
}
