//! Nodes that start with `--worker-only` run every kind of job, also behind NAT, and never vote or get the journal or
//! the cluster's keys. A node behind NAT that lacks the flag does not become a voter.

use relais_tests::cluster::{Cluster, Node, Options, TestPermit};
use relais_tests::wide_network::WideNetwork;
use serde_json::{Value, json};
use std::time::Duration;

const EXIT_LIMIT: Duration = Duration::from_secs(60);

/// Returns a node that will join with a token for worker-only nodes, and has no flag yet.
fn plan_with_limited_token(cluster: &Cluster) -> Node {
    let create = |body| cluster.retry_until_accepted("POST", "/v1/tokens", &body);
    let mut token = create(json!({"kind": "join", "worker_only": true}));
    // Older releases don't know this field.
    if token["reserved"] == true {
        token = create(json!({"kind": "join", "worker_only": true, "reserved": false}));
    }
    assert_eq!(token["worker_only"], true);

    let text = |field: &str| token[field].as_str().expect("a text").to_owned();
    let mut node = cluster.plan(cluster.nodes.len());
    node.join = Some((text("join"), text("token")));
    node
}

pub(super) fn plan_worker(cluster: &Cluster) -> Node {
    let mut worker = plan_with_limited_token(cluster);
    worker.set_worker_only();
    worker
}

pub(super) fn add(cluster: &mut Cluster, mut node: Node) {
    node.start();
    cluster.nodes.push(node);
    await_online(cluster, cluster.nodes.len() - 1);
}

fn await_online(cluster: &Cluster, number: usize) -> Value {
    cluster.until("the node to be online", |cluster| {
        let row = cluster.nodes[0].read(&format!("/v1/nodes/{}", cluster.nodes[number].name))?;
        (row["status"] == "online").then_some(row)
    })
}

/// Runs a job with a file and a secret on one node, and reads its output at another.
pub(super) fn assert_runs_whole_job(cluster: &Cluster, worker: usize, reader: usize) {
    cluster.retry_until_accepted("PUT", "/v1/secrets/word", &json!({"value": "sesame"}));
    let id = cluster.nodes[reader].submit(&json!({
        "kind": "exec",
        "payload": {"command": ["sh", "run.sh"], "env": {"WORD": {"secret": "word"}}},
        "files": [
            {"path": "run.sh", "content": "echo ${#WORD}; grep -c x data"},
            {"path": "data", "content": "x\n".repeat(200_000)},
        ],
        "requires": cluster.requires_node(worker),
    }));

    cluster.await_state(&id, "succeeded");
    let output = cluster.until("the job's output", |cluster| {
        let answer = cluster.nodes[reader].ask("GET", &format!("/v1/jobs/{id}/logs?stream=stdout"), "")?;
        (answer.status == 200).then(|| answer.text())
    });
    assert_eq!(output, "6\n200000\n");
}

/// Copies a file from a folder that only one node may use to a folder that only another one may use.
pub(super) fn assert_copies_between(cluster: &Cluster, source: usize, target: usize) {
    let run = |args: &[&str]| {
        let output = cluster.nodes[0].relais(args);
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    };
    for (connection, number) in [("export", source), ("mirror", target)] {
        let folder = cluster.folder().join(connection);
        std::fs::create_dir(&folder).expect("a folder");
        let path = format!("path={}", folder.display());
        run(&[
            "connections",
            "set",
            connection,
            "file",
            &path,
            "--node",
            &format!("node={}", cluster.nodes[number].name),
        ]);
    }
    std::fs::write(cluster.folder().join("export/orders.csv"), "id\n1\n").expect("a file");

    run(&["copy", "export:", "mirror:"]);
    assert_eq!(std::fs::read_to_string(cluster.folder().join("mirror/orders.csv")).expect("the copy"), "id\n1\n");
}

/// Returns the names of the files in a node's folder of keys and certificates.
fn identity_files(node: &Node) -> Vec<String> {
    let entries = std::fs::read_dir(node.data_dir.join("identity")).expect("the folder of its identity");
    entries.map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned()).collect()
}

fn assert_has_nothing_of_a_voter(cluster: &Cluster, worker: usize) {
    let row = await_online(cluster, worker);
    assert_eq!((&row["worker_only"], &row["voter"]), (&json!(true), &json!(false)), "{row}");

    let ready = cluster.until("the node to be ready", |cluster| cluster.nodes[worker].read("/readyz?verbose"));
    let journal = ready["parts"].as_array().expect("its parts").iter().find(|part| part["name"] == "journal");
    assert!(journal.is_some_and(|part| part["detail"].to_string().contains("not stored on this node")), "{ready}");

    let is_ca_key = |name: &String| name.starts_with("ca") && name.contains("key");
    assert!(identity_files(&cluster.nodes[0]).iter().any(is_ca_key), "a voter has the key");
    assert!(!identity_files(&cluster.nodes[worker]).iter().any(is_ca_key));
}

#[test]
fn worker_only_nodes_run_jobs_and_never_vote() {
    let mut cluster = Cluster::start(1, Options::default());

    let mut without_flag = plan_with_limited_token(&cluster);
    without_flag.start();
    assert!(!without_flag.reap(EXIT_LIMIT).success());
    assert!(without_flag.log().contains("add --worker-only"), "{}", without_flag.log());

    for _ in 0..2 {
        let worker = plan_worker(&cluster);
        add(&mut cluster, worker);
    }
    assert_runs_whole_job(&cluster, 1, 2);

    // The node stays what it has joined as.
    cluster.nodes[1].kill();
    cluster.nodes[1].env.clear();
    cluster.nodes[1].start();
    assert_runs_whole_job(&cluster, 1, 0);

    assert_has_nothing_of_a_voter(&cluster, 1);
    assert_has_nothing_of_a_voter(&cluster, 2);
    let status = cluster.nodes[0].read("/v1/cluster").expect("the status");
    assert_eq!((cluster.known_voters(0), &status["high_availability"]), (1, &json!(false)), "{status}");

    let handover = cluster.nodes[0].ask("POST", "/v1/cluster:handover", r#"{"to":"n2"}"#).expect("an answer");
    assert_eq!(handover.status, 409, "{}", handover.text());
}

#[test]
fn a_voter_does_not_start_as_worker_only() {
    let mut cluster = Cluster::start(1, Options::default());
    let node = &mut cluster.nodes[0];
    node.kill();

    node.set_worker_only();
    node.start();

    assert!(!node.reap(EXIT_LIMIT).success());
    assert!(node.log().contains("omit --worker-only"), "{}", node.log());
}

/// Starts `voters` nodes that all can dial, and two more behind NAT, each as `plan` makes it.
fn with_two_offices(voters: usize, plan: impl Fn(&Cluster) -> Node) -> (WideNetwork, Cluster) {
    let _permit = TestPermit::shared();
    let network = WideNetwork::lay(voters + 2, Duration::from_millis(20), 0.0);
    let mut cluster = Cluster::start(voters, Options { places: network.places(), ..Options::default() });

    for number in voters..voters + 2 {
        let mut node = plan(&cluster);
        network.put_behind_nat(number, &mut node);
        add(&mut cluster, node);
    }
    (network, cluster)
}

#[test]
#[ignore = "needs root and nftables"]
fn workers_behind_nat_run_jobs_through_a_failover() {
    let (_network, mut cluster) = with_two_offices(3, plan_worker);
    assert_runs_whole_job(&cluster, 3, 4);
    assert_copies_between(&cluster, 3, 4);

    let gate = cluster.gate("office");
    let spec = json!({"kind": "exec", "payload": gate.payload("true"), "requires": cluster.requires_node(4)});
    let id = cluster.nodes[3].submit(&spec);
    cluster.until("the job to begin", |_| gate.is_reached().then_some(()));
    cluster.fail_over();
    gate.open();

    cluster.await_state(&id, "succeeded");
    assert_runs_whole_job(&cluster, 4, 3);
    assert_has_nothing_of_a_voter(&cluster, 3);
}

#[test]
#[ignore = "needs root and nftables"]
fn nodes_that_cannot_be_dialled_do_not_vote() {
    let (_network, mut cluster) = with_two_offices(1, |cluster| cluster.plan(cluster.nodes.len()));

    let status = cluster.until("a warning that names the flag", |cluster| {
        cluster.nodes[0].read("/v1/cluster").filter(|status| status["warnings"].to_string().contains("--worker-only"))
    });
    assert_eq!((cluster.known_voters(0), &status["high_availability"]), (1, &json!(false)), "{status}");

    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    assert_runs_whole_job(&cluster, 1, 0);
    assert_runs_whole_job(&cluster, 2, 1);
}
