//! Work gets done although one node fails it, and a busy machine is not taken for a sick one.

use crate::jobs::webhook_receiver::Receiver;
use relais_tests::cluster::wait::until;
use relais_tests::cluster::{Cluster, Options, TestPermit};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

const SICK: &str = "n2";
const LIMIT: Duration = Duration::from_secs(600);

/// Each is the shell code that the sick node runs before the work of a job.
const FAILS_FAST: &str = "exit 127";
const HANGS: &str = "exec sleep 1000";
const IS_SLOW: &str = "sleep 4";
const FLAPS: &str = "[ $((($(date +%s) - $(date -r $SICKNESS +%s)) / 4 % 2)) = 1 ] || exit 1";

struct Fleet {
    cluster: Cluster,
    receiver: Receiver,
    /// Only the long tests give their jobs a timeout that they could reach.
    timeout: &'static str,
}

impl Fleet {
    fn start(nodes: usize, timeout: &'static str) -> Self {
        let cluster = Cluster::start(nodes, Options { slots: 4, ..Options::default() });
        let receiver = Receiver::start();
        cluster.retry_until_accepted(
            "PUT",
            "/v1/channels/ops",
            &json!({"type": "webhook", "url": receiver.url("/hook")}),
        );
        cluster.retry_until_accepted("PATCH", "/v1/cluster/settings", &json!({"alert_to": "ops"}));

        let fleet = Self { cluster, receiver, timeout };
        fleet.set_sickness("");
        fleet
    }

    fn get(&self, path: &str) -> Value {
        self.cluster.retry_until_accepted("GET", path, &Value::Null)
    }

    fn send_with(&self, token: &Value, method: &str, path: &str, body: &str) -> Value {
        let bearer = format!("Bearer {}", token["token"].as_str().unwrap());
        let headers = [("Authorization", bearer.as_str())];
        self.cluster.nodes[0].client().send(method, path, &headers, body.as_bytes()).unwrap().json()
    }

    fn set_sickness(&self, code: &str) {
        std::fs::write(self.cluster.folder().join("sickness"), code).unwrap();
    }

    /// Runs jobs to their end, and returns how many have failed.
    fn run(&self, jobs: usize, max_attempts: u32, work: &str) -> usize {
        let failed = || self.cluster.nodes[0].jobs().iter().filter(|job| job.state == "failed").count();
        let failed_before = failed();

        let script = format!("[ $RELAIS_NODE != {SICK} ] || . $SICKNESS; {work}");
        let job = json!({
            "kind": "exec",
            "payload": {"command": ["sh", "-c", script], "env": {"SICKNESS": self.cluster.folder().join("sickness")}},
            "retry": {"max_attempts": max_attempts},
            "timeout": self.timeout,
        });
        assert_eq!(self.cluster.submit_all(&vec![job; jobs]).len(), jobs);

        self.cluster.await_all_ended(0, LIMIT);
        failed() - failed_before
    }

    fn is_suspended(&self, node: &str) -> bool {
        self.get(&format!("/v1/nodes/{node}"))["suspended"].as_array().is_some_and(|queues| !queues.is_empty())
    }

    fn alerts_about_nodes(&self) -> Vec<String> {
        let bodies =
            self.receiver.of("/hook").into_iter().map(|message| serde_json::from_str::<Value>(&message.body).unwrap());
        bodies.filter(|body| body["data"]["subject"] == "node").map(|body| body.to_string()).collect()
    }

    fn await_alerts(&self, count: usize) -> Vec<String> {
        let alerts =
            until("alerts about nodes", LIMIT, || Some(self.alerts_about_nodes()).filter(|all| all.len() >= count));
        assert_eq!(alerts.len(), count, "{alerts:#?}");
        alerts
    }
}

#[test]
fn a_node_that_fails_all_jobs_is_suspended_and_their_retries_succeed() {
    let fleet = Fleet::start(2, "1h");
    fleet.set_sickness(FAILS_FAST);
    until("the suspension", LIMIT, || {
        assert_eq!(fleet.run(20, 2, "sleep 0.1"), 0);
        fleet.is_suspended(SICK).then_some(())
    });

    let alert = &fleet.await_alerts(1)[0];
    assert!(alert.contains(SICK) && alert.contains("suspended") && alert.contains("127"), "{alert}");

    let admin = fleet.cluster.retry_until_accepted("POST", "/v1/tokens", &json!({"role": "admin"}));
    let node = format!("/v1/nodes/{SICK}");
    for (queue, visible) in [("default", 1), ("other", 0)] {
        let rights = json!({"role": "read", "queues": [queue]}).to_string();
        let reader = fleet.send_with(&admin, "POST", "/v1/tokens", &rights);
        assert_eq!(fleet.send_with(&reader, "GET", &node, "")["suspended"].as_array().unwrap().len(), visible);
    }

    assert_eq!(fleet.send_with(&admin, "POST", &format!("{node}:undrain"), "{}")["suspended"], json!([]));
}

/// Runs 1,000 jobs without a retry and 1,000 with one. Neither batch profits from what the other has shown.
fn survives(sickness: &str) {
    let with_retry = Fleet::start(5, "3s");
    with_retry.set_sickness(sickness);
    assert_eq!(with_retry.run(1_000, 2, "sleep 0.3"), 0);
    drop(with_retry);

    let fleet = Fleet::start(5, "3s");
    fleet.set_sickness(sickness);
    let failed = fleet.run(1_000, 1, "sleep 0.3");
    println!("`{sickness}`: {failed} of 1,000 jobs without a retry have failed");
    assert!((1..=20).contains(&failed));

    let alert = &fleet.await_alerts(1)[0];
    assert!(alert.contains(SICK) && alert.contains("suspended"), "{alert}");

    fleet.set_sickness("");
    until("the return of the node", LIMIT, || {
        assert_eq!(fleet.run(4, 1, "sleep 1"), 0);
        (!fleet.is_suspended(SICK)).then_some(())
    });
    assert!(fleet.await_alerts(2)[1].contains("recovered"));
}

#[test]
#[ignore = "long: 2,000 jobs on five nodes"]
fn a_node_that_fails_fast_costs_few_jobs() {
    survives(FAILS_FAST);
}

#[test]
#[ignore = "long: 2,000 jobs on five nodes"]
fn a_node_whose_jobs_hang_costs_few_jobs() {
    survives(HANGS);
}

#[test]
#[ignore = "long: 2,000 jobs on five nodes"]
fn a_node_that_is_too_slow_costs_few_jobs() {
    survives(IS_SLOW);
}

#[test]
#[ignore = "long: 2,000 jobs on five nodes"]
fn a_node_that_flaps_costs_few_jobs() {
    survives(FLAPS);
}

#[test]
#[ignore = "long: it overloads the machine for five minutes"]
fn overload_suspends_no_node() {
    let _alone = TestPermit::exclusive();
    let fleet = Fleet::start(5, "3s");

    // Twenty jobs burn the processor at once. Some of them reach their timeout, on any node.
    let burn = "timeout --foreground $(shuf -n 1 -e 1 1 2 2 4) sh -c 'while :; do :; done'; true";
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_secs(300) {
        fleet.run(200, 1, burn);
        for node in 1..=5 {
            assert!(!fleet.is_suspended(&format!("n{node}")), "n{node} is suspended");
        }
    }
    assert_eq!(fleet.alerts_about_nodes(), Vec::<String>::new());
}
