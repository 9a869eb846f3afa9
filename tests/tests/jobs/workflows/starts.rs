//! Schedules, backfills and webhooks start runs, and tokens limit who may.

use super::{ended, get, id_of, one_node, relais, send};
use crate::jobs::webhook_receiver::{Receiver, SECRET};
use relais_tests::cluster::Cluster;
use serde_json::{Value, json};
use std::process::Command;

fn ask(cluster: &Cluster, headers: &[(&str, &str)], line: &str, body: &str) -> (u16, Value) {
    let (method, target) = line.split_once(' ').expect("a method and a target");
    let headers = [headers, &[("Content-Type", "application/json")]].concat();
    let answer = cluster.nodes[0].client().send(method, target, &headers, body.as_bytes()).expect("an answer");
    (answer.status, answer.json())
}

#[test]
fn a_scheduled_run_that_fails_is_reported() {
    let (cluster, receiver) = (one_node(), Receiver::start());
    send(&cluster, "PUT", "channels/ops", &json!({"type": "webhook", "url": receiver.url("/hook")}));
    let steps = json!({"a": {"run": "echo no route to host; false"}, "b": {"needs": {"a": "failed"}, "run": "true"}});
    send(
        &cluster,
        "PUT",
        "workflows/w",
        &json!({"on": {"schedule": {"every": "1s"}}, "alert": {"to": ["ops"]}, "steps": steps}),
    );
    let told = cluster.until("an alert", |_| Some(receiver.of("/hook").first()?.body.clone()));
    assert!(told.contains("step `a` failed") && told.contains("no route to host"), "{told}");
    assert_eq!(get(&cluster, "workflows/w")["status"], "failing");
    assert_eq!(get(&cluster, "schedules")["schedules"], json!([]));
}

#[test]
fn a_backfill_runs_each_past_time_that_has_not_succeeded() {
    let cluster = one_node();
    let step =
        json!({"env": {"V": "${{ [run.date, run.previous_time] }}"}, "run": r#"echo "$V" > "$RELAIS_RESULT_FILE""#});
    let schedule = json!({"cron": "30 0 * * *", "time_zone": "Europe/Paris"});
    send(&cluster, "PUT", "workflows/w", &json!({"on": {"schedule": schedule}, "steps": {"a": step}}));
    let one = relais(&cluster, 0, &["run", "w", "--time", "2026-01-01T23:30:00Z", "--wait"]);
    assert_eq!(ended(&cluster, one.trim())["steps"]["a"]["result"], json!(["2026-01-02", "2025-12-31T23:30:00.000Z"]));
    let days = json!({"from": "2026-01-01", "to": "2026-01-03"});
    let planned = send(&cluster, "POST", "workflows/w:backfill", &days);
    let runs: Vec<_> =
        planned["runs"].as_array().expect("runs").iter().map(|run| ended(&cluster, &id_of(run))).collect();
    let dates: Vec<_> = runs.iter().map(|run| &run["steps"]["a"]["result"][0]).collect();
    assert_eq!(dates, ["2026-01-01", "2026-01-03"]);
    assert!(runs[0]["finished_at"].as_str() <= runs[1]["steps"]["a"]["started_at"].as_str(), "one at a time");
    assert_eq!(send(&cluster, "POST", "workflows/w:backfill", &days)["left_out"], 3);
}

#[test]
fn a_script_reads_the_time_of_the_last_success() {
    let cluster = one_node();
    let step = json!({"run": r#"set -u; printf '"%s"' "$RELAIS_LAST_SUCCESS_TIME" > "$RELAIS_RESULT_FILE""#});
    send(&cluster, "PUT", "workflows/w", &json!({"steps": {"a": step}}));
    for (time, expected) in [("2025-01-01T02:00:00Z", ""), ("2025-01-02T02:00:00Z", "2025-01-01T02:00:00.000Z")] {
        let run = relais(&cluster, 0, &["run", "w", "--time", time, "--wait"]);
        assert_eq!(ended(&cluster, run.trim())["steps"]["a"]["result"], expected);
    }
}

fn github_signature(body: &str) -> String {
    let script = r#"printf %s "$1" | openssl dgst -sha256 -r -hmac "$0""#;
    let hex = Command::new("sh").args(["-c", script, SECRET, body]).output().expect("openssl").stdout;
    format!("sha256={:.64}", String::from_utf8_lossy(&hex))
}

#[test]
fn a_webhook_ignores_pings_and_what_its_condition_leaves_out() {
    let mut cluster = one_node();
    send(&cluster, "PUT", "secrets/hook", &json!({"value": SECRET}));
    let hook = json!({
        "secret": {"secret": "hook"},
        "if": "${{ headers['X-GitHub-Event'] != 'star' and body.action == 'published' }}",
        "params": {"event": "${{ headers['x-github-event'] }}"},
    });
    let definition = json!({"on": {"webhook": hook}, "params": {"event": {}}, "steps": {"a": {"run": "true"}}});
    send(&cluster, "PUT", "workflows/w", &definition);

    // This node has no ledger, so it forwards each request.
    let mut worker = cluster.plan(1);
    worker.set_worker_only();
    worker.start();
    cluster.nodes.insert(0, worker);
    cluster.until("the worker to forward", |cluster| cluster.nodes[0].read("/v1/workflows/w"));

    for (event, body, status) in [
        ("ping", "payload=%7B%7D", 200),
        ("star", "{}", 200),
        ("release", r#"{"action": "edited"}"#, 200),
        ("release", "{}", 400),
        ("release", r#"{"action": "published"}"#, 201),
    ] {
        let signature = github_signature(body);
        let headers = [("X-GitHub-Event", event), ("X-GitHub-Delivery", "1"), ("X-Hub-Signature-256", &signature)];
        let answer = ask(&cluster, &headers, "POST /v1/hooks/w", body);
        assert_eq!((answer.0, answer.1["ignored"].is_string()), (status, status == 200), "{event} {body}: {answer:?}");
    }
    let runs = &get(&cluster, "runs")["runs"];
    assert_eq!((&runs[0]["params"]["event"], &runs[1]), (&json!("release"), &Value::Null));
}

#[test]
fn a_webhook_needs_its_signature_and_starts_one_run_for_each_delivery() {
    let cluster = one_node();
    send(&cluster, "PUT", "secrets/hook", &json!({"value": SECRET}));
    let hook = json!({"secret": {"secret": "hook"}, "params": {"region": "${{ body.region }}"}});
    let params = json!({"region": {"type": "string", "choices": ["eu", "us"]}});
    send(
        &cluster,
        "PUT",
        "workflows/w",
        &json!({"on": {"webhook": hook}, "params": params, "steps": {"a": {"run": "true"}}}),
    );
    let call = |delivery: &str, signed: &str, sent: &str| {
        let signature = github_signature(signed);
        ask(&cluster, &[("X-GitHub-Delivery", delivery), ("X-Hub-Signature-256", &signature)], "POST /v1/hooks/w", sent)
    };
    let (us, other) = (r#"{"region": "us"}"#, r#"{"region": "../x"}"#);
    assert_eq!((ask(&cluster, &[], "POST /v1/hooks/w", us).0, call("1", other, us).0), (401, 401));
    assert_eq!((call("1", other, other).0, call("1", "{}", "{}").0), (400, 400));
    let (first, second) = (call("1", us, us), call("1", us, us));
    assert_eq!((first.0, second.0, &first.1["id"]), (201, 200, &second.1["id"]));
    assert_eq!(ended(&cluster, &id_of(&first.1))["params"], json!({"region": "us"}));
    assert_eq!(get(&cluster, "runs")["runs"].as_array().map(Vec::len), Some(1));
}

#[test]
fn the_role_run_starts_workflows_and_nothing_else() {
    let cluster = one_node();
    let steps = json!({"a": {"queue": "etl", "approval": {"text": "Now?", "by": ["finance"]}}});
    let definition = json!({"workflow": "w", "steps": steps});
    send(&cluster, "PUT", "workflows/w", &definition);
    let admin = send(&cluster, "POST", "tokens", &json!({"name": "admin", "role": "admin"}));
    let with = |token: &Value, line: &str, body: &Value| {
        let header = format!("Bearer {}", token["token"].as_str().expect("a token"));
        let body = if body.is_null() { String::new() } else { body.to_string() };
        ask(&cluster, &[("Authorization", &header)], line, &body)
    };
    let [finance, sales, web] = [
        json!({"name": "finance", "role": "run"}),
        json!({"name": "sales", "role": "run"}),
        json!({"name": "web", "role": "submit", "queues": ["web"]}),
    ]
    .map(|body| with(&admin, "POST /v1/tokens", &body).1);
    let id = id_of(&with(&sales, "POST /v1/workflows/w:run", &json!({})).1);
    for (line, body) in [
        ("POST /v1/jobs", json!({"kind": "noop", "payload": {}, "queue": "etl"})),
        ("PUT /v1/workflows/w", definition.clone()),
        ("POST /v1/runs", json!({"definition": definition})),
        ("POST /v1/apply", json!({"documents": [definition]})),
    ] {
        assert_eq!((with(&sales, line, &body).0, with(&web, line, &body).0), (403, 403), "{line}");
    }
    for line in ["GET /v1/workflows/w".to_owned(), "POST /v1/workflows/w:run".to_owned(), format!("GET /v1/runs/{id}")]
    {
        assert!([403, 404].contains(&with(&web, &line, &Value::Null).0), "{line}");
    }
    assert_eq!(with(&web, "GET /v1/runs", &Value::Null).1["runs"], json!([]));
    let step = || with(&sales, &format!("GET /v1/runs/{id}"), &Value::Null).1["steps"]["a"].take();
    cluster.until("the question", |_| (step()["state"] == "waiting").then_some(()));
    let approve = |token| with(token, &format!("POST /v1/runs/{id}:approve"), &json!({"step": "a"})).0;
    assert_eq!((approve(&sales), approve(&finance)), (403, 200));
    assert_eq!(step()["result"]["by"], "finance");
    let audit = with(&admin, "GET /v1/audit", &Value::Null).1.to_string();
    assert!(audit.contains("approve") && audit.contains(&id), "{audit}");
}
