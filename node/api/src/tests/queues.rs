//! Queues over HTTP: configuration, pausing and purging; unique and concurrency keys.

use super::NOOP;
use super::harness::TestServer;
use relais_protocol::jobs::job::AttemptOutcome;
use serde_json::{Value, json};

impl TestServer {
    async fn put(&self, path: &str, body: &str) -> super::harness::TestResponse {
        let request = self.request("PUT", path).header("content-type", "application/json");
        self.send(request.body(body.to_owned())).await
    }

    async fn state(&self, id: &str) -> String {
        self.get(&format!("/v1/jobs/{id}")).await.json()["state"].as_str().unwrap().to_owned()
    }
}

fn job_in(queue: &str) -> String {
    json!({"kind": "noop", "payload": {}, "queue": queue}).to_string()
}

#[actix_web::test]
async fn queues_are_created_by_use_or_configuration() {
    let server = TestServer::with_slots(1);
    assert_eq!(server.get("/v1/queues").await.json(), json!({"queues": []}));
    server.get("/v1/queues/mail").await.problem(404);
    server.job(NOOP).await;
    server.job(NOOP).await;
    server.node.pass(2_000);
    let row = server.get("/v1/queues/default").await.json();
    assert_eq!((&row["running"], &row["queued"], &row["weight"]), (&json!(1), &json!(1), &json!(1)));
    assert_eq!(row["oldest_age_ms"], 2_000);
    let body = r#"{"concurrency":4,"rate":{"count":100,"per":"1s"},"weight":2,"retention":{"age":"7d","count":9}}"#;
    let response = server.put("/v1/queues/mail", body).await;
    assert_eq!(response.status, 200, "{}", response.text);
    let row = response.json();
    assert_eq!(row["rate"], json!({"count": 100, "per": "1s", "started": 0}));
    assert_eq!((&row["concurrency"], &row["retention"]["age"]), (&json!(4), &json!("7d")));
    let cleared = server.put("/v1/queues/mail", "{}").await.json();
    assert_eq!(
        (&cleared["concurrency"], &cleared["rate"], &cleared["weight"]),
        (&Value::Null, &Value::Null, &json!(1))
    );
    let names = server.get("/v1/queues").await.json();
    assert_eq!((&names["queues"][0]["name"], &names["queues"][1]["name"]), (&json!("default"), &json!("mail")));
}

#[actix_web::test]
async fn a_limited_list_has_the_most_important_queues() {
    let server = TestServer::with_slots(1);
    for (queue, jobs) in [("a", 1), ("b", 3), ("c", 2)] {
        for _ in 0..jobs {
            server.job(&job_in(queue)).await;
        }
    }
    let page = server.get("/v1/queues?limit=2").await.json();
    let names = |page: &Value| -> Vec<String> {
        page["queues"].as_array().unwrap().iter().map(|row| row["name"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!((names(&page), &page["total"]), (vec!["b".to_owned(), "c".to_owned()], &json!(3)));
    server.job(r#"{"kind":"noop","payload":{},"queue":"huge","requires":{"memory":"9TiB"}}"#).await;
    let page = server.get("/v1/queues?limit=2").await.json();
    assert_eq!(names(&page), ["huge", "b"]);
    assert_eq!(
        page["queues"][0]["unschedulable"]["reason"],
        "no online node has 9 TiB of memory; the largest has 8 GiB"
    );
    assert_eq!(names(&server.get("/v1/queues?name=ug").await.json()), ["huge"]);
    server.get("/v1/queues?limit=0").await.problem(400);
}

#[actix_web::test]
async fn invalid_configurations_are_refused_with_a_pointer() {
    let server = TestServer::with_slots(0);
    for (body, pointer) in [
        (r#"{"concurrency":0}"#, "/concurrency"),
        (r#"{"concurrency":"four"}"#, "/concurrency"),
        (r#"{"concurrency":1.5}"#, "/concurrency"),
        (r#"{"weight":0}"#, "/weight"),
        (r#"{"weight":1001}"#, "/weight"),
        (r#"{"weight":[]}"#, "/weight"),
        (r#"{"rate":5}"#, "/rate"),
        (r#"{"rate":{"count":5}}"#, "/rate/per"),
        (r#"{"rate":{"per":"1s"}}"#, "/rate/count"),
        (r#"{"rate":[5,"1s"]}"#, "/rate"),
        (r#"{"retention":["7d",5]}"#, "/retention"),
        ("[4,2]", ""),
        (r#"{"rate":{"count":0,"per":"1s"}}"#, "/rate/count"),
        (r#"{"rate":{"count":1,"per":"0s"}}"#, "/rate/per"),
        (r#"{"rate":{"count":1,"per":"40d"}}"#, "/rate/per"),
        (r#"{"rate":{"count":1,"per":"often"}}"#, "/rate/per"),
        (r#"{"retention":{"age":"x"}}"#, "/retention/age"),
        (r#"{"retention":{"age":"30"}}"#, "/retention/age"),
        (r#"{"retention":{"count":-1}}"#, "/retention/count"),
        (r#"{"retention":{"size":1}}"#, "/retention/size"),
        (r#"{"paused":true}"#, "/paused"),
    ] {
        let problem = server.put("/v1/queues/mail", body).await.problem(400);
        assert_eq!(problem["errors"][0]["pointer"], pointer, "{body}: {problem}");
    }
    server.put("/v1/queues/Mail", "{}").await.problem(400);
    server.put("/v1/queues/mail", "").await.problem(400);
    server.post("/v1/queues/mail:stop", "{}").await.problem(404);
    server.get("/v1/queues/mail").await.problem(404);
}

#[actix_web::test]
async fn paused_queues_start_no_jobs_and_can_be_purged() {
    let server = TestServer::with_slots(2);
    let paused = server.post("/v1/queues/mail:pause", "").await.json();
    assert_eq!((&paused["paused"], &paused["held_by"]), (&json!(true), &json!("paused")));
    let first = server.job(&job_in("mail")).await;
    let explained = server.get(&format!("/v1/jobs/{first}/explain")).await.json();
    assert!(explained["why"].as_str().unwrap().contains("queue `mail` is paused"), "{explained}");
    assert_eq!(server.post("/v1/queues/mail:purge", "{}").await.json(), json!({"cancelled": 1}));
    assert_eq!(server.state(&first).await, "cancelled");
    let second = server.job(&job_in("mail")).await;
    assert_eq!(server.state(&second).await, "queued");
    assert_eq!(server.post("/v1/queues/mail:resume", "{}").await.json()["paused"], false);
    assert_eq!(server.state(&second).await, "running");
}

#[actix_web::test]
async fn a_queue_without_jobs_is_deleted_with_its_settings() {
    let server = TestServer::with_slots(2);
    server.put("/v1/queues/mail", r#"{"concurrency": 1}"#).await;
    server.post("/v1/queues/mail:pause", "").await;
    let job = server.job(&job_in("mail")).await;
    server.delete("/v1/queues/mail").await.problem(409);
    server.post("/v1/queues/mail:purge", "").await;
    server.delete("/v1/queues/mail").await.problem(409);
    server.delete(&format!("/v1/jobs/{job}")).await;
    assert_eq!(server.delete("/v1/queues/mail").await.status, 204);
    assert_eq!(server.get("/v1/queues").await.json()["queues"], json!([]));
    server.delete("/v1/queues/mail").await.problem(404);
    assert_eq!(
        server.post("/v1/queues/mail:resume", "").await.json()["weight"],
        1,
        "as for a name that was never used"
    );
    assert_eq!(server.delete("/v1/queues/mail").await.status, 204);
    for _ in 0..2 {
        let job = server.job(&job_in("mail")).await;
        assert_eq!(server.state(&job).await, "running", "neither the pause nor the limit is left");
    }
}

#[actix_web::test]
async fn a_unique_key_returns_rejects_or_replaces() {
    let server = TestServer::with_slots(1);
    let spec = |on_conflict: &str| {
        json!({"kind": "noop", "payload": {}, "unique": {"key": "r", "on_conflict": on_conflict}}).to_string()
    };
    let first = server.job(&spec("return")).await;
    let again = server.post("/v1/jobs", &spec("return")).await;
    assert_eq!((again.status, &again.json()["id"]), (200, &json!(first)));
    assert_eq!(again.json()["deduplicated"], true);
    let refused = server.post("/v1/jobs", &spec("reject")).await.problem(409);
    assert_eq!(refused["errors"][0]["pointer"], "/unique/key");
    assert!(refused["detail"].as_str().unwrap().contains(&first), "{refused}");
    let newer = server.job(&spec("replace")).await;
    let old = server.get(&format!("/v1/jobs/{first}")).await.json();
    assert_eq!((&old["state"], &old["replaced_by"]), (&json!("running"), &json!(newer)));
    assert!(old["cancel_requested"]["reason"].as_str().unwrap().contains("replaced"));
    server.node.finish(&first, AttemptOutcome::Cancelled);
    assert_eq!((server.state(&first).await, server.state(&newer).await), ("cancelled".into(), "running".into()));
    let shown = server.get(&format!("/v1/jobs/{newer}")).await.json();
    assert_eq!(shown["unique"], json!({"key": "r", "for": null, "on_conflict": "replace"}));
}

#[actix_web::test]
async fn a_reached_concurrency_limit_is_explained() {
    let server = TestServer::with_slots(4);
    let spec = r#"{"kind":"noop","payload":{},"concurrency":{"key":"tenant-7"}}"#;
    let (first, second) = (server.job(spec).await, server.job(spec).await);
    let shown = server.get(&format!("/v1/jobs/{second}")).await.json();
    assert_eq!((&shown["state"], &shown["concurrency"]["limit"]), (&json!("queued"), &json!(1)));
    let explained = server.get(&format!("/v1/jobs/{second}/explain")).await.json();
    assert!(explained["why"].as_str().unwrap().contains("`tenant-7` is at its limit of 1"), "{explained}");
    server.node.finish(&first, AttemptOutcome::Succeeded);
    assert_eq!(server.state(&second).await, "running");
}
