//! Cursors with the same name in different queues.

use super::*;
use relais_protocol::access::document::{DocumentChange, DocumentKind};
use relais_protocol::record::Record;

async fn with_databases() -> TestServer {
    let server = TestServer::with_slots(4);
    server.node.set_version(env!("CARGO_PKG_VERSION"));
    for name in ["erp", "web"] {
        let database = json!({"type": "sqlite", "path": format!("/srv/{name}.db")});
        send(&server, "PUT", &format!("connections/{name}"), database).await;
    }
    server
}

async fn deploy(server: &TestServer, workflow: &str, queue: &str, connection: &str) {
    let copy = json!({"from": {"connection": connection, "table": "orders", "since": {"column": "id"}},
        "to": {"connection": connection, "table": "copied"}, "cursor": {"name": "orders"}});
    let definition = json!({"defaults": {"queue": queue}, "steps": {"pull": {"copy": copy}}});
    send(server, "PUT", &format!("workflows/{workflow}"), definition).await;
}

/// Runs a workflow that reads up to `mark`. Returns the value at which its copy began.
async fn load(server: &TestServer, workflow: &str, mark: &str) -> Result<Option<String>, String> {
    send(server, "POST", &format!("workflows/{workflow}:run"), json!({})).await;
    let id = running_step(server, "pull").id.to_string();
    let task = try_begin(server, &json!(id));
    if let Ok(task) = &task {
        server.node.apply(cursors::after_attempt(task, Some(&json!({"high_water_mark": mark})), None));
    }
    server.node.finish(&id, if task.is_ok() { AttemptOutcome::Succeeded } else { AttemptOutcome::Failed });
    decide(server);
    task.map(|task| task.cursor.unwrap().mark)
}

fn at(mark: &str) -> Result<Option<String>, String> {
    Ok(Some(mark.to_owned()))
}

/// Leaves the cursor `orders` as version 0.8.0 stored it.
fn store_as_released(server: &TestServer) {
    let id = DocumentKind::CopyMark.named("cursor_orders");
    let mut cursor: Value = serde_json::from_str(server.node.ledger().own_document(&id).unwrap()).unwrap();
    cursor.as_object_mut().unwrap().remove("defined_at").unwrap();
    server.node.apply(vec![Record::DocumentChanged(Box::new(DocumentChange::put(id, cursor.to_string(), None)))]);
}

/// Deletes a workflow, and lets a second pass.
async fn retire(server: &TestServer, workflow: &str) {
    assert_eq!(server.delete(&format!("/v1/workflows/{workflow}")).await.status, 204);
    server.node.pass(1_000);
}

#[actix_web::test]
async fn two_teams_each_have_their_own_cursor_with_the_same_name() {
    let server = with_databases().await;
    deploy(&server, "etl-orders", "etl", "erp").await;
    deploy(&server, "shop-orders", "shop", "web").await;
    assert_eq!(load(&server, "etl-orders", "100").await, Ok(None));
    assert_eq!(load(&server, "shop-orders", "7").await, Ok(None));
    assert_eq!(load(&server, "etl-orders", "101").await, at("100"));

    assert!(server.post("/v1/cursors/orders:reset", "{}").await.problem(409).to_string().contains("etl, shop"));
    send(&server, "POST", "cursors/orders:set?queue=shop", json!({"value": 5})).await;
    assert_eq!(server.delete("/v1/cursors/orders?queue=etl").await.status, 204);
    assert_eq!(load(&server, "shop-orders", "8").await, at("5"));
    assert_eq!(load(&server, "etl-orders", "102").await, Ok(None));

    let admin = token(&server, r#"{"role":"admin"}"#).await;
    let shop = token(&server, r#"{"role":"submit","name":"shop","queues":["shop"]}"#).await;
    assert_eq!(names(&server, &admin, "").await, ["orders", "orders"]);
    assert_eq!(with(&server, &shop, "GET", "/v1/cursors/orders", "").await.json()["value"], "8");
    with(&server, &shop, "POST", "/v1/cursors/orders:reset?queue=etl", "").await.problem(403);
}

#[actix_web::test]
async fn taking_over_a_workflows_name_inherits_no_position() {
    for is_released in [false, true] {
        let server = with_databases().await;
        deploy(&server, "orders", "etl", "erp").await;
        load(&server, "orders", "100").await.unwrap();
        if is_released {
            store_as_released(&server);
        }
        retire(&server, "orders").await;

        deploy(&server, "etl-orders", "etl", "erp").await;
        deploy(&server, "orders", "shop", "web").await;
        assert_eq!(load(&server, "orders", "7").await, Ok(None));
        assert_eq!(load(&server, "etl-orders", "101").await, at("100"));
    }
}

#[actix_web::test]
async fn a_cursor_follows_its_workflow_to_another_queue() {
    for is_released in [false, true] {
        let server = with_databases().await;
        deploy(&server, "orders", "etl", "erp").await;
        load(&server, "orders", "100").await.unwrap();
        if is_released {
            store_as_released(&server);
        }

        deploy(&server, "orders", "night", "erp").await;
        assert_eq!(load(&server, "orders", "101").await, at("100"));
        assert_eq!(server.get("/v1/cursors/orders").await.json()["queue"], "night");
    }
}

#[actix_web::test]
async fn the_same_copy_in_a_new_workflow_and_another_queue_asks_where_to_begin() {
    let server = with_databases().await;
    deploy(&server, "orders", "etl", "erp").await;
    load(&server, "orders", "100").await.unwrap();
    retire(&server, "orders").await;

    deploy(&server, "orders", "night", "erp").await;
    let question = load(&server, "orders", "101").await.unwrap_err();
    assert!(question.contains("relais cursors set orders VALUE --queue night"), "{question}");
    send(&server, "POST", "cursors/orders:set?queue=night", json!({"value": 90})).await;
    assert_eq!(load(&server, "orders", "101").await, at("90"));
    assert_eq!(server.get("/v1/cursors/orders?queue=etl").await.json()["value"], "100");
}
