//! Nodes whose data directory was set back to a snapshot. They have counted fewer starts than the cluster knows.

use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use std::time::Duration;

const EXIT_LIMIT: Duration = Duration::from_secs(60);

fn await_status(cluster: &Cluster, number: usize, status: &str) {
    cluster.until(&format!("the node to be {status}"), |cluster| {
        let row = cluster.nodes[0].read(&format!("/v1/nodes/{}", cluster.nodes[number].name))?;
        (row["status"] == status).then_some(())
    });
}

/// Stops a node, and starts it as if it had been started so often before.
fn restart_after(cluster: &mut Cluster, number: usize, starts: u64) {
    await_status(cluster, number, "online");
    cluster.nodes[number].stop(EXIT_LIMIT);
    await_status(cluster, number, "left");

    let path = cluster.nodes[number].data_dir.join("node.json");
    let mut file: Value = serde_json::from_slice(&std::fs::read(&path).expect("the node's file")).expect("JSON");
    file["incarnation"] = json!(starts);
    std::fs::write(&path, file.to_string()).expect("the file is written");
    cluster.nodes[number].start();
}

#[test]
fn a_worker_returns_by_itself_and_a_voter_exits_with_the_reason() {
    const VOTER: usize = 2;
    const WORKER: usize = 3;

    let mut cluster = Cluster::start(3, Options::labelled(4, 2));
    let mut worker = cluster.plan(WORKER);
    worker.set_worker_only();
    worker.start();
    cluster.nodes.push(worker);

    restart_after(&mut cluster, WORKER, 10);
    restart_after(&mut cluster, WORKER, 1);
    await_status(&cluster, WORKER, "online");

    restart_after(&mut cluster, VOTER, 10);
    restart_after(&mut cluster, VOTER, 1);
    assert_eq!(cluster.nodes[VOTER].reap(EXIT_LIMIT).code(), Some(74));
    assert!(cluster.nodes[VOTER].log().contains("was rolled back to a snapshot"));
}
