//! Requests whose premises change between the node's check and the commit.

use super::NOOP;
use super::audit::with;
use super::auth::token;
use super::harness::TestServer;
use super::run_order::{backfill, decide, send};
use crate::backend::Backend;
use relais_protocol::access::token::SIGN_ON;
use relais_protocol::fields::{Fields, field};
use relais_protocol::ids::JobId;
use relais_protocol::record::Record;
use relais_protocol::schedules::schedule::ScheduleName;
use relais_protocol::time::UnixMs;
use serde_json::json;
use std::sync::atomic::Ordering;

/// Returns the secret and the id of a new admin token.
async fn admin(server: &TestServer) -> (String, u64) {
    let secret = token(server, r#"{"role":"admin","name":"old"}"#).await;
    let id = server.node.ledger().tokens().find(|token| token.name == "old").unwrap().id;
    (secret, id)
}

async fn with_workflow() -> TestServer {
    let server = TestServer::current(4);
    send(&server, "PUT", "/v1/workflows/w", json!({"steps": {"a": {"run": ":"}}})).await;
    server
}

/// Lets a backfill at another node start the second day just before the next commit.
fn start_second_day_elsewhere(server: &TestServer) {
    let time = UnixMs::parse_rfc3339("2021-05-02T00:00:00Z").unwrap();
    let fields = Fields::of(field::Time(time)).with(field::Backfill(None));
    let name = ScheduleName::parse("w").unwrap();
    server.node.before_commit.lock().push(Record::ScheduleTriggered { name, job: JobId(7), by: String::new(), fields });
}

#[actix_web::test]
async fn a_token_that_is_revoked_before_the_commit_changes_nothing() {
    let server = TestServer::current(0);
    token(&server, r#"{"role":"admin"}"#).await;
    for (method, path, body) in [
        ("POST", "/v1/jobs", NOOP.to_owned()),
        ("POST", "/v1/jobs:batch", format!("[{NOOP},{NOOP}]")),
        ("POST", "/v1/tokens", r#"{"role":"admin"}"#.to_owned()),
        ("PUT", "/v1/schedules/nightly", format!(r#"{{"cron":"@daily","job":{NOOP}}}"#)),
    ] {
        let (secret, id) = admin(&server).await;
        server.node.before_commit.lock().push(Record::TokenRevoked { id });
        with(&server, &secret, method, path, &body).await.problem(401);
    }

    assert_eq!(server.node.jobs(), 0);
    assert_eq!(server.node.ledger().tokens().count(), 1);
    assert_eq!(server.node.ledger().schedules().count(), 0);
}

#[actix_web::test]
async fn a_node_that_is_behind_starts_no_operation_for_a_revoked_token() {
    let server = TestServer::current(0);
    for (method, path) in [("POST", "/v1/cluster:rotate-ca"), ("DELETE", "/v1/nodes/n1")] {
        let (secret, id) = admin(&server).await;
        server.node.unapplied.lock().push(Record::TokenRevoked { id });
        with(&server, &secret, method, path, "").await.problem(401);
    }
}

#[actix_web::test]
async fn a_request_without_a_token_fails_if_the_cluster_is_closed_before_the_commit() {
    let first = json!({"id": 1, "name": "first", "role": "Admin", "hash": vec![9; 32], "created_at": 1});
    let first = Record::TokenCreated(serde_json::from_value(first).unwrap());
    for closing in [first, Record::put_state(SIGN_ON, "{}".to_owned())] {
        let server = TestServer::current(0);
        server.node.before_commit.lock().push(closing);
        server.post("/v1/jobs", NOOP).await.problem(401);
        assert_eq!(server.node.jobs(), 0);
    }
}

#[actix_web::test]
async fn a_request_that_changes_its_own_premise_can_be_proposed_twice() {
    let server = with_workflow().await;
    server.node.repeats_proposals.store(true, Ordering::SeqCst);
    assert_eq!(backfill(&server).await.len(), 4);

    let first = send(&server, "POST", "/v1/tokens", json!({"role": "admin"})).await;
    let own = format!("/v1/tokens/{}", first["id"].as_str().unwrap());
    assert_eq!(with(&server, first["token"].as_str().unwrap(), "DELETE", &own, "").await.status, 204);
}

#[actix_web::test]
async fn simultaneous_backfills_start_each_day_once() {
    let server = with_workflow().await;
    start_second_day_elsewhere(&server);
    assert_eq!(backfill(&server).await.len(), 3);
    assert_eq!(server.node.ledger().runs(None).count(), 4);
}

#[actix_web::test]
async fn a_retry_of_many_runs_does_not_double_a_simultaneous_backfill() {
    let server = with_workflow().await;
    let days = backfill(&server).await;
    send(&server, "POST", &format!("{}:cancel", days[1]), json!({})).await;
    decide(&server);

    start_second_day_elsewhere(&server);
    server.post("/v1/runs:retry?state=cancelled", "{}").await.problem(409);
    assert_eq!(server.get(&days[1]).await.json()["state"], "cancelled");
}
