//! Output stays as long as its job is kept, and goes with it: on a node without a replica, and in the copy.

use crate::jobs::grep::shell;
use crate::jobs::workflows::{get, relais, send};
use relais_tests::cluster::{Cluster, Options};
use serde_json::json;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const MAX_OUTPUT: u64 = 2 << 20;
const WORKER: usize = 1;

/// Starts a voter that only keeps copies, and a worker-only node with one slot.
fn voter_and_worker() -> Cluster {
    let env = (0..2).map(|node| (node, "RELAIS_MAX_OUTPUT", "2MiB".to_owned())).collect();
    let mut cluster = Cluster::start(1, Options { slots: 1, env, ..Options::default() });
    send(&cluster, "POST", "nodes/n1:drain", &json!({}));

    let mut worker = cluster.plan(WORKER);
    worker.set_worker_only();
    worker.start();
    cluster.nodes.push(worker);
    cluster
}

/// Writes twice as much as a node keeps, in a form that copies can't compress. Returns the first job.
fn flood(cluster: &Cluster) -> String {
    let jobs: Vec<String> = (0..20).map(|_| cluster.nodes[0].submit(&shell("head -c 210000 /dev/urandom"))).collect();
    cluster.until("the end of the flood", |cluster| (cluster.nodes[0].jobs_open() == Some(0)).then_some(()));
    jobs[0].clone()
}

fn is_protected(output: &Path) -> bool {
    const STICKY: u32 = 0o1000;
    output.metadata().is_ok_and(|meta| meta.mode() & STICKY != 0)
}

fn bytes_in(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_in(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |meta| meta.len()),
    }
}

#[test]
fn the_last_run_keeps_its_output_beside_a_busy_queue_until_it_is_deleted() {
    let mut cluster = voter_and_worker();
    cluster.nodes[0].set(&json!({"retention": "5s", "retention_count": 5}));
    send(&cluster, "PUT", "workflows/monthly", &json!({"steps": {"close": {"run": "seq 20000"}}}));
    let run = send(&cluster, "POST", "workflows/monthly:run", &json!({}))["id"].as_str().unwrap().to_owned();
    cluster.await_state(&run, "succeeded");
    let step = get(&cluster, &format!("runs/{run}"))["steps"]["close"]["job"].as_str().unwrap().to_owned();
    let original = cluster.nodes[WORKER].data_dir.join(format!("output/{step}"));
    let copy = cluster.nodes[0].data_dir.join(format!("output/copies/{step}.1"));
    cluster.until("both nodes to look up the step", |_| (is_protected(&original) && is_protected(&copy)).then_some(()));

    let first = flood(&cluster);
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.nodes.iter_mut().for_each(|node| node.start());
    let _ = cluster.dispatcher_of(&[0]);
    flood(&cluster);
    for node in &cluster.nodes {
        cluster.until("the quota to hold", |_| (bytes_in(&node.data_dir.join("output")) <= MAX_OUTPUT).then_some(()));
    }
    cluster.until("retention", |cluster| {
        cluster.nodes[0].ask("GET", &format!("/v1/jobs/{first}"), "").filter(|job| job.status == 404)
    });

    let whole: String = (1..=20_000).map(|number| format!("{number}\n")).collect();
    assert!(original.exists(), "the worker has deleted the original");
    // While the worker is slow to answer, the copy is printed, with a note.
    cluster.until("the original", |cluster| (relais(cluster, 0, &["logs", &step]) == whole).then_some(()));
    relais(&cluster, 0, &["grep", "^7$", "--workflow", "monthly"]);
    cluster.nodes[WORKER].kill();
    assert!(relais(&cluster, 0, &["logs", &step]).starts_with(&whole), "the voter has the copy");

    relais(&cluster, 0, &["delete", &run]);
    cluster.nodes[WORKER].start();
    cluster.until("the output to go", |_| (!original.exists() && !copy.exists()).then_some(()));
}
