//! Instances that end or become unhealthy, and nodes that do.

use super::{await_service, await_status, healthy, lines, node_of, set, successor};
use crate::jobs::webhook_receiver::Receiver;
use crate::jobs::workflows::{get, one_node, relais, send, write};
use relais_tests::cluster::{Cluster, Options};
use serde_json::json;

#[test]
fn a_program_that_keeps_ending_is_restarted_and_reported_until_it_stays() {
    let (cluster, receiver) = (one_node(), Receiver::start());
    send(&cluster, "PUT", "channels/ops", &json!({"type": "webhook", "url": receiver.url("/hook")}));
    let script = r#"echo "$RELAIS_SERVICE $RELAIS_INSTANCE $RELAIS_FENCE" | tee -a "$0/starts"; [ ! -e "$0/fine" ] || exec sleep 600"#;
    let check = json!({"command": ["test", "-e", cluster.folder().join("fine")], "start_period": "1m"});
    set(&cluster, "web", script, &json!({"alert": {"to": ["ops"]}, "health": check}));
    let failing = await_status(&cluster, "web", "failing");
    assert_eq!(failing["instances"][0]["error"], "it exited with code 0");
    assert!(relais(&cluster, 1, &["services", "where", "web"]).contains("no healthy instance"));
    let told = || receiver.of("/hook").into_iter().map(|request| request.body).collect::<Vec<_>>();
    cluster.until("an alert", |_| told().iter().find(|body| body.contains("exited with code 0")).map(drop));
    write(&cluster, "fine", "");
    cluster.until("the recovery", |_| told().iter().find(|body| body.contains("recovered")).map(drop));
    await_service(&cluster, "web", "up", |service| service["healthy"] == 1);
    let starts = lines(&cluster, "starts");
    let fences: Vec<u64> = starts.iter().filter_map(|line| line.strip_prefix("web 1 ")?.parse().ok()).collect();
    assert!(fences.len() > 2 && fences.is_sorted_by(|a, b| a < b), "{starts:?}");
    assert!(relais(&cluster, 0, &["services", "logs", "web"]).contains("web 1 "));
}

#[test]
#[ignore = "long: needs more jobs than one request searches"]
fn commands_find_instances_behind_many_newer_jobs() {
    let cluster = one_node();
    set(&cluster, "old", "echo last words; exec sleep 3600", &json!({}));
    set(&cluster, "web", "exec sleep 3600", &json!({}));
    let running = healthy(&cluster, "web")["job"].as_str().expect("a job").to_owned();
    healthy(&cluster, "old");
    cluster.until("its output", |cluster| {
        relais(cluster, 0, &["services", "logs", "old"]).contains("last words").then_some(())
    });
    relais(&cluster, 0, &["services", "stop", "old", "--wait"]);
    let job = json!({"kind": "noop", "payload": {}, "delay": "24h"});
    let newer = write(&cluster, "newer.jsonl", format!("{job}\n").repeat(10_000));
    for _ in 0..6 {
        relais(&cluster, 0, &["submit", "-f", &newer]);
    }
    assert_eq!(get(&cluster, "jobs?state=running")["jobs"][0]["id"], running);
    assert!(relais(&cluster, 0, &["top"]).contains(&running));
    assert!(relais(&cluster, 0, &["jobs", "--state", "running"]).contains(&running));
    assert!(relais(&cluster, 0, &["services", "logs", "old"]).contains("last words"));
}

#[test]
fn an_unhealthy_instance_is_restarted_then_moved_and_does_not_move_back() {
    let cluster = Cluster::start(3, Options::default());
    let check = ["sh", "-c", &format!("! test -e '{}'/$RELAIS_NODE.broken", cluster.folder().display())];
    let health = json!({"command": check, "every": "1s", "timeout": "1m", "failures": 1});
    set(&cluster, "web", r#"echo $RELAIS_NODE >> "$0/starts"; exec sleep 600"#, &json!({"health": health}));
    let first = healthy(&cluster, "web");
    let home = first["node"].as_str().expect("a node");
    let broken = write(&cluster, &format!("{home}.broken"), "");
    let has_moved = |service: &serde_json::Value| service["healthy"] == 1 && service["instances"][0]["node"] != home;
    let moved = await_service(&cluster, "web", "moved", has_moved)["instances"][0].take();
    assert_eq!(lines(&cluster, "starts")[..2], [home, home]);
    let job = cluster.row(first["job"].as_str().expect("a job"));
    assert!(job["state"] == "failed" && job["error"].to_string().contains("it became unhealthy"), "{job}");
    std::fs::remove_file(broken).expect("a file");
    send(&cluster, "POST", "services/web:restart", &json!({}));
    let last = successor(&cluster, "web", &moved);
    assert_eq!(last["node"], moved["node"]);
    let here =
        |number: usize| cluster.nodes[number].ask("GET", "/v1/services/web/here", "").map(|answer| answer.status);
    let at = node_of(&cluster, &last);
    assert_eq!([at, (at + 1) % 3, (at + 2) % 3].map(here), [Some(200), Some(503), Some(503)]);
}

#[test]
fn a_node_whose_health_command_fails_gives_up_its_role_and_its_services() {
    let folder = tempfile::tempdir().expect("a folder");
    let command = |number: usize| {
        (number, "RELAIS_HEALTH_COMMAND", format!("! test -e '{}/{number}' || exit 7", folder.path().display()))
    };
    let cluster = Cluster::start(3, Options { env: (0..3).map(command).collect(), ..Options::default() });
    set(&cluster, "web", "exec sleep 600", &json!({}));
    let (first, (dispatcher, _)) = (healthy(&cluster, "web"), cluster.dispatcher());
    let sick = [node_of(&cluster, &first), dispatcher];
    sick.iter().for_each(|number| std::fs::write(folder.path().join(number.to_string()), "").expect("a file"));
    for name in sick.map(|number| &cluster.nodes[number].name) {
        let is_limited = |node: &serde_json::Value| node["status"] == "limited";
        let node =
            cluster.until("a limited node", |cluster| Some(get(cluster, &format!("nodes/{name}"))).filter(is_limited));
        assert!(node["reason"].to_string().contains("failed with exit code 7"), "{node}");
    }
    cluster.until("another dispatcher", |cluster| (!sick.contains(&cluster.dispatcher().0)).then_some(()));
    cluster.until("a move", |cluster| (!sick.contains(&node_of(cluster, &healthy(cluster, "web")))).then_some(()));
    let id = cluster
        .submit_all(&[json!({"kind": "noop", "payload": {}, "requires": cluster.requires_node(dispatcher)})])
        .remove(0);
    assert_eq!(cluster.row(&id)["state"], "queued");
    std::fs::remove_file(folder.path().join(dispatcher.to_string())).expect("a file");
    cluster.await_state(&id, "succeeded");
}

#[test]
fn a_failover_of_the_dispatcher_does_not_touch_an_instance() {
    let mut cluster = Cluster::start(3, Options::default());
    let other = cluster.others(cluster.dispatcher().0)[0];
    set(&cluster, "web", "exec sleep 600", &json!({"requires": cluster.requires_node(other)}));
    let first = healthy(&cluster, "web");
    cluster.fail_over();
    assert_eq!(healthy(&cluster, "web"), first);
}

#[test]
fn the_output_of_an_instance_is_a_rolling_tail() {
    let cluster = one_node();
    set(&cluster, "web", "seq 4000000; exec sleep 600", &json!({}));
    let path = format!("/v1/jobs/{}/logs?stream=stdout", healthy(&cluster, "web")["job"].as_str().expect("a job"));
    let output = cluster.until("the last line", |cluster| {
        Some(cluster.nodes[0].ask("GET", &path, "")?.text()).filter(|text| text.ends_with("\n4000000\n"))
    });
    assert!(output.len() <= 11 << 20, "{} bytes", output.len());
}

#[test]
fn the_logs_show_the_crash_of_an_instance_until_its_next_start_prints() {
    let cluster = one_node();
    let script = r#"
        if mkdir "$0/once-$RELAIS_INSTANCE" 2>/dev/null; then echo "crash of $RELAIS_INSTANCE"; exit 3; fi
        until [ -e "$0/speak" ]; do sleep 0.1; done; echo serving; exec sleep 600"#;
    set(&cluster, "web", script, &json!({"count": 2}));
    await_service(&cluster, "web", "two second starts", |service| {
        (0..2).all(|at| service["instances"][at]["failures"] == 1 && service["instances"][at]["node"].is_string())
    });

    let logs = |number: &str| relais(&cluster, 0, &["services", "logs", "web", "--instance", number]);
    for number in ["1", "2"] {
        assert!(logs(number).contains(&format!("crash of {number}")));
    }

    let all = relais(&cluster, 0, &["services", "logs", "web"]);
    assert!(all.contains("1@n1 | crash of 1\n2@n1 | crash of 2\n"), "{all}");

    write(&cluster, "speak", "");
    let said = cluster.until("new output", |_| Some(logs("1")).filter(|said| said.contains("serving")));
    assert!(!said.contains("crash of"), "{said}");
}
