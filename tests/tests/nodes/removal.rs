//! Nodes leave the cluster for good, or are removed from it: alive, dead, the dispatcher, one of a pair, a witness.

use relais_tests::cluster::{Cluster, Node, Options};
use serde_json::json;
use std::process::Output;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);
/// The exit code of a node that was removed.
const REMOVED: i32 = 77;

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Runs `relais` at a node. It must succeed.
fn done(node: &Node, args: &[&str]) -> String {
    let output = node.relais(args);
    assert!(output.status.success(), "relais {}: {}", args.join(" "), text(&output));
    text(&output)
}

/// Runs `relais` at a node. It must be refused with these words.
fn refused(node: &Node, args: &[&str], words: &[&str]) {
    let output = node.relais(args);
    let said = text(&output);
    println!("  {said}");
    assert_eq!(output.status.code(), Some(1), "relais {}: {said}", args.join(" "));
    assert!(words.iter().all(|word| said.contains(word)), "{words:?}: {said}");
}

/// Waits until this node sees a complete cluster of these nodes, in this mode.
fn await_mode(cluster: &Cluster, at: usize, mode: &str, names: &[&str]) {
    cluster.until(&format!("a running cluster with the mode {mode}"), |cluster| {
        let view = cluster.nodes[at].cluster()?;
        let nodes = cluster.nodes[at].read("/v1/nodes")?["nodes"].as_array()?.clone();
        let mut known: Vec<&str> = nodes.iter().filter_map(|row| row["name"].as_str()).collect();
        // They are in the order in which they joined.
        known.sort_unstable();
        (view["status"] == "running" && view["mode"] == mode && known == names).then_some(())
    });
    let done = cluster.nodes[at].submit(&json!({"kind": "noop", "payload": {}}));
    cluster.await_state(&done, "succeeded");
}

/// Starts a removed node from its old disk. It must end with a clear message and keep its data.
fn must_stay_out(node: &mut Node) {
    let before = node.log().len();
    node.start();
    let status = node.reap(SOON);
    let said = node.log()[before..].to_owned();
    assert_eq!(status.code(), Some(REMOVED), "{said}");
    let last = said.lines().rfind(|line| line.starts_with("relais: ")).unwrap_or_default();
    assert!(last.contains("was removed from its cluster") && last.contains("is kept in"), "{said}");
    assert!(node.data_dir.join("identity/node-key.pem").exists() && node.data_dir.join("journal/current").exists());
}

/// Starts a new machine with the name of `old`. `join` has the address and the token for it.
fn successor(cluster: &Cluster, old: &Node, join: Option<(String, String)>) -> Node {
    let mut node = old.copy_with(cluster.folder().join(format!("{}-anew", old.name)));
    node.advertise = node.quic;
    node.join = join;
    node.start();
    node
}

#[test]
fn a_dead_node_is_removed_and_a_new_machine_gets_its_name() {
    let mut cluster = Cluster::start(4, Options::labelled(4, 4));
    let (dispatcher, _) = cluster.dispatcher();
    let dead = cluster.others(dispatcher)[2];
    let names: Vec<String> = cluster.nodes.iter().map(|node| node.name.clone()).collect();
    let left: Vec<&str> = names.iter().filter(|name| **name != names[dead]).map(String::as_str).collect();
    let gate = cluster.gate("never");
    let anywhere = json!({"kind": "exec", "payload": gate.payload("exit 0"), "requires": cluster.requires_node(dead)});
    let job = cluster.nodes[dispatcher].submit(&anywhere);
    cluster.await_state(&job, "running");
    let everywhere = json!({"kind": "exec", "payload": gate.payload("exit 0"), "placement": "every"});
    let group = cluster.nodes[dispatcher].ask("POST", "/v1/jobs", &everywhere.to_string()).expect("an answer").json();
    let group = group["group"].as_str().expect("a group").to_owned();

    let asked = cluster.others(dead)[0];
    refused(&cluster.nodes[asked], &["node", "remove", &names[dead]], &["is online", "drain", "--force"]);
    cluster.nodes[dead].kill();
    done(&cluster.nodes[asked], &["node", "remove", &names[dead], "--force"]);
    await_mode(&cluster, dispatcher, "quorum", &left);
    let lost = cluster.row(&job);
    assert_eq!((&lost["state"], &lost["attempts"][0]["node"]), (&json!("queued"), &json!(names[dead])), "{lost}");
    assert_eq!(lost["attempts"][0]["outcome"], "lost", "{lost}");
    gate.open();
    cluster.until("the end of the group without its node", |cluster| {
        let group = cluster.nodes[asked].read(&format!("/v1/groups/{group}"))?;
        (group["ended"] == 4 && group["counts"]["failed"] == 1).then_some(())
    });

    must_stay_out(&mut cluster.nodes[dead]);
    // The removal has revoked the token that admitted the node.
    let created = cluster.retry_until_accepted("POST", "/v1/tokens", &json!({"kind": "join"}));
    let join = (cluster.nodes[asked].quic.to_string(), created["token"].as_str().expect("a token").to_owned());
    let _anew = successor(&cluster, &cluster.nodes[dead], Some(join));
    let all: Vec<&str> = names.iter().map(String::as_str).collect();
    await_mode(&cluster, dispatcher, "quorum", &all);
    must_stay_out(&mut cluster.nodes[dead]);
    await_mode(&cluster, dispatcher, "quorum", &all);
}

#[test]
fn nodes_that_work_are_drained_and_removed_without_a_gap() {
    let mut cluster = Cluster::start(4, Options::default());
    let (first, epoch) = cluster.dispatcher();
    let [worker, stays, ..] = cluster.others(first)[..] else { panic!("four nodes") };
    let gate = cluster.gate("drained");
    let spec = json!({"kind": "exec", "payload": gate.payload("exit 0")});
    let jobs: Vec<String> = (0..16).map(|_| cluster.nodes[stays].submit(&spec)).collect();
    jobs.iter().for_each(|job| drop(cluster.await_state(job, "running")));
    let name = cluster.nodes[worker].name.clone();
    let draining = std::thread::scope(|scope| {
        let node = &cluster.nodes[stays];
        let waiting = scope.spawn(|| done(node, &["node", "drain", &name, "--wait"]));
        cluster.until("the drain", |_| (node.read(&format!("/v1/nodes/{name}"))?["draining"] == true).then_some(()));
        assert!(!waiting.is_finished(), "jobs run there");
        gate.open();
        waiting.join().expect("the end of the drain")
    });
    assert!(draining.contains("0 of 8 in use"), "{draining}");
    done(&cluster.nodes[stays], &["node", "remove", &name]);
    assert_eq!(cluster.nodes[worker].reap(SOON).code(), Some(REMOVED));
    jobs.iter().for_each(|job| assert_eq!(cluster.row(job)["attempts"].as_array().map(Vec::len), Some(1)));

    // The dispatcher hands over first. It gets the request itself.
    let name = cluster.nodes[first].name.clone();
    done(&cluster.nodes[first], &["node", "remove", &name, "--force"]);
    assert_eq!(cluster.nodes[first].reap(SOON).code(), Some(0), "it was asked to leave");
    let left = cluster.running();
    let (next, later) = cluster.dispatcher_of(&left);
    assert!(left.contains(&next) && later == epoch + 1, "one handover: {epoch} {later}");
    let names: Vec<String> = left.iter().map(|at| cluster.nodes[*at].name.clone()).collect();
    await_mode(&cluster, next, "pair", &names.iter().map(String::as_str).collect::<Vec<_>>());
    must_stay_out(&mut cluster.nodes[first]);
}

#[test]
fn a_node_leaves_in_order_and_deletes_its_data() {
    let mut cluster = Cluster::start(3, Options::default());
    let (dispatcher, _) = cluster.dispatcher();
    let [keeps, stays] = cluster.others(dispatcher)[..] else { panic!("three nodes") };
    // A stall of the machine must cost no attempt.
    cluster.nodes[stays].set(&json!({"lease": "1m", "pair_lease": "1m"}));
    let gate = cluster.gate("leaves");
    let spec = json!({"kind": "exec", "payload": gate.payload("exit 0")});
    let jobs: Vec<String> = (0..24).map(|_| cluster.nodes[stays].submit(&spec)).collect();
    jobs.iter().for_each(|job| drop(cluster.await_state(job, "running")));
    std::thread::scope(|scope| {
        let node = &cluster.nodes[dispatcher];
        let leaving = scope.spawn(|| done(node, &["leave", "--purge"]));
        let row = format!("/v1/nodes/{}", node.name);
        cluster.until("the drain", |cluster| (cluster.nodes[stays].read(&row)?["draining"] == true).then_some(()));
        gate.open();
        println!("{}", leaving.join().expect("the end of the command"));
    });
    assert_eq!(cluster.nodes[dispatcher].reap(SOON).code(), Some(0));
    assert!(!cluster.nodes[dispatcher].data_dir.exists());
    let names =
        |cluster: &Cluster, at: &[usize]| at.iter().map(|at| cluster.nodes[*at].name.clone()).collect::<Vec<_>>();
    let left = names(&cluster, &cluster.running());
    await_mode(&cluster, stays, "pair", &left.iter().map(String::as_str).collect::<Vec<_>>());
    jobs.iter().for_each(|job| assert_eq!(cluster.row(job)["attempts"].as_array().map(Vec::len), Some(1)));

    done(&cluster.nodes[keeps], &["leave"]);
    assert_eq!(cluster.nodes[keeps].reap(SOON).code(), Some(0));
    let last = cluster.nodes[stays].name.clone();
    await_mode(&cluster, stays, "single", &[&last]);
    must_stay_out(&mut cluster.nodes[keeps]);
    refused(&cluster.nodes[stays], &["leave"], &["is the only voter", "delete its data directory"]);
    refused(&cluster.nodes[stays], &["node", "remove", &last, "--force"], &["is the only voter"]);
    await_mode(&cluster, stays, "single", &[&last]);
}

#[test]
fn the_survivor_of_a_pair_is_a_whole_cluster_without_the_lost_node() {
    let mut cluster = Cluster::start(2, Options::default());
    let (dispatcher, _) = cluster.dispatcher();
    let other = 1 - dispatcher;
    cluster.nodes[dispatcher].kill();
    let alone = cluster.await_alone(other);
    assert_eq!((&alone["mode"], &alone["status"]), (&json!("pair"), &json!("running (limited)")));
    let (lost, survivor) = (cluster.nodes[dispatcher].name.clone(), cluster.nodes[other].name.clone());
    let mut early = successor(&cluster, &cluster.nodes[dispatcher], cluster.join_line());
    if dispatcher == 0 {
        // The join line names the lost node.
        early.kill();
    } else {
        assert_eq!(early.reap(SOON).code(), Some(1));
        assert!(early.log().contains(&format!("relais node delete {lost}")), "{}", early.log());
    }
    done(&cluster.nodes[other], &["node", "remove", &lost]);
    await_mode(&cluster, other, "single", &[&survivor]);
    must_stay_out(&mut cluster.nodes[dispatcher]);
}

#[test]
fn a_removal_that_would_cost_the_majority_is_refused() {
    let mut cluster = Cluster::start(3, Options::default());
    let (dispatcher, _) = cluster.dispatcher();
    let [dead, other] = cluster.others(dispatcher)[..] else { panic!("three nodes") };
    cluster.nodes[dead].kill();
    let (gone, name) = (cluster.nodes[dead].name.clone(), cluster.nodes[other].name.clone());
    cluster.until("the loss to be noticed", |cluster| {
        (cluster.nodes[dispatcher].read(&format!("/v1/nodes/{gone}"))?["status"] == "offline").then_some(())
    });
    refused(
        &cluster.nodes[dispatcher],
        &["node", "remove", &name, "--force"],
        &["no majority", &gone, "remove them first"],
    );
    done(&cluster.nodes[dispatcher], &["node", "remove", &gone]);
    done(&cluster.nodes[dispatcher], &["node", "remove", &name, "--force"]);
    let last = cluster.nodes[dispatcher].name.clone();
    await_mode(&cluster, dispatcher, "single", &[&last]);
    assert_eq!(cluster.nodes[other].reap(SOON).code(), Some(REMOVED));
}

#[test]
fn a_node_beside_a_witness_and_the_witness_itself_can_be_removed() {
    let mut cluster = Cluster::start(2, Options::default());
    let mut witness = cluster.plan(2);
    witness.witness = true;
    witness.start();
    cluster.nodes.push(witness);
    await_mode(&cluster, 0, "witness", &["n1", "n2", "n3"]);
    done(&cluster.nodes[0], &["node", "remove", "n2", "--force"]);
    assert_eq!(cluster.nodes[1].reap(SOON).code(), Some(REMOVED));
    await_mode(&cluster, 0, "single", &["n1", "n3"]);
    refused(&cluster.nodes[0], &["node", "remove", "n1", "--force"], &["is the only voter"]);
    done(&cluster.nodes[2], &["leave"]);
    await_mode(&cluster, 0, "single", &["n1"]);
    let trail = done(&cluster.nodes[0], &["audit", "-o", "json"]);
    assert_eq!(trail.matches("removeNode").count(), 2, "one entry for each node that is gone: {trail}");
}

#[test]
#[ignore = "long: a variant of the removal of a dead node"]
fn a_stopped_node_gives_its_name_to_a_new_machine() {
    let mut cluster = Cluster::start(3, Options::default());
    let (dispatcher, _) = cluster.dispatcher();
    let stopped = cluster.others(dispatcher).into_iter().max().expect("another node");
    let mut early = successor(&cluster, &cluster.nodes[stopped], cluster.join_line());
    assert_eq!(early.reap(SOON).code(), Some(1));
    let command = format!("relais node delete {}", early.name);
    assert!(early.log().contains("that node is online") && early.log().contains(&command), "{}", early.log());
    assert!(cluster.nodes[stopped].stop(SOON).success());
    early.start();
    // For a moment, the cluster still looks complete with the old node.
    cluster.until("the new machine to join", |_| early.cluster());
    await_mode(&cluster, dispatcher, "quorum", &["n1", "n2", "n3"]);
    must_stay_out(&mut cluster.nodes[stopped]);
}

#[test]
#[ignore = "long: a variant of a removal, with more nodes"]
fn every_node_learns_of_a_removal_also_without_a_journal() {
    let mut cluster = Cluster::with_settings(6, Options::default(), &json!({"voters": 3}));
    let has_none = |cluster: &Cluster, at: usize| {
        let parts = cluster.nodes[at].read("/readyz?verbose")?["parts"].clone();
        let journal = parts.as_array()?.iter().find(|part| part["name"] == "journal")?.clone();
        Some(journal["detail"].as_str()?.contains("not stored on this node"))
    };
    let spare = cluster.until("one node without a journal", |cluster| {
        let without: Vec<usize> = (0..6).filter(|at| has_none(cluster, *at) != Some(false)).collect();
        (without.len() == 1).then(|| without[0]).filter(|at| has_none(cluster, *at) == Some(true))
    });
    let (dispatcher, _) = cluster.dispatcher();
    let removed = cluster.others(dispatcher).into_iter().find(|at| *at != spare).expect("another node");
    let name = cluster.nodes[removed].name.clone();
    done(&cluster.nodes[spare], &["node", "remove", &name, "--force"]);
    assert_eq!(cluster.nodes[removed].reap(SOON).code(), Some(REMOVED));

    let refusal = format!("({name}) was removed from the cluster");
    must_stay_out(&mut cluster.nodes[removed]);
    cluster.until("the refusal by the node without a journal", |cluster| {
        cluster.nodes[spare].log().contains(&refusal).then_some(())
    });
}
