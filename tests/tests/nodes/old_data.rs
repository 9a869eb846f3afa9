//! What commands say at a node that has lost the majority.

use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

/// A command that does not outlive a failed test.
struct Background(Child);

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn commands_say_that_their_data_is_old_and_a_wait_ends_only_with_a_majority() {
    let mut cluster = Cluster::start(3, Options::default());
    let id = cluster.nodes[0].submit(&json!({"kind": "noop", "payload": {}}));
    assert!(cluster.nodes[0].relais(&["wait", &id]).status.success());
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    let node = &cluster.nodes[0];
    cluster.until("old data", |_| node.figure("relais_data_outdated").filter(|outdated| *outdated == 1));

    let address = node.http.to_string();
    let mut command = Command::new(relais_tests::cluster::program::program());
    command.args(["wait", &id, "--addr", &address, "--retry-for", "10m"]).stderr(Stdio::piped());
    let mut background = Background(command.spawn().expect("relais runs"));
    let wait = &mut background.0;
    let mut notes = BufReader::new(wait.stderr.take().expect("a pipe")).lines().map_while(Result::ok);
    assert!(notes.any(|line| line.contains("data may be stale")));

    for command in [&["queues", "-o", "json"][..], &["schedules"], &["top", "--once"]] {
        let output = node.relais(command);
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let warnings = said.matches("data may be stale").count() + said.matches("data is stale").count();
        assert_eq!(warnings, 1, "{command:?}: {said}");
    }
    assert_eq!(node.ask("GET", "/readyz", "").expect("an answer").status, 503);

    let doctor = node.relais(&["doctor", "-o", "json", "--retry-for", "1ms"]);
    let report: Value = serde_json::from_slice(&doctor.stdout).expect("JSON");
    let findings = report["findings"].as_array().expect("findings");
    let first = findings.iter().position(|finding| finding["what"] == "data").expect("a finding about the data");
    assert!(!doctor.status.success() && findings[first..].iter().all(|finding| finding["level"] != "ok"), "{report}");

    assert!(wait.try_wait().expect("a process").is_none(), "old data has ended the wait");
    cluster.nodes[1].start();
    assert!(wait.wait().expect("a process").success());
}
