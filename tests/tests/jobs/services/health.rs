//! What counts as healthy: a program's own report, answers from its own port, and only what a node can know.

use super::{await_service, healthy, lines, node_of, set, successor};
use crate::jobs::workflows::{get, one_node, relais, write};
use relais_tests::cluster::{Cluster, Options, free_address};
use relais_tests::network_proxy::Rule;
use serde_json::json;
use std::net::TcpListener;
use std::path::Path;

const NOTIFYING: &str = r#"
import os, socket, sys, time
manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
manager.connect(os.environ["NOTIFY_SOCKET"].replace("@", "\0", 1))
for step in range(2000):
    manager.send(b"STATUS=loading")
print("loaded", file=open(sys.argv[1] + "/loaded", "w"), flush=True)
while not os.path.exists(sys.argv[1] + "/go"):
    time.sleep(0.05)
manager.send(b"STATUS=serving\nREADY=1\n")
time.sleep(600)
"#;

#[test]
fn a_program_is_healthy_when_it_says_so() {
    let cluster = one_node();
    let command = json!(["python3", "-c", NOTIFYING, cluster.folder()]);
    set(&cluster, "web", "", &json!({"command": command, "health": {"notify": true}}));
    cluster.until("its start", |cluster| lines(cluster, "loaded").pop());
    assert_eq!(get(&cluster, "services/web")["instances"][0]["state"], "starting");

    write(&cluster, "go", "");
    healthy(&cluster, "web");
    let silent = [
        "services",
        "update",
        "web",
        "--health-every",
        "100ms",
        "--health-start-period",
        "0s",
        "--wait",
        "--",
        "sleep",
        "600",
    ];
    assert!(relais(&cluster, 1, &silent).contains("has not sent READY=1"));
}

#[test]
fn another_service_that_takes_the_port_later_does_not_pass_the_check() {
    let cluster = one_node();
    let port = free_address().port();
    let health = json!({"tcp": true, "every": "1s", "failures": 5});
    set(&cluster, "web", r#"echo >> "$0/starts"; exec sleep 600"#, &json!({"port": port, "health": health}));
    cluster.until("its start", |cluster| lines(cluster, "starts").pop());

    set(&cluster, "other", &format!("exec python3 -m http.server --bind 127.0.0.1 {port}"), &json!({}));
    await_service(&cluster, "web", "refused", |service| {
        assert_eq!(service["healthy"], 0);
        service["instances"][0]["error"].to_string().contains("another program is using port")
    });
}

#[test]
fn a_program_that_had_the_port_before_does_not_pass_a_command_either() {
    let cluster = one_node();
    let other = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = other.local_addr().expect("an address").port();
    let health = json!({"command": ["true"], "every": "100ms", "timeout": "1m"});
    set(&cluster, "web", "exec sleep 600", &json!({"port": port, "health": health}));
    assert!(relais(&cluster, 1, &["services", "start", "web", "--wait"]).contains("another program is using port"));
}

#[test]
fn an_instance_can_go_on_while_cut_off_and_ends_when_its_node_is_back() {
    let cluster = Cluster::start(3, Options { proxy: true, shipped_timers: true, ..Options::default() });
    let health = json!({"command": ["true"], "every": "200ms", "timeout": "1m", "failures": 2});
    set(
        &cluster,
        "web",
        r#"echo $$ >> "$0/pids"; exec sleep 600"#,
        &json!({"on_disconnect": "continue", "health": health}),
    );
    let home = node_of(&cluster, &healthy(&cluster, "web"));
    let process = format!("/proc/{}", cluster.until("its start", |cluster| lines(cluster, "pids").pop()));
    let first = healthy(&cluster, "web");

    let proxy = cluster.proxy.as_ref().expect("a network proxy");
    proxy.set_all_of_node(home, Rule::cut());
    cluster.until("a second process", |cluster| (lines(cluster, "pids").len() > 1).then_some(()));
    let ask = |path| cluster.nodes[home].ask("GET", path, "").expect("an answer");
    assert!(Path::new(&process).exists());
    assert_eq!(ask("/v1/services/web/here").status, 200);
    assert_eq!(ask("/v1/services/web").json()["status"], "unknown");

    proxy.set_all_of_node(home, Rule::pass());
    cluster.until("the end of the first process", |_| (!Path::new(&process).exists()).then_some(()));
    assert_ne!(node_of(&cluster, &successor(&cluster, "web", &first)), home);
}
