//! Cancelling and retrying jobs by filter.

use super::NOOP;
use super::harness::TestServer;
use serde_json::json;

#[actix_web::test]
async fn only_matching_jobs_are_changed() {
    let server = TestServer::with_slots(0);
    for queue in ["a", "a", "b"] {
        let spec = json!({"kind": "noop", "payload": {}, "queue": queue}).to_string();
        assert_eq!(server.post("/v1/jobs", &spec).await.status, 201);
    }
    let looked = server.post("/v1/jobs:cancel?queue=a&dry_run=true", "").await.json();
    assert_eq!(looked, json!({"matched": 2, "changed": 0, "refused": 0, "dry_run": true}));
    assert_eq!(server.get("/v1/jobs:count").await.json()["groups"]["queued"], 3);
    let done = server.post("/v1/jobs:cancel?queue=a", r#"{"reason":"wrong input"}"#).await.json();
    assert_eq!(done, json!({"matched": 2, "changed": 2, "refused": 0, "dry_run": false}));
    let cancelled = server.get("/v1/jobs?state=cancelled").await.json();
    assert_eq!(cancelled["jobs"][1]["cancel_requested"]["reason"], "wrong input");
    let again = server.post("/v1/jobs:retry?queue=a", "").await.json();
    assert_eq!((again["matched"].clone(), again["changed"].clone()), (json!(2), json!(2)));
    // Jobs in a state that does not allow a retry are refused.
    let refused = server.post("/v1/jobs:retry?state=queued", "").await.json();
    assert_eq!(refused, json!({"matched": 3, "changed": 0, "refused": 3, "dry_run": false}));
}

#[actix_web::test]
async fn ids_limit_an_action_to_the_jobs_of_its_dry_run() {
    let server = TestServer::with_slots(0);
    server.job(NOOP).await;
    let preview = server.post("/v1/jobs:cancel?since=1h&dry_run=true&with_ids=true", "").await.json();
    server.job(NOOP).await;

    assert_eq!(server.post("/v1/jobs:cancel", r#"{"ids": []}"#).await.json()["changed"], 0);
    server.post("/v1/jobs:cancel", r#"{"ids": ["0123"]}"#).await.problem(400);
    let body = json!({"ids": preview["ids"]}).to_string();
    assert_eq!(server.post("/v1/jobs:cancel?since=1h", &body).await.json()["changed"], 1);
    assert_eq!(server.get("/v1/jobs?state=cancelled").await.json()["jobs"][0]["id"], preview["ids"][0]);

    // A Unix timestamp mustn't be read as an age in seconds.
    server.post("/v1/jobs:cancel?since=1700000000", "").await.problem(400);
    assert_eq!(server.post("/v1/jobs:cancel?until=1h", "").await.json()["matched"], 0);
}

#[actix_web::test]
async fn a_missing_filter_is_an_error() {
    let server = TestServer::with_slots(0);
    server.job(NOOP).await;
    server.post("/v1/jobs:cancel", "").await.problem(400);
    server.post("/v1/jobs:cancel?state=nope", "").await.problem(400);
    server.post("/v1/jobs:cancel?limit=5", "").await.problem(400);
    server.post("/v1/jobs:retry?all=true", r#"{"reason":"x"}"#).await.problem(400);
    assert_eq!(server.get("/v1/jobs:count").await.json()["groups"]["queued"], 1);
    assert_eq!(server.post("/v1/jobs:cancel?all=true", "").await.json()["changed"], 1);
}

#[actix_web::test]
async fn parents_are_retried_before_their_children() {
    let server = TestServer::with_slots(0);
    let jobs = json!([
        {"kind": "noop", "payload": {}, "ref": "a"},
        {"kind": "noop", "payload": {}, "ref": "b", "depends_on": [{"ref": "a"}]},
    ]);
    assert_eq!(server.post("/v1/jobs:batch", &jobs.to_string()).await.status, 200);
    assert_eq!(server.post("/v1/jobs:cancel?state=queued", "").await.json()["changed"], 1);
    assert_eq!(server.get("/v1/jobs:count").await.json()["groups"]["cancelled"], 2);
    assert_eq!(server.post("/v1/jobs:retry?all=true", "").await.json()["changed"], 2);
    let groups = server.get("/v1/jobs:count").await.json()["groups"].clone();
    assert_eq!((groups["queued"].clone(), groups["blocked"].clone()), (json!(1), json!(1)));
}

#[actix_web::test]
async fn a_retry_by_filter_does_not_revive_a_debounced_job() {
    let server = TestServer::current(0);
    for _ in 0..2 {
        server.job(r#"{"kind": "noop", "payload": {}, "debounce": {"key": "k", "delay": "1m"}}"#).await;
    }

    let outcome = server.post("/v1/jobs:retry?state=cancelled", "{}").await.json();
    assert_eq!([&outcome["changed"], &outcome["left_out"][0]["count"]], [0, 1]);
}

#[actix_web::test]
async fn a_delete_by_filter_takes_only_ended_jobs() {
    let server = TestServer::current(0);
    for (queue, name) in [("a", "old"), ("a", "old"), ("a", "new"), ("b", "old")] {
        server.job(&json!({"kind": "noop", "payload": {}, "queue": queue, "name": name}).to_string()).await;
    }
    server.post("/v1/jobs:cancel?name=old", "").await;

    server.post("/v1/jobs:delete", "").await.problem(400);
    assert_eq!(server.post("/v1/jobs:delete?queue=a&dry_run=true", "").await.json()["matched"], 2);
    assert_eq!(server.post("/v1/jobs:delete?queue=a", "").await.json()["changed"], 2);
    assert_eq!(server.post("/v1/jobs:delete?state=queued", "").await.json()["refused"], 1);
    assert_eq!(server.get("/v1/jobs:count").await.json()["total"], 2);
}
