//! Runs, approvals, steps and instances are stored as jobs, but figures, filters and tokens treat each as what it is.

use super::harness::TestServer;
use super::runs::{advance, start_run};
use serde_json::{Value, json};

fn left_out(outcome: &Value) -> Vec<String> {
    let parts = outcome["left_out"].as_array().into_iter().flatten();
    parts.map(|part| format!("{} {}", part["count"], part["role"].as_str().unwrap())).collect()
}

#[actix_web::test]
async fn runs_that_wait_for_an_approval_are_not_running_in_their_queue() {
    let server = TestServer::current(4);
    for _ in 0..2 {
        start_run(&server, json!({"ask": {"approval": {"text": "Go?"}}})).await;
    }
    advance(&server, None);

    assert_eq!(server.get("/v1/queues/default").await.json()["running"], 0);
    assert!(server.get("/metrics").await.text.contains("relais_jobs{state=\"running\"} 0\n"));
    assert_eq!(server.get("/v1/jobs?state=running").await.json()["jobs"].as_array().unwrap().len(), 4);
}

#[actix_web::test]
async fn a_failed_step_counts_as_one_failure() {
    let server = TestServer::current(4);
    let steps = json!({"a": {"run": ":"}, "b": {"needs": ["a"], "run": ":"}, "c": {"needs": ["b"], "run": ":"}});
    let run = start_run(&server, steps).await;
    advance(&server, None);
    assert_eq!(server.get(&run).await.json()["state"], "failed");

    let metrics = server.get("/metrics").await.text;
    for (outcome, count) in [("failed", 1), ("cancelled", 0)] {
        assert!(
            metrics.contains(&format!("relais_jobs_finished_total{{outcome=\"{outcome}\"}} {count}\n")),
            "{metrics}"
        );
    }
}

#[actix_web::test]
async fn a_cancel_by_filter_leaves_services_running() {
    let server = TestServer::current(4);
    let set = server.send_json("PUT", "/v1/services/web", &json!({"command": ["sleep", "600"]})).await;
    assert_eq!(set.status, 201, "{}", set.text);
    server.send_json("POST", "/v1/jobs", &json!({"kind": "noop", "payload": {}})).await;

    let outcome = server.send_json("POST", "/v1/jobs:cancel?state=running&queue=default", &json!({})).await.json();
    assert_eq!(outcome["changed"], 1);
    assert_eq!(left_out(&outcome), ["1 instance"]);
}

#[actix_web::test]
async fn a_retry_by_filter_takes_the_jobs_and_names_what_it_leaves_out() {
    let server = TestServer::current(4);
    start_run(&server, json!({"a": {"run": ":"}})).await;
    server.send_json("POST", "/v1/jobs", &json!({"kind": "noop", "payload": {}})).await;
    advance(&server, None);

    let outcome = server.send_json("POST", "/v1/jobs:retry?state=failed", &json!({})).await.json();
    assert_eq!([&outcome["matched"], &outcome["changed"], &outcome["refused"]], [1, 1, 0]);
    assert_eq!(left_out(&outcome), ["1 run", "1 step"]);
}

#[actix_web::test]
async fn a_rejection_has_its_own_type_of_error() {
    let server = TestServer::current(4);
    let run = start_run(&server, json!({"ask": {"approval": {"text": "Go?"}}})).await;
    advance(&server, None);

    let answered = server.send_json("POST", &format!("{run}:reject"), &json!({"step": "ask"})).await.json();
    let job = server.get(&format!("/v1/jobs/{}", answered["steps"]["ask"]["job"].as_str().unwrap())).await.json();
    assert_eq!(job["error"]["type"], "rejected");
}
