//! F24 of `docs/internals/guarantees.md#faults`: many queued jobs. Submits are as fast as with none, leases are renewed while a
//! node gets a snapshot, and a cluster whose nodes were all killed is soon back with every job.
//!
//! The test uses 2,000 jobs, 20,000 in the long run, or `RELAIS_QUEUED`. Only the long run checks times: those of the
//! table with 1,000,000 jobs and an optimized build, and more generous ones with fewer jobs.

use relais_tests::cluster::http::Http;
use relais_tests::cluster::wait::until;
use relais_tests::cluster::{Cluster, Options};
use relais_tests::load_generator::batches::states;
use relais_tests::tier;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The number of jobs in the table of faults.
const MANY: usize = 1_000_000;
const BATCH: usize = 1_000;
const LIMIT: Duration = Duration::from_secs(300);
const RESTART_MAX: Duration = Duration::from_secs(15);
/// The longest delay of a lease renewal while a snapshot is made and sent.
const STALL_MAX: Duration = Duration::from_secs(1);
/// The lease of the external worker in the long run. It expires if it is not renewed for this long.
const LEASE: Duration = Duration::from_secs(6);

fn queued() -> usize {
    tier::count("RELAIS_QUEUED", 2_000, 20_000) as usize
}

fn post(node: &mut Http, target: &str, body: &str) -> Value {
    let answer =
        node.send("POST", target, &[("Content-Type", "application/json")], body.as_bytes()).expect("an answer");
    assert!(answer.status < 300, "POST {target}: {} {}", answer.status, answer.text());
    answer.json()
}

fn spec() -> Value {
    json!({"kind": "noop", "payload": {}, "queue": "line"})
}

/// Queues jobs, and returns their ids.
fn fill(nodes: &[SocketAddr], jobs: usize) -> Vec<String> {
    let body = Value::from(vec![spec(); BATCH]).to_string();
    let batches = |from: usize| {
        let mut node = Http::new(nodes[from], LIMIT);
        let mut ids = Vec::new();
        for _ in (from..jobs / BATCH).step_by(nodes.len()) {
            let answer = post(&mut node, "/v1/jobs:batch", &body);
            let results = answer["results"].as_array().expect("results");
            ids.extend(results.iter().map(|result| result["id"].as_str().expect("an id").to_owned()));
        }
        ids
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..nodes.len()).map(|from| scope.spawn(move || batches(from))).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("ids")).collect()
    })
}

/// Returns the 99th percentile of single submits, the best of three rounds on a busy machine. Adds their ids.
fn p99(at: SocketAddr, ids: &mut Vec<String>) -> Duration {
    let mut node = Http::new(at, LIMIT);
    let submits = tier::size(3, 300);
    let mut round = || {
        let mut times = Vec::new();
        for _ in 0..submits {
            let start = Instant::now();
            let job = post(&mut node, "/v1/jobs", &spec().to_string());
            times.push(start.elapsed());
            ids.push(job["id"].as_str().expect("an id").to_owned());
        }
        times.sort_unstable();
        times[submits * 99 / 100]
    };
    (0..3).map(|_| round()).min().expect("three rounds")
}

/// Renews a lease until `stop` is set, and returns the longest time between two renewals.
fn renew(at: SocketAddr, lease: &str, stop: &AtomicBool) -> Duration {
    let (mut node, mut last, mut longest) = (Http::new(at, LIMIT), Instant::now(), Duration::ZERO);
    while !stop.load(Ordering::Acquire) {
        post(&mut node, &format!("/v1/leases/{lease}:heartbeat"), "{}");
        longest = longest.max(last.elapsed());
        last = Instant::now();
        std::thread::sleep(Duration::from_millis(20));
    }
    longest
}

/// Deletes a follower's journal while it is down, so it needs a snapshot. Returns how long lease renewals stalled.
fn snapshot(cluster: &mut Cluster) -> Duration {
    let (dispatcher, _) = cluster.dispatcher();
    let others = cluster.others(dispatcher);
    let (hit, asked) = (others[0], cluster.nodes[others[1]].http);
    let held = json!({"kind": "external", "payload": {}, "queue": "held"});
    let job = cluster.submit_all(&[held]).remove(0);
    let wish = json!({"queues": ["held"], "lease": format!("{}s", tier::size(LIMIT, LEASE).as_secs())}).to_string();
    let leases = post(&mut Http::new(asked, LIMIT), "/v1/leases", &wish);
    let lease = leases[0]["lease_id"].as_str().expect("a lease").to_owned();
    cluster.nodes[hit].kill();
    std::fs::remove_file(cluster.nodes[hit].journal().join("current/vote")).expect("a vote to take away");
    let stop = AtomicBool::new(false);
    let longest = std::thread::scope(|scope| {
        let renewing = scope.spawn(|| renew(asked, &lease, &stop));
        cluster.nodes[hit].start();
        until("the node to have all of it again", LIMIT, || {
            let index = |node: usize| cluster.nodes[node].figure("relais_applied_index");
            let caught_up =
                cluster.nodes[hit].figure("relais_journal_votes")? == 1 && index(hit)? >= index(dispatcher)?;
            caught_up.then_some(())
        });
        stop.store(true, Ordering::Release);
        renewing.join().expect("a lease that is renewed")
    });
    assert!(cluster.nodes[hit].log().contains("the journal is damaged"), "it began anew");
    post(&mut Http::new(asked, LIMIT), &format!("/v1/leases/{lease}:complete"), "{}");
    let row = cluster.await_state(&job, "succeeded");
    assert_eq!(row["attempt"], 1, "the lease was never lost: {row}");
    longest
}

/// Kills all nodes at once, restarts them, and returns the time until a submit is acknowledged.
fn restart(cluster: &mut Cluster, ids: &mut Vec<String>) -> Duration {
    (0..cluster.nodes.len()).for_each(|node| cluster.nodes[node].kill());
    let start = Instant::now();
    (0..cluster.nodes.len()).for_each(|node| cluster.nodes[node].start());
    // A submit without an answer may have made its job.
    let mut last = spec();
    last["idempotency_key"] = json!("after the restart");
    let text = last.to_string();
    let id = until("a submit after the restart", LIMIT, || {
        let answer = cluster.nodes[0].ask("POST", "/v1/jobs", &text).filter(|answer| answer.status < 300)?;
        answer.json()["id"].as_str().map(str::to_owned)
    });
    ids.push(id);
    start.elapsed()
}

#[test]
fn a_long_queue_is_fast_and_survives_a_restart() {
    let _turn = tier::alone_if_long();
    let (mut cluster, jobs) = (Cluster::start(3, Options { slots: 4, ..Options::default() }), queued());
    let nodes: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.http).collect();
    post(&mut Http::new(nodes[0], LIMIT), "/v1/queues/line:pause", "{}");
    let mut ids = Vec::new();
    let empty = p99(nodes[0], &mut ids);
    ids.extend(fill(&nodes, jobs));
    let full = p99(nodes[0], &mut ids);
    let stall = snapshot(&mut cluster);
    let down = restart(&mut cluster, &mut ids);
    println!("{jobs} queued: submit p99 {empty:?}, then {full:?}; leases stalled {stall:?}; restart {down:?}");
    let strict = jobs >= MANY;
    let slack = Duration::from_millis(if strict { 1 } else { 250 });
    tier::assert_within("a submit to the long queue", full, empty * 2 + slack);
    tier::assert_within("a stall of the leases", stall, if strict { STALL_MAX } else { LEASE });
    tier::assert_within("the restart", down, if strict { RESTART_MAX } else { LIMIT });
    cluster.await_whole();
    let states = states(&cluster.nodes[1]);
    let waiting = states.values().filter(|state| *state == "queued").count();
    assert_eq!(waiting, ids.len(), "all that was acknowledged waits, and nothing else");
    assert_eq!(ids.iter().filter(|id| !states.contains_key(*id)).count(), 0, "each of them is in the record");
}
