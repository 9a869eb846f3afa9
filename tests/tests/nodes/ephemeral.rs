//! Ephemeral nodes come and go, and leave neither open jobs nor alerts nor rows in the list of nodes behind.

use relais_tests::cluster::{Cluster, Node, Options};
use relais_tests::tier;
use serde_json::{Value, json};
use std::time::Duration;

const EXIT_LIMIT: Duration = Duration::from_secs(60);

fn get(cluster: &Cluster, path: &str) -> Value {
    cluster.retry_until_accepted("GET", &format!("/v1/{path}"), &Value::Null)
}

fn set(cluster: &Cluster, settings: &Value) {
    cluster.retry_until_accepted("PATCH", "/v1/cluster/settings", settings);
}

/// Returns an ephemeral node with the label `machine=NUMBER`. It has not started.
fn plan(cluster: &Cluster, name: &str, machine: usize) -> Node {
    let token = cluster.retry_until_accepted("POST", "/v1/tokens", &json!({"kind": "join", "ephemeral": true}));
    assert_eq!((&token["ephemeral"], &token["expires_at"]), (&json!(true), &Value::Null));
    let text = |field: &str| token[field].as_str().expect("a text").to_owned();

    let mut node = cluster.plan(cluster.nodes.len() + machine);
    node.name = name.to_owned();
    node.join = Some((text("join"), text("token")));
    node.env.push(("RELAIS_EPHEMERAL".to_owned(), "true".to_owned()));
    node.env.push(("RELAIS_LABELS".to_owned(), format!("pool=spot,machine={machine}")));
    node
}

/// Returns once a job has run on the machine. Its name is not enough, since its predecessor may still be listed.
fn await_working(cluster: &Cluster, machine: usize) {
    let job = json!({"kind": "noop", "payload": {}, "requires": {"labels": {"machine": machine.to_string()}}});
    cluster.await_state(&cluster.nodes[0].submit(&job), "succeeded");
}

fn names(cluster: &Cluster) -> Vec<Value> {
    get(cluster, "nodes")["nodes"].as_array().expect("rows").iter().map(|row| row["name"].clone()).collect()
}

fn await_names(cluster: &Cluster, expected: &[Value]) {
    cluster.until("the list of nodes to be as before", |cluster| (names(cluster) == expected).then_some(()));
}

#[test]
fn workers_come_and_go_and_half_of_them_are_killed() {
    let (waves, at_once) = tier::size((2, 2), (20, 10));
    let cluster = Cluster::start(tier::size(1, 3), Options { slots: 1, ..Options::default() });
    let before = names(&cluster);

    // It never answers, so a message would stay undelivered.
    let channel = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}/", channel.local_addr().expect("an address"));
    cluster.retry_until_accepted("PUT", "/v1/channels/ops", &json!({"type": "webhook", "url": url}));
    set(&cluster, &json!({"alert_to": "ops"}));

    for wave in 0..waves {
        // Like an autoscaler, each wave uses the same names on new disks.
        let machines = wave * at_once..(wave + 1) * at_once;
        let start = |machine: usize| {
            let mut worker = plan(&cluster, &format!("spot-{}", machine % at_once), machine);
            worker.start();
            worker
        };
        let mut workers: Vec<Node> = machines.clone().map(start).collect();
        machines.for_each(|machine| await_working(&cluster, machine));

        // Each worker has one slot, so each gets one job.
        let gate = cluster.gate(&format!("wave-{wave}"));
        let job = json!({"kind": "exec", "payload": gate.payload("true"), "requires": {"labels": {"pool": "spot"}}});
        let jobs: Vec<String> = (0..at_once).map(|_| cluster.nodes[0].submit(&job)).collect();
        for job in &jobs {
            cluster.await_state(job, "running");
        }

        let (killed, stopped) = workers.split_at_mut(at_once / 2);
        killed.iter_mut().for_each(Node::kill);
        gate.open();
        for job in &jobs {
            cluster.await_state(job, "succeeded");
        }
        for worker in stopped {
            assert!(worker.stop(EXIT_LIMIT).success(), "{}", worker.log());
            assert!(!names(&cluster).contains(&json!(worker.name)), "{}", worker.log());
        }
        assert_eq!(get(&cluster, "alerts")["alerts"], json!([]));
    }

    set(&cluster, &json!({"ephemeral_timeout": "1s"}));
    await_names(&cluster, &before);
    let metrics = cluster.nodes[0].ask("GET", "/metrics", "").expect("the metrics");
    let metrics = metrics.text();
    assert!(metrics.contains("\nrelais_alerts_undelivered 0") && !metrics.contains("spot-"), "{metrics}");
}

#[test]
fn a_node_joins_again_from_its_old_directory_unless_somebody_removes_it() {
    let cluster = Cluster::start(1, Options::default());
    let before = names(&cluster);
    let mut worker = plan(&cluster, "spot", 0);
    worker.start();
    await_working(&cluster, 0);

    assert!(worker.stop(EXIT_LIMIT).success(), "{}", worker.log());
    worker.start();
    await_working(&cluster, 0);

    worker.kill();
    set(&cluster, &json!({"ephemeral_timeout": "1s"}));
    await_names(&cluster, &before);
    set(&cluster, &json!({"ephemeral_timeout": "5m"}));
    worker.start();
    await_working(&cluster, 0);

    let removal = cluster.nodes[0].relais(&["node", "remove", "unknown", "spot", "--force"]);
    assert!(!removal.status.success(), "one of the names is wrong");
    assert_eq!(worker.reap(EXIT_LIMIT).code(), Some(i32::from(relais_protocol::nodes::node::EXIT_REMOVED)));
    assert_eq!(names(&cluster), before);
}
