//! Changes of schedules, and what a schedule shows of its runs.

use super::harness::TestServer;
use crate::backend::Backend;
use relais_protocol::jobs::job::AttemptOutcome;
use serde_json::{Value, json};

const PATH: &str = "/v1/schedules/bills";

fn full() -> Value {
    let job = json!({"kind": "exec", "queue": "etl", "retry": {"max_attempts": 4}, "array": {"inputs": ["a", {"n": 1}]},
        "payload": {"command": ["send"], "env": {"PASSWORD": "hush", "DEBUG": "1"}}});
    json!({"every": "90m", "time_zone": "America/New_York", "skip_dates": ["12-25"], "overlap": "queue",
        "start_deadline": "1h", "random_delay": "5m", "alert": {"to": [], "late": "2h"}, "job": job})
}

#[actix_web::test]
async fn every_field_can_be_sent_back_or_changed_alone() {
    let server = TestServer::current(0);
    let mut shown = server.send_json("PUT", PATH, &full()).await.json();
    assert_eq!(
        (&shown["every"], &shown["job"]["array"]["inputs"]),
        (&json!("1h30m"), &json!(["a", {"n": 1}])),
        "{shown}"
    );
    let stored = || server.node.ledger().schedules().next().unwrap().0.schedule.clone();
    assert_eq!(server.send_json("PUT", PATH, &shown).await.json(), shown);

    let changes = json!({"cron": "0 10 * * *", "random_delay": null, "job": {"timeout": "1h", "payload": {"env": {"DEBUG": null}}}});
    let changed = server.send_json("PATCH", PATH, &changes).await.json();
    shown["job"]["payload"]["env"].as_object_mut().unwrap().remove("DEBUG");
    shown["job"]["timeout"] = json!("1h");
    assert_eq!(
        (&changed["job"], &changed["every"], &changed["random_delay"]),
        (&shown["job"], &Value::Null, &Value::Null)
    );
    for kept in ["time_zone", "skip_dates", "overlap", "start_deadline", "alert", "warnings"] {
        assert_eq!(changed[kept], shown[kept], "{kept}");
    }
    assert!(super::harness::opened(stored().job.fields.sealed().unwrap()).0.contains("hush"));
    let wrong = server.send_json("PATCH", PATH, &json!({"job": {"timeot": "1h"}})).await.problem(400);
    assert!(wrong.to_string().contains("/job/timeot"), "{wrong}");
    server.send_json("PATCH", "/v1/schedules/other", &json!({})).await.problem(404);
}

#[actix_web::test]
async fn a_replacement_says_what_it_resets_and_warns_like_a_submit() {
    let server = TestServer::current(0);
    server.send_json("PUT", PATH, &full()).await;
    let job = json!({"kind": "exec", "payload": {"command": ["other"]}, "requires": {"labels": {"rack": "nowhere"}}});
    let answer =
        server.send_json("PUT", PATH, &json!({"cron": "0 10 * * *", "overlap": "allow", "job": job})).await.json();
    assert_eq!(answer["warnings"][0]["pointer"], "/job/requires", "{answer}");
    let resets = answer["warnings"][1]["detail"].as_str().unwrap();
    for lost in [
        "time_zone (was America/New_York)",
        "job.retry.max_attempts (was 4)",
        "job.queue (was etl)",
        "job.payload.env",
        "alert",
    ] {
        assert!(resets.contains(lost), "{lost}: {resets}");
    }
    assert!(!["overlap", "command", "every", "hush"].iter().any(|given| resets.contains(given)), "{resets}");
}

#[actix_web::test]
async fn an_incremental_copy_continues_if_its_path_was_stored_as_a_number() {
    let server = TestServer::current(0);
    server.send_json("PUT", "/v1/connections/lake", &json!({"type": "file", "path": "/srv/lake"})).await;
    let schedule = |path: &Value| {
        let from = json!({"connection": "lake", "path": path, "modified": {"since": "last_success"}});
        json!({"cron": "@daily", "job": {"kind": "copy", "payload": {"from": from, "to": {"path": "/srv/out"}}}})
    };

    for (stored, given, continues) in [(json!(2024), json!("2024"), true), (json!(3.1), json!("3.10"), false)] {
        server.send_json("PUT", PATH, &schedule(&stored)).await;
        let changed = server.send_json("PUT", PATH, &schedule(&given)).await;
        assert_eq!(changed.json()["job"]["payload"]["from"]["path"], if continues { stored } else { given });
    }
}

#[actix_web::test]
async fn a_failing_schedule_shows_in_lists_and_metrics() {
    let server = TestServer::current(1);
    let body = json!({"cron": "@yearly", "job": {"kind": "noop", "payload": {}}});
    server.send_json("PUT", "/v1/schedules/fine", &body).await;
    server.send_json("PUT", PATH, &body).await;
    let time = "2026-01-02T03:00:00.000Z";
    let job = server.send_json("POST", &format!("{PATH}:trigger"), &json!({"time": time})).await.json();
    assert_eq!(
        (&job["schedule"], &job["name"], &job["scheduled_at"]),
        (&json!("bills"), &json!("bills"), &json!(time))
    );
    server.node.pass(1_500);
    server.node.finish(job["id"].as_str().unwrap(), AttemptOutcome::Failed);
    let listed = server.get("/v1/schedules?needs_attention=true").await.json();
    let [bills] = &listed["schedules"].as_array().unwrap()[..] else { panic!("{listed}") };
    assert_eq!((&bills["status"], &bills["consecutive_failures"]), (&json!("failing"), &json!(1)));
    assert_eq!(bills["runs"], json!([{"time": time, "state": "failed", "job": job["id"], "duration_ms": 1_500}]));
    for (name, total) in [("bills", 1), ("fine", 0)] {
        assert_eq!(server.get(&format!("/v1/jobs:count?schedule={name}")).await.json()["total"], total);
    }
    let metrics = server.get("/metrics").await.text;
    assert!(metrics.contains("relais_schedule_status{schedule=\"bills\",status=\"failing\"} 1"), "{metrics}");
}

#[actix_web::test]
async fn a_holiday_is_a_warning_until_its_run_is_moved() {
    let server = TestServer::with_slots(0);
    let wages = json!({"cron": "0 18 LW * *", "skip_dates": ["2026-11-30"], "job": {"kind": "noop", "payload": {}}});
    let lost = server.send_json("PUT", PATH, &wages).await.json();
    assert!(lost["warnings"].to_string().contains("November 2026 will have no run"), "{lost}");

    let change = json!({"move_skipped": "before"});
    server.send_json("PATCH", PATH, &change).await;
    let moved = server.send_json("PATCH", PATH, &json!({"missed": "once"})).await.json();
    assert_eq!(moved["move_skipped"], "before", "{moved}");
    assert_eq!(moved["next"][2], "2026-11-27T18:00:00.000Z");
    assert!(!moved["warnings"].to_string().contains("/skip_dates"), "{moved}");
}
