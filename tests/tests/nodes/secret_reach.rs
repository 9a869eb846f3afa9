//! Secrets reach only the nodes and the workers that they were meant for.

use super::worker_only::add;
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use std::time::Duration;

const MARKER: &str = "classified";
const LIMIT: Duration = Duration::from_secs(60);

/// `n2` is a worker in a plant, whose token was created without further options. Both nodes have the label `python=3`.
fn with_plant() -> Cluster {
    let env = vec![(0, "RELAIS_LABELS", "python=3".to_owned())];
    let mut cluster = Cluster::start(1, Options { env, ..Options::default() });
    let token = cluster.retry_until_accepted("POST", "/v1/tokens", &json!({"kind": "join", "worker_only": true}));

    let mut worker = cluster.plan(1);
    worker.join = token["join"].as_str().zip(token["token"].as_str()).map(|(at, token)| (at.into(), token.into()));
    worker.set_worker_only();
    worker.env.push(("RELAIS_LABELS".to_owned(), "python=3,site=plant".to_owned()));
    add(&mut cluster, worker);
    cluster
}

#[test]
fn a_reserved_worker_receives_only_the_secrets_that_name_it() {
    let cluster = with_plant();
    cluster.retry_until_accepted("PUT", "/v1/secrets/lake", &json!({"value": MARKER}));
    cluster.retry_until_accepted("PUT", "/v1/secrets/gauge", &json!({"value": "a key", "nodes": {"site": "plant"}}));
    let run = |secret: &str, label: &str| {
        let options = ["submit", "--follow", "--secret", secret, "--require", label];
        cluster.nodes[0].relais(&[&options[..], &["--", "sh", "-c", "echo $RELAIS_NODE"]].concat())
    };

    // With the voter drained, the plant is the only node that has the shared label and a free slot.
    cluster.retry_until_accepted("POST", "/v1/nodes/n1:drain", &json!({}));
    let payload = json!({"command": ["true"], "env": {"KEY": {"secret": "lake"}}});
    let job = json!({"kind": "exec", "payload": payload, "requires": {"labels": {"python": "3"}}});
    let job = cluster.retry_until_accepted("POST", "/v1/jobs", &job);
    assert_eq!(run("KEY=gauge", "python=3").stdout, b"n2\n");
    let path = format!("/v1/jobs/{}", job["id"].as_str().expect("an id"));
    assert_eq!(cluster.nodes[0].read(&path).expect("the job")["state"], "queued");

    assert!(cluster.nodes[0].relais(&["node", "undrain", "n1"]).status.success());
    cluster
        .until("the job to succeed", |cluster| cluster.nodes[0].read(&path).filter(|job| job["state"] == "succeeded"));

    let rejected = run("KEY=lake", "site=plant");
    assert!(String::from_utf8_lossy(&rejected.stderr).contains("on the reserved node `n2`"), "{rejected:?}");
}

#[test]
fn no_route_shows_a_reserved_worker_what_the_cluster_stores() {
    let cluster = with_plant();
    let job = json!({"kind": "external", "name": MARKER, "payload": MARKER});
    let endpoint = format!("http://127.0.0.1:9/{MARKER}");
    for (kind, body) in [
        ("secrets", json!({"value": MARKER})),
        ("connections", json!({"type": "http", "endpoint": endpoint})),
        ("channels", json!({"type": "webhook", "url": endpoint})),
        ("schedules", json!({"cron": "@yearly", "job": job})),
        ("services", json!({"command": ["sh", "-c", "sleep 600", MARKER]})),
        ("workflows", json!({"steps": {"ask": {"approval": {"text": MARKER}}}})),
    ] {
        cluster.retry_until_accepted("PUT", &format!("/v1/{kind}/{kind}"), &body);
    }
    let run = cluster.retry_until_accepted("POST", "/v1/workflows/workflows:run", &json!({}));
    let job = cluster.retry_until_accepted("POST", "/v1/jobs", &job);

    let description = cluster.nodes[0].read("/v1/openapi.json").expect("the API's description");
    let mut asked = 0;
    for (path, methods) in description["paths"].as_object().expect("paths") {
        let kind = path.split('/').nth(2).unwrap_or_default();
        let id = if path.starts_with("/v1/runs") { &run["id"] } else { &job["id"] };
        let target = path.replace("{name}", kind).replace("{id}", id.as_str().expect("an id")) + "?follow=false";
        let target = if path.contains("events") { &target } else { target.trim_end_matches("?follow=false") };
        for method in methods.as_object().expect("methods").keys().map(|method| method.to_uppercase()) {
            let body = if ["GET", "DELETE"].contains(&method.as_str()) { "" } else { "{}" };
            let answer = cluster.until(target, |cluster| cluster.nodes[1].ask(&method, target, body));
            assert!(!answer.text().contains(MARKER), "{method} {target}: {}", answer.text());
            asked += 1;
        }
    }
    assert!(asked > 100, "{asked}");
    assert!(cluster.nodes[0].read("/v1/connections/connections").expect("unchanged").to_string().contains(MARKER));
}

#[test]
fn a_deleted_node_cannot_join_again_with_its_token() {
    let mut cluster = with_plant();
    let other = cluster.retry_until_accepted("POST", "/v1/tokens", &json!({"kind": "join", "name": "unrelated"}));
    cluster.nodes[1].stop(LIMIT);
    let deleted = cluster.retry_until_accepted("DELETE", "/v1/nodes/n2?force=true", &Value::Null);
    assert!(deleted["revoked_token"].is_string(), "{deleted}");

    let mut again = cluster.plan(2);
    again.join.clone_from(&cluster.nodes[1].join);
    again.set_worker_only();
    again.start();
    assert!(!again.reap(LIMIT).success());
    let tokens = cluster.nodes[0].read("/v1/tokens").expect("the tokens").to_string();
    assert!(tokens.contains(other["id"].as_str().expect("an id")), "{tokens}");
}

#[test]
fn an_external_worker_receives_the_jobs_secrets_and_an_unchanged_payload() {
    let cluster = Cluster::start(1, Options::default());
    cluster.retry_until_accepted("PUT", "/v1/secrets/db", &json!({"value": MARKER}));
    cluster.retry_until_accepted("PUT", "/v1/secrets/smtp", &json!({"value": "a password"}));
    let lease = || cluster.retry_until_accepted("POST", "/v1/leases", &json!({"wait": "30s"}))[0].clone();

    let payload = json!({"headers": {"X-Team": {"secret": "db"}}, "stdin": {"secret": "unknown", "file": true}});
    let job = json!({"kind": "external", "payload": payload, "secrets": {"PASSWORD": "smtp"}});
    assert_eq!(cluster.retry_until_accepted("POST", "/v1/jobs", &job)["secrets"], job["secrets"]);
    let leased = lease();
    assert_eq!((&leased["job"]["payload"], &leased["job"]["secrets"]), (&payload, &json!({"PASSWORD": "a password"})));
    let complete = format!("/v1/leases/{}:complete", leased["lease_id"].as_str().expect("an id"));
    cluster.retry_until_accepted("POST", &complete, &json!({"result": "sent with a password"}));
    let ended = cluster.nodes[0].read(&format!("/v1/jobs/{}", leased["job"]["id"].as_str().expect("an id")));
    assert_eq!(ended.expect("the job")["result"], "sent with ***");

    let old_form = json!({"kind": "external", "payload": {"env": {"PASSWORD": {"secret": "smtp"}}}});
    let rejected = cluster.nodes[0].ask("POST", "/v1/jobs", &old_form.to_string()).expect("an answer");
    assert!(rejected.status == 400 && rejected.text().contains("`secrets` field"), "{}", rejected.text());

    let step = json!({"task": {"env": {"OLD": {"secret": "smtp"}}}, "secrets": {"NEW": "db"}});
    cluster.retry_until_accepted("PUT", "/v1/workflows/mail", &json!({"steps": {"send": step}}));
    cluster.retry_until_accepted("POST", "/v1/workflows/mail:run", &json!({}));
    let step = lease()["job"].clone();
    assert_eq!([&step["payload"]["env"]["OLD"], &step["secrets"]["NEW"]], ["a password", MARKER]);
}
