//! Nodes that only work. They keep connections to the voters, and reach each other through a voter. Only the two that follow
//! the journal also connect to each other.

use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};

/// Returns the numbers of the voters that node `at` knows.
fn voters(cluster: &Cluster, at: usize) -> Option<Vec<usize>> {
    let rows = cluster.nodes[at].read("/v1/nodes?consistency=local")?;
    let voting = rows["nodes"].as_array()?.iter().filter(|row| row["voter"] == true);
    voting.map(|row| cluster.nodes.iter().position(|node| row["name"] == node.name.as_str())).collect()
}

fn links(cluster: &Cluster, at: usize) -> Option<u64> {
    cluster.nodes[at].figure("relais_net_peers_connected")
}

/// Returns what `at` reports about the node `of`, which it asks for that.
fn seen(cluster: &Cluster, at: usize, of: usize) -> Option<Value> {
    cluster.nodes[at].read(&format!("/v1/nodes/{}", cluster.nodes[of].name))
}

/// The number of the node that has no journal.
const WORKER_ONLY: usize = 5;

/// Starts three voters, two nodes that follow the journal, and a worker-only node. Returns the two followers.
fn three_of_six() -> (Cluster, usize, usize) {
    let mut options = Options::labelled(6, 4);
    options.env.push((WORKER_ONLY, "RELAIS_WORKER_ONLY", "true".to_owned()));
    let cluster = Cluster::start(6, options);
    cluster.retry_until_accepted("PATCH", "/v1/cluster/settings", &json!({"voters": 3}));
    let seats = cluster.until("three voters, in everybody's sight", |cluster| {
        let seats = voters(cluster, 0).filter(|seats| seats.len() == 3)?;
        (1..6).all(|at| voters(cluster, at).as_ref() == Some(&seats)).then_some(seats)
    });
    let mut workers = (0..5).filter(|number| !seats.contains(number));
    let (one, other) = (workers.next().expect("a worker"), workers.next().expect("a second one"));
    cluster.until("no links but the needed ones", |cluster| {
        let of_voters = seats.iter().all(|at| links(cluster, *at) == Some(5));
        let of_followers = [one, other].iter().all(|at| links(cluster, *at) == Some(4));
        (of_voters && of_followers && links(cluster, WORKER_ONLY) == Some(3)).then_some(())
    });
    (cluster, one, other)
}

#[test]
fn workers_reach_each_other_through_a_voter() {
    let (mut cluster, other, _) = three_of_six();
    let one = WORKER_ONLY;
    let spec =
        json!({"kind": "exec", "payload": {"command": ["echo", "from afar"]}, "requires": cluster.requires_node(one)});
    let id = cluster.nodes[other].submit(&spec);
    cluster.await_state(&id, "succeeded");
    let output = cluster.nodes[other].ask("GET", &format!("/v1/jobs/{id}/logs?stream=stdout"), "").expect("an answer");
    assert_eq!((output.status, output.text().as_str()), (200, "from afar\n"));
    let row = seen(&cluster, other, one).expect("a node");
    assert!(row["actors"].as_array().is_some_and(|actors| !actors.is_empty()), "it was asked itself: {row}");

    cluster.until("figures by gossip", |cluster| seen(cluster, other, one)?["memory_available_bytes"].as_u64());
    let mut last_silence_ms = 0;
    cluster.until("newer figures by gossip", |cluster| {
        let silence_ms = seen(cluster, other, one)?["last_heard_ms"].as_u64()?;
        (silence_ms < std::mem::replace(&mut last_silence_ms, silence_ms)).then_some(())
    });
    let cluster_seen = cluster.nodes[other].read("/v1/cluster?consistency=local").expect("a cluster");
    assert_eq!(cluster_seen["nodes"]["online"], 6, "{cluster_seen}");

    cluster.nodes[one].kill();
    cluster.until("the other worker to know", |cluster| {
        (cluster.nodes[other].read("/v1/cluster?consistency=local")?["nodes"]["online"] == 5).then_some(())
    });
}

#[test]
fn workers_follow_the_dispatcher_and_can_become_voters() {
    let (mut cluster, one, other) = three_of_six();
    cluster.retry_until_accepted("PATCH", "/v1/cluster/settings", &json!({"replace_after": "2s"}));
    let (old, epoch) = cluster.dispatcher();
    cluster.nodes[old].kill();
    let (next, _) = cluster.successor(old, epoch);
    for at in [one, other] {
        let spec = json!({"kind": "noop", "payload": {}, "requires": cluster.requires_node(at)});
        let id = cluster.nodes[at].submit(&spec);
        cluster.await_state(&id, "succeeded");
    }
    let seats = cluster.until("a worker in the empty seat", |cluster| {
        voters(cluster, next).filter(|seats| seats.len() == 3 && !seats.contains(&old))
    });
    let promoted = if seats.contains(&one) { one } else { other };
    cluster.until("its links to all", |cluster| (links(cluster, promoted) == Some(4)).then_some(()));
    cluster.nodes[old].start();
    cluster.until("the old voter in its seat, and the links of the node that works again", |cluster| {
        let seats = voters(cluster, next).filter(|seats| seats.len() == 3 && seats.contains(&old))?;
        (0..5).all(|at| links(cluster, at) == Some(if seats.contains(&at) { 5 } else { 4 })).then_some(())
    });
}
