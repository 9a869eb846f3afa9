//! Two nodes and a witness. The witness votes and stores the journal, runs no jobs, uses little memory and never
//! dispatches. It passes on entries that only it has.

use relais_tests::cluster::wait::until;
use relais_tests::cluster::{Cluster, Options};
use relais_tests::tier;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

const SOON: Duration = Duration::from_secs(60);
/// The number of the witness.
const W: usize = 2;
/// The limit for the anonymous memory of a witness, in the optimized build of the long run. Pages of the program's file
/// don't count: processes share them, and the kernel can drop them.
const ANONYMOUS_KIB_MAX: u64 = 10 << 10;

/// Starts two nodes and a witness, all of them voters.
fn cluster() -> Cluster {
    let mut cluster = Cluster::start(2, Options::default());
    let mut witness = cluster.plan(W);
    witness.name = "w1".to_owned();
    witness.witness = true;
    witness.start();
    cluster.nodes.push(witness);
    cluster.until("the mode `witness` at all nodes", |cluster| {
        let all = cluster.nodes.iter().all(|node| {
            let voters = node.figure("relais_journal_voters");
            voters == Some(3) && node.read("/v1/cluster").is_some_and(|seen| seen["mode"] == "witness")
        });
        all.then_some(())
    });
    cluster
}

fn row(cluster: &Cluster, name: &str) -> Option<Value> {
    let rows = cluster.nodes[0].read("/v1/nodes?consistency=local")?;
    rows["nodes"].as_array()?.iter().find(|row| row["name"] == name).cloned()
}

fn anonymous_kib(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("a process");
    let line = status.lines().find(|line| line.starts_with("RssAnon:")).expect("its size");
    line.split_whitespace().nth(1).and_then(|kib| kib.parse().ok()).expect("a number")
}

fn children(pid: u32) -> usize {
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).expect("threads");
    let of = |task: std::path::PathBuf| std::fs::read_to_string(task.join("children")).unwrap_or_default();
    tasks.flatten().map(|task| of(task.path()).split_whitespace().count()).sum()
}

#[test]
fn a_witness_votes_and_runs_no_jobs() {
    let _turn = tier::alone_if_long();
    let mut cluster = cluster();
    let seen = cluster.until("the witness's row", |cluster| {
        row(cluster, "w1").filter(|row| row["status"] == "online" && row["voter"] == true)
    });
    assert_eq!((&seen["role"], &seen["slots"]), (&json!("witness"), &json!(0)));
    let spec = json!({"kind": "exec", "payload": {"command": ["true"]}});
    let jobs: Vec<String> = (0..tier::size(12, 100)).map(|n| cluster.nodes[n % 3].submit(&spec)).collect();
    cluster.await_all_ended(W, SOON);
    for id in &jobs {
        let job = cluster.nodes[W].job(id).expect("a job");
        assert!(job.state == "succeeded" && job.attempts.iter().all(|attempt| attempt.node != "w1"), "{job:?}");
    }
    let pid = cluster.nodes[W].pid();
    assert_eq!(children(pid), 0, "a witness has no process that starts jobs");
    let anonymous = anonymous_kib(pid);
    println!("anonymous: the witness {anonymous} KiB, a node {} KiB", anonymous_kib(cluster.nodes[0].pid()));
    assert!(!tier::is_long() || anonymous < ANONYMOUS_KIB_MAX, "{anonymous} KiB");

    let refused = cluster.nodes[0].ask("POST", "/v1/cluster:handover", r#"{"to":"w1"}"#).expect("an answer");
    assert_eq!(refused.status, 409, "{}", refused.text());
    let status = cluster.nodes[W].read("/v1/cluster").expect("the cluster");
    let last = status["succession"].as_array().expect("rows").last().cloned().unwrap_or_default();
    assert!(last["name"] == "w1" && last["why"].as_str().is_some_and(|why| why.contains("witness")), "{status}");

    let (old, epoch) = cluster.dispatcher();
    cluster.nodes[old].kill();
    let (new, epoch) = cluster.successor(old, epoch);
    assert_ne!(new, W);
    let report = cluster.until("the record of the failover", |cluster| {
        let said = cluster.nodes[new].read("/v1/cluster/failovers")?;
        said["failovers"].as_array()?.iter().find(|one| one["epoch"] == epoch).cloned()
    });
    println!("the dispatcher was killed: {} ms without one; {}", report["unavailable_ms"], report["phases_ms"]);
    let unavailable = Duration::from_millis(report["unavailable_ms"].as_u64().expect("a time"));
    tier::assert_within("the failover", unavailable, Duration::from_millis(999));
    let id = cluster.nodes[W].submit(&spec);
    until("the job's end", SOON, || cluster.nodes[new].job(&id).filter(|job| job.state == "succeeded"));
}

#[test]
fn a_witness_passes_on_entries_that_only_it_has() {
    let mut cluster = cluster();
    let (dispatcher, _) = cluster.dispatcher();
    let other = 1 - dispatcher;
    cluster.nodes[other].kill();
    let spec = json!({"kind": "noop", "payload": {}});
    let jobs: Vec<String> = (0..tier::size(10, 50)).map(|_| cluster.nodes[dispatcher].submit(&spec)).collect();
    let epoch = cluster.view(dispatcher).expect("an answer").epoch;
    cluster.nodes[dispatcher].kill();
    let at = Instant::now();
    cluster.nodes[other].start();
    let new = cluster.until("the node that was behind to dispatch", |cluster| {
        let view = cluster.agreed(&[other, W]).filter(|view| view.epoch > epoch)?;
        assert_ne!(view.dispatcher, Some(W), "a witness is never the dispatcher");
        view.dispatcher
    });
    assert_eq!(new, other);
    println!("behind at its start, it dispatches {:?} after it", at.elapsed());
    for id in &jobs {
        until("a job's end", SOON, || cluster.nodes[other].job(id).filter(|job| job.state == "succeeded"));
    }
    let log = cluster.nodes[W].log();
    assert!(
        log.contains("handed over journal leadership") || log.contains("could not hand over journal leadership yet"),
        "{log}"
    );
    assert!(!log.contains("this node is the dispatcher dispatcher_term"), "a witness is never the dispatcher");
    cluster.nodes[dispatcher].start();
    cluster.await_whole();
}

#[test]
fn a_witness_can_not_start_a_cluster() {
    let cluster = Cluster::start(1, Options::default());
    let mut alone = cluster.plan(7);
    alone.join = None;
    alone.witness = true;
    alone.start();
    let status = alone.reap(SOON);
    assert_eq!(status.code(), Some(1));
    assert!(
        alone.log().contains("a witness can't start a new cluster") && alone.log().contains("--join"),
        "{}",
        alone.log()
    );
}
