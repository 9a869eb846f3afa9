//! Channels, the rules that name them, and the list of alerts.

use super::harness::TestServer;
use relais_protocol::jobs::job::AttemptOutcome;
use serde_json::{Value, json};

const OPS: &str = "/v1/channels/ops";

fn job(queue: &str, to: &str) -> Value {
    json!({"kind": "noop", "name": "load", "queue": queue, "payload": {}, "alert": {"to": [to]}})
}

#[actix_web::test]
async fn a_rule_names_only_channels_that_exist_and_are_open_to_its_queue() {
    let server = TestServer::current(0);
    let slack = json!({"type": "slack", "url": {"secret": "url"}, "queues": ["etl"]});
    assert!(server.send_json("PUT", OPS, &slack).await.problem(400).to_string().contains("no secret"));
    server.send_json("PUT", "/v1/secrets/url", &json!({"value": "https://example.org/"})).await;
    let shown = server.send_json("PUT", OPS, &slack).await.json();
    assert_eq!(server.send_json("PUT", OPS, &shown).await.status, 200);

    let schedule = |to: &str| json!({"cron": "@daily", "alert": {"to": [to]}, "job": {"kind": "noop", "queue": "etl", "payload": {}}});
    for (method, path, body) in [
        ("POST", "/v1/jobs", job("etl", "opps")),
        ("PUT", "/v1/schedules/s", schedule("opps")),
        ("PUT", "/v1/queues/etl", json!({"alert": {"to": ["opps"]}})),
        ("PATCH", "/v1/cluster/settings", json!({"alert_to": "opps"})),
    ] {
        let answer = server.send_json(method, path, &body).await;
        assert!(answer.status >= 400 && answer.text.contains("did you mean `ops`"), "{path}: {}", answer.text);
    }
    server.send_json("POST", "/v1/jobs", &job("web", "ops")).await.problem(403);
    assert_eq!(server.send_json("PUT", "/v1/schedules/s", &schedule("ops")).await.json()["channels"], json!(["ops"]));
    assert!(server.delete(OPS).await.problem(409).to_string().contains("the schedule `s`"));
    server.delete("/v1/schedules/s").await;
    assert_eq!(server.delete(OPS).await.status, 204);
}

#[actix_web::test]
async fn a_failure_is_listed_with_the_message_that_waits() {
    let server = TestServer::current(1);
    let unheard = json!({"kind": "noop", "delay": "1h", "payload": {}, "alert": {"late": "1h"}});
    assert_eq!(server.send_json("POST", "/v1/jobs", &unheard).await.json()["warnings"][0]["pointer"], "/alert");
    server.send_json("PUT", OPS, &json!({"type": "webhook", "url": "http://localhost/"})).await;
    let id = server.job(&job("etl", "ops").to_string()).await;
    server.node.finish(&id, AttemptOutcome::Failed);
    let page = server.get("/v1/alerts").await.json();
    assert_eq!((&page["alerts"][0]["summary"], &page["alerts"][0]["job"]), (&json!("job load failed"), &json!(id)));
    assert_eq!(page["undelivered"][0]["channel"], "ops");
}
