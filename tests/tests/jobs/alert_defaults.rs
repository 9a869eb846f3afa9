//! What a cluster with a channel reports by default, and what it keeps quiet about.

use crate::jobs::alert_list::{await_alerts, await_message, heard, listen};
use crate::jobs::workflows::{get, one_node, relais, send};
use relais_tests::cluster::Cluster;
use relais_tests::cluster::program::program;
use serde_json::json;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

/// Runs `relais` in a pseudo-terminal, and returns its exit code.
fn type_at_terminal(cluster: &Cluster, arguments: &str) -> Option<i32> {
    let line = format!("'{}' {arguments}", program().display());
    let mut script = Command::new("script");
    script.args(["--quiet", "--return", "--command", &line, "/dev/null"]).env("SHELL", "/bin/sh");
    script.env("RELAIS_ADDR", format!("http://{}", cluster.nodes[0].http)).stdin(Stdio::null());
    script.output().expect("`script` is installed").status.code()
}

#[test]
fn a_failure_at_a_terminal_only_alerts_on_request() {
    let cluster = one_node();
    let receiver = listen(&cluster);
    send(&cluster, "PUT", "connections/lake", &json!({"type": "file", "path": cluster.folder().join("missing")}));

    let typed = [
        "submit --follow -- ls /no/such/path",
        "submit --wait --placement every -- false",
        "submit --wait --array 1-2 -- false",
        "copy --retries 0 lake:typo.csv lake:out/",
        "connections test lake",
    ];
    for arguments in typed {
        assert_ne!(type_at_terminal(&cluster, arguments), Some(0), "{arguments}");
        assert_eq!(get(&cluster, "alerts")["total"], 0, "{arguments}");
    }
    assert_eq!(get(&cluster, "alerts?dismissed=true")["total"], typed.len());

    type_at_terminal(&cluster, "submit --wait --name asked --alert ops -- false");
    await_message(&cluster, &receiver, "asked", "failed");
    relais(&cluster, 1, &["submit", "--wait", "--queue", "scripted", "--", "false"]);
    await_message(&cluster, &receiver, "scripted", "failed");
    await_alerts(&cluster, 2);
}

#[test]
fn the_command_in_an_alert_about_a_missed_run_makes_up_for_it() {
    let mut cluster = one_node();
    let receiver = listen(&cluster);
    let job = json!({"kind": "noop", "payload": {}});
    send(&cluster, "PUT", "schedules/pay", &json!({"every": "1s", "start_deadline": "1s", "job": job}));

    cluster.nodes[0].kill();
    std::thread::sleep(std::time::Duration::from_secs(4));
    cluster.nodes[0].start();
    cluster.await_whole();

    let is_missed = |data: &serde_json::Value| data["event"] == "late" && data["alerts"][0]["work"] == "missed_runs";
    let message = cluster.until("the missed runs", |_| heard(&receiver, "pay").into_iter().find(is_missed));
    let command = message["alerts"][0]["command"].as_str().expect("a command");
    let arguments: Vec<&str> = command.split(' ').skip(1).chain(["--wait"]).collect();
    assert_eq!(arguments[..4], ["schedules", "trigger", "pay", "--time"]);

    send(&cluster, "PATCH", "schedules/pay", &json!({"start_deadline": null}));
    relais(&cluster, 0, &arguments);
}

#[test]
fn a_printed_unit_keeps_the_proxy_but_not_its_password() {
    let home = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(program());
    command.args(["start", "--name", "plant", "--print-unit"]).env_clear().env("HOME", home.path());
    command.env("HTTPS_PROXY", "http://ops:pa$$word@127.0.0.1:3128").env("SSL_CERT_FILE", "/srv/ca.pem");
    let output = command.env("no_proxy", "localhost").output().expect("relais can be run");

    let file = home.path().join(".config/relais/proxy-plant.env");
    let unit = String::from_utf8(output.stdout).expect("text");
    let file_line = format!("EnvironmentFile={}", file.display());
    for line in ["Environment=SSL_CERT_FILE=/srv/ca.pem", "Environment=no_proxy=localhost", &file_line] {
        assert!(unit.lines().any(|found| found == line), "`{line}` is not in:\n{unit}");
    }
    assert!(!unit.contains("$word") && !String::from_utf8_lossy(&output.stderr).contains("$word"));

    let saved = std::fs::read_to_string(&file).expect("the private file");
    assert_eq!(saved, "HTTPS_PROXY=\"http://ops:pa\\$\\$word@127.0.0.1:3128\"\n");
    assert_eq!(file.metadata().expect("its mode").permissions().mode() & 0o777, 0o600);
}
