//! Services on a node that waits for a long job before it stops.

use super::{healthy, lines, node_of, set, successor};
use crate::jobs::workflows::{get, one_node};
use nix::sys::signal::Signal;
use relais_tests::cluster::{Cluster, Options};
use serde_json::json;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(120);
const SERVER: &str = r#"trap 'echo orderly > "$0/ended"; exit' TERM; touch "$0/up"; sleep 600 & wait"#;

/// Starts a service and a job that waits at the gate `long`, and tells their node to stop. Returns the instance.
fn begin_to_stop(cluster: &Cluster) -> serde_json::Value {
    set(cluster, "web", SERVER, &json!({}));
    let instance = healthy(cluster, "web");
    let node = &cluster.nodes[node_of(cluster, &instance)];
    let gate = cluster.gate("long");
    let _job = node
        .submit(&json!({"kind": "exec", "payload": gate.payload("true"), "requires": {"labels": {"node": node.name}}}));
    cluster.until("both processes", |_| (gate.is_reached() && cluster.folder().join("up").exists()).then_some(()));

    node.signal(Signal::SIGUSR1);
    let path = format!("nodes/{}", node.name);
    cluster.until("a node that leaves", |cluster| (get(cluster, &path)["status"] == "draining").then_some(()));
    instance
}

#[test]
fn on_a_single_node_a_service_goes_on_until_the_last_job_has_ended() {
    let mut cluster = one_node();
    let instance = begin_to_stop(&cluster);
    assert_eq!(healthy(&cluster, "web")["job"], instance["job"]);

    cluster.gate("long").open();
    assert!(cluster.nodes[0].reap(LIMIT).success());
    assert_eq!(lines(&cluster, "ended"), ["orderly"]);
}

#[test]
fn a_stop_signal_ends_the_wait_with_a_grace_period() {
    let mut cluster = one_node();
    let instance = begin_to_stop(&cluster);
    assert!(cluster.nodes[0].stop(LIMIT).success());
    assert_eq!(lines(&cluster, "ended"), ["orderly"]);

    cluster.nodes[0].start();
    successor(&cluster, "web", &instance);
}

#[test]
fn an_instance_that_can_move_does_not_wait_for_the_jobs() {
    let cluster = Cluster::start(3, Options::default());
    let instance = begin_to_stop(&cluster);
    assert_ne!(successor(&cluster, "web", &instance)["node"], instance["node"]);
}
