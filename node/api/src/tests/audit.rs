//! The audit trail over HTTP.

use super::NOOP;
use super::harness::{TestResponse, TestServer};
use crate::audit;
use crate::http::query::Query;
use crate::http::request::Caller;
use serde_json::{Value, json};
use std::net::IpAddr;
use std::time::Duration;

async fn entries(server: &TestServer, token: &str, query: &str) -> Vec<Value> {
    let response = with(server, token, "GET", &format!("/v1/audit?{query}"), "").await;
    assert_eq!(response.status, 200, "{}", response.text);
    response.json()["entries"].as_array().unwrap().clone()
}

pub(super) async fn with(server: &TestServer, token: &str, method: &str, path: &str, body: &str) -> TestResponse {
    let request = server.request(method, path).header("content-type", "application/json").body(body.to_owned());
    server.send(if token.is_empty() { request } else { request.bearer_auth(token) }).await
}

/// A server and an admin token.
async fn started() -> (TestServer, String) {
    let server = TestServer::with_slots(0);
    let made = server.post("/v1/tokens", r#"{"role":"admin","name":"ops"}"#).await.json();
    (server, made["token"].as_str().unwrap().to_owned())
}

#[actix_web::test]
async fn the_trail_says_who_changed_what() {
    let (server, ops) = started().await;
    let id = with(&server, &ops, "POST", "/v1/jobs", NOOP).await.json()["id"].as_str().unwrap().to_owned();
    for (method, path, body, status) in [
        ("PATCH", "/v1/cluster/settings", r#"{"voters":3,"lease":"4s"}"#, 200),
        ("PUT", "/v1/queues/reports", r#"{"weight":2}"#, 200),
        ("POST", "/v1/nodes/n1:drain", "", 200),
        ("POST", "/v1/cluster:handover", r#"{"to":"n1"}"#, 200),
        ("POST", &format!("/v1/jobs/{}:cancel", &id[..18]), "", 200),
        // These change nothing.
        ("PATCH", "/v1/cluster/settings", "{}", 200),
        ("PATCH", "/v1/nodes/n1", "{}", 200),
        ("PATCH", "/v1/cluster/settings", r#"{"voters":4}"#, 400),
        ("POST", &format!("/v1/jobs/{id}:cancel"), "", 409),
        ("POST", "/v1/cluster:handover", "", 409),
        ("POST", "/v1/cluster:recover", r#"{"lost":["n1"],"dry_run":true}"#, 200),
        ("POST", "/v1/jobs:cancel?all=true", "", 200),
        ("POST", "/v1/schedules:preview", r#"{"cron":"@daily"}"#, 200),
        ("POST", "/v1/leases", "", 200),
        ("GET", "/v1/jobs", "", 200),
    ] {
        let response = with(&server, &ops, method, path, body).await;
        assert_eq!(response.status, status, "{method} {path}: {}", response.text);
    }
    let all = entries(&server, &ops, "").await;
    let seen: Vec<(&str, &str)> =
        all.iter().map(|one| (one["action"].as_str().unwrap(), one["target"].as_str().unwrap_or(""))).collect();
    assert_eq!(seen[..4], [("cancelJob", id.as_str()), ("handOver", ""), ("drainNode", "n1"), ("setQueue", "reports")]);
    assert_eq!(seen[4], ("changeSettings", "lease=4s, voters=3"));
    assert!(seen.len() == 6 && seen[5].0 == "makeToken" && seen[5].1.ends_with(" ops"), "{seen:?}");
    let row = &all[0];
    assert_eq!((&row["token"], &row["result"], &row["count"]), (&json!("ops"), &json!("done"), &json!(1)));
    assert_eq!((&row["address"], &row["time"]), (&json!("127.0.0.1"), &json!("2026-09-21T14:13:20.000Z")));
    assert_eq!(
        (&all[5]["token"], &all[5]["token_id"]),
        (&Value::Null, &Value::Null),
        "the first token was made without"
    );
}

#[actix_web::test]
async fn bulk_actions_have_one_entry_with_their_number_of_jobs() {
    let (server, ops) = started().await;
    let jobs = vec![json!({"kind": "noop", "payload": {}}); 2_500];
    let submitted = with(&server, &ops, "POST", "/v1/jobs:batch", &Value::from(jobs).to_string()).await;
    assert_eq!(submitted.status, 200);
    let cancelled = with(&server, &ops, "POST", "/v1/jobs:cancel?queue=default&state=queued", "").await.json();
    assert_eq!(cancelled["changed"], 2_500);
    let found = entries(&server, &ops, "action=CANCEL").await;
    assert_eq!((found.len(), &found[0]["count"]), (1, &json!(2_500)));
    assert_eq!(
        (&found[0]["action"], &found[0]["target"]),
        (&json!("cancelJobs"), &json!("queue=default&state=queued"))
    );
}

#[actix_web::test]
async fn refused_requests_are_in_the_trail() {
    let (server, ops) = started().await;
    let made = with(&server, &ops, "POST", "/v1/tokens", r#"{"role":"read","name":"ci"}"#).await.json();
    let ci = made["token"].as_str().unwrap();
    with(&server, ci, "POST", "/v1/nodes/n1:drain", "").await.problem(403);
    with(&server, ci, "GET", "/v1/audit", "").await.problem(403);
    with(&server, "rlt_wrong", "POST", "/v1/nodes/n1:drain", "").await.problem(401);
    let found = entries(&server, &ops, "result=refused").await;
    let seen: Vec<_> = found.iter().map(|one| (&one["token"], &one["action"], &one["target"])).collect();
    let [ci, audit, drain, node] = ["ci", "listAudit", "drainNode", "n1"].map(Value::from);
    assert_eq!(seen, [(&ci, &audit, &Value::Null), (&ci, &drain, &node)]);
}

/// A client that does not give up must not push out all other entries.
#[actix_web::test]
async fn repeated_refusals_are_counted_by_the_minute() {
    let (server, ops) = started().await;
    let caller = Caller::unnamed(IpAddr::from([10, 0, 0, 9]));
    for _ in 0..20 {
        audit::refused(
            &server.api,
            &caller,
            audit::Action::of(crate::routes::find("POST", "/v1/nodes/n1:drain").unwrap().0, "n1"),
            &Query::default(),
        )
        .await;
    }
    let found = entries(&server, &ops, "result=refused").await;
    assert_eq!((found.len(), &found[0]["count"], &found[0]["address"]), (1, &json!(1), &json!("10.0.0.9")));
    tokio::time::pause();
    tokio::time::sleep(Duration::from_secs(61)).await;
    tokio::time::resume();
    let found = entries(&server, &ops, "result=refused").await;
    assert_eq!((found.len(), &found[0]["count"]), (1, &json!(20)));
}

#[actix_web::test]
async fn the_trail_is_paged_filtered_and_exported() {
    let (server, ops) = started().await;
    for number in 0..7 {
        with(&server, &ops, "PUT", &format!("/v1/queues/q{number}"), "{}").await;
        server.node.pass(1_000);
    }
    let mut seen = Vec::new();
    let mut path = "/v1/audit?limit=3&action=setQueue".to_owned();
    loop {
        let page = with(&server, &ops, "GET", &path, "").await.json();
        seen.extend(page["entries"].as_array().unwrap().iter().map(|one| one["target"].as_str().unwrap().to_owned()));
        let Some(cursor) = page["next_cursor"].as_str() else { break };
        path = format!("/v1/audit?limit=3&action=setQueue&cursor={cursor}");
    }
    assert_eq!(seen, ["q6", "q5", "q4", "q3", "q2", "q1", "q0"]);
    let some = entries(&server, &ops, "since=2026-09-21T14:13:22Z&until=2026-09-21T14:13:24Z").await;
    assert_eq!(some.iter().map(|one| &one["target"]).collect::<Vec<_>>(), ["q3", "q2"]);
    let export = with(&server, &ops, "GET", "/v1/audit?format=ndjson&target=q", "").await;
    assert_eq!((export.status, export.header("content-type")), (200, "application/x-ndjson"));
    let lines: Vec<Value> = export.text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!((lines.len(), &lines[0]["target"]), (7, &json!("q6")));
    let newest = with(&server, &ops, "GET", "/v1/audit?format=ndjson&limit=2", "").await;
    assert_eq!(newest.text.lines().count(), 2);
    for wrong in ["limit=0", "result=ok", "cursor=x", "format=csv", "since=now", "actor=x"] {
        with(&server, &ops, "GET", &format!("/v1/audit?{wrong}"), "").await.problem(400);
    }
}

#[actix_web::test]
async fn the_trail_begins_at_once_after_an_upgrade_from_the_first_release() {
    let server = TestServer::with_slots(0);
    server.node.set_version("0.1.0");
    assert_eq!(server.get("/v1/audit").await.json(), json!({"entries": [], "next_cursor": null}));
    server.post("/v1/nodes/n1:undrain", "").await;
    assert_eq!(entries(&server, "", "").await.len(), 1);
}
