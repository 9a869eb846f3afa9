//! Who may use a secret or a connection after it was set again, and who does use it.

use super::audit::with;
use super::harness::TestServer;
use serde_json::{Value, json};

#[actix_web::test]
async fn queues_and_nodes_that_are_left_out_stay() {
    let server = TestServer::with_slots(0);
    for (path, content) in
        [("/v1/secrets/a", json!({"value": "hush"})), ("/v1/connections/a", json!({"type": "file", "path": "/srv"}))]
    {
        let limited = json!({"queues": ["finance"], "nodes": {"zone": "dmz"}});
        for (given, expected) in [
            (limited.clone(), limited.clone()),
            (json!({}), limited.clone()),
            (json!({"queues": null, "nodes": null}), limited.clone()),
            (json!({"queues": []}), json!({"queues": [], "nodes": {"zone": "dmz"}})),
            (json!({"nodes": {}}), json!({"queues": [], "nodes": {}})),
        ] {
            let body: Value = [&content, &given].iter().flat_map(|part| part.as_object().unwrap().clone()).collect();
            let set = with(&server, "", "PUT", path, &body.to_string()).await.json();
            assert_eq!(json!({"queues": set["queues"], "nodes": set["nodes"]}), expected, "{path} {given}: {set}");
        }
    }
}

async fn put(server: &TestServer, path: &str, body: Value) {
    let answer = server.send_json("PUT", &format!("/v1/{path}"), &body).await;
    assert!(answer.status < 300, "{path}: {}", answer.text);
}

#[actix_web::test]
async fn a_secret_names_its_users_and_they_say_when_they_lack_it() {
    let server = TestServer::current(0);
    let key = json!({"secret": "key"});
    let copy = json!({"from": {"connection": "far", "path": "a/"}, "to": {"connection": "far", "path": "b/"}});
    let notified = json!({"kind": "noop", "payload": {}, "notify": {"webhook": {"url": key}}});
    let users = [
        ("channels/chat", json!({"type": "slack", "url": key})),
        ("connections/far", json!({"type": "s3", "bucket": "far", "access_key_id": "id", "secret_access_key": key})),
        ("schedules/tell", json!({"cron": "@daily", "job": notified})),
        ("services/web", json!({"command": ["true"], "env": {"KEY": key}})),
        ("workflows/copies", json!({"steps": {"a": {"copy": copy}}})),
        ("workflows/hooked", json!({"on": {"webhook": {"secret": key}}, "steps": {"a": {"run": "true"}}})),
        ("workflows/shared", json!({"defaults": {"env": {"KEY": key}}, "steps": {"a": {"run": "true"}}})),
    ];
    put(&server, "secrets/key", json!({"value": "hush"})).await;
    for (path, body) in &users {
        put(&server, path, body.clone()).await;
    }
    let listed = server.get("/v1/secrets").await.json();
    assert_eq!(listed["secrets"][0]["used_by"].as_array().unwrap().len(), users.len(), "{listed}");

    assert_eq!(server.delete("/v1/secrets/key").await.status, 204);
    let troubled = server.get("/v1/schedules?needs_attention=true").await.json();
    assert_eq!(troubled["schedules"][0]["status"], "incomplete");
    assert!(server.get("/metrics").await.text.contains(r#"schedule="copies",status="incomplete""#));
    let mut answers = Vec::new();
    for (path, _) in &users {
        let shown = server.get(&format!("/v1/{path}")).await.json();
        assert_eq!(shown["lacks"], json!(["the secret `key`"]), "{path}");
        answers.push((path, shown));
    }

    put(&server, "secrets/key", json!({"value": "hush", "queues": ["other"]})).await;
    assert!(server.get("/v1/workflows/shared").await.text.contains("access to the secret `key`"));
    put(&server, "secrets/key", json!({"value": "hush", "queues": []})).await;
    assert_eq!(server.get("/v1/workflows/shared").await.json()["status"], "new");
    for (path, shown) in answers {
        put(&server, path, shown).await;
    }
}

#[actix_web::test]
async fn pruning_names_the_users_outside_of_the_project() {
    let server = TestServer::current(0);
    let inbox = json!({"connection": "inbox", "type": "file", "path": "/srv"});
    server.send_json("POST", "/v1/apply", &json!({"project": "p", "documents": [inbox, {"queue": "q"}]})).await;
    let on = json!({"files": {"connection": "inbox", "path": "new/"}});
    let watcher = json!({"params": {"file": {"type": "string"}}, "on": on, "steps": {"a": {"run": "true"}}});
    put(&server, "workflows/watcher", watcher).await;

    let prune = |strict: bool| json!({"project": "p", "prune": true, "strict": strict, "documents": [{"queue": "q"}]});
    let refused = server.send_json("POST", "/v1/apply", &prune(true)).await.problem(400);
    assert!(refused.to_string().contains("the workflow `watcher`"), "{refused}");
    assert_eq!(server.get("/v1/connections/inbox").await.status, 200);

    assert_eq!(server.send_json("POST", "/v1/apply", &prune(false)).await.json()["warnings"][0]["pointer"], "/prune");
    assert_eq!(server.get("/v1/workflows/watcher").await.json()["lacks"], json!(["the connection `inbox`"]));
}

#[actix_web::test]
async fn a_copy_between_databases_that_no_node_sees_together_is_refused_with_the_way_out() {
    let server = TestServer::current(4);
    server.node.add_nodes_of(&[env!("CARGO_PKG_VERSION")]);
    for (node, site) in [("n1", "office"), ("n2", "plant")] {
        server.send_json("PATCH", &format!("/v1/nodes/{node}"), &json!({"labels": {"site": site}})).await;
    }

    for site in ["plant", "office", "later"] {
        let connection = json!({"type": "sqlite", "path": "/srv/shop.db", "nodes": {"site": site}});
        server.send_json("PUT", &format!("/v1/connections/{site}"), &connection).await;
    }
    let copy = |from: &str, to: &str| json!({"kind": "copy", "payload": {"from": {"connection": from, "table": "a"}, "to": {"connection": to, "table": "b"}}});

    let refused = server.send_json("POST", "/v1/jobs", &copy("plant", "office")).await;
    assert!(refused.status == 400 && refused.text.contains("rows.parquet"), "{}", refused.text);
    for site in ["plant", "later"] {
        assert_eq!(server.send_json("POST", "/v1/jobs", &copy(site, site)).await.status, 201);
    }
}

#[actix_web::test]
async fn a_port_in_the_host_of_a_connection_is_refused() {
    let server = TestServer::current(4);
    let at = |host: &str| json!({"type": "postgres", "host": host, "database": "erp", "user": "etl"});

    let refused = server.send_json("PUT", "/v1/connections/erp", &at("db.example.org:5433")).await;
    assert!(refused.status == 400 && refused.text.contains("the port number in `port`"), "{}", refused.text);
    assert!(server.send_json("PUT", "/v1/connections/erp", &at("::1")).await.status < 300);
}
