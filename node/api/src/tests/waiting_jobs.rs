//! Starting a waiting job, and changing its priority.

use super::NOOP;
use super::harness::TestServer;
use serde_json::json;

const TOMORROW: &str = r#"{"kind": "noop", "payload": {}, "delay": "24h"}"#;

#[actix_web::test]
async fn a_job_is_started_unless_it_waits_for_others_or_has_ended() {
    let server = TestServer::current(0);
    let parent = server.job(TOMORROW).await;
    let child = server.job(&json!({"kind": "noop", "payload": {}, "depends_on": [{"id": parent}]}).to_string()).await;

    for _ in 0..2 {
        assert_eq!(server.post(&format!("/v1/jobs/{parent}:start"), "").await.json()["state"], "queued");
    }
    let blocked = server.post(&format!("/v1/jobs/{child}:start"), "").await.problem(409);
    assert!(blocked["detail"].as_str().unwrap().contains("is waiting for other jobs"), "{blocked}");

    server.post(&format!("/v1/jobs/{parent}:cancel"), "").await;
    server.post(&format!("/v1/jobs/{parent}:start"), "").await.problem(409);
}

#[actix_web::test]
async fn only_a_waiting_job_gets_another_priority() {
    let server = TestServer::current(1);
    let running = format!("/v1/jobs/{}", server.job(NOOP).await);
    let waiting = format!("/v1/jobs/{}", server.job(TOMORROW).await);

    let changed = server.send_json("PATCH", &waiting, &json!({"priority": 90})).await.json();
    assert_eq!((&changed["priority"], &changed["state"]), (&json!(90), &json!("scheduled")));
    server.send_json("PATCH", &running, &json!({"priority": 90})).await.problem(409);

    for wrong in [json!({"priority": 101}), json!({"priority": -1}), json!({"priority": 1, "queue": "a"}), json!({})] {
        assert!([400, 422].contains(&server.send_json("PATCH", &waiting, &wrong).await.status), "{wrong}");
    }
    assert_eq!(server.get(&waiting).await.json()["priority"], 90);
}

#[actix_web::test]
async fn a_run_is_not_taken_for_a_job() {
    let server = TestServer::current(1);
    server.send_json("PUT", "/v1/workflows/pay", &json!({"steps": {"work": {"run": ":"}}})).await;
    let run = server.post("/v1/workflows/pay:run", "{}").await.json();
    let path = format!("/v1/jobs/{}", run["id"].as_str().unwrap());

    server.post(&format!("{path}:start"), "").await.problem(409);
    server.send_json("PATCH", &path, &json!({"priority": 90})).await.problem(409);

    let outcome = server.post("/v1/jobs:delete?state=running&dry_run=true", "").await.json();
    assert_eq!((&outcome["matched"], &outcome["left_out"][0]["role"]), (&json!(0), &json!("run")));
}
