//! F15: repeated power cuts of all nodes. Three nodes share one disk, whose power is cut at one instant under load. See
//! [`crate::loop_disk`] for the data that a cut leaves.

use super::{Fault, Run, Scenario, Variant};
use crate::cluster::Options;
use crate::cluster::http::Http;
use crate::cluster::wait::until;
use crate::loop_disk::{Disk, Kind};
use nix::sys::signal::Signal;
use rand::RngExt;
use serde_json::json;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const DISK_MIB: u64 = 4_096;
/// The number of power cuts, unless `RELAIS_POWER_CUTS` is set.
const POWER_CUTS: usize = 3;
/// The duration of the load before each cut, in ms.
const LOADED_MS: std::ops::Range<u64> = 300..4_000;
/// The time limit for a dispatcher once a majority is up.
const FAILOVER_LIMIT: Duration = Duration::from_secs(10);
/// The number and the size of large jobs. Together they trigger a checkpoint.
const LARGE_JOBS: usize = 10;
const LARGE_BYTES: usize = 900_000;
/// The time limits for a request about the large jobs, and for their removal at the end.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
const GONE_LIMIT: Duration = Duration::from_secs(60);
/// The pause before the next node is asked.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// The number of rounds between two progress messages.
const PROGRESS_INTERVAL: usize = 10;

/// Power cuts of all nodes at once, under load.
pub(crate) const F15: Fault = Fault {
    id: "F15",
    title: "power cuts of all nodes at once (any unsynced pages lost)",
    variants: &[Variant::timed("", power_cuts)],
};

fn power_cuts(run: &mut Run) {
    let cuts = std::env::var("RELAIS_POWER_CUTS").ok().and_then(|text| text.parse().ok()).unwrap_or(POWER_CUTS);
    let disk = Disk::new(Kind::Honest, DISK_MIB);
    let data_dirs = (0..3).map(|n| (n, disk.path().join(format!("n{}", n + 1)))).collect();
    // After a cut the device differs, and a node would correctly treat its data directory as a copy.
    let env = (0..3).map(|n| (n, "RELAIS_ACCEPT_MOVED", "1".to_owned())).collect();
    let cluster = crate::cluster::Cluster::start(3, Options { slots: 16, data_dirs, env, ..Options::default() });
    // With many rounds, the load must be small enough to read the whole record.
    let mut scenario = Scenario::with(run, cluster, 4, if cuts > POWER_CUTS { 10.0 } else { 40.0 });
    let paused = scenario.cluster.nodes[0].ask("POST", "/v1/queues/held:pause", "{}");
    assert!(paused.is_some_and(|answer| answer.status == 200), "a queue can be paused");
    let text: String = (0..LARGE_BYTES).map(|_| char::from(run.random.random_range(b'a'..=b'z'))).collect();
    let large = json!({"kind": "exec", "queue": "held", "payload": {"command": ["true"], "stdin": text}}).to_string();
    let nodes: Vec<SocketAddr> = scenario.cluster.nodes.iter().map(|node| node.http).collect();
    let (goes_on, first) = (Arc::new(()), nodes[0]);
    let seen = Arc::downgrade(&goes_on);
    let churning = std::thread::spawn(move || {
        for node in nodes.iter().cycle().take_while(|_| seen.strong_count() > 0) {
            if churn(*node, Some(&large)).is_none() {
                std::thread::sleep(RETRY_DELAY);
            }
        }
    });
    scenario.await_acknowledged(50);
    let (mut slowest, began) = (Duration::ZERO, Instant::now());
    for number in 1..=cuts {
        let loaded = Duration::from_millis(run.random.random_range(LOADED_MS));
        scenario.run_load_for(loaded);
        slowest = slowest.max(cut(run, &mut scenario, &disk));
        let aside = scenario.cluster.nodes.iter().filter(|node| node.log().contains("the journal is damaged")).count();
        assert_eq!(aside, 0, "cut {number}: a power cut is no damage");
        if number % PROGRESS_INTERVAL == 0 {
            let (acknowledged, took) = (scenario.load.acknowledged(), began.elapsed().as_secs_f64());
            println!("  {number} cuts, {acknowledged} acknowledged, a dispatcher within {slowest:.1?}, {took:.0} s");
        }
    }
    run.note(format!("{cuts} cuts, a dispatcher after {:.1} s at most", slowest.as_secs_f64()));
    drop(goes_on);
    churning.join().expect("large jobs come and go until the end");
    until("the large jobs are gone", GONE_LIMIT, || (churn(first, None) == Some(0)).then_some(()));
    scenario.heal();
    let _ = scenario.close(run);
}

/// Deletes the large jobs, or submits new ones if there are none and `large` is set. So checkpoints are made all the time,
/// and the disk never fills. Returns the number of deleted jobs, or `None` if the node did not answer.
fn churn(node: SocketAddr, large: Option<&str>) -> Option<usize> {
    let mut node = Http::new(node, ANSWER_LIMIT);
    let mut ask = |method: &str, target: &str, body: &str| {
        let answer = node.send(method, target, &[("Content-Type", "application/json")], body.as_bytes());
        answer.ok().filter(|answer| answer.status < 300)
    };
    ask("POST", "/v1/queues/held:purge", "{}")?;
    let list = ask("GET", "/v1/jobs?queue=held&limit=100", "")?.json();
    let jobs = list["jobs"].as_array()?;
    for job in jobs {
        // A job that could not be deleted is in the next list.
        let _ = ask("DELETE", &format!("/v1/jobs/{}", job["id"].as_str()?), "");
    }
    for large in large.iter().cycle().take(if jobs.is_empty() { LARGE_JOBS } else { 0 }) {
        // During a cut there is no answer. Jobs accepted anyway are in the next list.
        ask("POST", "/v1/jobs", large)?;
    }
    Some(jobs.len())
}

/// Cuts and restores the power, and returns how long it took until there was a dispatcher.
fn cut(run: &mut Run, scenario: &mut Scenario, disk: &Disk) -> Duration {
    let from = scenario.cluster.now();
    disk.write_some_back(&mut run.random);
    // Pauses all nodes, since a machine without power can't send acknowledgements.
    scenario.cluster.nodes.iter().for_each(|node| node.signal(Signal::SIGSTOP));
    disk.cut_power();
    scenario.cluster.nodes.iter_mut().for_each(|node| node.kill());
    disk.restore_power();
    scenario.cluster.nodes.iter_mut().for_each(|node| node.start());
    let up = |cluster: &crate::cluster::Cluster| (0..3).filter(|number| cluster.view(*number).is_some()).count();
    scenario.cluster.until("a majority that is up", |cluster| (up(cluster) >= 2).then_some(()));
    let majority = Instant::now();
    scenario.cluster.until("a dispatcher", |_| {
        let running: Vec<usize> = (0..3).filter(|number| scenario.cluster.view(*number).is_some()).collect();
        scenario.cluster.agreed(&running).filter(|_| running.len() >= 2)
    });
    let took = majority.elapsed();
    run.assert_within("the election after a cut", took, FAILOVER_LIMIT);
    scenario.cluster.await_whole();
    scenario.await_acknowledged(20);
    scenario.declare_outage_of_all(from);
    took
}
