//! Many rounds in one run: one or two random nodes are killed with kill -9 under load and started again.

use super::harness::report::FaultReport;
use super::harness::runner;
use super::{Fault, InjectedFault, Run, Scenario, Variant};
use crate::cluster::Options;
use rand::RngExt;
use rand::seq::SliceRandom;
use std::time::Duration;
use tokio::time::Instant;

/// The number of rounds outside a long run, and in one.
const ROUNDS_QUICK: usize = 2;
const ROUNDS: usize = 10;
/// One job may restart without an outage of its node in this number of rounds.
const RESTARTED_ONE_IN: usize = 50;
/// The number of rounds between two progress messages.
const PROGRESS_INTERVAL: usize = 10;

/// The short form, which is part of the table.
pub(crate) const ROW: Fault = Fault {
    id: "rounds",
    title: "kill -9 of a random node or two, round after round",
    variants: &[Variant::timed("", |run| rounds(run, run.size(ROUNDS_QUICK, ROUNDS)))],
};

/// Returns the number of clients and their rate. With many rounds, the load must be small enough to read the whole
/// record.
fn pace(rounds: usize) -> (usize, f64) {
    if rounds > 50 { (4, 10.0) } else { (8, 40.0) }
}

/// Runs `count` rounds.
///
/// # Panics
/// When something acknowledged is lost, or has a second end, or a round does not end well.
pub(crate) fn rounds(run: &mut Run, count: usize) {
    let cluster = crate::cluster::Cluster::start(3, Options { slots: 16, ..Options::default() });
    let (clients, per_second) = pace(count);
    let mut scenario = Scenario::with(run, cluster, clients, per_second);
    scenario.await_acknowledged(20);
    let (mut worst, mut doubles, began) = (Duration::ZERO, 0, Instant::now());
    for round in 0..count {
        let gap = one(&mut scenario, run, &mut doubles);
        worst = worst.max(gap);
        if (round + 1) % PROGRESS_INTERVAL == 0 {
            println!(
                "  {} rounds, {} acknowledged, worst wait for service {} ms, {:.0} s",
                round + 1,
                scenario.load.acknowledged(),
                worst.as_millis(),
                began.elapsed().as_secs_f64()
            );
        }
    }
    scenario.heal();
    let (_, epoch) = scenario.cluster.dispatcher();
    let took = began.elapsed().as_secs_f64();
    let (mut closed, violations) = scenario.close_unchecked(run);
    // In a long run the machine itself can stall for longer than a lease.
    let restarted = std::mem::take(&mut closed.verdict.restarted);
    run.note(format!(
        "{count} rounds, {doubles} of them of two nodes, worst wait for service {} ms, epoch {epoch}, {took:.0} s, {} \
         restarted on nodes that were not hit",
        worst.as_millis(),
        restarted.len()
    ));
    assert!(violations.is_empty(), "{} violations, like {}", violations.len(), violations[0]);
    closed.verdict.assert_flawless();
    assert!(restarted.len() <= count.div_ceil(RESTARTED_ONE_IN), "restarted without a blow: {restarted:#?}");
}

/// Runs one round, and returns the time from the kill to the next acknowledgement.
fn one(scenario: &mut Scenario, run: &mut Run, doubles: &mut usize) -> Duration {
    let mut nodes = [0, 1, 2];
    nodes.shuffle(&mut run.random);
    let victims = if run.random.random_ratio(1, 3) { &nodes[..2] } else { &nodes[..1] };
    *doubles += usize::from(victims.len() == 2);
    let faults: Vec<InjectedFault> = victims.iter().map(|node| scenario.inject(*node, |node| node.kill())).collect();
    // Restarts at once, like a supervisor, or later, like a person.
    scenario.run_load_for(Duration::from_millis(run.random.random_range(0..700)));
    victims.iter().for_each(|node| scenario.cluster.nodes[*node].start());
    let gap = scenario.gap(&faults[faults.len() - 1]);
    scenario.cluster.await_whole();
    faults.iter().for_each(|fault| scenario.declare_outage(fault));
    scenario.await_acknowledged(5);
    gap
}

/// Runs `count` rounds in one run, for the table.
#[must_use]
pub fn long(count: usize) -> FaultReport {
    runner::once(&ROW, &|run| rounds(run, count))
}
