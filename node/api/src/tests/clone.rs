//! Copies of jobs and changed schedules: what they keep, and who may keep hidden values.

use super::audit::with;
use super::auth::token;
use super::harness::{TestResponse, TestServer, opened};
use crate::backend::Backend;
use relais_protocol::access::secret::with_opened;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::schedules::schedule::ScheduleName;
use serde_json::{Value, json};
use std::sync::atomic::Ordering;

fn original() -> Value {
    json!({"kind": "exec", "queue": "etl", "delay": "1h", "labels": {"team": "data"},
        "payload": {"command": ["./x.sh", "pg://ops:hush-1@db/a"], "user": "nobody",
            "env": {"A": "hush-2", "B": "hush-3"}},
        "files": [{"path": "x.sh", "content": "id", "mode": "0755"}], "requires": {"labels": {"zone": "dmz"}},
        "concurrency": {"key": "db", "limit": 1}, "retry": {"on_lost": "fail", "initial_interval": "1h"},
        "notify": {"webhook": {"url": "https://ops:hush-4@example.org/a", "secret": "hush-5"}},
        "on_complete": {"kind": "exec", "queue": "etl", "payload": {"command": ["b"], "env": {"C": "hush-6"}}}})
}

/// A server, an admin token, a submit token, and the path that clones a job of the admin.
async fn started(job: &Value) -> (TestServer, String, String, String) {
    let server = TestServer::with_slots(0);
    let admin = token(&server, r#"{"role":"admin"}"#).await;
    let guest = token(&server, r#"{"role":"submit","queues":["etl","etl-*"]}"#).await;
    let made = with(&server, &admin, "POST", "/v1/jobs", &job.to_string()).await.json();
    let id = made["id"].as_str().or(made["first_id"].as_str()).unwrap_or_else(|| panic!("{made}"));
    let path = format!("/v1/jobs/{id}:clone");
    (server, admin, guest, path)
}

/// The payload and the webhook as a worker and a receiver get them.
fn in_clear(spec: &JobSpec) -> Value {
    let open = |sealed: &String| with_opened(&spec.payload, &opened(sealed)).unwrap();
    let payload = spec.fields.sealed().map_or(spec.payload.clone(), open);
    let webhook =
        spec.options().notify.as_ref().map(
            |webhook| json!({"url": webhook.url, "secret": webhook.fields.sealed().map(|sealed| opened(sealed).0)}),
        );
    json!({"payload": serde_json::from_str::<Value>(&payload).unwrap(), "webhook": webhook,
        "follows": spec.options().on_complete.as_deref().map(in_clear)})
}

fn stored(server: &TestServer, response: &TestResponse) -> JobSpec {
    assert!(response.status == 201 && !response.text.contains("hush"), "{}", response.text);
    std::sync::Arc::unwrap_or_clone(
        server.node.ledger().job(response.json()["id"].as_str().unwrap().parse().unwrap()).unwrap().spec,
    )
}

fn assert_has_all_values(spec: &JobSpec) {
    let (found, original) = (in_clear(spec), original());
    assert_eq!((&found["payload"], &found["webhook"]), (&original["payload"], &original["notify"]["webhook"]));
    assert_eq!(found["follows"]["payload"], original["on_complete"]["payload"]);
}

#[actix_web::test]
async fn a_clone_has_everything_that_the_request_leaves_out() {
    let (server, admin, guest, path) = started(&original()).await;
    let before = with(&server, &admin, "GET", path.trim_end_matches(":clone"), "").await.json();
    for (token, body) in [(&admin, ""), (&guest, r#"{"name":"again","retry":{"max_lost":3},"requires":{"slots":1}}"#)] {
        let response = with(&server, token, "POST", &path, body).await;
        assert_has_all_values(&stored(&server, &response));
        let copy = response.json();
        for field in ["queue", "labels", "files", "requires", "concurrency", "retry"] {
            assert_eq!(copy[field], before[field], "{field}");
        }
        assert!(copy["id"] != before["id"] && copy["delay"].is_null(), "{copy}");
    }
    let changes = json!({"labels": null, "payload": {"command": ["c", "pg://ops:(left out)@db/a"],
        "env": {"B": "(left out)", "NEW": "1"}}});
    let changed = stored(&server, &with(&server, &admin, "POST", &path, &changes.to_string()).await);
    let expected =
        json!({"command": ["c", "pg://ops:hush-1@db/a"], "user": "nobody", "env": {"B": "hush-3", "NEW": "1"}});
    assert_eq!((&in_clear(&changed)["payload"], changed.options().labels.len()), (&expected, 0));
    for (body, pointer) in [
        (r#"{"payload":{"env":{"UNKNOWN":"(left out)"}}}"#, "/payload/env/UNKNOWN"),
        (r#"{"colour":"red"}"#, "/colour"),
        ("[]", ""),
    ] {
        assert_eq!(with(&server, &admin, "POST", &path, body).await.problem(400)["errors"][0]["pointer"], pointer);
    }
}

#[actix_web::test]
async fn only_an_admin_keeps_hidden_values_for_other_work() {
    let (server, _, guest, path) = started(&original()).await;
    let other_follower =
        json!({"kind": "exec", "queue": "etl", "payload": {"command": ["env"], "env": {"C": "(left out)"}}});
    for (changes, pointer) in [
        (json!({"payload": {"command": ["env"]}}), "/payload"),
        (json!({"payload": {"user": null}}), "/payload"),
        // The right value gets the same answer as a wrong one.
        (json!({"payload": {"env": {"A": "hush-2", "B": "(left out)"}}}), "/payload"),
        (json!({"files": [{"path": "x.sh", "content": "env", "mode": "0755"}]}), "/payload"),
        (json!({"kind": "external"}), "/payload"),
        (json!({"queue": "etl-mine"}), "/payload"),
        (json!({"requires": {"labels": {"zone": "mine"}}}), "/payload"),
        (json!({"array": {"inputs": ["a"]}}), "/payload"),
        (json!({"notify": {"webhook": {"url": "https://mine.example.org"}}}), "/notify/webhook/secret"),
        (json!({"on_complete": other_follower}), "/on_complete/payload"),
    ] {
        let problem = with(&server, &guest, "POST", &path, &changes.to_string()).await.problem(403);
        assert_eq!(problem["errors"][0]["pointer"], pointer, "{changes}");
    }
    let own = json!({"payload": {"command": ["env"], "env": {"A": "mine"}}, "notify": null});
    let copy = stored(&server, &with(&server, &guest, "POST", &path, &own.to_string()).await);
    assert_eq!(in_clear(&copy)["payload"], json!({"command": ["env"], "user": "nobody", "env": {"A": "mine"}}));
}

#[actix_web::test]
async fn the_values_of_a_job_that_has_succeeded_are_not_for_others() {
    let job = json!({"kind": "external", "queue": "etl", "payload": {"url": "pg://ops:hush@db"}});
    let (server, admin, guest, path) = started(&job).await;
    let leases = with(&server, &admin, "POST", "/v1/leases", "").await.json();
    let lease = leases[0]["lease_id"].as_str().unwrap();
    assert_eq!(with(&server, &admin, "POST", &format!("/v1/leases/{lease}:complete"), "").await.status, 200);
    with(&server, &guest, "POST", &path, "").await.problem(403);
    assert_eq!(stored(&server, &with(&server, &admin, "POST", &path, "").await).payload, job["payload"].to_string());
    let other = r#"{"n": 899999999999999990123, "none": null}"#;
    let changed = with(&server, &guest, "POST", &path, &format!(r#"{{"payload":{other}}}"#)).await;
    assert_eq!(stored(&server, &changed).payload, other);
}

#[actix_web::test]
async fn the_clone_of_a_member_keeps_its_index_and_input() {
    let array = json!({"kind": "noop", "payload": {}, "array": {"first": 7, "inputs": ["a", "b"]}});
    let (server, admin, _, path) = started(&array).await;
    let group = with(&server, &admin, "POST", &path, "").await.json();
    let member = with(&server, &admin, "GET", &format!("/v1/jobs/{}", group["first_id"].as_str().unwrap()), "").await;
    assert_eq!((&group["count"], &member.json()["array"]), (&json!(1), &json!({"index": 7, "input": "a"})));
}

#[actix_web::test]
async fn a_node_without_keys_asks_the_dispatcher() {
    let (server, admin, _, path) = started(&original()).await;
    server.node.has_keys.store(false, Ordering::SeqCst);
    assert_eq!(with(&server, &admin, "POST", &path, "").await.json(), json!({"passed": "on"}));
    let forwarded = server.node.asked.lock().pop().unwrap();
    assert_eq!(server.api.answer_forwarded(forwarded.clone()).await.head.status, 503, "it is not passed on again");
    server.node.has_keys.store(true, Ordering::SeqCst);
    for _ in 0..2 {
        assert_eq!(server.api.answer_forwarded(forwarded.clone()).await.head.status, 201);
    }
    assert_eq!(server.node.jobs(), 2, "a repeated request makes one copy");
}

#[actix_web::test]
async fn a_changed_schedule_keeps_its_hidden_values() {
    let (server, admin, guest, _) = started(&original()).await;
    let set = async |token: &str, name: &str, job: &Value| {
        let body = json!({"cron": "@daily", "job": job}).to_string();
        with(&server, token, "PUT", &format!("/v1/schedules/{name}"), &body).await
    };
    let job = || server.node.ledger().schedule(&ScheduleName::parse("a").unwrap()).unwrap().0.schedule.job.clone();
    let mut shown = set(&admin, "a", &original()).await.json()["job"].clone();
    assert_eq!(shown["notify"]["webhook"]["secret"], "(left out)");
    shown["priority"] = json!(80);
    let again = set(&guest, "a", &shown).await;
    assert!(again.status == 200 && !again.text.contains("hush"), "{}", again.text);
    assert_has_all_values(&job());
    // A new schedule has no values to keep.
    set(&admin, "b", &shown).await.problem(400);
    shown["payload"]["command"] = json!(["env"]);
    assert_eq!(set(&guest, "a", &shown).await.problem(403)["errors"][0]["pointer"], "/job/payload");
    assert_eq!(set(&admin, "a", &shown).await.status, 200);
    assert_eq!(in_clear(&job())["payload"]["env"], original()["payload"]["env"]);
}

#[actix_web::test]
async fn an_incremental_copy_can_only_be_cloned_for_another_destination() {
    let server = TestServer::current(0);
    let payload =
        json!({"from": {"path": "/srv/in", "modified": {"since": "last_success"}}, "to": {"path": "/srv/out"}});
    let schedule = json!({"cron": "@yearly", "job": {"kind": "copy", "payload": payload}});
    server.send_json("PUT", "/v1/schedules/pull", &schedule).await;
    let run = server.post("/v1/schedules/pull:trigger", "{}").await.json();

    let path = format!("/v1/jobs/{}:clone", run["id"].as_str().unwrap());
    let clone = server.post(&path, "{}").await;
    assert!(clone.status == 409 && clone.text.contains("starts from the beginning"), "{}", clone.text);

    let elsewhere = json!({"payload": {"from": payload["from"], "to": {"path": "/srv/test"}}});
    assert_eq!(server.send_json("POST", &path, &elsewhere).await.status, 201);
}
