//! Runs with large results, and their readers.

use super::harness::TestServer;
use crate::backend::Backend;
use futures::FutureExt;
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::job::AttemptOutcome;
use relais_protocol::record::{Finish, Record};
use relais_workflow::Driver;
use serde_json::{Value, json};

/// Starts a run, and lets each of its jobs succeed with this result. Returns the path of the run.
async fn finished_run(server: &TestServer, steps: Value, result: &Value) -> String {
    let path = start_run(server, steps).await;
    advance(server, Some(result));
    path
}

/// Returns the path of a new run.
pub(super) async fn start_run(server: &TestServer, steps: Value) -> String {
    let started = server.send_json("POST", "/v1/runs", &json!({"definition": {"workflow": "w", "steps": steps}})).await;
    assert_eq!(started.status, 201, "{}", started.text);
    started.header("location").to_owned()
}

/// Decides steps and ends attempts until nothing is left to do. Each attempt succeeds with the result, or fails if there is none.
pub(super) fn advance(server: &TestServer, result: Option<&Value>) {
    let finish = |(job, fence)| {
        Record::Finish(Box::new(Finish {
            job,
            fence,
            node: NodeId(1),
            outcome: if result.is_some() { AttemptOutcome::Succeeded } else { AttemptOutcome::Failed },
            exit_code: Some(i32::from(result.is_none())),
            signal: None,
            error: None,
            result: result.map(Value::to_string),
            progress: None,
            output_tail: Vec::new(),
            fields: Default::default(),
        }))
    };
    loop {
        let mut records = Driver::default().decide(&|| server.node.ledger());
        records.extend(server.node.ledger().running_on(NodeId(1)).map(finish));
        if records.is_empty() {
            return;
        }
        server.node.apply(records);
    }
}

#[actix_web::test]
async fn a_run_with_long_results_is_sent_in_parts_and_arrives_whole() {
    let server = TestServer::current(100);
    let result = json!({"text": "x".repeat(60_000)});
    let many = json!({"for_each": "${{ range(75) }}", "run": ":"});
    let path =
        finished_run(&server, json!({"a": many, "b": {"run": ":"}, "c": {"for_each": [1], "run": ":"}}), &result).await;

    let response = server.get(&path).await;
    assert_eq!(response.header("transfer-encoding"), "chunked");
    let run = response.json();
    assert_eq!(run["state"], "succeeded");
    assert!(run["steps"]["a"]["results"] == json!(vec![&result; 75]));
    assert!(run["steps"]["b"]["result"] == result && run["steps"]["c"]["results"] == json!([result]));

    let short = server.get(&format!("{path}?without_results=true")).await;
    assert_eq!(short.json(), server.get("/v1/runs").await.json()["runs"][0]);
}

#[actix_web::test]
async fn only_the_readers_of_results_wait_for_memory() {
    let server = TestServer::current(4);
    let path = finished_run(&server, json!({"a": {"for_each": [1, 2], "run": ":"}}), &json!(7)).await;
    let taken: Vec<_> = std::iter::from_fn(|| server.api.response_memory.reserve().now_or_never()).collect();

    let mut with_results = Box::pin(server.get(&path));
    let short_path = format!("{path}?without_results=true");
    for _ in 0..20 {
        tokio::select! {
            biased;
            early = &mut with_results => panic!("it was answered without memory: {early:?}"),
            short = server.get(&short_path) => assert_eq!(short.status, 200),
        }
    }

    drop(taken);
    assert_eq!(with_results.await.json()["steps"]["a"]["results"], json!([7, 7]));
}

#[actix_web::test]
async fn a_payload_with_many_maps_is_still_checked() {
    let server = TestServer::current(0);
    let rows = vec![json!({"id": 1}); 5_000];
    let http = |header: &str| json!({"kind": "http", "payload": {"body": rows, "headers": {header: "x"}, "url": "http://localhost/"}});
    assert_eq!(server.send_json("POST", "/v1/jobs", &http("fine")).await.status, 201);

    for (job, pointer) in [
        (http("not fine"), "/payload/headers/not fine"),
        (json!({"kind": "copy", "payload": {"from": rows}}), "/payload"),
    ] {
        assert_eq!(server.send_json("POST", "/v1/jobs", &job).await.problem(400)["errors"][0]["pointer"], pointer);
    }
}

#[actix_web::test]
async fn a_step_that_is_retried_says_when() {
    let server = TestServer::current(1);
    let retry = json!({"max_attempts": 2, "initial_interval": "5m", "jitter": "none"});
    let run = start_run(&server, json!({"load": {"run": ":", "retry": retry}})).await;
    advance(&server, None);

    let shown = server.get(&run).await.json();
    let step = &shown["steps"]["load"];
    assert_eq!(step["state"], "retrying");
    assert!(step["reason"].as_str().unwrap().contains("the next attempt is at 20"), "{step}");
}
