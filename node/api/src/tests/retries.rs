//! Retries of jobs that others depend on, and dry runs.

use super::harness::TestServer;
use relais_protocol::jobs::job::AttemptOutcome;
use serde_json::{Value, json};

fn step(name: &str, parents: &[&str]) -> Value {
    let depends_on: Vec<Value> = parents.iter().map(|parent| json!({"ref": parent})).collect();
    json!({"kind": "noop", "ref": name, "name": name, "payload": {}, "depends_on": depends_on})
}

/// Submits children before their parents, and lets `a` and `x` fail. `both` depends on the two, `c` on `a` through `b`.
async fn failed_graph(server: &TestServer) -> Vec<String> {
    let steps =
        json!([step("both", &["b", "x"]), step("c", &["b"]), step("b", &["a"]), step("a", &[]), step("x", &[])]);
    let results = server.send_json("POST", "/v1/jobs:batch", &steps).await.json();
    let ids: Vec<String> = (0..5).map(|at| results["results"][at]["id"].as_str().unwrap().to_owned()).collect();
    ids[3..].iter().for_each(|id| server.node.finish(id, AttemptOutcome::Failed));
    ids
}

async fn states(server: &TestServer, ids: &[String]) -> Vec<Value> {
    let mut states = Vec::new();
    for id in ids {
        states.push(server.get(&format!("/v1/jobs/{id}")).await.json()["state"].clone());
    }
    states
}

#[actix_web::test]
async fn a_retry_brings_back_what_was_cancelled_because_of_the_job() {
    let server = TestServer::current(2);
    let ids = failed_graph(&server).await;
    assert_eq!(server.post(&format!("/v1/jobs/{}:retry", ids[3]), "").await.json()["retried_dependents"], 2);
    assert_eq!(states(&server, &ids).await, ["cancelled", "blocked", "blocked", "running", "failed"]);

    // What a user has cancelled stays cancelled.
    server.post(&format!("/v1/jobs/{}:cancel", ids[1]), "").await;
    server.node.finish(&ids[3], AttemptOutcome::Failed);
    let result = server.post("/v1/jobs:retry?state=failed", "").await.json();
    assert_eq!(result, json!({"matched": 2, "changed": 2, "refused": 0, "dependents": 2, "dry_run": false}));
    assert_eq!(states(&server, &ids).await, ["blocked", "cancelled", "blocked", "running", "running"]);
}

#[actix_web::test]
async fn many_jobs_are_retried_in_the_order_of_their_dependencies() {
    let server = TestServer::current(2);
    failed_graph(&server).await;
    let result = server.post("/v1/jobs:retry?all=true", "").await.json();
    assert_eq!(result, json!({"matched": 5, "changed": 5, "refused": 0, "dry_run": false}));
}

#[actix_web::test]
async fn a_job_with_an_unknown_outcome_is_not_retried_without_a_warning() {
    let server = TestServer::current(1);
    server.send_json("PUT", "/v1/channels/ops", &json!({"type": "webhook", "url": "http://localhost/"})).await;
    let payment = json!({"kind": "noop", "payload": {}, "retry": {"on_lost": "fail"}, "alert": {"to": ["ops"]}});
    let id = server.job(&payment.to_string()).await;
    server.node.finish(&id, AttemptOutcome::Lost);

    let alerts = server.get("/v1/alerts").await.json();
    assert_eq!(alerts["alerts"][0]["command"], format!("relais explain {id}"));

    let warning = format!("the outcome of job {id} is unknown, so a retry may repeat work that was already done");
    let retry = format!("/v1/jobs/{id}:retry");
    assert_eq!(server.get(&format!("/v1/jobs/{id}/explain")).await.json()["warnings"][0]["detail"], warning);
    assert_eq!(server.post("/v1/jobs:retry?all=true&dry_run=true", "").await.json()["warnings"][0]["detail"], warning);
    assert_eq!(server.post(&retry, "").await.json()["warnings"][0]["detail"], warning);

    server.node.finish(&id, AttemptOutcome::Failed);
    assert_eq!(server.post(&retry, "").await.json()["warnings"], Value::Null);
}

#[actix_web::test]
async fn a_dry_run_finds_what_a_submit_would_and_changes_nothing() {
    let server = TestServer::current(0);
    let unique = json!({"kind": "noop", "payload": {}, "unique": {"key": "k", "on_conflict": "reject"}});
    assert_eq!(
        server.send_json("POST", "/v1/jobs?dry_run=true", &unique).await.json(),
        json!({"dry_run": true, "warnings": []})
    );
    server.job(&unique.to_string()).await;
    let orphan = json!({"kind": "noop", "payload": {}, "depends_on": [{"id": "019aac5e-7d00-7c21-8c2f-4a4f0a2b6c11"}]});
    let jobs =
        json!([step("b", &["a"]), step("a", &[]), unique, orphan, {"kind": "dance", "payload": {}}, {"kind": "noop"}]);
    let passed = async |path: &str| {
        let answer = server.send_json("POST", path, &jobs).await.json();
        answer["results"]
            .as_array()
            .unwrap()
            .iter()
            .map(|result| result["status"].as_u64().unwrap().max(201))
            .collect::<Vec<_>>()
    };
    let checked = passed("/v1/jobs:batch?dry_run=true").await;
    assert_eq!((server.node.jobs(), checked.iter().filter(|status| **status == 201).count()), (1, 2));
    assert_eq!(checked, passed("/v1/jobs:batch").await);
}
