//! The same files give the same objects and the same rights, whoever applies them.

use super::queue_admins::{done, two_teams};
use super::*;

/// The team admin, the cluster admin and a member of two teams.
const APPLIERS: [&str; 3] = ["lab", "root", "both"];

/// The ceiling of the queue `lab` is 8.
async fn with_teams() -> TestServer {
    let server = two_teams(1);
    add_token(&server, "lab", json!([{"role": "admin", "queues": ["lab"]}]));
    add_token(&server, "both", json!([{"role": "admin", "queues": ["lab"]}, {"role": "admin", "queues": ["shop"]}]));
    done(&server, "root", "PUT queues/lab", json!({"concurrency": 8, "weight": 3})).await;
    server
}

fn connection() -> Value {
    json!({"connection": "erp", "type": "postgres", "host": "db", "database": "d", "user": "u"})
}

fn channel() -> Value {
    json!({"channel": "chat", "type": "webhook", "url": "https://example.org/"})
}

fn schedule(name: &str, queue: Option<&str>) -> Value {
    json!({"schedule": name, "cron": "@daily", "job": {"kind": "noop", "queue": queue, "payload": {}}})
}

fn project(documents: Value) -> Value {
    json!({"project": "main", "documents": documents})
}

fn owned_by(queues: Value, documents: Value) -> Value {
    json!({"project": "main", "queues": queues, "documents": documents})
}

async fn objects(server: &TestServer) -> Value {
    let queue = done(server, "root", "GET queues/lab", Value::Null).await;
    let documents = done(server, "root", "GET export", Value::Null).await["documents"].take();
    json!({"documents": documents, "limits": [queue["concurrency"], queue["ceiling"]["concurrency"], queue["weight"]]})
}

async fn queues_of(server: &TestServer, path: &str) -> Value {
    done(server, "root", &format!("GET {path}"), Value::Null).await["queues"].take()
}

async fn assert_asks(server: &TestServer, token: &str, request: Value, words: &str) {
    let before = objects(server).await;
    let response = ask(server, token, "POST apply", request).await;
    assert!(response.status >= 400 && response.text.contains(words), "{token}: {}", response.text);
    assert_eq!(objects(server).await, before);
}

#[actix_web::test]
async fn a_project_gives_identical_objects_whoever_applies_it() {
    let queue = json!({"queue": "lab", "concurrency": 2});
    let workflow = json!({"workflow": "report", "steps": {"say": {"run": ":"}}});
    let by_its_work = json!([connection(), channel(), queue, schedule("nightly", Some("lab"))]);
    let declared = json!([connection(), channel(), queue, schedule("nightly", None), workflow]);

    for request in [project(by_its_work.clone()), json!({"documents": by_its_work}), owned_by(json!(["lab"]), declared)]
    {
        let mut results = Vec::new();
        for first in APPLIERS {
            let server = with_teams().await;
            done(&server, first, "POST apply", request.clone()).await;
            for path in ["connections/erp", "channels/chat"] {
                assert_eq!(queues_of(&server, path).await, json!(["lab"]), "{first}: {request}");
            }
            results.push(objects(&server).await);

            for next in APPLIERS {
                let applied = done(&server, next, "POST apply", request.clone()).await;
                let mut actions = applied["objects"].as_array().unwrap().iter().map(|object| &object["action"]);
                assert!(actions.all(|action| action == "unchanged"), "{next} after {first}: {applied}");
            }
        }
        assert_eq!(results[0]["limits"], json!([2, 8, 3]));
        assert!(results.iter().all(|result| *result == results[0]), "{results:#?}");
    }
}

#[actix_web::test]
async fn files_without_a_clear_owner_get_a_question() {
    let server = with_teams().await;
    for token in APPLIERS {
        assert_asks(&server, token, project(json!([connection()])), "which queues may use the connection `erp`,").await;
    }
    let of_two_teams = json!([channel(), schedule("a", Some("lab")), schedule("b", Some("shop"))]);
    for token in ["root", "both"] {
        assert_asks(&server, token, project(of_two_teams.clone()), "which queues may use the channel `chat`,").await;
    }
    assert_asks(&server, "lab", project(json!([schedule("a", None)])), "Add `queues: [lab]` to relais.yaml").await;

    let limit = json!([{"queue": "lab", "concurrency": 16}]);
    assert_asks(&server, "root", project(limit.clone()), "should change the ceiling").await;
    done(&server, "root", "POST apply", owned_by(json!([]), limit)).await;
    assert_eq!(objects(&server).await["limits"], json!([16, null, 1]));
}

#[actix_web::test]
async fn the_owner_is_stored_and_only_changes_with_rights_to_all_its_queues() {
    let server = with_teams().await;
    done(&server, "lab", "POST apply", owned_by(json!(["lab"]), json!([connection()]))).await;
    done(&server, "root", "POST apply", project(json!([channel()]))).await;
    assert_eq!(queues_of(&server, "channels/chat").await, json!(["lab"]));

    let wider = owned_by(json!(["lab", "shop"]), json!([connection()]));
    assert_asks(&server, "lab", wider.clone(), "changing the owner").await;
    assert_asks(&server, "shop", owned_by(json!(["shop"]), json!([schedule("a", None)])), "choose another name").await;
    let outside = owned_by(json!(["lab"]), json!([schedule("a", Some("shop"))]));
    assert_asks(&server, "both", outside, "the project belongs to the queue lab").await;

    done(&server, "both", "POST apply", wider).await;
    assert_eq!(queues_of(&server, "connections/erp").await, json!(["lab", "shop"]));
}

#[actix_web::test]
async fn a_teams_files_never_change_the_ceiling() {
    let server = with_teams().await;
    let with_queue = |queue: Value| project(json!([queue, schedule("nightly", Some("lab"))]));
    assert_asks(&server, "root", with_queue(json!({"queue": "lab", "concurrency": 9})), "exceeds the limit of 8").await;

    let mut strict = with_queue(json!({"queue": "lab"}));
    strict["strict"] = json!(true);
    let mut pruning = project(json!([schedule("nightly", Some("lab"))]));
    pruning["prune"] = json!(true);
    for request in [strict, pruning] {
        done(&server, "lab", "POST apply", with_queue(json!({"queue": "lab", "concurrency": 2}))).await;
        done(&server, "root", "POST apply", request).await;
        assert_eq!(objects(&server).await["limits"], json!([8, null, 3]));
    }
}

#[actix_web::test]
async fn a_file_without_queues_does_not_reopen_a_connection_from_before_there_were_teams() {
    let server = TestServer::current(1);
    add_token(&server, "root", json!([{"role": "admin"}]));
    let request = project(json!([connection(), schedule("nightly", Some("lab"))]));
    done(&server, "root", "POST apply", request.clone()).await;

    done(&server, "root", "POST tokens", json!({"role": "admin", "queues": ["lab"]})).await;
    done(&server, "root", "POST apply", request).await;
    assert_eq!(queues_of(&server, "connections/erp").await, json!(["relais.unused"]));

    let mut shared = connection();
    shared["queues"] = json!([]);
    done(&server, "root", "POST apply", project(json!([shared]))).await;
    assert_eq!(queues_of(&server, "connections/erp").await, json!(["*"]));
}

#[actix_web::test]
async fn a_token_for_a_single_queue_uses_it_by_default() {
    let server = with_teams().await;
    let job = json!({"kind": "noop", "payload": {}});
    let steps = json!({"say": {"run": ":"}});
    for (request, body) in [
        ("POST jobs", json!({"kind": "noop", "payload": {}, "array": {"count": 2}, "on_complete": job})),
        ("PUT schedules/nightly", json!({"cron": "@daily", "job": job})),
        ("PUT services/web", json!({"command": ["true"]})),
        ("PUT workflows/report", json!({"steps": steps})),
        ("POST apply", json!({"documents": [schedule("hourly", None)]})),
    ] {
        for token in ["both", "etl"] {
            ask(&server, token, request, body.clone()).await.problem(403);
        }
        done(&server, "lab", request, body).await;
    }

    assert_eq!(done(&server, "lab", "POST jobs", job.clone()).await["queue"], "lab");
    let batch = done(&server, "lab", "POST jobs:batch", json!([job])).await;
    assert!(!batch.to_string().contains("limited to"), "{batch}");
    ask(&server, "lab", "POST jobs", job_of("noop", "default")).await.problem(403);
}

#[actix_web::test]
async fn a_team_can_name_the_clusters_store_without_access_to_its_connection() {
    let server = with_teams().await;
    let store = |queue: &str| json!({"type": "file", "path": "/srv/store", "queues": [queue]});
    done(&server, "root", "PUT connections/store", store("ops")).await;
    done(&server, "root", "PATCH cluster/settings", json!({"keep_in": "store:kept"})).await;

    let workflow = |keep_in: &str| json!({"keep_in": keep_in, "steps": {"train": {"run": ":", "keep": ["model"]}}});
    let stored = done(&server, "lab", "PUT workflows/model", workflow("store:kept")).await;
    assert!(!stored.to_string().contains("access to"), "{stored}");
    ask(&server, "lab", "PUT workflows/model", workflow("store:elsewhere")).await.problem(403);
}
