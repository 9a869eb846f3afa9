//! Machines that have another address after a restart find each other again, also when no majority is left at the
//! stored addresses.

use relais_tests::cluster::{Cluster, Options, TestPermit};
use relais_tests::wide_network::WideNetwork;
use serde_json::json;
use std::time::Duration;

fn start() -> (WideNetwork, Cluster) {
    // With the whole machine, the nodes run with the shipped timers.
    let _permit = TestPermit::exclusive();
    let network = WideNetwork::lay(3, Duration::from_millis(2), 0.0);
    let cluster = Cluster::start(3, Options { places: network.places_with_names(), ..Options::default() });
    (network, cluster)
}

/// Kills these nodes, and starts them again at new addresses.
fn move_nodes(network: &mut WideNetwork, cluster: &mut Cluster, numbers: &[usize]) {
    for number in numbers {
        cluster.nodes[*number].kill();
    }
    for number in numbers {
        network.change_address(*number, &mut cluster.nodes[*number]);
    }
    for number in numbers {
        cluster.nodes[*number].start();
    }
}

fn assert_each_node_runs_a_job(cluster: &Cluster) {
    cluster.await_whole();
    let job =
        |number| json!({"kind": "exec", "payload": {"command": ["true"]}, "requires": cluster.requires_node(number)});
    for id in cluster.submit_all(&[job(0), job(1), job(2)]) {
        cluster.await_state(&id, "succeeded");
    }
}

#[test]
#[ignore = "needs root"]
fn two_nodes_that_move_learn_of_each_other_from_the_third() {
    let (mut network, mut cluster) = start();

    move_nodes(&mut network, &mut cluster, &[1, 2]);
    assert_each_node_runs_a_job(&cluster);

    // Only the two that have moved are left, so they must have dialled each other.
    cluster.nodes[0].kill();
    let id = cluster.retry_until_accepted("POST", "/v1/jobs", &json!({"kind": "noop", "payload": {}}))["id"].clone();
    cluster.await_state(id.as_str().expect("an id"), "succeeded");
}

#[test]
#[ignore = "needs root"]
fn all_nodes_move_and_meet_at_the_name_that_they_join() {
    let (mut network, mut cluster) = start();
    let first = format!("{}:{}", WideNetwork::host_name(0), cluster.nodes[0].quic.port());
    for node in &mut cluster.nodes[1..] {
        node.join.as_mut().expect("the node has joined").0.clone_from(&first);
    }

    move_nodes(&mut network, &mut cluster, &[0, 1, 2]);
    assert_each_node_runs_a_job(&cluster);
}

#[test]
#[ignore = "needs root"]
fn all_nodes_move_and_keep_the_names_that_they_advertise() {
    let (mut network, mut cluster) = start();
    for number in 0..3 {
        cluster.nodes[number].kill();
        cluster.nodes[number].host_name = Some(WideNetwork::host_name(number));
        cluster.nodes[number].start();
        cluster.await_whole();
    }
    cluster.until("all names in each node's list of peers", |cluster| {
        let knows_names = |number: usize| {
            let stored = std::fs::read_to_string(cluster.nodes[number].data_dir.join("node.json")).unwrap_or_default();
            cluster.others(number).into_iter().all(|other| stored.contains(&WideNetwork::host_name(other)))
        };
        (0..3).all(knows_names).then_some(())
    });

    move_nodes(&mut network, &mut cluster, &[0, 1, 2]);
    assert_each_node_runs_a_job(&cluster);
}
