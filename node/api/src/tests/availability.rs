//! Requests without a dispatcher, with a full disk, to a node without a ledger, and to unknown routes.

use super::NOOP;
use super::harness::TestServer;
use crate::backend::{Backend, ForwardedRequest};
use crate::http::request::CallerDetails;
use bytes::Bytes;
use futures::TryStreamExt;
use relais_protocol::access::token::TokenRole;
use serde_json::Value;
use std::sync::atomic::Ordering;

#[actix_web::test]
async fn without_a_dispatcher_changes_fail_and_reads_may_be_outdated() {
    let server = TestServer::with_slots(0);
    let id = server.job(NOOP).await;
    server.node.has_dispatcher.store(false, Ordering::SeqCst);
    let refused = server.post("/v1/jobs", NOOP).await;
    let problem = refused.problem(503);
    assert_eq!(
        (refused.header("retry-after"), problem["type"].as_str()),
        ("1", Some("urn:relais:problem:no-dispatcher"))
    );
    assert_eq!(refused.header("relais-dispatcher"), "none");
    server.post("/v1/jobs:batch", &format!("[{NOOP}]")).await.problem(503);
    server.post(&format!("/v1/jobs/{id}:cancel"), "{}").await.problem(503);
    let known = server.get(&format!("/v1/jobs/{id}")).await;
    assert_eq!((known.status, known.header("relais-staleness-ms")), (200, "7"));
    for unknown in ["00000000-0000-7000-8000-000000000000", "ffff"] {
        let response = server.get(&format!("/v1/jobs/{unknown}")).await;
        response.problem(503);
        assert_eq!(response.header("retry-after"), "1");
        // A local read is only about the data of this node.
        server.get(&format!("/v1/jobs/{unknown}?consistency=local")).await.problem(404);
    }
    server.get("/v1/nodes/n9").await.problem(503);
    assert_eq!(server.get("/v1/jobs").await.header("relais-staleness-ms"), "7");
    assert_eq!(server.get("/v1/cluster").await.status, 200);
    server.node.has_dispatcher.store(true, Ordering::SeqCst);
    let linearizable = server.get(&format!("/v1/jobs/{id}")).await;
    assert_eq!((linearizable.status, linearizable.header("relais-staleness-ms")), (200, ""));
    let local = server.get(&format!("/v1/jobs/{id}?consistency=local")).await;
    assert_eq!((local.status, local.header("relais-staleness-ms")), (200, "7"));
    server.get("/v1/jobs/00000000-0000-7000-8000-000000000000").await.problem(404);
    assert_eq!(server.node.jobs(), 1);
}

#[actix_web::test]
async fn a_full_disk_gives_507() {
    let server = TestServer::with_slots(0);
    server.node.disk_full.store(true, Ordering::SeqCst);
    server.post("/v1/jobs", NOOP).await.problem(507);
}

#[actix_web::test]
async fn a_node_without_a_ledger_forwards_requests() {
    let server = TestServer::with_slots(0);
    server.node.has_ledger.store(false, Ordering::SeqCst);
    assert_eq!(server.get("/v1/jobs?limit=2").await.text, r#"{"passed":"on"}"#);
    assert_eq!(server.get("/v1/jobs/0196/logs?follow=true").await.text, r#"{"passed":"on"}"#);
    assert_eq!(server.post("/v1/jobs", NOOP).await.header("location"), "/there");
    server.post("/v1/schedules/a:trigger", "").await;
    let batch = server.post("/v1/jobs:batch", &format!("[{NOOP}]")).await;
    assert_eq!((batch.status, batch.json()["results"][0]["status"].as_u64()), (200, Some(201)));
    assert_eq!(server.get("/livez").await.status, 200);
    let asked = server.node.asked.lock().clone();
    let asked: Vec<_> =
        asked.iter().map(|one| (one.method.as_str(), one.target.as_str(), one.repeatable, one.id.is_some())).collect();
    let expected = [
        ("GET", "/v1/jobs?limit=2", true, false),
        ("GET", "/v1/jobs/0196/logs?follow=true", true, false),
        ("POST", "/v1/jobs", true, true),
        ("POST", "/v1/schedules/a:trigger", false, false),
    ];
    assert_eq!(asked, expected);
}

pub(super) fn asked(method: &str, target: &str, body: &str) -> ForwardedRequest {
    ForwardedRequest {
        method: method.to_owned(),
        target: target.to_owned(),
        body: body.as_bytes().to_vec(),
        repeatable: true,
        id: None,
        key: None,
        trace: None,
        minimal: false,
        last_event_id: None,
        caller: ("boss".to_owned(), TokenRole::Admin),
        caller_details: b"{}".to_vec(),
    }
}

#[actix_web::test]
async fn forwarded_requests_are_handled() {
    fn sent<T: Send>(future: T) -> T {
        future
    }
    let server = TestServer::with_slots(0);
    let id = server.node.new_job_id();
    let question = ForwardedRequest { id: Some(id), key: Some("once".to_owned()), ..asked("POST", "/v1/jobs", NOOP) };
    for (status, deduplicated) in [(201, false), (201, false)] {
        let answer = sent(server.api.answer_forwarded(question.clone())).await;
        let body: Vec<Bytes> = answer.body.try_collect().await.unwrap();
        let job: Value = serde_json::from_slice(&body.concat()).unwrap();
        assert_eq!((answer.head.status, answer.head.whole), (status, true), "{job}");
        let response = (job["id"].as_str(), job["submitted_by"].as_str(), job["deduplicated"].as_bool());
        assert_eq!(response, (Some(id.to_string().as_str()), Some("boss"), Some(deduplicated)));
        assert_eq!(answer.head.headers[0], ("location".to_owned(), format!("/v1/jobs/{id}")));
    }
    assert_eq!(server.node.jobs(), 1, "the repeated request has the same id");
    for (method, target, expected) in
        [("GET", "/v1/jobs/ffff", 404), ("GET", "/livez", 404), ("PUT", "/v1/jobs", 405), ("GET", "/v1/jobs?x=1", 400)]
    {
        let head = server.api.answer_forwarded(asked(method, target, "")).await.head;
        assert_eq!((head.status, head.content_type.as_str()), (expected, "application/problem+json"), "{target}");
    }
    let standing = server.api.token_status_json(b"").await;
    assert_eq!(standing, br#"{"any_token":false,"any_admin":false,"shown":null}"#);
    // A stream lasts only as long as its token.
    server.post("/v1/tokens", r#"{"role":"admin","name":"boss"}"#).await;
    let token = server.node.ledger().tokens().map(|token| token.id).next();
    let caller_details = serde_json::to_vec(&CallerDetails { token, ..CallerDetails::default() }).unwrap();
    let events = ForwardedRequest { caller_details, ..asked("GET", "/v1/events", "") };
    let followed = server.api.answer_forwarded(events).await.head;
    assert_eq!((followed.status, followed.whole), (200, false));
}

#[actix_web::test]
async fn every_error_is_a_problem_document() {
    let server = TestServer::with_slots(0);
    assert_eq!(server.get("/v2/jobs").await.problem(404)["instance"], "/v2/jobs");
    let response = server.send(server.request("PUT", "/v1/jobs")).await;
    response.problem(405);
    assert_eq!(response.header("allow"), "GET, HEAD, POST");
    for body in ["", "{", "[]", "5", "{\"kind\":", "{} {}", "\u{0}", &"[".repeat(100_000)] {
        server.post("/v1/jobs", body).await.problem(400);
    }
    let form = server.request("POST", "/v1/jobs").header("content-type", "application/x-www-form-urlencoded");
    server.send(form.body(NOOP)).await.problem(415);
    let lines = server.request("POST", "/v1/jobs").header("content-type", "application/x-ndjson");
    server.send(lines.body(NOOP)).await.problem(415);
    assert_eq!(server.node.jobs(), 0);
    // A missing content type means JSON.
    assert_eq!(server.send(server.request("POST", "/v1/jobs").body(NOOP)).await.status, 201);
}

#[actix_web::test]
async fn a_failed_operation_says_whether_trying_again_can_help() {
    let server = TestServer::with_slots(0);
    let refused = server.post("/v1/cluster:handover", "{}").await;
    assert_eq!((refused.status, refused.header("retry-after")), (409, ""));
    server.node.has_dispatcher.store(false, Ordering::SeqCst);
    let unavailable = server.post("/v1/cluster:rotate-ca", "").await;
    assert_eq!((unavailable.status, unavailable.header("retry-after")), (409, "1"));
}

#[actix_web::test]
async fn a_batch_needs_the_ledger_for_the_secrets_that_it_names_however_they_are_spelt() {
    let server = TestServer::with_slots(0);
    let job =
        |name: &str| format!(r#"{{"kind":"exec","payload":{{"command":["x"],"env":{{"A":{{"{name}":"db"}}}}}}}}"#);
    let follows = format!(r#"{{"kind":"noop","payload":{{}},"on_complete":{}}}"#, job("secret"));
    let naming = [job("secret"), job(r"s\u0065cret"), follows];
    let details =
        async |body: &str| server.post("/v1/jobs", body).await.problem(400)["errors"][0]["detail"].to_string();
    for body in &naming {
        assert!(details(body).await.contains("there is no secret `db`"), "{body}");
    }
    server.node.has_ledger.store(false, Ordering::SeqCst);
    for body in &naming {
        assert_eq!(server.post("/v1/jobs:batch", &format!("[{NOOP},{body}]")).await.text, r#"{"passed":"on"}"#);
    }
    assert_eq!(server.node.jobs(), 0, "a batch that is forwarded is not also submitted here");
    let words = r#"[{"kind":"external","name":"secret","payload":{"copy":"\u00e9"}}]"#;
    assert_eq!(server.post("/v1/jobs:batch", words).await.json()["results"][0]["status"], 201);
}
