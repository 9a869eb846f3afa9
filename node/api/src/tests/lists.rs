//! Lists, pages and counts of jobs.

use super::NOOP;
use super::harness::TestServer;
use relais_protocol::jobs::job::AttemptOutcome;
use serde_json::{Value, json};

fn ids(page: &Value) -> Vec<String> {
    page["jobs"].as_array().unwrap().iter().map(|job| job["id"].as_str().unwrap().to_owned()).collect()
}

#[actix_web::test]
async fn pages_have_no_gaps_and_no_duplicates() {
    let server = TestServer::with_slots(0);
    let mut made = Vec::new();
    for _ in 0..7 {
        made.push(server.job(NOOP).await);
    }
    made.reverse();
    let mut seen = Vec::new();
    let mut path = "/v1/jobs?limit=3".to_owned();
    loop {
        let page = server.get(&path).await.json();
        seen.extend(ids(&page));
        match page["next_cursor"].as_str() {
            Some(cursor) => path = format!("/v1/jobs?limit=3&cursor={cursor}"),
            None => break,
        }
        // Jobs that are submitted meanwhile are newer, so they appear on no later page.
        server.job(NOOP).await;
    }
    assert_eq!(seen, made);
}

#[actix_web::test]
async fn lists_can_be_filtered() {
    let server = TestServer::with_slots(1);
    let ran =
        server.job(r#"{"kind":"noop","payload":{},"name":"nightly report","labels":{"team":"data","a":"b"}}"#).await;
    server.node.finish(&ran, AttemptOutcome::Failed);
    server.node.pass(10_000);
    let other = server.job(r#"{"kind":"noop","payload":{},"queue":"q2","delay":"1h","labels":{"team":"data"}}"#).await;
    let cases = [
        ("state=failed", vec![&ran]),
        ("state=failed,scheduled", vec![&other, &ran]),
        ("state=failed&state=scheduled", vec![&other, &ran]),
        ("queue=q2", vec![&other]),
        ("label=team:data", vec![&other, &ran]),
        ("label=team:data&label=a:b", vec![&ran]),
        ("name=report", vec![&ran]),
        ("search=NIGHTLY", vec![&ran]),
        ("search=team=data", vec![&other, &ran]),
        ("node=n1", vec![&ran]),
        ("since=2026-09-21T14:13:25Z", vec![&other]),
        ("until=2026-09-21T14:13:25Z", vec![&ran]),
        ("state=queued", vec![]),
    ];
    for (query, expected) in cases {
        let page = server.get(&format!("/v1/jobs?{query}")).await;
        assert_eq!(page.status, 200, "{query}: {}", page.text);
        assert_eq!(ids(&page.json()), expected.into_iter().cloned().collect::<Vec<_>>(), "{query}");
        assert_eq!(page.json()["next_cursor"], Value::Null);
    }
}

#[actix_web::test]
async fn invalid_queries_are_refused() {
    let server = TestServer::with_slots(0);
    let wrong = [
        "state=lost",
        "queue=A",
        "label=x",
        "node=n9",
        "since=yesterday",
        "limit=0",
        "limit=501",
        "limit=x",
        "cursor=7",
        "cursor=c123",
        "status=failed",
        "limit=1&limit=2",
        "consistency=eventual",
    ];
    for query in wrong {
        server.get(&format!("/v1/jobs?{query}")).await.problem(400);
    }
    server.get("/v1/jobs:count?group_by=color").await.problem(400);
}

#[actix_web::test]
async fn jobs_are_counted_by_state_and_queue() {
    let server = TestServer::with_slots(1);
    server.job(NOOP).await;
    server.job(NOOP).await;
    server.job(r#"{"kind":"noop","payload":{},"queue":"q2","delay":"1h"}"#).await;
    let by_state = server.get("/v1/jobs:count?group_by=state").await.json();
    assert_eq!(by_state["total"], 3);
    let groups = &by_state["groups"];
    assert_eq!((&groups["running"], &groups["queued"], &groups["scheduled"]), (&json!(1), &json!(1), &json!(1)));
    assert_eq!(groups["expired"], 0);
    let by_queue = server.get("/v1/jobs:count?group_by=queue").await.json();
    assert_eq!(by_queue, json!({"total": 3, "groups": {"default": 2, "q2": 1}}));
}

#[actix_web::test]
async fn a_list_has_only_the_wanted_fields() {
    let server = TestServer::with_slots(0);
    let id = server.job(NOOP).await;
    assert_eq!(server.get("/v1/jobs?fields=state").await.json()["jobs"], json!([{"id": id, "state": "queued"}]));
    assert_eq!(server.get("/v1/jobs?fields=payload").await.json()["jobs"], json!([{"id": id, "payload": {}}]));
    assert!(server.get("/v1/jobs?fields=state,staet").await.problem(400).to_string().contains("`staet`"));
}

#[actix_web::test]
async fn schedules_have_pages() {
    let server = TestServer::with_slots(0);
    let body = format!(r#"{{"cron": "@daily", "job": {NOOP}}}"#);
    for name in ["c", "a", "b"] {
        super::audit::with(&server, "", "PUT", &format!("/v1/schedules/{name}"), &body).await;
    }
    for (query, names, next) in [("limit=2", "ab", Some("b")), ("limit=1&cursor=b", "c", None), ("", "abc", None)] {
        let page = server.get(&format!("/v1/schedules?{query}")).await.json();
        let listed: String =
            page["schedules"].as_array().unwrap().iter().filter_map(|one| one["name"].as_str()).collect();
        assert_eq!((listed.as_str(), page["next_cursor"].as_str()), (names, next));
    }
}
