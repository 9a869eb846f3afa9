//! Clusters with nodes from before the last release are upgraded by stopping all nodes.

use super::Client;
use relais_tests::cluster::program::{LAST_RELEASE, program, released};
use relais_tests::cluster::{Cluster, Options};
use serde_json::json;
use std::path::PathBuf;

fn start(version: &str, options: Options) -> Cluster {
    let programs = (0..3).map(|node| (node, released(version))).collect();
    Cluster::start(3, Options { programs, ..options })
}

/// Kills a node, and starts it with another program.
fn replace(cluster: &mut Cluster, node: usize, program: Option<PathBuf>) {
    cluster.nodes[node].kill();
    cluster.nodes[node].program = program;
    cluster.nodes[node].start();
}

fn await_online(cluster: &Cluster, version: &str, count: usize) {
    cluster.until("nodes of another version", |cluster| {
        let list = cluster.nodes[0].read("/v1/nodes")?;
        let nodes = list["nodes"].as_array()?.iter();
        (nodes.filter(|node| node["version"] == version && node["status"] == "online").count() == count).then_some(())
    });
}

fn finish_upgrade(cluster: &Cluster) {
    cluster.until("the end of the upgrade", |cluster| {
        cluster.nodes[0].relais(&["cluster", "upgrade", "--finish"]).status.success().then_some(())
    });
    let upgrade = cluster.nodes[0].cluster().expect("the cluster")["upgrade"].clone();
    assert_eq!(upgrade["oldest_version"], env!("CARGO_PKG_VERSION"));
}

#[test]
#[ignore = "needs the released programs"]
fn a_cluster_of_the_first_release_is_upgraded() {
    is_upgraded_without_its_third_node("0.1.0");
}

#[test]
#[ignore = "needs the released programs"]
fn a_cluster_of_0_5_0_is_upgraded() {
    is_upgraded_without_its_third_node("0.5.0");
}

#[test]
#[ignore = "needs the released programs"]
fn a_cluster_of_0_6_0_is_upgraded() {
    is_upgraded_without_its_third_node("0.6.0");
}

#[test]
#[ignore = "needs the released programs"]
fn a_cluster_of_0_7_0_is_upgraded() {
    is_upgraded_without_its_third_node("0.7.0");
}

#[test]
#[ignore = "needs the released programs"]
fn a_cluster_of_0_8_0_is_upgraded() {
    is_upgraded_without_its_third_node("0.8.0");
}

fn is_upgraded_without_its_third_node(version: &str) {
    let mut cluster = start(version, Options::default());
    cluster.retry_until_accepted("POST", "/v1/queues/held:pause", &json!({}));
    let jobs = cluster.submit_all(&vec![json!({"kind": "noop", "payload": {}, "queue": "held"}); 20]);
    let refused = cluster.nodes[0].relais(&["cluster", "upgrade", "--finish"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("stop all nodes"), "{refused:?}");

    // A single new node stays apart, and says why.
    replace(&mut cluster, 0, None);
    let reason = format!("runs relais {version}, which can't");
    cluster.until("the reason", |cluster| cluster.nodes[0].log().contains(&reason).then_some(()));

    // The third node never returns.
    cluster.nodes[2].kill();
    replace(&mut cluster, 1, None);
    cluster.retry_until_accepted("PUT", "/v1/secrets/db", &json!({"value": "a value"}));
    cluster.retry_until_accepted("POST", "/v1/queues/held:resume", &json!({}));
    jobs.iter().for_each(|id| drop(cluster.await_state(id, "succeeded")));
    let with_field = json!({"kind": "exec", "payload": {"command": ["true"]}, "grace": "1s"});
    cluster.retry_until_accepted("POST", "/v1/jobs", &with_field);

    cluster.until("its removal", |cluster| {
        cluster.nodes[0].relais(&["node", "remove", "n3"]).status.success().then_some(())
    });
    finish_upgrade(&cluster);
}

/// The nodes replay entries with the rules of 0.5.0, which both releases have written. Their resources are facts that these
/// rules don't have.
#[test]
#[ignore = "needs the released programs"]
fn a_cluster_in_the_middle_of_the_upgrade_to_0_6_0_is_upgraded() {
    is_upgraded_during_an_earlier_upgrade("0.5.0", "0.6.0", 2);
}

#[test]
#[ignore = "needs the released programs"]
fn a_cluster_in_the_middle_of_the_upgrade_to_0_7_0_is_upgraded() {
    is_upgraded_during_an_earlier_upgrade("0.6.0", "0.7.0", 2);
}

#[test]
#[ignore = "needs the released programs"]
fn a_cluster_in_the_middle_of_the_upgrade_to_0_8_0_is_upgraded() {
    is_upgraded_during_an_earlier_upgrade("0.7.0", "0.8.0", 2);
}

#[test]
#[ignore = "needs the released programs"]
fn a_cluster_in_the_middle_of_the_upgrade_to_the_last_release_is_upgraded() {
    is_upgraded_during_an_earlier_upgrade("0.8.0", LAST_RELEASE, 2);
}

#[test]
#[ignore = "needs the released programs"]
fn a_cluster_of_the_last_release_that_can_still_go_back_is_upgraded() {
    is_upgraded_during_an_earlier_upgrade("0.8.0", LAST_RELEASE, 3);
}

fn is_upgraded_during_an_earlier_upgrade(from: &str, to: &str, replaced_nodes: usize) {
    let env = (0..3).map(|node| (node, "RELAIS_RESOURCES", "gpu=2".to_owned())).collect();
    let mut cluster = start(from, Options { env, ..Options::default() });
    let begin_work = |cluster: &Cluster, name: &str| {
        Client { cluster, node: 0, token: String::new() }.begin_work(name, cluster.folder())
    };
    let before = begin_work(&cluster, "before");
    for node in 0..replaced_nodes {
        replace(&mut cluster, node, Some(released(to)));
        await_online(&cluster, to, node + 1);
    }
    let during = begin_work(&cluster, "during");

    cluster.nodes.iter_mut().for_each(|node| node.kill());
    for node in &mut cluster.nodes {
        node.program = None;
        node.start();
    }
    await_online(&cluster, env!("CARGO_PKG_VERSION"), 3);
    before.continue_at(&Client { cluster: &cluster, node: 2, token: String::new() });
    finish_upgrade(&cluster);
    during.continue_at(&Client { cluster: &cluster, node: 1, token: String::new() });
    cluster.until("the same jobs in each replica", |cluster| {
        let jobs = cluster.nodes[0].own_jobs();
        cluster.nodes[1..].iter().all(|node| node.own_jobs() == jobs).then_some(())
    });
}

#[test]
#[ignore = "needs the released programs"]
fn the_command_refuses_to_upgrade_a_cluster_that_can_go_back_to_0_8_0() {
    let mut cluster = Cluster::start(1, Options { programs: vec![(0, released("0.8.0"))], ..Options::default() });
    // The command would replace the program of the node, so the node gets a copy.
    let installed = cluster.folder().join("relais");
    let copied = std::process::Command::new("cp").arg(released(LAST_RELEASE)).arg(&installed).status();
    assert!(copied.expect("cp can be run").success());
    replace(&mut cluster, 0, Some(installed));
    await_online(&cluster, LAST_RELEASE, 1);

    let refused = cluster.nodes[0].relais(&["cluster", "upgrade", "--binary", &program().display().to_string()]);
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(error.contains("the upgrade from version 0.8.0 is not finished"), "{refused:?}");
    await_online(&cluster, LAST_RELEASE, 1);
}
