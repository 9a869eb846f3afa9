//! Nodes that are far apart, with no setting for it: real jobs go on through the deaths of dispatchers, and a slow,
//! lossy network alone causes no election.
//!
//! `RELAIS_KILLS` sets the number of kills. The tests print the gaps.

use relais_tests::cluster::wait::until;
use relais_tests::cluster::{Cluster, Options, TestPermit};
use relais_tests::load_generator::{Gap, LoadGenerator, LoadReport, Outage, Plan};
use relais_tests::tier;
use relais_tests::wide_network::WideNetwork;
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

/// The time in which the jobs of a dead node have run elsewhere, at any distance.
const END_LIMIT: Duration = Duration::from_secs(120);
const QUIET_TIME: Duration = Duration::from_secs(5 * 60);

/// How a dispatcher dies.
#[derive(Clone, Copy, PartialEq)]
enum Death {
    /// Its machine tells the others that the port is closed.
    Process,
    /// The others hear nothing more.
    Machine,
}

/// Starts three nodes, and clients whose jobs each run a process for two seconds.
fn start(network: &WideNetwork) -> (Cluster, LoadGenerator) {
    let options =
        Options { places: network.places(), slots: 16, shipped_timers: tier::is_long(), ..Options::default() };
    let cluster = Cluster::start(3, options);
    await_promise(&cluster);

    let spec = json!({"kind": "exec", "payload": {"command": ["sleep", "2"]}, "retry": {"max_lost": 100}});
    let load = LoadGenerator::start(&cluster, &[Plan { clients: 4, per_second: 0.8, prefix: "far", spec }]);
    (cluster, load)
}

fn await_promise(cluster: &Cluster) {
    cluster.until("the promise to survive the loss of a node", |cluster| {
        let status = cluster.nodes[cluster.dispatcher().0].read("/v1/cluster")?;
        (status["high_availability"] == true).then_some(())
    });
}

/// Kills the dispatcher while it runs a job, and brings it back. Returns the time until a submit was acknowledged.
fn kill_dispatcher(cluster: &mut Cluster, network: &WideNetwork, death: Death) -> (Duration, Outage) {
    let (victim, epoch) = cluster.dispatcher();
    cluster.until("a running job on the dispatcher", |cluster| {
        cluster.nodes[victim].figure("relais_attempts_running").filter(|running| *running > 0)
    });

    if death == Death::Machine {
        network.power_off(victim);
    }
    let from = cluster.now();
    let killed_at = Instant::now();
    cluster.nodes[victim].kill();

    let probe = json!({"kind": "noop", "payload": {}, "idempotency_key": format!("after-epoch-{epoch}")});
    cluster.retry_until_accepted("POST", "/v1/jobs", &probe);
    let gap = killed_at.elapsed();

    let successor = cluster.successor(victim, epoch);
    if death == Death::Machine {
        network.power_on(victim);
    }
    cluster.nodes[victim].start();
    cluster.await_whole();
    await_promise(cluster);
    if tier::is_long() {
        assert_eq!(cluster.dispatcher(), successor, "the return of a node causes no election");
    }

    (gap, Outage { node: cluster.nodes[victim].name.clone(), from, until: cluster.now() })
}

fn report(cluster: &Cluster, load: LoadGenerator, outages: &[Outage]) -> LoadReport {
    let sent = load.finish();
    cluster.await_all_ended(0, END_LIMIT);
    LoadReport::of(&sent, &cluster.nodes[0].jobs(), outages)
}

fn kills_lose_no_job(round_trip_ms: u64) {
    let _permit = TestPermit::shared();
    let network = WideNetwork::lay(3, Duration::from_millis(round_trip_ms), 0.0);
    let (mut cluster, load) = start(&network);

    let mut process_gaps = Gap::default();
    let mut machine_gaps = Gap::default();
    let mut outages = Vec::new();
    for kill in 0..tier::count("RELAIS_KILLS", 1, 10) {
        let (death, gaps) =
            if kill % 2 == 0 { (Death::Process, &mut process_gaps) } else { (Death::Machine, &mut machine_gaps) };
        let (gap, outage) = kill_dispatcher(&mut cluster, &network, death);
        gaps.0.push(gap);
        outages.push(outage);
    }

    let report = report(&cluster, load, &outages);
    println!("round trip {round_trip_ms} ms. Process: {process_gaps}. Machine: {machine_gaps}. Jobs: {report}");
    report.assert_flawless();
}

#[test]
#[ignore = "long: nodes on loopback are killed in other tests; needs root and nftables"]
fn kills_lose_no_job_at_2_ms() {
    kills_lose_no_job(2);
}

#[test]
#[ignore = "long: one more distance; needs root and nftables"]
fn kills_lose_no_job_at_80_ms() {
    kills_lose_no_job(80);
}

#[test]
#[ignore = "needs root and nftables"]
fn kills_lose_no_job_at_300_ms() {
    kills_lose_no_job(300);
}

#[test]
#[ignore = "long: one more distance; needs root and nftables"]
fn kills_lose_no_job_at_600_ms() {
    kills_lose_no_job(600);
}

fn loss_causes_no_election(round_trip_ms: u64) {
    let _permit = TestPermit::shared();
    let network = WideNetwork::lay(3, Duration::from_millis(round_trip_ms), 0.02);
    let (cluster, load) = start(&network);

    let elections =
        || cluster.nodes.iter().map(|node| node.log().matches("starting an election").count()).sum::<usize>();
    let elections_before = elections();
    let dispatcher_before = cluster.dispatcher();
    let began = Instant::now();
    until("the end of the quiet time", QUIET_TIME * 2, || (began.elapsed() > QUIET_TIME).then_some(()));

    let report = report(&cluster, load, &[]);
    println!("round trip {round_trip_ms} ms with 2 % loss. Jobs: {report}");
    assert_eq!(cluster.dispatcher(), dispatcher_before);
    assert_eq!(elections(), elections_before);
    report.assert_flawless();
}

#[test]
#[ignore = "long: five minutes; needs root"]
fn loss_causes_no_election_at_300_ms() {
    loss_causes_no_election(300);
}

#[test]
#[ignore = "long: five minutes; needs root"]
fn loss_causes_no_election_at_600_ms() {
    loss_causes_no_election(600);
}
