//! A step for every node, in runs that leave a node out or are continued.

use super::{await_step, ended, get, relais, send, start, states};
use relais_tests::cluster::{Cluster, Options};
use serde_json::json;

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
    assert_eq!(second["steps"]["backup"]["reason"], "it has not run everywhere: node n2 was drained");
    assert_eq!(open_alerts(), 2);

    std::fs::write(&starts, "").expect("a file");
    relais(&cluster, 0, &["retry", &first]);
    assert_eq!(states(&ended(&cluster, &first)), "failed: backup failed");

    mended.open();
    send(&cluster, "POST", "nodes/n2:undrain", &json!({}));
    relais(&cluster, 0, &["retry", &first]);
    await_step(&cluster, &first, "backup", "succeeded");

    let results = ended(&cluster, &first)["steps"]["backup"]["results"].to_string();
    assert!(["n1", "n2", "n3"].iter().all(|node| results.contains(node)), "{results}");
    assert_eq!(std::fs::read_to_string(&starts).expect("the starts"), "n2\n");
    assert_eq!(open_alerts(), 0);
}

#[test]
fn an_ephemeral_node_that_vanishes_does_not_fail_the_step() {
    let cluster = Cluster::start(1, Options::default());
    let mut spot = cluster.plan(1);
    spot.env.push(("RELAIS_EPHEMERAL".to_owned(), "true".to_owned()));
    spot.start();
    cluster
        .until("the worker", |cluster| cluster.nodes[0].read("/v1/nodes/n2").filter(|row| row["status"] == "online"));

    let gate = cluster.gate("tidy");
    let run = start(&cluster, &json!({"steps": {"tidy": {"placement": "every", "run": gate.wait()}}}));
    await_step(&cluster, &run, "tidy", "running");
    spot.kill();
    gate.open();

    assert_eq!(states(&ended(&cluster, &run)), "succeeded: tidy succeeded");
}
