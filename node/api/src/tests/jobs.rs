//! Single jobs: submitting, showing, awaiting, cancelling, retrying, deleting and explaining them.

use super::NOOP;
use super::harness::TestServer;
use relais_protocol::jobs::job::AttemptOutcome;
use serde_json::{Value, json};

#[actix_web::test]
async fn a_submit_returns_the_job_and_its_location() {
    let server = TestServer::with_slots(1);
    let body = r#"{"kind":"exec","name":"x","payload":{"command":["true"],  "env":{}},"timeout":"90s",
        "retry":{"max_attempts":3},"labels":{"team":"data"},"metadata":{"a":[1]}}"#;
    let response = server.post("/v1/jobs", body).await;
    assert_eq!(response.status, 201);
    let job = response.json();
    assert_eq!(response.header("location"), format!("/v1/jobs/{}", job["id"].as_str().unwrap()));
    assert_eq!(
        (response.header("relais-node"), response.header("relais-dispatcher"), response.header("relais-epoch")),
        ("n1", "n1", "1")
    );
    assert_eq!((&job["state"], &job["attempt"], &job["node"]), (&json!("running"), &json!(1), &json!("n1")));
    assert_eq!((&job["timeout"], &job["queue"], &job["priority"]), (&json!("1m30s"), &json!("default"), &json!(50)));
    assert_eq!(job["retry"]["maximum_interval"], "10m");
    assert_eq!(job["retry"]["backoff_coefficient"], 2.0);
    assert_eq!((&job["metadata"], &job["labels"]), (&json!({"a": [1]}), &json!({"team": "data"})));
    assert_eq!(job["created_at"], "2026-09-21T14:13:20.000Z");
    assert_eq!((&job["deduplicated"], &job["fence"]), (&json!(false), &json!(65_537)));
    // The text of the payload is unchanged.
    assert!(response.text.contains(r#""payload":{"command":["true"],  "env":{}}"#), "{}", response.text);
    let shown = server.get(response.header("location")).await;
    assert_eq!(shown.status, 200);
    assert_eq!(shown.json()["attempts"][0]["epoch"], 1);
}

#[actix_web::test]
async fn return_minimal_gives_a_short_response() {
    let server = TestServer::with_slots(0);
    let request = server.request("POST", "/v1/jobs").header("prefer", "return=minimal").body(NOOP);
    let response = server.send(request).await;
    assert_eq!(response.status, 201);
    let job = response.json();
    assert_eq!(job.as_object().unwrap().len(), 4);
    assert_eq!((&job["state"], &job["deduplicated"]), (&json!("queued"), &json!(false)));
    assert!(job["durability"].is_string(), "{job}");
}

#[actix_web::test]
async fn a_repeated_submit_with_a_key_creates_no_second_job() {
    let server = TestServer::with_slots(0);
    let keyed = |key: &str, body: &str| {
        server.send(server.request("POST", "/v1/jobs").header("idempotency-key", key).body(body.to_owned()))
    };
    let first = keyed("k", NOOP).await;
    assert_eq!(first.status, 201);
    let again = keyed("\"k\"", r#" {"payload": {}, "kind": "noop", "priority": 50}"#).await;
    let beyond = keyed("k", r#"{"kind":"noop","payload":{},"idempotency_key":"k"}"#).await;
    for again in [again, beyond] {
        assert_eq!(again.status, 200, "{}", again.text);
        assert_eq!(again.json()["id"], first.json()["id"]);
        assert_eq!(again.json()["deduplicated"], true);
    }
    let in_body = server.post("/v1/jobs", r#"{"kind":"noop","payload":{},"idempotency_key":"k"}"#).await;
    assert_eq!(in_body.status, 200);
    keyed("k", r#"{"kind":"noop","payload":{},"priority":1}"#).await.problem(422);
    keyed("k", r#"{"kind":"noop","payload":{},"idempotency_key":"other"}"#).await.problem(400);
    keyed("", NOOP).await.problem(400);
    assert_eq!(server.node.jobs(), 1);
}

#[actix_web::test]
async fn a_wait_ends_with_the_job_or_with_its_time_out() {
    let server = TestServer::with_slots(1);
    let over = server.post("/v1/jobs?wait=20ms", NOOP).await;
    assert_eq!(over.status, 202, "{}", over.text);
    let id = over.json()["id"].as_str().unwrap().to_owned();
    let unfinished = server.get(&format!("/v1/jobs/{id}?wait=20ms")).await;
    assert_eq!((unfinished.status, &unfinished.json()["state"]), (200, &json!("running")));
    let path = format!("/v1/jobs/{id}?wait=60s");
    let finishes = async {
        // The end is noticed whether it comes before or after the other request begins to wait.
        tokio::task::yield_now().await;
        server.node.finish(&id, AttemptOutcome::Succeeded);
    };
    let (waited, ()) = futures::join!(server.get(&path), finishes);
    assert_eq!((waited.status, &waited.json()["state"]), (200, &json!("succeeded")));
    for bad in ["wait=-1", "wait=11m", "wait=1s&wait=2s", "Wait=1s"] {
        server.post(&format!("/v1/jobs?{bad}"), NOOP).await.problem(400);
    }
    assert_eq!(server.node.jobs(), 1);
}

#[actix_web::test]
async fn a_submit_can_wait_for_its_job() {
    let server = TestServer::with_slots(1);
    let node = server.node.clone();
    let mut events = crate::backend::Backend::events(&*node);
    let finishes = async {
        loop {
            let batch = events.recv().await.unwrap();
            if let Some(relais_core::ledger::Event::Started { job, .. }) =
                batch.1.iter().find(|event| matches!(event, relais_core::ledger::Event::Started { .. }))
            {
                return node.finish(&job.to_string(), AttemptOutcome::Failed);
            }
        }
    };
    let (waited, ()) = futures::join!(server.post("/v1/jobs?wait=60s", NOOP), finishes);
    assert_eq!((waited.status, &waited.json()["state"]), (201, &json!("failed")));
    assert_eq!(waited.json()["error"], json!({"type": "exit", "message": "exit code 3", "code": null, "details": {}}));
    assert_eq!(waited.json()["attempts"][0]["output_tail"], "tail");
}

#[actix_web::test]
async fn queued_jobs_are_cancelled_at_once_and_running_ones_are_told_to_stop() {
    let server = TestServer::with_slots(1);
    let running = server.job(NOOP).await;
    let queued = server.job(NOOP).await;
    let now = server.post(&format!("/v1/jobs/{queued}:cancel"), r#"{"reason":"wrong input"}"#).await;
    assert_eq!((now.status, &now.json()["state"]), (200, &json!("cancelled")));
    assert_eq!(now.json()["cancel_requested"]["reason"], "wrong input");
    let told = server.send(server.request("POST", &format!("/v1/jobs/{running}:cancel"))).await;
    assert_eq!((told.status, &told.json()["state"]), (202, &json!("running")));
    assert!(told.json()["cancel_requested"]["at"].is_string());
    server.post(&format!("/v1/jobs/{queued}:cancel"), "{}").await.problem(409);
    let wrong = server.post(&format!("/v1/jobs/{running}:cancel"), r#"{"why":"x"}"#).await.problem(400);
    assert_eq!(wrong["errors"][0]["pointer"], "/why");
    server.post("/v1/jobs/00000000-0000-7000-8000-000000000000:cancel", "{}").await.problem(404);
}

#[actix_web::test]
async fn only_ended_jobs_can_be_retried_or_deleted() {
    let server = TestServer::with_slots(1);
    let id = server.job(NOOP).await;
    server.post(&format!("/v1/jobs/{id}:retry"), "{}").await.problem(409);
    server.delete(&format!("/v1/jobs/{id}")).await.problem(409);
    server.node.finish(&id, AttemptOutcome::Failed);
    let again = server.post(&format!("/v1/jobs/{id}:retry"), "{}").await;
    assert_eq!((again.status, &again.json()["attempt"]), (200, &json!(2)));
    server.node.finish(&id, AttemptOutcome::Succeeded);
    let gone = server.delete(&format!("/v1/jobs/{id}")).await;
    assert_eq!((gone.status, gone.text.as_str()), (204, ""));
    server.get(&format!("/v1/jobs/{id}")).await.problem(404);
}

#[actix_web::test]
async fn a_short_id_works_if_it_matches_one_job() {
    let server = TestServer::with_slots(0);
    let (one, other) = (server.job(NOOP).await, server.job(NOOP).await);
    let shared = one.chars().zip(other.chars()).take_while(|(a, b)| a == b).count();
    assert!(shared >= 3, "{one} {other}");
    let unique = &one[..=shared.max(4)];
    let found = server.get(&format!("/v1/jobs/{unique}")).await;
    assert_eq!((found.status, found.json()["id"].as_str().unwrap()), (200, one.as_str()));
    for bad in ["abc", "zzzz", "0", "ffff", "0196-"] {
        server.get(&format!("/v1/jobs/{bad}")).await.problem(404);
    }
    // Ids from the same millisecond share half of their digits.
    for n in 0..9u128 {
        let id = relais_protocol::ids::JobId::v7(1, n);
        let spec = relais_spec::job::check(NOOP.as_bytes(), None).unwrap().spec;
        let submit = relais_protocol::record::Submit { id, spec, body_hash: 0, submitted_by: String::new() };
        server.node.apply(vec![relais_protocol::record::Record::Submit(Box::new(submit))]);
    }
    let several = server.get("/v1/jobs/00000000").await.problem(409);
    assert_eq!(several["candidates"].as_array().unwrap().len(), 5);
}

#[actix_web::test]
async fn the_state_of_a_job_is_explained() {
    let server = TestServer::with_slots(1);
    let running = server.job(NOOP).await;
    let queued = server.job(NOOP).await;
    let later = server.job(r#"{"kind":"noop","payload":{},"delay":"1h"}"#).await;
    for (id, why) in [(&running, "it is running on n1"), (&queued, "it is next"), (&later, "no earlier than")] {
        let response = server.get(&format!("/v1/jobs/{id}/explain")).await.json();
        assert!(response["why"].as_str().unwrap().contains(why), "{response}");
    }
    server.node.finish(&running, AttemptOutcome::Failed);
    let response = server.get(&format!("/v1/jobs/{running}/explain")).await.json();
    assert!(
        response["why"].as_str().unwrap().starts_with("exit code 3 in attempt 1 on n1; 1 of 1 attempts failed"),
        "{response}"
    );
    let response = server.get(&format!("/v1/jobs/{later}")).await.json();
    assert_eq!((&response["state"], &response["delay"]), (&json!("scheduled"), &json!("1h")));
    assert_eq!(response["due_at"], "2026-09-21T15:13:20.000Z");
}

#[actix_web::test]
async fn an_invalid_spec_creates_no_job() {
    let server = TestServer::with_slots(0);
    for &(field, value, pointer) in super::job_specs::FIELDS {
        let text = format!(r#"{{"kind":"noop","payload":{{}},"{field}":{value}}}"#);
        let problem = server.post("/v1/jobs", &text).await.problem(400);
        assert_eq!(problem["errors"][0]["pointer"], pointer, "{text}");
    }
    assert_eq!(server.node.jobs(), 0);
}

#[actix_web::test]
async fn required_resources_are_shown_and_explained() {
    let server = TestServer::with_slots(4);
    let text = r#"{"kind":"noop","payload":{},"requires":{"cpu":1.5,"memory":"64GiB"},"placement":"pack"}"#;
    let id = server.job(text).await;
    let job = server.get(&format!("/v1/jobs/{id}")).await.json();
    assert_eq!(job["requires"], json!({"slots": 1, "cpu": 1.5, "memory": "64GiB", "labels": {}}));
    assert_eq!((&job["placement"], &job["state"]), (&json!("pack"), &json!("queued")));
    let response = server.get(&format!("/v1/jobs/{id}/explain")).await.json();
    assert_eq!(response["why"], "no online node has 64 GiB of memory; the largest has 8 GiB; it is next");
    let plain = server.job(NOOP).await;
    let job = server.get(&format!("/v1/jobs/{plain}")).await.json();
    assert_eq!(job["requires"], json!({"slots": 1, "cpu": null, "memory": null, "labels": {}}));
}

#[actix_web::test]
async fn progress_comes_from_the_node_and_is_stored_at_the_end() {
    let server = TestServer::with_slots(2);
    let id = server.job(r#"{"kind":"exec","payload":{"command":["true"]}}"#).await;
    let job = server.get(&format!("/v1/jobs/{id}")).await.json();
    assert_eq!(job["progress"], format!("{id} {}", job["fence"]), "{job}");
    let page = server.get("/v1/jobs").await.json();
    assert_eq!(page["jobs"][0]["progress"], job["progress"]);
    let silent = server.job(NOOP).await;
    assert_eq!(server.get(&format!("/v1/jobs/{silent}")).await.json()["progress"], Value::Null);
    server.node.finish(&id, AttemptOutcome::Failed);
    let job = server.get(&format!("/v1/jobs/{id}")).await.json();
    assert_eq!((&job["progress"], &job["attempts"][0]["progress"]), (&json!("9 of 10"), &json!("9 of 10")));
}

#[actix_web::test]
async fn the_end_of_a_job_is_explained() {
    let server = TestServer::with_slots(9);
    let why = async |id: &str| {
        let response = server.get(&format!("/v1/jobs/{id}/explain")).await.json();
        response["why"].as_str().unwrap().to_owned()
    };
    let good = server.job(NOOP).await;
    server.node.finish(&good, AttemptOutcome::Succeeded);
    assert_eq!(why(&good).await, "attempt 1 on n1 succeeded");
    let retry = r#"{"max_attempts":2,"initial_interval":"1s","jitter":"none"}"#;
    let bad = server.job(&format!(r#"{{"kind":"noop","payload":{{}},"retry":{retry}}}"#)).await;
    server.node.finish(&bad, AttemptOutcome::Failed);
    assert!(
        why(&bad)
            .await
            .starts_with("exit code 3 in attempt 1 on n1; 1 of 2 attempts failed; the next attempt starts at ")
    );
    server.node.pass(1_000);
    server.node.finish(&bad, AttemptOutcome::Failed);
    let told =
        format!("exit code 3 in attempt 2 on n1; 2 of 2 attempts failed; to run it again, use `relais retry {bad}`");
    assert_eq!(why(&bad).await, told);
    let retry = r#"{"max_attempts":5,"non_retryable":["exit:3"]}"#;
    let last = server.job(&format!(r#"{{"kind":"noop","payload":{{}},"retry":{retry}}}"#)).await;
    server.node.finish(&last, AttemptOutcome::Failed);
    let told = "exit code 3 in attempt 1 on n1; 1 of 5 attempts failed, and `non_retryable` excludes this error from retries; ";
    assert!(why(&last).await.starts_with(told), "{}", why(&last).await);
    let lost = server.job(r#"{"kind":"noop","payload":{},"retry":{"max_lost":0}}"#).await;
    server.node.finish(&lost, AttemptOutcome::Lost);
    let response = why(&lost).await;
    let told = "outcome unknown: too many attempts were lost (1, but `max_lost` is 0); last error: exit code 3; attempt 1 on n1 was the most recent";
    let advice = format!("before you run `relais retry {lost}`, check whether the work was already done");
    assert!(response.starts_with(told) && response.ends_with(&advice), "{response}");
    let gone = server.job(r#"{"kind":"noop","payload":{},"delay":"1h"}"#).await;
    server.post(&format!("/v1/jobs/{gone}:cancel"), r#"{"reason":"enough"}"#).await;
    assert!(why(&gone).await.ends_with(": enough"), "{}", why(&gone).await);
}

#[actix_web::test]
async fn the_default_maximum_does_not_cut_the_initial_interval() {
    let server = TestServer::with_slots(1);
    let job = server
        .post("/v1/jobs", r#"{"kind":"noop","payload":{},"retry":{"max_attempts":2,"initial_interval":"2h"}}"#)
        .await;
    assert_eq!(job.json()["retry"]["maximum_interval"], "2h");
}
