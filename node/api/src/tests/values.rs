//! Values as people and their tools write them: encodings, spellings, and warnings about likely mistakes.

use super::NOOP;
use super::harness::TestServer;
use relais_protocol::jobs::job::AttemptOutcome;
use serde_json::{Value, json};

fn utf16(text: &str) -> Vec<u8> {
    [0xFF, 0xFE].into_iter().chain(text.encode_utf16().flat_map(u16::to_le_bytes)).collect()
}

#[actix_web::test]
async fn bodies_in_every_unicode_encoding_are_accepted() {
    let server = TestServer::with_slots(0);
    let job = r#"{"kind":"noop","payload":{},"name":"für"}"#;
    let send = |path: &str, content_type: &str, body: Vec<u8>| {
        server.send(server.request("POST", path).header("content-type", content_type).body(body))
    };
    let marked = |text: &str| [b"\xEF\xBB\xBF", text.as_bytes()].concat();
    for (content_type, body) in [
        ("application/json", marked(job)),
        ("application/json; charset=utf-8", marked(job)),
        ("application/json; charset=utf-16", utf16(job)),
        ("application/json; charset=utf-16le", utf16(job)[2..].to_vec()),
        ("application/json; charset=iso-8859-1", job.chars().map(|c| u8::try_from(c).unwrap()).collect()),
    ] {
        let response = send("/v1/jobs", content_type, body).await;
        assert_eq!((response.status, &response.json()["name"]), (201, &json!("für")), "{content_type}");
    }
    let lines = format!("{job}\r\n{job}\r\n");
    for (content_type, body) in [
        ("application/x-ndjson", marked(&lines)),
        ("application/json", marked(&lines)),
        ("application/x-ndjson; charset=utf-16le", utf16(&lines)),
        ("application/json", utf16(&format!("[{job},{job}]"))),
    ] {
        let results = send("/v1/jobs:batch", content_type, body).await.json()["results"].clone();
        let statuses: Vec<&Value> = results.as_array().unwrap().iter().map(|one| &one["status"]).collect();
        assert_eq!(statuses, [201, 201], "{results}");
    }
}

#[actix_web::test]
async fn text_in_an_old_code_page_is_refused_with_its_cause() {
    let server = TestServer::with_slots(0);
    let job = b"{\"kind\":\"noop\",\"payload\":{},\"name\":\"f\xFCr\"}".to_vec();
    let send = |path: &str, body: Vec<u8>| {
        server.send(server.request("POST", path).header("content-type", "application/json").body(body))
    };
    let problem = send("/v1/jobs", job.clone()).await.problem(400);
    assert!(problem["detail"].as_str().unwrap().contains("0xFC is not valid UTF-8"), "{problem}");
    // An invalid line of a batch does not affect the others.
    let results = send("/v1/jobs:batch", [NOOP.as_bytes(), b"\n", &job].concat()).await.json()["results"].clone();
    assert_eq!((&results[0]["status"], &results[1]["status"]), (&json!(201), &json!(400)));
    assert!(results[1]["problem"]["detail"].as_str().unwrap().contains("Windows-1252"), "{results}");
    let problem = send("/v1/jobs:batch", [b"[", &job[..], b"]"].concat()).await.problem(400);
    assert!(problem["detail"].as_str().unwrap().contains("Windows-1252"), "{problem}");
}

#[actix_web::test]
async fn malformed_text_is_never_stored_in_a_definition() {
    let server = TestServer::with_slots(0);
    for (path, body) in [
        (
            "/v1/schedules/s",
            &b"{\"cron\":\"@daily\",\"job\":{\"kind\":\"noop\",\"payload\":{},\"name\":\"f\xFCr\"}}"[..],
        ),
        ("/v1/services/s", b"{\"command\":[\"echo\",\"f\xFCr\"]}"),
    ] {
        let request = server.request("PUT", path).header("content-type", "application/json").body(body);
        let problem = server.send(request).await.problem(400);
        assert!(problem["detail"].as_str().unwrap().contains("0xFC at column"), "{problem}");
    }
}

/// The pointers of the warnings in a response.
fn warned(response: &Value) -> Vec<&str> {
    let warnings = response["warnings"].as_array().map(Vec::as_slice).unwrap_or_default();
    warnings.iter().map(|warning| warning["pointer"].as_str().unwrap()).collect()
}

#[actix_web::test]
async fn submits_return_warnings_about_likely_mistakes() {
    let server = TestServer::with_slots(1);
    server.job(r#"{"kind":"noop","payload":{},"queue":"payments"}"#).await;
    let table = [
        (r#""queue":"paymnts""#, vec!["/queue"]),
        (r#""requires":{"memory":"2048"}"#, vec!["/requires/memory"]),
        (r#""requires":{"memory":"64GiB"}"#, vec!["/requires"]),
        (r#""requires":{"labels":{"gpu":"yes"}}"#, vec!["/requires"]),
        (r#""retry":{"initial_interval":"5s"},"timeout":"60ms""#, vec!["/retry/max_attempts", "/timeout"]),
        (r#""delay":"400d""#, vec!["/delay"]),
        (r#""run_at":"2126-01-01T00:00:00Z""#, vec!["/run_at"]),
        (r#""run_at":"2025-09-21T14:13:20Z""#, vec!["/run_at"]),
        (r#""expires_at":"2025-09-21T14:13:20Z""#, vec!["/expires_at"]),
        (r#""queue":"payments""#, vec![]),
        (r#""run_at":"2026-09-21T14:13:10Z""#, vec![]),
        (r#""timeout":"1h","requires":{"memory":"1GiB","cpu":1},"retry":{"max_attempts":2}"#, vec![]),
    ];
    for (field, pointers) in &table {
        let job = format!(r#"{{"kind":"noop","payload":{{}},{field}}}"#);
        let minimal = server.request("POST", "/v1/jobs").header("prefer", "return=minimal").body(job.clone());
        let group = job.replacen('{', r#"{"array":{"count":2},"#, 1);
        let responses = [
            // A queue exists after its first job, so only the first response can warn about its name.
            server.post("/v1/jobs:batch", &job).await.json()["results"][0].clone(),
            server.post("/v1/jobs", &job).await.json(),
            server.send(minimal).await.json(),
            server.post("/v1/jobs", &group).await.json(),
        ];
        for (place, response) in responses.iter().enumerate() {
            let expected = if place > 0 && pointers == &["/queue"] { &vec![] } else { pointers };
            assert_eq!(&warned(response), expected, "{field}: {response}");
            assert_eq!(response.get("warnings").is_some(), !expected.is_empty());
        }
    }
}

#[actix_web::test]
async fn a_misspelt_queue_is_compared_with_the_known_ones() {
    let server = TestServer::with_slots(0);
    server.job(r#"{"kind":"noop","payload":{},"queue":"payments"}"#).await;
    let in_queue = |queue: &str| json!({"kind": "noop", "payload": {}, "queue": queue}).to_string();
    let job = server.post("/v1/jobs", &in_queue("paymnts")).await.json();
    let detail = "the queue `paymnts` didn't exist before; did you mean `payments`?";
    assert_eq!(job["warnings"], json!([{"pointer": "/queue", "detail": detail}]));
    for (action, queue, near) in [("pause", "paymentz", true), ("resume", "mail", false), ("purge", "paiments", true)] {
        let response = server.post(&format!("/v1/queues/{queue}:{action}"), "").await;
        let warnings = response.json()["warnings"].clone();
        let detail = warnings[0]["detail"].as_str().unwrap().to_owned();
        assert_eq!((response.status, detail.contains("did you mean `paym")), (200, near), "{warnings}");
        assert!(detail.contains(&format!("queue `{queue}` didn't exist")), "{detail}");
    }
    assert_eq!(server.post("/v1/queues/payments:pause", "").await.json().get("warnings"), None);
    assert_eq!(server.get("/v1/queues/paymentz").await.json()["paused"], true);
}

#[actix_web::test]
async fn explain_says_that_a_job_without_max_attempts_is_not_retried() {
    let server = TestServer::with_slots(1);
    let never = "it won't be retried, because `retry.max_attempts` is 1";
    for (retry, before, after) in [
        (r#"{"initial_interval":"5s"}"#, true, true),
        (r#"{"initial_interval":"1s"}"#, false, true),
        (r#"{"initial_interval":"5s","max_attempts":2}"#, false, false),
    ] {
        let id = server.job(&format!(r#"{{"kind":"noop","payload":{{}},"retry":{retry}}}"#)).await;
        let explain = async || server.get(&format!("/v1/jobs/{id}/explain")).await.text;
        assert_eq!(explain().await.contains(never), before, "{retry}");
        server.node.finish(&id, AttemptOutcome::Failed);
        assert_eq!(explain().await.contains(never), after, "{retry}");
    }
}

#[actix_web::test]
async fn jobs_are_found_by_their_exact_name_and_submitter() {
    let server = TestServer::with_slots(0);
    let token = async |name: &str| {
        let body = json!({"role": "admin", "name": name}).to_string();
        let request = server.request("POST", "/v1/tokens").header("content-type", "application/json").body(body);
        server.send(request).await.json()["token"].as_str().unwrap().to_owned()
    };
    let named = json!({"kind": "noop", "payload": {}, "name": "report"}).to_string();
    server.job(&named).await;
    server.job(&named.replace("report", "report-2")).await;
    let ann = token("ann").await;
    let ask = |method: &str, path: &str, body: &str| {
        let request = server.request(method, path).header("content-type", "application/json");
        server.send(request.bearer_auth(&ann).body(body.to_owned()))
    };
    assert_eq!(ask("POST", "/v1/jobs", &named).await.status, 201);
    for (filter, count) in [
        ("name=report", 3),
        ("name_is=report", 2),
        ("name_is=repor", 0),
        ("submitted_by=@me", 1),
        ("submitted_by=ann&name_is=report", 1),
        ("submitted_by=bob", 0),
        ("submitted_by=", 2),
        ("state=Queued", 3),
    ] {
        let listed = ask("GET", &format!("/v1/jobs?{filter}"), "").await.json();
        assert_eq!(listed["jobs"].as_array().unwrap().len(), count, "{filter}");
        let would = ask("POST", &format!("/v1/jobs:cancel?dry_run=true&all=true&{filter}"), "").await.json();
        assert_eq!(would["matched"], count, "{filter}");
        for by in ["state", "queue"] {
            let counted = ask("GET", &format!("/v1/jobs:count?group_by={by}&{filter}"), "").await.json();
            let group = if by == "state" { "queued" } else { "default" };
            // An empty `submitted_by` selects the jobs without a token, as in lists.
            assert_eq!(
                (&counted["total"], counted["groups"][group].as_u64().unwrap_or(0)),
                (&json!(count), count as u64)
            );
        }
    }
    assert_eq!(ask("POST", "/v1/jobs:cancel?name_is=report", "").await.json()["changed"], 2);
    assert_eq!(ask("POST", "/v1/jobs:retry?name_is=report", "").await.json()["changed"], 2);
    // An unset variable must not select every job.
    for filter in ["name_is=", "name="] {
        ask("POST", &format!("/v1/jobs:cancel?{filter}"), "").await.problem(400);
    }
}

#[actix_web::test]
async fn wrong_filters_are_refused_with_the_valid_ones() {
    let server = TestServer::with_slots(1);
    for (query, valid) in [
        ("state=done", "queued, running"),
        ("label=team", "KEY:VALUE or KEY=VALUE"),
        ("colour=red", "name_is"),
        ("node=n9", "n1"),
        ("since=2026-12-24", "2026-12-24T00:00:00Z"),
    ] {
        let problem = server.get(&format!("/v1/jobs?{query}")).await.problem(400);
        assert!(problem["detail"].as_str().unwrap().contains(valid), "{problem}");
    }
    let labelled = server.job(r#"{"kind":"noop","payload":{},"labels":{"team":"a=b"}}"#).await;
    for label in ["team:a=b", "team=a=b"] {
        let listed = server.get(&format!("/v1/jobs?label={label}")).await.json();
        assert_eq!(listed["jobs"][0]["id"], labelled, "{label}");
    }
}

#[actix_web::test]
async fn numbers_keep_their_digits() {
    let server = TestServer::with_slots(0);
    let number = "18446744073709551617.12345678901234567890";
    let value = format!(r#"{{"id":9223372036854775807,"x":{number}}}"#);
    let job = format!(
        r#"{{"kind":"custom","payload":{value},"metadata":{value},"on_complete":{{"kind":"custom","payload":{value}}}}}"#
    );
    let response = server.post("/v1/jobs", &job.replace("custom", "external")).await;
    assert_eq!(response.text.matches(&value).count(), 3, "{}", response.text);
}
