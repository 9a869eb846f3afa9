//! Tokens that are limited to queues.

use super::audit::with;
use super::harness::TestServer;
use crate::backend::Backend;
use crate::routes::operations;
use relais_core::ledger::JobFilter;
use serde_json::{Value, json};

/// A server with jobs, a group, a lease and a schedule in the queue `hush`, and a token for other queues.
struct Limited {
    server: TestServer,
    token: String,
    job: String,
    group: String,
    lease: String,
}

fn external(queue: &str) -> Value {
    json!({"kind": "external", "payload": {"of": queue}, "queue": queue, "name": format!("{queue}-job"),
        "unique": {"key": format!("{queue}-key")}})
}

async fn started(role: &str) -> Limited {
    let server = TestServer::with_slots(1);
    let id = |response: Value, field: &str| response[field].as_str().unwrap_or_else(|| panic!("{response}")).to_owned();
    let job = server.job(&external("hush").to_string()).await;
    let leased = server.post("/v1/leases", "").await.json()[0].clone();
    let array = json!({"kind": "external", "payload": {}, "queue": "hush", "array": {"count": 3}});
    let group = id(server.post("/v1/jobs", &array.to_string()).await.json(), "group");
    let plan = json!({"cron": "@daily", "job": {"kind": "noop", "payload": {}, "queue": "hush", "name": "hush-plan"}});
    let set = with(&server, "", "PUT", "/v1/schedules/a", &plan.to_string()).await;
    assert_eq!(set.status, 201, "{}", set.text);
    server.post("/v1/tokens", r#"{"role":"admin"}"#).await;
    // Only the first token can be made without one.
    let owner = server.api.create_local_access("/data".as_ref());
    let wanted = json!({"role": role, "name": "etl", "queues": ["etl", "etl-*"]});
    let made = with(&server, &owner, "POST", "/v1/tokens", &wanted.to_string()).await;
    assert_eq!((made.status, &made.json()["queues"]), (201, &wanted["queues"]), "{}", made.text);
    Limited { server, token: id(made.json(), "token"), job, group, lease: id(leased, "lease_id") }
}

impl Limited {
    async fn ask(&self, method: &str, path: &str, body: &Value) -> super::harness::TestResponse {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        with(&self.server, &self.token, method, path, &body).await
    }

    /// Everything in the queue `hush`.
    fn hushed(&self) -> String {
        let ledger = self.server.node.ledger();
        let filter = JobFilter { queue: Some("hush".into()), ..JobFilter::default() };
        let jobs = ledger.list(&filter, None, 99, 99).0;
        assert_eq!(jobs.len(), 4);
        let queues: Vec<_> = ledger.queues().filter(|queue| queue.name == "hush").collect();
        format!("{jobs:?} {queues:?} {:?}", ledger.schedules().collect::<Vec<_>>())
    }
}

/// A request to each route, about the queue `hush`, with a token for other queues. New routes are tested by themselves.
/// If one fails here, see its `QueueAccess` in `routes`.
#[actix_web::test]
async fn no_route_shows_or_changes_jobs_of_other_queues() {
    for role in ["read", "submit"] {
        let limited = started(role).await;
        let before = limited.hushed();
        // Requests from this machine need no token for the metrics.
        for operation in operations().iter().filter(|operation| operation.route.path != "/metrics") {
            let object = match operation.route.path.split('/').nth(2) {
                Some("jobs") => limited.job.as_str(),
                Some("groups") => &limited.group,
                Some("leases") => &limited.lease,
                Some("queues") => "hush",
                Some("nodes") => "n1",
                _ => "a",
            };
            let path = operation.route.path.replace("{id}", object).replace("{name}", object);
            let query = match operation.route.id {
                "listEvents" => "?follow=false",
                "cancelJobs" | "retryJobs" => "?all=true",
                "searchLogs" => "?pattern=.",
                "countJobs" => "?group_by=queue",
                _ => "",
            };
            let body = match operation.route.id {
                "submitJob" => external("hush"),
                "submitBatch" => json!([external("hush")]),
                "leaseJobs" => json!({"queues": ["hush"]}),
                "batchLeases" => json!({"reports": [{"lease_id": limited.lease, "action": "fail"}], "lease": {}}),
                "setSchedule" => json!({"cron": "@daily", "job": {"kind": "noop", "payload": {}, "queue": "etl"}}),
                "previewSchedule" => json!({"cron": "@daily"}),
                _ => Value::Null,
            };
            let what = format!("{} {path}{query} with the role {role}", operation.route.method);
            let response = limited.ask(operation.route.method, &format!("{path}{query}"), &body).await;
            assert!(response.status < 500 || operation.route.id == "serviceIsHere", "{what}: {}", response.text);
            // A problem repeats the path of the request.
            let mut text = response.text.clone();
            if let Ok(mut problem) = serde_json::from_str::<Value>(&text)
                && problem.get("instance").is_some()
            {
                problem["instance"] = Value::Null;
                text = problem.to_string();
            }
            // The refusal of a job names the queue that the request names.
            let is_echo = ["submitJob", "submitBatch", "leaseJobs"].contains(&operation.route.id)
                && text.contains("is `hush`, but");
            assert!(is_echo || !text.contains("hush"), "{what} shows the queue: {text}");
            assert!(!text.contains(&limited.job) && !text.contains(&limited.group), "{what} shows a job: {text}");
            assert_eq!(limited.hushed(), before, "{what} changed something");
        }
    }
}

#[actix_web::test]
async fn limited_tokens_manage_the_jobs_of_their_queues() {
    let limited = started("submit").await;
    let made = limited.ask("POST", "/v1/jobs", &external("etl-a")).await;
    assert_eq!(made.status, 201, "{}", made.text);
    let id = made.json()["id"].as_str().unwrap().to_owned();
    let list = limited.ask("GET", "/v1/jobs", &Value::Null).await.json();
    assert_eq!((list["jobs"].as_array().unwrap().len(), &list["jobs"][0]["id"]), (1, &json!(id)));
    assert_eq!(limited.ask("GET", "/v1/jobs:count", &Value::Null).await.json()["total"], 1);
    let queues = limited.ask("GET", "/v1/queues", &Value::Null).await.json();
    assert_eq!(queues["queues"].as_array().unwrap().iter().map(|row| &row["name"]).collect::<Vec<_>>(), ["etl-a"]);
    let events = limited.ask("GET", "/v1/events?follow=false&types=job", &Value::Null).await.text;
    assert!(events.contains(&id), "{events}");
    // Without a list of queues, the worker gets jobs of all queues of the token.
    let leases = limited.ask("POST", "/v1/leases", &json!({"max": 9})).await.json();
    assert_eq!((leases.as_array().unwrap().len(), &leases[0]["job"]["id"]), (1, &json!(id)));
    let lease = leases[0]["lease_id"].as_str().unwrap();
    assert_eq!(limited.ask("POST", &format!("/v1/leases/{lease}:fail"), &Value::Null).await.status, 200);
    for (method, path, status) in [
        ("POST", format!("/v1/jobs/{}:retry", &id[..23]), 200),
        ("POST", format!("/v1/jobs/{id}:cancel"), 200),
        ("GET", format!("/v1/jobs/{id}/explain"), 200),
        ("DELETE", format!("/v1/jobs/{id}"), 204),
        ("GET", format!("/v1/jobs/{id}"), 404),
        ("GET", "/v1/nodes".to_owned(), 200),
    ] {
        let response = limited.ask(method, &path, &Value::Null).await;
        assert_eq!(response.status, status, "{method} {path}: {}", response.text);
    }
    let plan = json!({"cron": "@daily", "job": {"kind": "noop", "payload": {}, "queue": "etl"}});
    assert_eq!(limited.ask("PUT", "/v1/schedules/b", &plan).await.status, 201);
    let listed = limited.ask("GET", "/v1/schedules", &Value::Null).await.json();
    assert_eq!(listed["schedules"].as_array().unwrap().len(), 1);
    assert_eq!(limited.ask("POST", "/v1/schedules/b:trigger", &Value::Null).await.status, 201);
    assert_eq!(limited.ask("DELETE", "/v1/schedules/b", &Value::Null).await.status, 204);
}

#[actix_web::test]
async fn jobs_can_not_reach_into_other_queues() {
    let limited = started("submit").await;
    let before = limited.hushed();
    let own = |more: Value| {
        let mut job = json!({"kind": "noop", "payload": {}, "queue": "etl"});
        job.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        job
    };
    for (more, pointer) in [
        (json!({"queue": null}), "/queue"),
        (json!({"on_complete": own(json!({"queue": "hush"}))}), "/on_complete/queue"),
        (json!({"depends_on": [{"id": limited.job}]}), "/depends_on/0"),
        (json!({"unique": {"key": "hush-key", "on_conflict": "replace"}}), "/unique/on_conflict"),
    ] {
        let job = own(more);
        let problem = limited.ask("POST", "/v1/jobs", &job).await.problem(403);
        assert_eq!(problem["errors"][0]["pointer"], pointer, "{job}");
        let batch = limited.ask("POST", "/v1/jobs:batch", &json!([job, own(json!({}))])).await.json();
        assert_eq!((&batch["results"][0]["status"], &batch["results"][1]["status"]), (&json!(403), &json!(201)));
        let plan = json!({"cron": "@daily", "job": job});
        assert!(limited.ask("PUT", "/v1/schedules/b", &plan).await.status >= 400);
    }
    // The job that has the key is not shown.
    let problem = limited.ask("POST", "/v1/jobs", &own(json!({"unique": {"key": "hush-key"}}))).await.problem(409);
    assert!(!problem.to_string().contains(&limited.job), "{problem}");
    assert_eq!(limited.hushed(), before);
}

#[actix_web::test]
async fn no_route_answers_with_the_job_that_has_a_key_in_another_queue() {
    let limited = started("submit").await;
    let owner = super::auth::token(&limited.server, r#"{"role":"admin"}"#).await;
    let keyed = json!({"kind": "noop", "payload": {}, "queue": "other", "idempotency_key": "taken"});
    let keyed = with(&limited.server, &owner, "POST", "/v1/jobs", &keyed.to_string()).await.json();
    let is_hidden = |text: &str| !text.contains(&limited.job) && !text.contains(keyed["id"].as_str().unwrap());
    let job = |field: &str, value: Value| json!({"kind": "noop", "payload": {}, "queue": "etl", field: value});
    for (job, status) in [
        (job("unique", json!({"key": "hush-key"})), 409),
        (job("unique", json!({"key": "hush-key", "on_conflict": "reject"})), 409),
        (job("idempotency_key", json!("taken")), 422),
    ] {
        for (path, body) in [("/v1/jobs", job.clone()), ("/v1/jobs:batch?atomic=true", json!([job]))] {
            assert!(is_hidden(&limited.ask("POST", path, &body).await.problem(status).to_string()), "{path} {job}");
        }
        let batch = limited.ask("POST", "/v1/jobs:batch", &json!([job])).await;
        assert!(batch.json()["results"][0]["status"] == status && is_hidden(&batch.text), "{}", batch.text);
    }
    let plan = json!({"cron": "@daily", "job": job("unique", json!({"key": "hush-key"}))});
    assert_eq!(limited.ask("PUT", "/v1/schedules/b", &plan).await.status, 201);
    let triggered = limited.ask("POST", "/v1/schedules/b:trigger", &Value::Null).await;
    assert!(triggered.status == 409 && is_hidden(&triggered.text), "{}", triggered.text);
    // A key of its own queues still returns the job.
    let own = limited.ask("POST", "/v1/jobs:batch", &json!([external("etl"), external("etl")])).await.json();
    assert_eq!((&own["results"][1]["status"], &own["results"][1]["id"]), (&json!(200), &own["results"][0]["id"]));
}

#[actix_web::test]
async fn a_hash_gives_only_the_files_of_own_queues() {
    let limited = started("submit").await;
    let owner = super::auth::token(&limited.server, r#"{"role":"admin"}"#).await;
    let job = |queue: &str, files: &Value| {
        json!({"kind": "exec", "payload": {"command": ["a"]}, "queue": queue,
            "files": files})
    };
    let content = json!([{"path": "a", "content": "salaries"}]);
    let made = with(&limited.server, &owner, "POST", "/v1/jobs", &job("other", &content).to_string()).await.json();
    let (by_hash, plain) = (job("etl", &made["files"]), json!({"kind": "noop", "payload": {}, "queue": "etl"}));
    let with_field = |job: &Value, field: &str, value: Value| {
        let mut job = job.clone();
        job[field] = value;
        job
    };
    for (method, path, body) in [
        ("POST", "/v1/jobs", by_hash.clone()),
        ("POST", "/v1/jobs", with_field(&by_hash, "array", json!({"count": 2}))),
        ("POST", "/v1/jobs", with_field(&plain, "on_complete", by_hash.clone())),
        ("PUT", "/v1/schedules/b", json!({"cron": "@daily", "job": by_hash})),
    ] {
        let problem = limited.ask(method, path, &body).await.problem(409);
        assert!(problem["detail"].as_str().unwrap().contains("was never uploaded"), "{problem}");
    }
    let batch = limited.ask("POST", "/v1/jobs:batch", &json!([plain, by_hash, plain])).await.json();
    assert_eq!([0, 1, 2].map(|at| batch["results"][at]["status"].as_u64().unwrap()), [201, 409, 201]);
    assert_eq!(limited.ask("POST", "/v1/jobs", &job("etl-a", &content)).await.status, 201);
    assert_eq!(limited.ask("POST", "/v1/jobs", &by_hash).await.status, 201);
}

#[actix_web::test]
async fn other_nodes_keep_the_limits() {
    let limited = started("submit").await;
    let node = &limited.server.node;
    node.has_ledger.store(false, std::sync::atomic::Ordering::SeqCst);
    // The node asks another one for the status of the token, which knows its limits.
    let status = limited.server.api.token_status_json(hex(&limited.token).as_bytes()).await;
    *node.remote_token.lock() = status;
    for (method, path) in [("GET", "/v1/jobs"), ("POST", "/v1/jobs:batch"), ("GET", "/v1/audit")] {
        limited.ask(method, path, &json!([external("hush")])).await;
    }
    node.has_ledger.store(true, std::sync::atomic::Ordering::SeqCst);
    let forwarded = node.asked.lock().clone();
    assert_eq!(forwarded.iter().map(|one| one.target.as_str()).collect::<Vec<_>>(), ["/v1/jobs", "/v1/jobs:batch"]);
    for request in forwarded {
        let answer = limited.server.api.answer_forwarded(request).await;
        let body: Vec<bytes::Bytes> = futures::TryStreamExt::try_collect(answer.body).await.unwrap();
        let body = String::from_utf8(body.concat()).unwrap();
        assert!(body.contains(r#""jobs":[]"#) || body.contains(r#""status":403"#), "{body}");
    }
}

fn hex(token: &str) -> String {
    crate::auth::hash_of(token).iter().map(|byte| format!("{byte:02x}")).collect()
}

#[actix_web::test]
async fn only_api_tokens_can_be_limited_and_only_to_valid_queues() {
    let server = TestServer::with_slots(0);
    for (body, pointer) in [
        (r#"{"kind":"join","queues":["etl"]}"#, "/queues"),
        (r#"{"role":"read","queues":[]}"#, "/queues"),
        (r#"{"role":"read","queues":["etl","*a"]}"#, "/queues/1"),
    ] {
        let problem = server.post("/v1/tokens", body).await.problem(400);
        assert_eq!(problem["errors"][0]["pointer"], pointer, "{body}");
    }
    assert_eq!(server.get("/v1/tokens").await.json(), json!({"tokens": []}));
}

#[actix_web::test]
async fn a_set_gives_only_the_contents_that_the_token_has_shown() {
    let limited = started("submit").await;
    let owner = super::auth::token(&limited.server, r#"{"role":"admin"}"#).await;
    let upload = json!({"texts": ["salaries"]});
    assert_eq!(with(&limited.server, &owner, "POST", "/v1/files", &upload.to_string()).await.status, 204);

    let content = relais_spec::job::hash(b"salaries");
    let list = format!("{content} 644 8 a\n");
    let set = relais_spec::job::hash(list.as_bytes());
    let job = json!({"kind": "exec", "payload": {"command": ["a"]}, "queue": "etl",
        "files": [{"path": ".", "size": list.len(), "sha256": set}]});
    let question = json!({"sets": [set]});
    let wanted = json!({"files": [content]});

    assert_eq!(limited.ask("POST", "/v1/files", &json!({"texts": [list]})).await.status, 204);
    assert_eq!(limited.ask("POST", "/v1/files:missing", &question).await.json()["missing"], json!([content]));
    assert_eq!(limited.ask("POST", "/v1/files:read", &wanted).await.json()["contents"], json!({}));
    assert_eq!(limited.ask("POST", "/v1/jobs", &job).await.status, 409);

    assert_eq!(limited.ask("POST", "/v1/files", &upload).await.status, 204);
    assert_eq!(limited.ask("POST", "/v1/jobs", &job).await.status, 201);

    // When the proof of the upload has expired, the job takes its place.
    limited.server.node.pass(2 * 3_600_000);
    limited.server.node.apply(vec![relais_protocol::record::Record::HashRows]);
    assert_eq!(limited.ask("POST", "/v1/files:missing", &question).await.json()["missing"], json!([]));
    assert_eq!(
        limited.ask("POST", "/v1/files:read", &wanted).await.json()["contents"][content.to_string()],
        "c2FsYXJpZXM="
    );
}
