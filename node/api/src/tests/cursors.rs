//! The routes of cursors. The tests play the parts of the dispatcher and the worker of a copy.

mod ownership;

use super::audit::with;
use super::auth::token;
use super::harness::TestServer;
use super::history::send;
use super::run_order::{decide, running_step};
use crate::backend::Backend;
use relais_formats::{CopyTask, Payload};
use relais_protocol::jobs::job::AttemptOutcome;
use relais_workflow::Versions;
use relais_workflow::cursors::{self, Cursor};
use serde_json::{Value, json};
use std::sync::atomic::Ordering;

const NEWEST_FILE: &str = "2021-03-01T02:00:00.000Z";

fn copy_of_files() -> Value {
    json!({"from": {"path": "/in/", "modified": {"since": "last_success"}}, "to": {"path": "/out/"}})
}

/// Opens the cursor of a job, and returns the task of its attempt.
fn begin(server: &TestServer, id: &Value) -> CopyTask {
    try_begin(server, id).unwrap()
}

fn try_begin(server: &TestServer, id: &Value) -> Result<CopyTask, String> {
    let job = server.node.ledger().job(id.as_str().unwrap().parse().unwrap()).unwrap();
    let Ok(Payload::Copy(spec)) = Payload::parse(&job.spec.payload) else { panic!("{id} is no copy") };
    let mut task = CopyTask { job_id: job.id.to_string(), submitted_at: job.created_at, ..CopyTask::default() };

    let mut records = Vec::new();
    let opened = cursors::open(&|| server.node.ledger(), &Versions::default(), &job, &spec, &mut task, &mut records);
    server.node.apply(records);
    opened.map(|()| task)
}

fn take_files(server: &TestServer, id: &Value) {
    let result = json!({"range": {"from": NEWEST_FILE, "to": NEWEST_FILE}});
    server.node.apply(cursors::after_attempt(&begin(server, id), Some(&result), None));
}

/// Lets a plain copy of files create a named cursor.
pub(super) async fn add_cursor(server: &TestServer, name: &str, queue: &str) {
    let mut payload = copy_of_files();
    payload["cursor"] = json!({"name": name});
    let job = send(server, "POST", "jobs", json!({"kind": "copy", "queue": queue, "payload": payload})).await;
    take_files(server, &job["id"]);
}

/// Returns a server on which the cursor `orders` is at the id 100, and the job that has moved it.
async fn with_orders() -> (TestServer, Value) {
    let server = TestServer::current(4);
    send(&server, "PUT", "connections/erp", json!({"type": "sqlite", "path": "/srv/erp.db"})).await;
    let payload = json!({"from": {"connection": "erp", "table": "orders", "since": {"column": "id"}},
        "to": {"path": "/out/", "format": {"type": "csv"}}, "cursor": {"name": "orders"}});
    let id = send(&server, "POST", "jobs", json!({"kind": "copy", "payload": payload})).await["id"].clone();

    server.node.apply(cursors::after_attempt(&begin(&server, &id), Some(&json!({"high_water_mark": "100"})), None));
    (server, id)
}

/// Stores the workflow `nightly` with this copy, and runs it.
async fn run_nightly(server: &TestServer, copy: Value) {
    send(server, "PUT", "workflows/nightly", json!({"steps": {"pull": {"copy": copy}}})).await;
    send(server, "POST", "workflows/nightly:run", json!({})).await;
    let id = running_step(server, "pull").id.to_string();
    take_files(server, &json!(id));
    server.node.finish(&id, AttemptOutcome::Succeeded);
    decide(server);
}

async fn names(server: &TestServer, token: &str, query: &str) -> Vec<String> {
    let page = with(server, token, "GET", &format!("/v1/cursors{query}"), "").await.json();
    page["cursors"].as_array().unwrap().iter().map(|cursor| cursor["name"].as_str().unwrap().to_owned()).collect()
}

#[actix_web::test]
async fn the_next_copy_begins_where_a_person_has_put_its_cursor() {
    let (server, job) = with_orders().await;
    let mut shown = server.get("/v1/cursors/orders").await.json();
    assert_eq!(server.get("/v1/cursors").await.json(), json!({"cursors": [shown]}));
    assert!(shown["moved_at"].take().is_string());
    assert!(shown["target"].take().as_str().unwrap().contains("out"));
    let expected = json!({"name": "orders", "named": true, "workflow": null, "schedule": null, "step": null,
        "queue": "default", "source": "erp:orders", "target": null, "column": "id", "commit": "step", "value": "100",
        "commit_after": null, "moved_at": null, "job": job, "set_by": null, "pending": null, "problem": null});
    assert_eq!(shown, expected);

    for (action, body, value) in [
        ("set", json!({"value": "40"}), Some("40")),
        ("reset", json!({}), None),
        ("set", json!({"value": 9_007_199_254_740_993_u64}), Some("9007199254740993")),
    ] {
        let changed = send(&server, "POST", &format!("cursors/orders:{action}"), body).await;
        assert_eq!((changed["value"].as_str(), &changed["job"]), (value, &Value::Null));
        assert_eq!(begin(&server, &job).cursor.unwrap().mark.as_deref(), value);
    }

    assert_eq!(server.delete("/v1/cursors/orders").await.status, 204);
    server.get("/v1/cursors/orders").await.problem(404);
    assert_eq!(begin(&server, &job).cursor.unwrap().mark, None);
}

#[actix_web::test]
async fn a_wrong_value_leaves_the_cursor_alone() {
    let (server, _) = with_orders().await;
    server.post("/v1/cursors/orders:set", "{}").await.problem(400);
    for value in [Value::Null, json!(true), json!([1]), json!(""), json!("yesterday"), json!("2999-01-01")] {
        let problem = server.send_json("POST", "/v1/cursors/orders:set", &json!({"value": value})).await.problem(400);
        assert!(problem["errors"][0]["pointer"].as_str().unwrap().ends_with("/value"), "{problem}");
    }
    assert_eq!(server.get("/v1/cursors/orders").await.json()["value"], "100");
}

#[actix_web::test]
async fn a_change_needs_the_current_cursor_and_can_be_proposed_twice() {
    let (server, _) = with_orders().await;
    let now = server.node.now();
    let cursor = Cursor::find(&server.node.ledger(), "orders").unwrap().unwrap();
    let by_another = cursors::set(&server.node.ledger(), &cursor, Some("7"), "ann", now).unwrap();
    server.node.before_commit.lock().extend(by_another);
    server.post("/v1/cursors/orders:reset", "{}").await.problem(409);

    server.node.has_dispatcher.store(false, Ordering::SeqCst);
    server.post("/v1/cursors/orders:reset", "{}").await.problem(503);
    server.get("/v1/cursors/other").await.problem(503);
    assert_eq!(server.get("/v1/cursors/orders").await.json()["value"], "7");

    server.node.has_dispatcher.store(true, Ordering::SeqCst);
    server.node.repeats_proposals.store(true, Ordering::SeqCst);
    assert_eq!(send(&server, "POST", "cursors/orders:set", json!({"value": 8})).await["value"], "8");
}

#[actix_web::test]
async fn a_cursor_without_a_name_is_listed_until_it_gets_one() {
    let (server, _) = with_orders().await;
    let mut copy = copy_of_files();
    run_nightly(&server, copy.clone()).await;
    let labels = names(&server, "", "?workflow=nightly").await;
    assert_eq!(labels.len(), 1);
    server.get("/v1/cursors?workflow=nihgtly").await.problem(400);

    let path = format!("/v1/cursors/{}", labels[0]);
    let shown = server.get(&path).await.json();
    assert_eq!(json!([shown["named"], shown["workflow"], shown["step"]]), json!([false, "nightly", "pull"]));
    assert!(server.delete(&path).await.problem(409).to_string().contains("relais cursors reset"));

    copy["cursor"] = json!({"name": "inbox"});
    run_nightly(&server, copy).await;
    assert_eq!(names(&server, "", "").await, ["inbox", "orders"]);
    server.post(&format!("{path}:reset"), "{}").await.problem(404);
}

#[actix_web::test]
async fn a_team_knows_only_its_own_cursors_and_the_trail_has_its_changes() {
    let server = TestServer::current(1);
    add_cursor(&server, "orders", "etl").await;
    add_cursor(&server, "salaries", "hr").await;
    let admin = token(&server, r#"{"role":"admin"}"#).await;
    let team = token(&server, r#"{"role":"submit","name":"team","queues":["etl"]}"#).await;

    assert_eq!(names(&server, &team, "").await, ["orders"]);
    for (name, advice) in [("order", "did you mean `orders`?"), ("salarys", "GET /v1/cursors lists all")] {
        let problem = with(&server, &team, "GET", &format!("/v1/cursors/{name}"), "").await.problem(404).to_string();
        assert!(problem.contains(advice) && problem.contains("first uses it"), "{problem}");
    }

    assert_eq!(with(&server, &team, "POST", "/v1/cursors/orders:reset", "").await.json()["set_by"], "team");
    let trail = with(&server, &admin, "GET", "/v1/audit?action=resetCursor", "").await.json();
    assert_eq!(trail["entries"][0]["target"], "orders");
}
