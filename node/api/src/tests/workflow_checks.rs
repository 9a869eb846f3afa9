//! The checks of a workflow that depend on the cluster.

use super::harness::{TestResponse, TestServer};
use serde_json::{Value, json};

async fn put(server: &TestServer, name: &str, mut definition: Value) -> TestResponse {
    if definition["steps"].is_null() {
        definition["steps"] = json!({"a": {"run": "true"}});
    }
    server.send_json("PUT", &format!("/v1/workflows/{name}"), &definition).await
}

#[actix_web::test]
async fn overlap_needs_no_schedule_and_survives_a_round_trip() {
    let server = TestServer::current(1);
    for (name, definition) in
        [("a", json!({"overlap": "forbid"})), ("b", json!({"on": {"schedule": {"overlap": "forbid"}}}))]
    {
        let stored = put(&server, name, definition).await.json();
        assert_eq!(stored["next"], json!([]), "{stored}");
        assert_eq!(put(&server, name, stored.clone()).await.json()["version"], stored["version"]);

        let path = format!("/v1/workflows/{name}:run");
        assert_eq!(server.post(&path, "{}").await.status, 201);
        assert_eq!(server.post(&path, "{}").await.status, 409);
    }

    let twice = json!({"overlap": "queue", "on": {"schedule": {"every": "1h", "overlap": "allow"}}});
    for wrong in [json!({"overlap": "never"}), twice] {
        assert_eq!(put(&server, "c", wrong).await.problem(400)["errors"][0]["pointer"], "/overlap");
    }
}

#[actix_web::test]
async fn a_change_that_lets_a_file_start_a_second_run_is_rejected() {
    let server = TestServer::current(1);
    for (name, path) in [("nas", "/data"), ("alias", "/data/"), ("inner", "/data/drop")] {
        server.send_json("PUT", &format!("/v1/connections/{name}"), &json!({"type": "file", "path": path})).await;
    }
    let copy = |connection: &str, path: &str| {
        let from = json!({"connection": "nas", "path": "${{ params.file }}"});
        json!({"copy": {"from": from, "to": {"connection": connection, "path": path}}})
    };
    let script = json!({"env": {"F": "${{ params.file }}"}, "run": "load\nmv \"$F\" old/"});
    let all = json!({"connection": "nas", "path": "drop", "include": ["*.{xml,json}"]});
    let flat = json!({"connection": "alias", "path": "drop", "recursive": false});
    let inner = json!({"connection": "inner"});

    let mut from_now = all.clone();
    from_now["modified"] = json!({"since": "2021-01-01T00:00:00Z"});
    for (name, files, step, expected) in [
        ("w", &all, copy("nas", "drop/old/${{ run.date }}/"), Some("/steps/a/copy/to")),
        ("w", &all, copy("inner", "old"), Some("/steps/a/copy/to")),
        ("w", &all, copy("nas", "${{ params.file }}.bak"), None),
        ("w", &all, copy("nas", "dropped/"), None),
        ("w", &all, script.clone(), Some("/steps/a/run")),
        ("w", &flat, script, None),
        ("w", &flat, copy("nas", "drop/old/"), None),
        ("w", &all, copy("nas", "out/"), Some("/on/files")),
        ("w", &inner, copy("nas", "out/"), Some("/on/files/connection")),
        ("renamed", &flat, copy("nas", "out/"), Some("/on/files")),
        ("renamed", &from_now, copy("nas", "out/"), None),
        ("w", &from_now, copy("nas", "out/"), None),
    ] {
        let definition = json!({"params": {"file": {}}, "on": {"files": files}, "steps": {"a": step}});
        let answer = put(&server, name, definition).await.json();
        assert_eq!(answer["errors"][0]["pointer"].as_str(), expected, "{answer}");
        assert_eq!(answer["name"] == name, expected.is_none(), "{answer}");
    }
}

#[actix_web::test]
async fn each_choice_of_a_channel_must_be_open_to_the_queue() {
    let server = TestServer::current(1);
    for (name, queues) in [("all", json!([])), ("board", json!(["finance"]))] {
        let channel = json!({"type": "webhook", "url": "http://a.test/", "queues": queues});
        server.send_json("PUT", &format!("/v1/channels/{name}"), &channel).await;
    }

    for (second, queue, status) in [("board", "default", 403), ("nobody", "finance", 400), ("board", "finance", 201)] {
        let step = json!({"queue": queue, "message": {"to": ["${{ params.to }}"], "text": "hello"}});
        let definition = json!({"params": {"to": {"choices": ["all", second]}}, "steps": {"a": step}});
        let answer = put(&server, "w", definition).await;
        assert_eq!(answer.status, status, "{}", answer.text);
    }
    assert_eq!(server.get("/v1/channels/board").await.json()["used_by"][0]["name"], "w");
}
