//! Changing the slots and labels of a node, and removing it.

use super::harness::TestServer;
use relais_protocol::access::token::{Token, TokenRole};
use relais_protocol::ids::{Incarnation, NodeId};
use relais_protocol::nodes::node::NodeFacts;
use relais_protocol::record::{Join, Record};
use relais_protocol::time::UnixMs;
use serde_json::{Value, json};

async fn patch(server: &TestServer, body: &str) -> super::harness::TestResponse {
    let request = server.request("PATCH", "/v1/nodes/n1").header("content-type", "application/json");
    server.send(request.body(body.to_owned())).await
}

#[actix_web::test]
async fn slots_and_labels_of_a_node_can_be_changed() {
    let server = TestServer::with_slots(2);
    let node = server.get("/v1/nodes/n1").await.json();
    assert_eq!((&node["slots"], &node["slots_from"], &node["set"]), (&json!(2), &json!("start"), &Value::Null));
    assert_eq!((&node["cpu"], &node["memory_bytes"]), (&json!(2.0), &json!(8u64 << 30)));
    let node = patch(&server, r#"{"slots":5,"labels":{"zone":"eu","gpu":null}}"#).await;
    assert_eq!(node.status, 200, "{}", node.text);
    let node = node.json();
    assert_eq!(
        (&node["slots"], &node["slots_from"], &node["labels"]),
        (&json!(5), &json!("set"), &json!({"zone": "eu"}))
    );
    assert_eq!(node["started_with"], json!({"slots": 2, "labels": {}}));
    assert_eq!(node["set"], json!({"slots": 5, "labels": {"zone": "eu"}}));
    let node = patch(&server, r#"{"slots":null}"#).await.json();
    assert_eq!((&node["slots"], &node["labels"]), (&json!(2), &json!({"zone": "eu"})));
    let node = patch(&server, r#"{"labels":null}"#).await.json();
    assert_eq!((&node["set"], &node["labels"]), (&Value::Null, &json!({})));
    assert_eq!(patch(&server, "{}").await.json()["slots"], 2, "an empty patch changes nothing");
}

#[actix_web::test]
async fn an_invalid_patch_of_a_node_changes_nothing() {
    let server = TestServer::with_slots(2);
    let many: Value = (0..17).map(|n| (format!("k{n}"), "v".into())).collect::<serde_json::Map<String, Value>>().into();
    let table = [
        (r#"{"slots":-1}"#.to_owned(), "/slots"),
        (r#"{"slots":1.5}"#.to_owned(), "/slots"),
        (r#"{"slots":"2"}"#.to_owned(), "/slots"),
        (r#"{"slots":100001}"#.to_owned(), "/slots"),
        (r#"{"labels":[]}"#.to_owned(), "/labels"),
        (r#"{"labels":"zone=eu"}"#.to_owned(), "/labels"),
        (r#"{"labels":{"zone":5}}"#.to_owned(), "/labels/zone"),
        (r#"{"labels":{"a/B":"x"}}"#.to_owned(), "/labels/a~1B"),
        (r#"{"labels":{"":"x"}}"#.to_owned(), "/labels/"),
        (r#"{"labels":{"a":"x\ny"}}"#.to_owned(), "/labels/a"),
        (json!({ "labels": many }).to_string(), "/labels"),
        (r#"{"memory":"1GiB"}"#.to_owned(), "/memory"),
        (r#"{"slots":9,"drain":true}"#.to_owned(), "/drain"),
    ];
    for (body, pointer) in table {
        let problem = patch(&server, &body).await.problem(400);
        assert_eq!(problem["errors"][0]["pointer"], pointer, "{body}");
    }
    for body in ["", "[]", "5", "{"] {
        patch(&server, body).await.problem(400);
    }
    assert_eq!(server.get("/v1/nodes/n1").await.json()["set"], Value::Null);
    let request = server.request("PATCH", "/v1/nodes/n9").header("content-type", "application/json");
    server.send(request.body(r#"{"slots":1}"#)).await.problem(404);
}

fn add_n2(server: &TestServer, key: u8) {
    let (hash, created_at) = ([9; 32], UnixMs(1));
    let token = Token {
        id: key.into(),
        name: "start".into(),
        role: TokenRole::Join,
        hash,
        created_at,
        expires_at: None,
        fields: Default::default(),
    };
    let join = Join { name: "n2".into(), secret_hash: hash, key_hash: [key; 32] };
    let facts = Box::new(NodeFacts { name: "n2".into(), slots: 1, ..NodeFacts::default() });
    let node = NodeId(u32::from(key));
    let records = [
        Record::TokenCreated(Box::new(token)),
        Record::Join(Box::new(join)),
        Record::NodeUp { node, incarnation: Incarnation(1), facts },
    ];
    server.node.apply(records.to_vec());
}

#[actix_web::test]
async fn a_node_is_removed_by_either_route() {
    let server = TestServer::with_slots(0);
    for (key, method, path) in [(2, "POST", "/v1/nodes/n2:remove"), (3, "DELETE", "/v1/nodes/n2")] {
        add_n2(&server, key);
        let send = |query: &str| server.send(server.request(method, &format!("{path}{query}")));
        assert!(send("").await.problem(409)["detail"].as_str().unwrap().contains("drain it first"));
        send("?force=maybe").await.problem(400);
        assert_eq!(send("?force=true&dry_run=true").await.status, 200);
        let job = json!({"kind": "noop", "payload": {}}).to_string();
        let request = server.request("POST", "/v1/jobs").header("content-type", "application/json");
        let job = server.send(request.body(job)).await.json();
        let removed = send("?force=true").await;
        assert_eq!((removed.status, &removed.json()["name"]), (200, &json!("n2")), "{}", removed.text);
        send("").await.problem(404);
        let path = format!("/v1/jobs/{}", job["id"].as_str().unwrap());
        assert_eq!(server.get(&path).await.json()["attempts"][0]["node"], "n2", "its jobs still show its name");
        // It would take the only slot of the next node.
        assert!(server.post(&format!("{path}:cancel"), "").await.status < 300);
    }
}
