//! Dependencies between jobs of one batch.

use super::NOOP;
use super::harness::TestServer;
use serde_json::{Value, json};

async fn batch(server: &TestServer, key: Option<&str>, jobs: &Value) -> Vec<Value> {
    let mut request = server.request("POST", "/v1/jobs:batch").header("content-type", "application/json");
    if let Some(key) = key {
        request = request.header("idempotency-key", key);
    }
    let response = server.send(request.body(jobs.to_string())).await;
    assert_eq!(response.status, 200, "{}", response.text);
    response.json()["results"].as_array().expect("results").clone()
}

fn job(name: &str, parents: &[&str]) -> Value {
    let depends_on: Vec<Value> = parents.iter().map(|parent| json!({"ref": parent})).collect();
    json!({"kind": "noop", "payload": {}, "ref": name, "depends_on": depends_on})
}

fn statuses(results: &[Value]) -> Vec<u64> {
    results.iter().map(|item| item["status"].as_u64().expect("a status")).collect()
}

#[actix_web::test]
async fn children_may_precede_their_parents() {
    let server = TestServer::with_slots(0);
    let results = batch(&server, None, &json!([job("c", &["a", "b"]), job("a", &[]), job("b", &["a"])])).await;
    assert_eq!(statuses(&results), [201, 201, 201]);
    let child = server.get(&format!("/v1/jobs/{}", results[0]["id"].as_str().unwrap())).await.json();
    assert_eq!((child["state"].as_str(), child["depends_on"][0]["on"].as_str()), (Some("blocked"), Some("succeeded")));
    assert_eq!(child["depends_on"][0]["id"], results[1]["id"]);
    assert_eq!(child["depends_on"][1]["id"], results[2]["id"]);
    let why = server.get(&format!("/v1/jobs/{}/explain", results[0]["id"].as_str().unwrap())).await.json();
    assert!(why["why"].as_str().unwrap().contains("is waiting for 2 jobs"), "{why}");
}

#[actix_web::test]
async fn cycles_unknown_names_and_invalid_parents_affect_only_their_children() {
    let server = TestServer::with_slots(0);
    let jobs = json!([
        job("a", &["b"]),
        job("b", &["c"]),
        job("c", &["a"]),
        job("d", &["c"]),
        job("e", &["nobody"]),
        job("f", &["e"]),
        job("g", &[]),
        job("g", &[]),
        job("h", &["g"]),
        job("i", &["i"]),
    ]);
    let results = batch(&server, None, &jobs).await;
    assert_eq!(statuses(&results), [400, 400, 400, 400, 400, 400, 201, 400, 201, 400]);
    let pointer = |at: usize| results[at]["problem"]["errors"][0]["pointer"].clone();
    assert_eq!([pointer(0), pointer(4), pointer(7)], ["/depends_on", "/depends_on/0/ref", "/ref"]);
    assert_eq!(server.node.jobs(), 2);
    server
        .post("/v1/jobs:batch?atomic=true", &json!([job("a", &["b"]), job("b", &["a"])]).to_string())
        .await
        .problem(400);
    assert_eq!(server.node.jobs(), 2);
}

#[actix_web::test]
async fn a_repeated_batch_with_a_key_creates_no_second_graph() {
    let server = TestServer::with_slots(0);
    let first = batch(&server, Some("K"), &json!([job("a", &[]), job("b", &["a"])])).await;
    let again = batch(&server, Some("K"), &json!([job("a", &[]), job("b", &["a"])])).await;
    assert_eq!((statuses(&first), statuses(&again)), (vec![201, 201], vec![200, 200]));
    assert_eq!(first[1]["id"], again[1]["id"]);
    // If only the parent was submitted before, the child depends on the existing job.
    let parent = batch(&server, Some("L"), &json!([job("a", &[])])).await;
    let both = batch(&server, Some("L"), &json!([job("a", &[]), job("b", &["a"])])).await;
    assert_eq!(statuses(&both), [200, 201]);
    let child = server.get(&format!("/v1/jobs/{}", both[1]["id"].as_str().unwrap())).await.json();
    assert_eq!(child["depends_on"][0]["id"], parent[0]["id"]);
}

#[actix_web::test]
async fn a_single_job_can_only_depend_on_job_ids() {
    let server = TestServer::with_slots(0);
    let problem = server.post("/v1/jobs", &job("a", &["b"]).to_string()).await.problem(400);
    assert_eq!(
        (problem["errors"][0]["pointer"].as_str(), problem["errors"].as_array().map(Vec::len)),
        (Some("/ref"), Some(2))
    );
    let unknown = r#"{"kind":"noop","payload":{},"depends_on":[{"id":"01963a0c-0000-7000-8000-000000000000"}]}"#;
    server.post("/v1/jobs", unknown).await.problem(422);
    let id = server.job(NOOP).await;
    let known = format!(r#"{{"kind":"noop","payload":{{}},"depends_on":[{{"id":"{id}","on":"failed"}}]}}"#);
    assert_eq!(server.post("/v1/jobs", &known).await.json()["state"], "blocked");
}
