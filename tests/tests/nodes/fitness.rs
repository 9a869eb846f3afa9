//! Nodes that judge themselves unfit, and nodes that exit because they can't go on.

use crate::jobs::webhook_receiver::Receiver;
use crate::jobs::workflows::{get, send};
use relais_tests::cluster::program::has_planted_bugs;
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use std::fs;
use std::time::Duration;

const EXIT_LIMIT: Duration = Duration::from_secs(120);

fn await_status(cluster: &Cluster, number: usize, status: &str) -> Value {
    cluster.until(status, |cluster| {
        let row = cluster.nodes[0].read(&format!("/v1/nodes/{}", cluster.nodes[number].name))?;
        (row["status"] == status).then_some(row)
    })
}

#[test]
fn a_worker_without_its_data_directory_is_reported_and_returns_by_itself() {
    let mut cluster = Cluster::start(1, Options::default());
    let receiver = Receiver::start();
    send(&cluster, "PUT", "channels/ops", &json!({"type": "webhook", "url": receiver.url("/ops")}));
    send(&cluster, "PATCH", "cluster/settings", &json!({"alert_to": "ops"}));

    let worker = super::worker_only::plan_worker(&cluster);
    let marker = worker.data_dir.join("relais");
    let aside = marker.with_extension("aside");
    super::worker_only::add(&mut cluster, worker);

    fs::rename(&marker, &aside).expect("the marker can be moved");
    await_status(&cluster, 1, "limited");
    let id = cluster.nodes[0].submit(&json!({"kind": "noop", "payload": {}, "requires": cluster.requires_node(1)}));

    let headline = format!("node {} is unfit", cluster.nodes[1].name);
    let alert =
        cluster.until("the alert", |_| receiver.of("/ops").into_iter().find(|one| one.body.contains(&headline)));
    assert!(alert.body.contains("its data directory was deleted"), "{}", alert.body);
    assert_eq!(cluster.row(&id)["state"], "queued");

    fs::rename(&aside, &marker).expect("the marker can be moved back");
    cluster.await_state(&id, "succeeded");
}

#[test]
fn a_voter_without_its_data_directory_exits() {
    let mut cluster = Cluster::start(1, Options::default());
    let node = &mut cluster.nodes[0];

    fs::rename(&node.data_dir, node.data_dir.with_extension("gone")).expect("the directory can be moved");
    assert_eq!(node.reap(EXIT_LIMIT).code(), Some(74));
}

#[test]
fn an_unfit_voter_dispatches_if_no_voter_is_fit() {
    let mut cluster = Cluster::start(1, Options::default());
    let node = &mut cluster.nodes[0];
    node.kill();
    node.env.push(("RELAIS_HEALTH_COMMAND".to_owned(), "false".to_owned()));
    node.start();

    send(&cluster, "POST", "jobs", &json!({"kind": "noop", "payload": {}}));
    cluster.until("the status", |cluster| (get(cluster, "cluster")["status"] == "running (limited)").then_some(()));
}

#[test]
fn a_node_exits_when_a_task_that_it_needs_has_died() {
    assert!(has_planted_bugs(), "this needs a program with the feature `planted`: unset RELAIS_BIN");
    let mut cluster = Cluster::start(1, Options::default());
    let node = &mut cluster.nodes[0];
    node.kill();
    node.env.push(("RELAIS_PLANTED".to_owned(), "gossip-panics".to_owned()));
    node.start();

    assert_eq!(node.reap(EXIT_LIMIT).code(), Some(70));
    assert!(node.log().contains("`gossip` component died"));
}
