//! Listing, dismissing and silencing alerts.

use super::audit::with;
use super::auth::token;
use super::harness::TestServer;
use relais_protocol::jobs::job::AttemptOutcome;
use serde_json::{Value, json};

const DISMISS: &str = "/v1/alerts:dismiss";

async fn fail(server: &TestServer, queue: &str, name: &str) {
    let job = json!({"kind": "noop", "name": name, "queue": queue, "payload": {}, "alert": {"to": ["ops"]}});
    let id = server.job(&job.to_string()).await;
    server.node.finish(&id, AttemptOutcome::Failed);
    server.node.pass(10);
}

/// Returns a server with one alert in the queue `payroll`, and then three in `shop`.
async fn troubled() -> TestServer {
    let server = TestServer::current(1);
    server.send_json("PUT", "/v1/channels/ops", &json!({"type": "webhook", "url": "http://localhost/"})).await;
    for (queue, name) in [("payroll", "wages"), ("shop", "a"), ("shop", "b"), ("shop", "c")] {
        fail(&server, queue, name).await;
    }
    server
}

fn names(page: &Value) -> Vec<&str> {
    page["alerts"].as_array().unwrap().iter().map(|alert| alert["name"].as_str().unwrap()).collect()
}

#[actix_web::test]
async fn a_short_list_has_each_group_and_counts_the_rest() {
    let server = troubled().await;

    let page = server.get("/v1/alerts?limit=2").await.json();
    assert_eq!(names(&page), ["wages", "c"]);
    assert_eq!(page["total"], 4);
    assert_eq!(page["alerts"][1]["group_total"], 3);

    assert_eq!(names(&server.get("/v1/alerts?target=queue/shop").await.json()), ["a", "b", "c"]);
    server.get("/v1/alerts?target=queue/shopp").await.problem(404);
    assert!(server.get("/metrics").await.text.contains("relais_alerts_open{event=\"failed\"} 4\n"));
}

#[actix_web::test]
async fn a_dismissal_is_kept_and_audited_and_hides_no_later_failure() {
    let server = troubled().await;
    let id = server.get("/v1/alerts").await.json()["alerts"][0]["id"].clone();
    server.send_json("POST", DISMISS, &json!({"ids": [id, "0123"]})).await.problem(404);
    server.send_json("POST", DISMISS, &json!({"note": "all?"})).await.problem(400);

    let dismissal = json!({"ids": [id], "note": "paid by hand"});
    assert_eq!(server.send_json("POST", DISMISS, &dismissal).await.json()["dismissed"], json!([id]));
    assert_eq!(server.send_json("POST", DISMISS, &dismissal).await.json()["dismissed"], json!([]));
    assert_eq!(server.get("/v1/alerts?dismissed=true").await.json()["alerts"][0]["note"], "paid by hand");
    assert_eq!(server.get("/v1/audit?action=dismissAlerts").await.text.matches("paid by hand").count(), 1);

    server.send_json("POST", DISMISS, &json!({"target": "queue/shop"})).await;
    fail(&server, "payroll", "wages").await;
    assert_eq!(names(&server.get("/v1/alerts").await.json()), ["wages"]);
}

#[actix_web::test]
async fn a_silence_needs_a_known_target_and_an_end() {
    let server = troubled().await;
    for (target, duration, status, words) in [
        ("queue/payrol", "1h", 404, "the queue `payroll`"),
        ("workflow/payroll", "1h", 404, "the queue `payroll`"),
        ("payroll", "1h", 400, "queue/NAME"),
        ("queue/payroll", "31d", 400, "30d"),
        ("queue/payroll", "1h", 200, "until"),
    ] {
        let answer = server.send_json("POST", "/v1/silences", &json!({"target": target, "duration": duration})).await;
        assert!(answer.status == status && answer.text.contains(words), "{target}: {}", answer.text);
    }

    let alerts = server.get("/v1/alerts").await.json()["alerts"].clone();
    assert!(alerts[0]["silenced_until"].is_string() && alerts[1]["silenced_until"].is_null(), "{alerts}");

    assert_eq!(server.send_json("POST", "/v1/silences:lift", &json!({"target": "queue/payroll"})).await.status, 204);
    assert_eq!(server.get("/v1/silences").await.json()["silences"], json!([]));
    assert_eq!(server.get("/v1/audit?action=silence").await.text.matches("queue/payroll").count(), 2);
}

#[actix_web::test]
async fn a_limited_token_sees_dismisses_and_silences_only_its_own() {
    let server = troubled().await;
    let foreign = server.get("/v1/alerts").await.json()["alerts"][0]["id"].as_str().unwrap().to_owned();
    server.send_json("POST", "/v1/silences", &json!({"target": "queue/payroll", "duration": "1h"})).await;
    token(&server, r#"{"role":"admin"}"#).await;
    let shop = token(&server, r#"{"role":"submit","name":"clerk","queues":["shop"]}"#).await;

    for path in ["/v1/alerts", "/v1/silences"] {
        let answer = with(&server, &shop, "GET", path, "").await;
        assert!(answer.status == 200 && !answer.text.contains("payroll") && !answer.text.contains("wages"), "{path}");
    }
    with(&server, &shop, "GET", &format!("/v1/alerts/{foreign}"), "").await.problem(404);

    for (path, body, status) in [
        (DISMISS, json!({"ids": [foreign]}), 404),
        (DISMISS, json!({"target": "queue/payroll"}), 404),
        ("/v1/silences", json!({"target": "queue/payroll", "duration": "1h"}), 404),
        ("/v1/silences", json!({"target": "node/n1", "duration": "1h"}), 403),
        ("/v1/silences:lift", json!({"target": "queue/payroll"}), 404),
        ("/v1/silences", json!({"target": "queue/shop", "duration": "1h"}), 200),
        (DISMISS, json!({"target": "queue/shop"}), 200),
    ] {
        assert_eq!(with(&server, &shop, "POST", path, &body.to_string()).await.status, status, "{path} {body}");
    }

    let dismissed = with(&server, &shop, "GET", "/v1/alerts?dismissed=true", "").await.json();
    assert_eq!(names(&dismissed), ["a", "b", "c"]);
    assert_eq!(dismissed["alerts"][0]["dismissed_by"], "clerk");
}
