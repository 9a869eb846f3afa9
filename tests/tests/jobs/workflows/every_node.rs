//! A step for every node, in runs that leave a node out or are continued.

use super::{await_step, ended, get, relais, send, start, states};
use relais_tests::cluster::{Cluster, Node, Options};
use serde_json::json;

fn add_worker(cluster: &Cluster, switch: &str) -> Node {
    let mut worker = cluster.plan(1);
    worker.env.push((switch.to_owned(), "true".to_owned()));
    worker.start();
    await_worker(cluster, "online");
    worker
}

fn await_worker(cluster: &Cluster, status: &str) {
    cluster.until(status, |cluster| cluster.nodes[0].read("/v1/nodes/n2").filter(|row| row["status"] == status));
}

#[test]
fn only_a_success_on_the_failed_node_mends_a_run() {
    let cluster = Cluster::start(3, Options::default());
    let mended = cluster.gate("mended");
    let starts = cluster.folder().join("starts");
    let script = format!(
        "echo $RELAIS_NODE >> {}; echo \"\\\"$RELAIS_NODE\\\"\" > $RELAIS_RESULT_FILE; [ $RELAIS_NODE != n2 ] || [ -e {} ]",
        starts.display(),
        mended.path()
    );
    let definition = json!({"steps": {"backup": {"placement": "every", "run": script}}});
    let open_alerts = || get(&cluster, "alerts")["alerts"].as_array().expect("alerts").len();

    let first = start(&cluster, &definition);
    assert_eq!(states(&ended(&cluster, &first)), "failed: backup failed");
    assert_eq!(open_alerts(), 2, "one for the run, and one for the node");

    send(&cluster, "POST", "nodes/n2:drain", &json!({}));
    let second = ended(&cluster, &start(&cluster, &definition));
    assert_eq!(second["steps"]["backup"]["reason"], "it didn't run on every node: node n2 was drained");
    assert_eq!(open_alerts(), 2);

    std::fs::write(&starts, "").expect("a file");
    relais(&cluster, 0, &["retry", &first, "--despite-warnings"]);
    assert_eq!(states(&ended(&cluster, &first)), "failed: backup failed");

    mended.open();
    send(&cluster, "POST", "nodes/n2:undrain", &json!({}));
    relais(&cluster, 0, &["retry", &first, "--despite-warnings"]);
    await_step(&cluster, &first, "backup", "succeeded");

    let results = ended(&cluster, &first)["steps"]["backup"]["results"].to_string();
    assert!(["n1", "n2", "n3"].iter().all(|node| results.contains(node)), "{results}");
    assert_eq!(std::fs::read_to_string(&starts).expect("the starts"), "n2\n");
    assert_eq!(open_alerts(), 0);
}

#[test]
fn an_ephemeral_node_that_vanishes_does_not_fail_the_step() {
    let cluster = Cluster::start(1, Options::default());
    let mut spot = add_worker(&cluster, "RELAIS_EPHEMERAL");

    let gate = cluster.gate("tidy");
    let run = start(&cluster, &json!({"steps": {"tidy": {"placement": "every", "run": gate.wait()}}}));
    await_step(&cluster, &run, "tidy", "running");
    spot.kill();
    gate.open();

    assert_eq!(states(&ended(&cluster, &run)), "succeeded: tidy succeeded");
}

#[test]
fn a_step_that_goes_on_without_a_lease_on_a_dead_node_does_not_hold_up_the_next_run() {
    let cluster = Cluster::start(1, Options::default());
    let mut worker = add_worker(&cluster, "RELAIS_WORKER_ONLY");

    let gate = cluster.gate("tidy");
    let step = json!({"placement": "every", "on_disconnect": "continue", "run": gate.wait()});
    let definition = json!({"overlap": "queue", "steps": {"tidy": step}});
    let first = start(&cluster, &definition);
    await_step(&cluster, &first, "tidy", "running");
    worker.kill();
    await_worker(&cluster, "offline");
    gate.open();

    assert_eq!(states(&ended(&cluster, &start(&cluster, &definition))), "succeeded: tidy succeeded");
    assert_eq!(states(&ended(&cluster, &first)), "failed: tidy failed");
}
