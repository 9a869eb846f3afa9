//! The dispatcher dies or stalls under load: another node takes over, and no acknowledged job is lost or duplicated,
//! also while clients submit at full speed.
//!
//! `RELAIS_ROUNDS=30/15` runs 30 rounds of `kill -9` and 15 of SIGSTOP instead of one each, to measure the gap. F1 and
//! F4 of `relais_tests::faults` test the same under less load, also outside the long run.

use nix::sys::signal::Signal;
use relais_protocol::time::UnixMs;
use relais_tests::cluster::wait::until;
use relais_tests::cluster::{Cluster, Options, TestPermit};
use relais_tests::load_generator::batches::BatchLoad;
use relais_tests::load_generator::{Gap, LoadGenerator, LoadReport, Outage, Plan};
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

/// The limit for the gap under this load. F1 of `docs/internals/guarantees.md#faults` has the real one.
const GAP_MAX: Duration = Duration::from_secs(5);
/// The time after which the leases of a node have expired.
const LEASE_OVER: Duration = Duration::from_millis(4_500);

#[derive(Clone, Copy, PartialEq, Debug)]
enum InjectedFault {
    Kill,
    Pause,
}

fn rounds(place: usize, default: usize) -> usize {
    let given = std::env::var("RELAIS_ROUNDS").unwrap_or_default();
    given.split('/').nth(place).and_then(|text| text.parse().ok()).unwrap_or(default)
}

fn plans() -> [Plan; 2] {
    let spec = json!({"kind": "noop", "payload": {}});
    // The rounds follow each other so quickly that a job can be hit in each of them.
    let retry = json!({"max_lost": 100});
    let second = json!({"kind": "exec", "payload": {"command": ["sleep", "1"]}, "retry": retry});
    [
        // This is above the intended 50/s for each client, since a waiting client is late for its next submit.
        Plan { clients: 8, per_second: 80.0, prefix: "quick", spec },
        Plan { clients: 1, per_second: 6.0, prefix: "second", spec: second },
    ]
}

/// Waits until jobs run on all nodes.
fn await_work_everywhere(cluster: &Cluster) {
    cluster.until("jobs that run on all nodes", |cluster| {
        let runs = |node: usize| cluster.nodes[node].figure("relais_attempts_running").unwrap_or(0) > 0;
        (0..cluster.nodes.len()).all(runs).then_some(())
    });
}

/// Runs one round: the dispatcher is hit, another node takes over, and the old one returns. Returns the gap and the
/// outage.
fn round(cluster: &mut Cluster, load: &LoadGenerator, fault: InjectedFault) -> (Duration, Outage) {
    await_work_everywhere(cluster);
    let (hit, epoch) = cluster.dispatcher();
    load.avoid(hit);
    let before = load.acknowledged();
    until("submits elsewhere", GAP_MAX, || (load.acknowledged() > before + 50).then_some(()));
    let (from, at) = (cluster.now(), Instant::now());
    match fault {
        InjectedFault::Kill => cluster.nodes[hit].kill(),
        InjectedFault::Pause => cluster.nodes[hit].signal(Signal::SIGSTOP),
    }
    let first = until("an acknowledgement after the blow", Duration::from_secs(60), || {
        load.first_acknowledged_of_those_sent_after(at)
    });
    let (next, epoch_after) = cluster.successor(hit, epoch);
    match fault {
        InjectedFault::Kill => cluster.nodes[hit].start(),
        InjectedFault::Pause => {
            // Longer than its lease, so its jobs must be killed here and run elsewhere.
            until("the end of its leases", LEASE_OVER * 2, || (at.elapsed() > LEASE_OVER).then_some(()));
            cluster.nodes[hit].signal(Signal::SIGCONT);
        }
    }
    let whole = cluster.await_whole();
    let until = cluster.now();
    assert_eq!((whole.dispatcher, whole.epoch), (Some(next), epoch_after), "the role stays where it is");
    println!("  {fault:?} of n{}: {} ms ({})", hit + 1, (first - at).as_millis(), record(cluster, from));
    (first - at, Outage { node: cluster.nodes[hit].name.clone(), from, until })
}

/// Returns the steps of the failover that the nodes logged, in ms since the fault.
fn record(cluster: &Cluster, fault: UnixMs) -> String {
    let mut steps = Vec::new();
    for node in &cluster.nodes {
        for line in node
            .log()
            .lines()
            .filter(|line| line.contains("starting an election") || line.contains("is the dispatcher dispatcher_term"))
        {
            let at = line.split(' ').next().and_then(|text| UnixMs::parse_rfc3339(text).ok());
            if let Some(at) = at.filter(|at| *at >= fault) {
                let what = if line.contains("starting an election") { "stands" } else { "leads" };
                steps.push((at.since(fault), format!("{} {what}", node.name)));
            }
        }
    }
    steps.sort();
    steps.iter().map(|(ms, what)| format!("{what} +{ms}")).collect::<Vec<_>>().join(", ")
}

fn run(fault: InjectedFault, count: usize) {
    let _turn = TestPermit::exclusive();
    let mut cluster = Cluster::start(3, Options { slots: 16, ..Options::default() });
    let load = LoadGenerator::start(&cluster, &plans());
    let (mut gaps, mut hits) = (Gap::default(), Vec::new());
    let begun = Instant::now();
    for _ in 0..count {
        let (gap, hit) = round(&mut cluster, &load, fault);
        gaps.0.push(gap);
        hits.push(hit);
    }
    let sent = load.finish();
    println!("  {:.0} submits/s in all, outages included", sent.len() as f64 / begun.elapsed().as_secs_f64());
    cluster.await_all_ended(0, Duration::from_secs(60));
    let verdict = LoadReport::of(&sent, &cluster.nodes[0].jobs(), &hits);
    println!("failover by {fault:?}: {gaps}; {verdict}");
    assert!(gaps.worst() <= GAP_MAX, "worst gap {:?}", gaps.worst());
    verdict.assert_flawless();
}

#[test]
#[ignore = "long: load, and a limit on the gap"]
fn nothing_is_lost_when_the_dispatcher_is_killed() {
    run(InjectedFault::Kill, rounds(0, 1));
}

#[test]
#[ignore = "long: load, and a limit on the gap"]
fn nothing_is_lost_when_the_dispatcher_is_paused() {
    run(InjectedFault::Pause, rounds(1, 1));
}

/// The number of acknowledged jobs before and after each fault.
const FLOW: usize = 4_000;
/// The time limit for that number, also on a slow machine.
const FLOW_LIMIT: Duration = Duration::from_secs(120);

fn await_flow(flood: &BatchLoad) {
    let before = flood.acknowledged();
    until("the flow of jobs", FLOW_LIMIT, || (flood.acknowledged() >= before + FLOW).then_some(()));
}

/// Hits the dispatcher under full load, and waits until it is back.
fn strike(cluster: &mut Cluster, flood: &BatchLoad, fault: InjectedFault) {
    await_flow(flood);
    let (hit, epoch) = cluster.dispatcher();
    flood.avoid(hit);
    let (before, at) = (flood.acknowledged(), Instant::now());
    match fault {
        InjectedFault::Kill => cluster.nodes[hit].kill(),
        InjectedFault::Pause => cluster.nodes[hit].signal(Signal::SIGSTOP),
    }
    let (next, _) = cluster.successor(hit, epoch);
    println!("{fault:?} of n{} at {before} jobs: n{} follows after {} ms", hit + 1, next + 1, at.elapsed().as_millis());
    await_flow(flood);
    match fault {
        InjectedFault::Kill => cluster.nodes[hit].start(),
        InjectedFault::Pause => cluster.nodes[hit].signal(Signal::SIGCONT),
    }
    assert_eq!(cluster.await_whole().dispatcher, Some(next), "the role stays where it is");
    flood.use_all_nodes();
}

#[test]
#[ignore = "long: load"]
fn a_failover_at_full_speed_loses_and_duplicates_nothing() {
    let _turn = TestPermit::exclusive();
    let mut cluster = Cluster::start(3, Options { slots: 32, ..Options::default() });
    // The rounds follow each other so quickly that a job can be hit in each of them.
    let spec = json!({"kind": "noop", "payload": {}, "queue": "flood", "retry": {"max_lost": 100}});
    let flood = BatchLoad::start(&cluster, spec);
    for (place, fault) in [InjectedFault::Kill, InjectedFault::Pause].into_iter().enumerate() {
        for _ in 0..rounds(place, 1) {
            strike(&mut cluster, &flood, fault);
        }
    }
    let flooded = flood.finish();
    println!("{} jobs were acknowledged, {} batches sent again", flooded.ids.len(), flooded.again);
    flooded.assert_kept(&cluster, FLOW_LIMIT * 5);
}
