//! Schedules over HTTP.

use super::harness::TestServer;
use serde_json::{Value, json};

const EVERY_SECOND: &str = r#"{"cron":"* * * * * *","job":{"kind":"noop","payload":{}}}"#;

#[actix_web::test]
async fn a_shown_schedule_can_be_sent_back() {
    let server = TestServer::with_slots(0);
    let put = |body: String| server.send(server.request("PUT", "/v1/schedules/nightly").body(body));
    let body = r#"{"cron":"0 30 2 * * *","time_zone":"Europe/Paris","missed":"once","overlap":"forbid",
        "job":{"kind":"noop","name":"n","payload":{},"queue":"q","labels":{"a":"b"}}}"#;
    let response = put(body.to_owned()).await;
    assert_eq!((response.status, response.header("location")), (201, "/v1/schedules/nightly"), "{}", response.text);
    let schedule = response.json();
    assert_eq!(schedule["next"].as_array().unwrap().len(), 5);
    assert_eq!(schedule["next"][0], "2026-09-22T00:30:00.000Z");
    assert_eq!((&schedule["last"], &schedule["paused"]), (&json!(null), &json!(false)));
    assert_eq!(server.get("/v1/schedules/nightly").await.json(), schedule);
    let listed = server.get("/v1/schedules").await.json();
    assert_eq!(listed["schedules"], json!([schedule.clone()]));
    let again = put(schedule.to_string()).await;
    assert_eq!((again.status, again.json()), (200, server.get("/v1/schedules/nightly").await.json()));
}

#[actix_web::test]
async fn a_preview_says_what_setting_the_schedule_would_do() {
    let server = TestServer::with_slots(0);
    let preview = |body: Value| server.send(server.request("POST", "/v1/schedules:preview").body(body.to_string()));
    let response = preview(json!({"cron": "0 22 * * 1-5", "time_zone": "Europe/Berlin"})).await;
    let meaning = response.json();
    assert_eq!((response.status, &meaning["cron"]), (200, &json!("0 22 * * 1-5")), "{}", response.text);
    assert_eq!(meaning["time_zone"], "Europe/Berlin");
    assert_eq!(meaning["description"], "at 22:00 from Monday to Friday, Europe/Berlin");
    assert_eq!((meaning["next"].as_array().unwrap().len(), &meaning["warnings"]), (10, &json!([])));
    assert_eq!(meaning["next"][0], "2026-09-21T20:00:00.000Z");
    assert_eq!(preview(json!({"cron": "@midnight"})).await.json()["time_zone"], "UTC");

    for cron in ["*/90 * * * *", "0 11, 16 * * *", "0 0 12 ? * 2-6"] {
        let meaning = preview(json!({"cron": cron})).await.json();
        assert_eq!((&meaning["cron"], &meaning["warnings"][0]["pointer"]), (&json!(cron), &json!("/cron")));
        let body = json!({"cron": cron, "job": {"kind": "noop", "payload": {}}});
        let set = server.send(server.request("PUT", "/v1/schedules/a").body(body.to_string())).await.json();
        assert_eq!((&set["description"], &set["next"][4]), (&meaning["description"], &meaning["next"][4]));
        // A space beside a comma is removed, so there is nothing left to warn about.
        let warnings = if cron.contains(", ") { &Value::Null } else { &meaning["warnings"] };
        assert_eq!(&set["warnings"], warnings, "{cron}");
    }

    for (cron, zone) in [("0 24 * * *", "UTC"), ("0 0 30 2 *", "UTC"), ("@daily", "Mars"), ("@reboot", "UTC")] {
        let refused = preview(json!({"cron": cron, "time_zone": zone})).await.problem(400);
        let body = json!({"cron": cron, "time_zone": zone, "job": {"kind": "noop", "payload": {}}});
        let set = server.send(server.request("PUT", "/v1/schedules/b").body(body.to_string())).await.problem(400);
        assert_eq!((&refused["detail"], &refused["errors"]), (&set["detail"], &set["errors"]));
    }
    preview(json!({"cron": "@daily", "job": {}})).await.problem(400);
    preview(json!({})).await.problem(400);
}

#[actix_web::test]
async fn schedules_can_be_triggered_paused_and_deleted() {
    let server = TestServer::with_slots(0);
    let put = |name: &str, body: &str| {
        server.send(server.request("PUT", &format!("/v1/schedules/{name}")).body(body.to_owned()))
    };
    assert_eq!(put("a", EVERY_SECOND).await.status, 201);
    let triggered = server.post("/v1/schedules/a:trigger", "").await;
    assert_eq!(triggered.status, 201, "{}", triggered.text);
    let job = triggered.json();
    assert_eq!((&job["kind"], &job["state"]), (&json!("noop"), &json!("queued")));
    assert_eq!(triggered.header("location"), format!("/v1/jobs/{}", job["id"].as_str().unwrap()));
    let firings = server.get("/v1/schedules/a/firings").await.json();
    assert_eq!(firings["firings"][0]["job"], job["id"]);
    assert_eq!(firings["firings"][0]["triggered"], true);
    let paused = server.post("/v1/schedules/a:pause", "{}").await.json();
    assert_eq!((&paused["paused"], &paused["next"]), (&json!(true), &json!([])));
    assert_eq!(server.post("/v1/schedules/a:resume", "").await.json()["paused"], false);

    let forbid = EVERY_SECOND.replace("\"job\"", "\"overlap\":\"forbid\",\"job\"");
    put("a", &forbid).await;
    server.post("/v1/schedules/a:trigger", "").await.problem(409);
    assert_eq!(server.delete("/v1/schedules/a").await.status, 204);
    server.delete("/v1/schedules/a").await.problem(404);
    assert_eq!(server.get(&format!("/v1/jobs/{}", job["id"].as_str().unwrap())).await.status, 200);
}

#[actix_web::test]
async fn a_trigger_with_a_known_key_starts_nothing() {
    let server = TestServer::with_slots(0);
    let job = json!({"kind": "noop", "payload": {}});
    let array = json!({"kind": "noop", "payload": {}, "array": {"count": 2}});

    for (name, job, id_field) in [("single", job, "id"), ("array", array, "group")] {
        let path = format!("/v1/schedules/{name}");
        let stored = server.send_json("PUT", &path, &json!({"cron": "0 3 1 1 *", "job": job})).await;
        assert_eq!(stored.status, 201, "{}", stored.text);
        let trigger = |key: &str| {
            server.send(
                server.request("POST", &format!("{path}:trigger")).header("Idempotency-Key", format!("{name}-{key}")),
            )
        };

        let (first, repeated, other) = (trigger("a").await, trigger("a").await, trigger("b").await);
        assert_eq!((first.status, repeated.status, other.status), (201, 200, 201), "{name}");
        assert_eq!(first.json()[id_field].as_str().unwrap(), repeated.json()[id_field]);
        assert_ne!(first.json()[id_field], other.json()[id_field]);
    }
}

#[actix_web::test]
async fn an_invalid_schedule_is_not_stored() {
    let server = TestServer::with_slots(0);
    for (name, body, pointer) in [
        ("a", EVERY_SECOND.replace("* * * * * *", "sometimes"), "/cron"),
        ("a", EVERY_SECOND.replace("\"job\"", "\"time_zone\":\"Mars\",\"job\""), "/time_zone"),
        ("a", EVERY_SECOND.replace("noop", "dance"), "/job/kind"),
        (
            "a",
            EVERY_SECOND.replace("\"payload\":{}", "\"payload\":{},\"idempotency_key\":\"k\""),
            "/job/idempotency_key",
        ),
        ("Bad", EVERY_SECOND.to_owned(), "/name"),
    ] {
        let response = server.send(server.request("PUT", &format!("/v1/schedules/{name}")).body(body)).await;
        assert_eq!(response.problem(400)["errors"][0]["pointer"], pointer);
    }
    assert_eq!(server.get("/v1/schedules").await.json(), json!({"schedules": []}));
    for path in ["/v1/schedules/a", "/v1/schedules/Bad", "/v1/schedules/a/firings"] {
        server.get(path).await.problem(404);
    }
    for verb in ["trigger", "pause", "resume"] {
        server.post(&format!("/v1/schedules/a:{verb}"), "").await.problem(404);
    }
    server.post("/v1/schedules/a:trigger", r#"{"now":true}"#).await.problem(400);
}
