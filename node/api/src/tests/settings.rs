//! The settings of the cluster over HTTP.

use super::harness::{TestResponse, TestServer};
use relais_protocol::cluster::settings::Settings;
use relais_protocol::feature::{OLDEST_PEER_RULES, version_of};
use serde_json::json;

async fn patch(server: &TestServer, body: &str) -> TestResponse {
    let request = server.request("PATCH", "/v1/cluster/settings").header("content-type", "application/json");
    server.send(request.body(body.to_owned())).await
}

#[actix_web::test]
async fn settings_can_be_changed_and_reset() {
    let server = TestServer::with_slots(0);
    let defaults = server.get("/v1/cluster/settings").await.json();
    let expected = json!({"name": "relais", "takeover": "available", "takeover_after": "3s", "lease": "3s",
        "pair_lease": "6s", "voters": 5, "replace_after": "1m", "drill": false, "priority_aging": "1m",
        "retention": "7d", "retention_count": 1_000_000, "audit_retention": "90d", "audit_retention_count": 100_000,
        "retention_runs": 5, "summary_retention": "400d", "summary_retention_count": 100_000,
        "plain_http": "allow", "backup_folder": "none", "backup_every": "1d", "backup_keep": 7,
        "backup_passphrase_file": "none", "output_copies": 2, "alert_to": "none", "alert_late": "none",
        "heartbeat_url": "none", "page_url": "none", "paused": false, "resources": "none", "keep_in": "none",
        "isolation": "optional", "service_slots": "none", "max_lease": "2m", "idempotency_retention": "1d", "retry_elsewhere": "5m",
        "ephemeral_timeout": "5m", "reassign_after": "30s"});
    assert_eq!(defaults, expected);
    let response = patch(&server, r#"{"takeover":"tiebreak:gw:22","takeover_after":"5s","pair_lease":"8s"}"#).await;
    assert_eq!((response.status, &response.json()["takeover_after"]), (200, &json!("5s")), "{}", response.text);
    let response = patch(&server, r#"{"voters":3,"drill":true,"replace_after":"5s"}"#).await;
    assert_eq!(
        (response.status, &response.json()["voters"], &response.json()["drill"]),
        (200, &json!(3), &json!(true))
    );
    assert_eq!(server.get("/v1/cluster/settings").await.json(), response.json());
    let response = patch(&server, r#"{"voters":null,"drill":"off"}"#).await;
    assert_eq!((&response.json()["voters"], &response.json()["drill"]), (&json!(5), &json!(false)));
    assert_eq!(response.json()["takeover"], "tiebreak:gw:22");
    assert_eq!(patch(&server, "{}").await.json(), response.json());
}

#[actix_web::test]
async fn an_invalid_setting_changes_nothing() {
    let server = TestServer::with_slots(0);
    for (body, pointers) in [
        (r#"{"voters":4}"#, &["/voters"][..]),
        (r#"{"colour":"red"}"#, &["/colour"]),
        (r#"{"colour":null}"#, &["/colour"]),
        (r#"{"lease":["3s"]}"#, &["/lease"]),
        (r#"{"lease":"1h","replace_after":"never","voters":3}"#, &["/lease", "/replace_after"]),
        (r#"{"takeover_after":"4s"}"#, &["/pair_lease"]),
        (r#"{"backup_folder":"/backups"}"#, &["/backup_passphrase_file"]),
        (r#"{"takeover":"on"}"#, &["/takeover"]),
        (r#"{"name":false}"#, &["/name"]),
        (r#"{"name":7,"voters":3}"#, &["/name"]),
    ] {
        let problem = patch(&server, body).await.problem(400);
        let named: Vec<&str> =
            problem["errors"].as_array().unwrap().iter().map(|e| e["pointer"].as_str().unwrap()).collect();
        assert_eq!(named, pointers, "{body}");
    }
    patch(&server, "").await.problem(400);
    patch(&server, "[]").await.problem(400);
    server.post("/v1/cluster/settings", "{}").await.problem(405);
    assert_eq!(server.get("/v1/cluster/settings").await.json()["voters"], 5);
}

#[actix_web::test]
async fn settings_require_the_admin_role() {
    let server = TestServer::with_slots(0);
    let token = server.post("/v1/tokens", r#"{"role":"submit"}"#).await.json();
    for method in ["GET", "PATCH"] {
        let request = server.request(method, "/v1/cluster/settings").bearer_auth(token["token"].as_str().unwrap());
        server.send(request).await.problem(403);
    }
}

#[actix_web::test]
async fn only_new_settings_are_rejected_until_the_upgrade_is_finished() {
    let server = TestServer::current(0);
    server.node.add_nodes_of(&[&version_of(OLDEST_PEER_RULES)]);

    let settings = server.get("/v1/cluster/settings").await.json();
    for (key, value) in settings.as_object().unwrap() {
        let is_new = Settings::feature_of(key).is_some_and(|feature| !feature.is_in(OLDEST_PEER_RULES));
        let response = patch(&server, &json!({key: value}).to_string()).await;
        assert_eq!(response.status, if is_new { 409 } else { 200 }, "{key}: {}", response.text);
    }
}
