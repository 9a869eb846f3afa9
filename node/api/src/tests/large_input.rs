//! Requests with very many mistakes or very long values get answers of a modest size.

use super::harness::TestServer;
use serde_json::{Value, json};

fn with_wrong_dependencies(count: usize) -> Value {
    json!({"kind": "noop", "payload": {}, "depends_on": vec![json!({}); count]})
}

/// Returns the numbers of listed and of omitted errors.
fn counts(problem: &Value) -> (usize, u64) {
    (problem["errors"].as_array().map_or(0, Vec::len), problem["omitted_errors"].as_u64().unwrap_or(0))
}

#[actix_web::test]
async fn a_problem_lists_a_hundred_errors_and_counts_the_rest() {
    let server = TestServer::with_slots(0);
    let few = server.post("/v1/jobs", &with_wrong_dependencies(100).to_string()).await.problem(400);
    assert_eq!((counts(&few), few.get("omitted_errors")), ((100, 0), None));
    let job = with_wrong_dependencies(500);
    let follows = json!({"kind": "noop", "payload": {}, "on_complete": job});
    for (path, body) in [("/v1/jobs", &job), ("/v1/jobs", &follows), ("/v1/jobs:batch?atomic=true", &json!([job]))] {
        assert_eq!(counts(&server.post(path, &body.to_string()).await.problem(400)), (100, 400), "{path}");
    }
}

#[actix_web::test]
async fn late_items_of_a_batch_have_one_error_each() {
    let server = TestServer::with_slots(0);
    let batch = json!(vec![with_wrong_dependencies(500); 30]);
    let answer = server.post("/v1/jobs:batch", &batch.to_string()).await.json();
    let found: Vec<_> = answer["results"].as_array().unwrap().iter().map(|item| counts(&item["problem"])).collect();
    assert_eq!(found, [vec![(100, 400); 10], vec![(1, 499); 20]].concat());
}

#[actix_web::test]
async fn a_batch_lists_a_thousand_warnings_and_counts_the_rest() {
    let server = TestServer::with_slots(1);
    let batch = json!(vec![json!({"kind": "noop", "payload": {}, "timeout": "1ms"}); 1_005]);
    let answer = server.post("/v1/jobs:batch", &batch.to_string()).await.json();
    let warned = answer["results"].as_array().unwrap().iter().filter(|item| item["warnings"].is_array());
    assert_eq!((warned.count(), &answer["omitted_warnings"]), (1_000, &json!(5)));
}

#[actix_web::test]
async fn long_values_are_not_repeated_in_full() {
    let server = TestServer::with_slots(0);
    let long = "é".repeat(100_000);
    for (field, value, advice) in [
        (long.as_str(), json!(1), "`alert`"),
        ("delay", json!(long), "\"1h30m\""),
        ("labels", json!({&long: "x"}), "control characters"),
    ] {
        let job = json!({"kind": "noop", "payload": {}, field: value});
        let problem = server.post("/v1/jobs", &job.to_string()).await.problem(400);
        assert!(problem.to_string().len() < 5_000, "{advice}");
        assert!(problem["detail"].as_str().unwrap().ends_with(advice), "{problem}");
    }
    let problem = server.get(&format!("/v1/{}", "x".repeat(50_000))).await.problem(404);
    assert!(problem.to_string().len() < 5_000);
}

#[actix_web::test]
async fn the_files_of_a_batch_have_a_limit() {
    let server = TestServer::with_slots(0);
    let files: Vec<Value> = (0..1_000).map(|n| json!({"path": n.to_string(), "content": ""})).collect();
    let job = json!({"kind": "exec", "payload": {"command": ["true"]}, "files": files}).to_string();
    let problem = server.post("/v1/jobs:batch", &vec![job; 51].join("\n")).await.problem(413);
    assert!(problem["detail"].as_str().unwrap().contains("more than 50000 files"), "{problem}");
    assert_eq!(server.node.jobs(), 0);
}
