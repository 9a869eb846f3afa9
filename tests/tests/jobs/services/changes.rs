//! Changes of services, and drains of their nodes.

use super::{await_service, await_status, healthy, lines, node_of, set, successor};
use crate::jobs::workflows::{get, one_node, relais, send, write};
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};

/// Notes its start and its orderly stop.
const NOTING: &str = r#"trap 'echo stop $VERSION >> "$0/events"; exit' TERM; echo start $VERSION >> "$0/events"; : > "$0/$RELAIS_JOB_ID"
sleep 600 & wait"#;

fn set_version(cluster: &Cluster, version: &str) {
    let check = ["sh", "-c", &format!("test -e '{}'/$RELAIS_JOB_ID -a $VERSION != broken", cluster.folder().display())];
    let health = json!({"command": check, "timeout": "1m", "start_period": if version == "broken" { "0s" } else { "1m" },
        "every": "1s", "failures": 1});
    set(cluster, "web", NOTING, &json!({"count": 3, "env": {"VERSION": version}, "health": health}));
}

#[test]
fn instances_take_turns_and_a_broken_version_replaces_only_one() {
    let cluster = Cluster::start(3, Options::default());
    set_version(&cluster, "1");
    let first = await_status(&cluster, "web", "healthy");
    set_version(&cluster, "1");
    assert_eq!(get(&cluster, "services/web"), first, "the same definition changes nothing");
    set_version(&cluster, "2");
    await_status(&cluster, "web", "healthy");
    assert_eq!(lines(&cluster, "events")[3..], ["stop 1", "start 2"].repeat(3));
    set_version(&cluster, "broken");
    assert_eq!(await_status(&cluster, "web", "healthy")["rolled_back"]["number"], 3);
    assert_eq!(lines(&cluster, "events")[9..], ["stop 2", "start broken", "stop broken", "start 2"]);
    relais(&cluster, 0, &["services", "stop", "web", "--wait"]);
    let events = lines(&cluster, "events");
    assert_eq!(events[events.len() - 3..], ["stop 2"; 3]);
}

#[test]
fn a_drain_moves_services_together_and_other_jobs_at_its_deadline() {
    let cluster = Cluster::start(3, Options::default());
    set(&cluster, "db", "exec sleep 600", &json!({}));
    set(&cluster, "web", "exec sleep 600", &json!({"with": "db"}));
    set(&cluster, "agent", "exec sleep 600", &json!({"count": "every"}));
    let (db, web) = (healthy(&cluster, "db"), healthy(&cluster, "web"));
    assert_eq!((&db["node"], &await_status(&cluster, "agent", "healthy")["healthy"]), (&web["node"], &json!(3)));
    let (home, gate) = (node_of(&cluster, &db), cluster.gate("job"));
    let spec = json!({"kind": "exec", "payload": gate.payload("true"), "requires": cluster.requires_node(home)});
    let (id, name) = (cluster.submit_all(&[spec]).remove(0), &cluster.nodes[home].name);
    cluster.until("the start of a job", |_| gate.is_reached().then_some(()));
    relais(&cluster, 0, &["node", "drain", name, "--deadline", "1s", "--wait"]);
    let moved = successor(&cluster, "db", &db);
    assert!(moved["node"] != db["node"] && successor(&cluster, "web", &web)["node"] == moved["node"], "{moved}");
    assert_eq!(get(&cluster, "services/agent")["healthy"], 2);
    gate.open();
    relais(&cluster, 0, &["node", "undrain", name]);
    assert_eq!(cluster.await_state(&id, "succeeded")["attempt"], 2);
    await_service(&cluster, "agent", "everywhere", |service| service["healthy"] == 3);
    assert_eq!(healthy(&cluster, "db"), moved);
}

#[test]
fn a_service_is_applied_from_a_file_exported_and_deleted() {
    let cluster = one_node();
    let file = write(
        &cluster,
        "project/web.yaml",
        "service: web\ncommand: [sleep, '600']\nport: 8080\nhealthy_for: 100ms\nhealth: {command: ['true']}\n",
    );
    relais(&cluster, 0, &["apply", &file]);
    let first = healthy(&cluster, "web");
    assert_eq!(relais(&cluster, 0, &["services", "where", "web"]), "127.0.0.1:8080\n");
    let exported = write(&cluster, "project/web.yaml", relais(&cluster, 0, &["export"]));
    relais(&cluster, 0, &["diff", &exported]);
    send(&cluster, "PUT", "services/web", &get(&cluster, "services/web"));
    assert_eq!(healthy(&cluster, "web"), first);
    assert_eq!(get(&cluster, "schedules")["schedules"], json!([]));
    relais(&cluster, 0, &["services", "rm", "web"]);
    cluster.await_state(first["job"].as_str().expect("a job"), "cancelled");
    assert_eq!(get(&cluster, "services")["services"], json!([]));
}

#[test]
fn a_definition_that_cannot_work_is_refused_with_its_field() {
    let cluster = one_node();
    let cases: [(Value, &str); 5] = [
        (json!({"count": 0}), "/count"),
        (json!({"health": {"http": "/"}}), "port"),
        (json!({"health": {"tcp": 80, "command": ["true"]}}), "/health"),
        (json!({"with": "web"}), "/with"),
        (json!({"alert": {"to": ["nobody"]}}), "nobody"),
    ];
    for (mut body, named) in cases {
        body["command"] = json!(["true"]);
        let answer = cluster.nodes[0].ask("PUT", "/v1/services/web", &body.to_string()).expect("an answer");
        assert!((400..500).contains(&answer.status) && answer.text().contains(named), "{body}: {}", answer.text());
    }
}

#[test]
fn a_node_that_stops_ends_its_instance_in_order_and_starts_it_again() {
    let mut cluster = one_node();
    set_version(&cluster, "1");
    let first = healthy(&cluster, "web");
    assert!(cluster.nodes[0].stop(std::time::Duration::from_secs(60)).success());
    assert_eq!(lines(&cluster, "events")[3..], ["stop 1"; 3]);
    cluster.nodes[0].start();
    assert_eq!(successor(&cluster, "web", &first)["failures"], 0);
}

#[test]
fn a_limited_token_reaches_only_the_services_of_its_queues() {
    let cluster = one_node();
    set(&cluster, "foreign", "exec sleep 600", &json!({}));
    let first = healthy(&cluster, "foreign");
    let admin = relais(&cluster, 0, &["token", "create", "--role", "admin", "-o", "quiet"]);
    let ask = |token: &str, method: &str, path: &str, body: &Value| {
        let bearer = format!("Bearer {token}");
        let headers = [("Authorization", bearer.as_str()), ("Content-Type", "application/json")];
        let body = if body.is_null() { String::new() } else { body.to_string() };
        cluster.nodes[0].client().send(method, &format!("/v1/{path}"), &headers, body.as_bytes()).expect("an answer")
    };
    let admin = admin.lines().next().expect("a token");
    let made = ask(admin, "POST", "tokens", &json!({"role": "submit", "queues": ["own"]})).json();
    let (token, own) = (made["token"].as_str().expect("a token"), json!({"command": ["sleep", "600"], "queue": "own"}));
    for (method, path, body) in [
        ("GET", "services/foreign", &Value::Null),
        ("PUT", "services/foreign", &own),
        ("POST", "services/foreign:stop", &json!({})),
        ("POST", "services/foreign:restart", &json!({})),
        ("PATCH", "services/foreign", &own),
        ("GET", "services/foreign/deploys", &Value::Null),
        ("POST", "services/foreign:rollback", &json!({})),
        ("DELETE", "services/foreign", &Value::Null),
        ("PUT", "services/new", &json!({"command": ["true"], "queue": "default"})),
    ] {
        assert_eq!(ask(token, method, path, body).status, 403, "{method} {path}");
    }
    assert_eq!(ask(token, "PUT", "services/mine", &own).status, 201);
    let listed = ask(token, "GET", "services", &Value::Null);
    assert!(listed.text().contains("mine") && !listed.text().contains("foreign"), "{}", listed.text());
    assert_eq!(ask(admin, "GET", "services/foreign", &Value::Null).json()["instances"][0], first);
    assert_eq!(cluster.nodes[0].ask("GET", "/v1/services/foreign/here", "").expect("an answer").status, 200);
}
