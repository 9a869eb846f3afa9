//! Limits on the memory and the cores of a job, from the submit to what people see of it.

use relais_tests::cluster::{Cluster, Options, program};
use serde_json::{Value, json};
use std::process::Command;

/// Runs `relais` and returns its standard output.
fn relais(cluster: &Cluster, args: &[&str]) -> String {
    let mut command = Command::new(program::program());
    command.args(args).env("RELAIS_ADDR", cluster.nodes[0].http.to_string()).env_remove("RELAIS_TOKEN");
    String::from_utf8(command.output().expect("relais runs").stdout).expect("text")
}

/// Returns what `relais doctor` says about limits: whether they are enforced, and the details.
fn diagnosis(cluster: &Cluster) -> (bool, String) {
    let found: Value =
        serde_json::from_str(&relais(cluster, &["doctor", "-o", "json", "--data-dir", "/nowhere"])).expect("JSON");
    let rows = found["findings"].as_array().expect("findings");
    let row = rows.iter().find(|row| row["what"] == "job limits").expect("a finding about limits");
    (row["level"] == "ok", row["detail"].as_str().unwrap_or_default().to_owned())
}

/// Returns the limits that the node can enforce, such as `cpu,memory`.
fn enforced(cluster: &Cluster) -> String {
    let node = cluster.nodes[0].read("/v1/nodes/n1").expect("a node");
    node["labels"]["relais/limits"].as_str().unwrap_or_default().to_owned()
}

#[test]
fn the_log_and_the_doctor_say_whether_limits_are_enforced() {
    let cluster = Cluster::start(1, Options::default());
    let (limited, (is_enforced, detail)) = (enforced(&cluster), diagnosis(&cluster));
    assert_eq!(is_enforced, limited == "cpu,memory", "{detail}");
    if !limited.contains("memory") {
        let log = cluster.nodes[0].log();
        assert_eq!(log.matches("more memory and cores than they reserve").count(), 1, "{log}");
        assert!(detail.contains("memory on n1"), "{detail}");
    }
}

#[test]
#[ignore = "needs cgroup v2"]
fn a_job_that_takes_2_gb_instead_of_256_mib_is_stopped_and_says_why() {
    let cluster = Cluster::start(1, Options::default());
    assert!(enforced(&cluster).contains("memory"), "run this test as root, with cgroup v2 and its control over memory");
    let gate = cluster.gate("neighbour");
    let neighbour = cluster
        .submit_all(&[json!({"kind": "exec", "payload": gate.payload("true"), "requires": {"memory": "64MiB"}})]);
    cluster.await_state(&neighbour[0], "running");
    let script = "head -c 2G /dev/zero | tail -n 1 | wc -c";
    let id = relais(&cluster, &["submit", "--memory", "256MiB", "--wait", "--", "sh", "-c", script]);
    let job = cluster.row(id.trim());
    let message = job["error"]["message"].as_str().unwrap_or_default();
    assert_eq!(job["state"], "failed", "{job}");
    assert!(message.starts_with("out of memory: used 256 MiB of 256 MiB"), "{job}");
    assert!(relais(&cluster, &["explain", id.trim()]).contains("out of memory"));
    gate.open();
    cluster.await_state(&neighbour[0], "succeeded");
}
