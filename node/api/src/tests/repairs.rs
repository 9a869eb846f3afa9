//! Groups of failures, continuing many runs, and the source of a version.

use super::audit::with;
use super::auth::token;
use super::harness::TestServer;
use super::run_order::{backfill, send};
use super::runs::advance;
use serde_json::{Value, json};

/// Stores the workflow `w`, and returns the ids of four backfilled runs that have failed.
async fn failed_runs(server: &TestServer) -> Vec<String> {
    send(server, "PUT", "/v1/workflows/w", json!({"steps": {"a": {"run": "old"}}})).await;
    let paths = backfill(server).await;
    advance(server, None);
    paths.iter().map(|path| path.replace("/v1/runs/", "")).collect()
}

async fn fail(server: &TestServer, name: &str, message: &str) {
    server.job(&json!({"kind": "external", "payload": {}, "name": name}).to_string()).await;
    let lease = server.post("/v1/leases", "").await.json()[0]["lease_id"].as_str().unwrap().to_owned();
    send(server, "POST", &format!("/v1/leases/{lease}:fail"), json!({"error": {"message": message}})).await;
}

fn counts(page: &Value) -> Vec<u64> {
    page["groups"].as_array().unwrap().iter().map(|group| group["count"].as_u64().unwrap()).collect()
}

#[actix_web::test]
async fn a_group_of_failures_is_retried_without_the_others() {
    let server = TestServer::current(4);
    for order in [7, 81, 902] {
        fail(&server, "bill", &format!("order {order} has no address")).await;
    }
    fail(&server, "bill", "the card was declined").await;
    fail(&server, "ship", "order 7 has no address").await;

    let page = server.get("/v1/jobs:failures").await.json();
    assert_eq!(counts(&page), [3, 1, 1]);
    assert_eq!(server.get("/v1/jobs:failures?limit=1").await.json()["more_groups"], 2);

    server.post("/v1/jobs:retry?failure=", "").await.problem(400);
    let path = format!("/v1/jobs:retry?failure={}", page["groups"][0]["id"].as_str().unwrap());
    assert_eq!(server.post(&path, "").await.json()["changed"], 3);
    assert_eq!(counts(&server.get("/v1/jobs:failures").await.json()), [1, 1]);
}

#[actix_web::test]
async fn many_runs_go_on_and_each_refusal_is_named() {
    let server = TestServer::current(4);
    let ids = failed_runs(&server).await;
    server.post("/v1/runs:retry", "").await.problem(400);
    assert_eq!(server.post("/v1/runs:retry?workflow=w&dry_run=true", "").await.json()["continued"], 4);
    assert_eq!(server.post("/v1/runs:retry?until=2021-05-02T00:00:00Z", "").await.json()["continued"], 1);
    send(&server, "POST", "/v1/workflows/w:run", json!({"time": "2021-05-02T00:00:00Z"})).await;

    let outcome = send(&server, "POST", "/v1/runs:retry", json!({"ids": ids})).await;
    assert_eq!([&outcome["continued"], &outcome["refused"]], [2, 2]);
    assert!(outcome["runs"][0]["refusal"].to_string().contains("hasn't finished"), "{outcome}");
    assert!(outcome["runs"][1]["refusal"].to_string().contains("done twice"), "{outcome}");

    advance(&server, Some(&json!(1)));
    assert_eq!(server.get("/v1/runs?state=failed").await.json()["runs"][0]["id"], ids[1]);
}

#[actix_web::test]
async fn of_two_failed_runs_for_the_same_work_only_one_goes_on() {
    let server = TestServer::current(4);
    failed_runs(&server).await;
    failed_runs(&server).await;
    let outcome = server.post("/v1/runs:retry?workflow=w", "").await.json();
    assert_eq!([&outcome["continued"], &outcome["refused"]], [4, 4]);
}

#[actix_web::test]
async fn a_limited_token_neither_continues_nor_reads_other_runs() {
    let server = TestServer::current(4);
    let ids = failed_runs(&server).await;
    let other = token(&server, r#"{"role":"submit","queues":["other"]}"#).await;

    assert_eq!(with(&server, &other, "POST", "/v1/runs:retry?state=failed", "").await.json()["runs"], json!([]));
    assert_eq!(
        with(&server, &other, "POST", "/v1/runs:retry", &json!({"ids": ids}).to_string()).await.json()["refused"],
        4
    );
    with(&server, &other, "GET", &format!("/v1/runs/{}/source", ids[0]), "").await.problem(403);
    with(&server, &other, "GET", "/v1/workflows/w/source", "").await.problem(404);
}

#[actix_web::test]
async fn a_workflow_lists_its_backfilled_runs_and_has_their_source() {
    let server = TestServer::current(4);
    let ids = failed_runs(&server).await;
    let workflow = send(&server, "PUT", "/v1/workflows/w", json!({"steps": {"a": {"run": "new"}}})).await;
    assert_eq!(workflow["backfill_runs"].as_array().unwrap().len(), 4);

    let old = server.get(&format!("/v1/runs/{}/source", ids[0])).await.json();
    assert_eq!(old["definition"]["steps"]["a"]["run"], "old");
    assert_eq!(
        server.get(&format!("/v1/workflows/w/source?version={}", old["version"].as_str().unwrap())).await.json(),
        old
    );
    assert_eq!(server.get("/v1/workflows/w/source").await.json()["definition"]["steps"]["a"]["run"], "new");
    server.get("/v1/workflows/w/source?version=none").await.problem(404);
}
