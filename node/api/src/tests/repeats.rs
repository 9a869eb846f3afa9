//! Requests that a node sends twice, because the answer to the first try was lost.

use super::NOOP;
use super::audit::with;
use super::availability::asked;
use super::harness::TestServer;
use crate::audit;
use crate::backend::ForwardedRequest;
use crate::http::request::CallerDetails;
use serde_json::json;
use std::sync::atomic::Ordering;

const SCHEDULE: &str = r#"{"cron":"@daily","job":{"kind":"noop","payload":{}}}"#;

#[actix_web::test]
async fn a_change_that_is_proposed_twice_succeeds_and_a_second_request_is_refused() {
    let server = TestServer::with_slots(0);
    let job = format!("/v1/jobs/{}", server.job(NOOP).await);
    let group = server.post("/v1/jobs", r#"{"kind":"noop","payload":{},"array":{"count":2}}"#).await.json();
    let group = format!("/v1/groups/{}:cancel", group["group"].as_str().unwrap());
    assert_eq!(with(&server, "", "PUT", "/v1/schedules/nightly", SCHEDULE).await.status, 201);
    let admin = server.post("/v1/tokens", r#"{"role":"admin"}"#).await.json();
    let admin = admin["token"].as_str().unwrap();
    let reader = with(&server, admin, "POST", "/v1/tokens", r#"{"role":"read"}"#).await.json();
    let reader = format!("/v1/tokens/{}", reader["id"].as_str().unwrap());

    server.node.repeats_proposals.store(true, Ordering::SeqCst);
    for (method, path, expected) in [
        ("POST", format!("{job}:cancel"), [200, 409]),
        ("POST", format!("{job}:retry"), [200, 409]),
        ("POST", format!("{job}:cancel"), [200, 409]),
        ("DELETE", job.clone(), [204, 404]),
        ("POST", group, [200, 409]),
        ("DELETE", "/v1/schedules/nightly".to_owned(), [204, 404]),
        ("DELETE", reader, [204, 404]),
    ] {
        for status in expected {
            let response = with(&server, admin, method, &path, "").await;
            assert_eq!(response.status, status, "{method} {path}: {}", response.text);
        }
    }
}

#[actix_web::test]
async fn a_bulk_change_counts_what_its_first_try_did() {
    let server = TestServer::with_slots(0);
    for _ in 0..3 {
        server.job(NOOP).await;
    }
    server.node.repeats_proposals.store(true, Ordering::SeqCst);
    for path in ["/v1/jobs:cancel?all=true", "/v1/jobs:retry?all=true"] {
        let counts = server.post(path, "").await.json();
        assert_eq!(counts, json!({"matched": 3, "changed": 3, "refused": 0, "dry_run": false}), "{path}");
    }
    for cancelled in [3, 0] {
        assert_eq!(server.post("/v1/queues/default:purge", "").await.json()["cancelled"], cancelled);
    }
}

#[actix_web::test]
async fn a_request_that_is_forwarded_twice_succeeds_twice() {
    let server = TestServer::with_slots(0);
    let job = format!("/v1/jobs/{}", server.job(NOOP).await);
    let connection = r#"{"type":"file","path":"/srv/export"}"#;
    assert_eq!(with(&server, "", "PUT", "/v1/connections/export", connection).await.status, 201);
    for (method, path, done, refused) in [
        ("POST", format!("{job}:cancel"), 200, 409),
        ("DELETE", job.clone(), 204, 404),
        ("DELETE", "/v1/connections/export".to_owned(), 204, 404),
    ] {
        let (first, second) = (audit::new_id(&server.api), audit::new_id(&server.api));
        for (entry, status) in [(first, done), (first, done), (second, refused)] {
            let caller_details = serde_json::to_vec(&CallerDetails { entry: Some(entry), ..Default::default() });
            let request = ForwardedRequest { caller_details: caller_details.unwrap(), ..asked(method, &path, "") };
            assert_eq!(server.api.answer_forwarded(request).await.head.status, status, "{method} {path}");
        }
    }
}
