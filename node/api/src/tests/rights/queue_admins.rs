//! What the admin of some queues does without the cluster's admin, and where its reach ends.

use super::*;

/// The token `etl` is the admin of `etl-*`, and `shop` of `shop`. The token `root` is the cluster's admin.
pub(super) fn two_teams(slots: u32) -> TestServer {
    let server = TestServer::current(slots);
    add_token(&server, "root", json!([{"role": "admin"}]));
    add_token(&server, "etl", json!([{"role": "admin", "queues": ["etl-*"]}]));
    add_token(&server, "shop", json!([{"role": "admin", "queues": ["shop"]}]));
    server
}

pub(super) async fn done(server: &TestServer, token: &str, request: &str, body: Value) -> Value {
    let response = ask(server, token, request, body).await;
    assert!(response.status < 300, "{request}: {}", response.text);
    serde_json::from_str(&response.text).unwrap_or_default()
}

async fn refused(server: &TestServer, request: &str, body: Value, words: &str) {
    let response = ask(server, "etl", request, body).await;
    assert!(response.status >= 400 && response.text.contains(words), "{request}: {}", response.text);
}

#[actix_web::test]
async fn a_team_lowers_and_restores_a_limit_but_never_exceeds_the_ceiling() {
    let server = two_teams(0);
    done(&server, "root", "PUT queues/etl-a", json!({"concurrency": 8, "weight": 2, "user": "etl"})).await;

    let lowered = done(&server, "etl", "PATCH queues/etl-a", json!({"concurrency": 2})).await;
    assert_eq!([&lowered["concurrency"], &lowered["ceiling"]["concurrency"], &lowered["weight"]], [2, 8, 2]);
    for beyond in [json!(9), Value::Null] {
        refused(&server, "PATCH queues/etl-a", json!({"concurrency": beyond}), "maximum set by a cluster admin is 8")
            .await;
    }
    for fixed in [json!({"weight": 3}), json!({"user": null}), json!({"trusted": true})] {
        refused(&server, "PATCH queues/etl-a", fixed, "only a cluster admin").await;
    }
    refused(&server, "DELETE queues/etl-a", Value::Null, "only a cluster admin can delete it").await;

    done(&server, "root", "PATCH queues/etl-a", json!({"weight": 5})).await;
    let restored = done(&server, "etl", "PUT queues/etl-a", json!({})).await;
    assert_eq!(
        [&restored["concurrency"], &restored["weight"], &restored["user"]],
        [&json!(8), &json!(5), &json!("etl")]
    );
}

#[actix_web::test]
async fn a_team_lifts_its_own_pause_but_not_that_of_the_clusters_admin() {
    let server = two_teams(0);
    done(&server, "etl", "POST queues/etl-a:pause", json!({})).await;
    done(&server, "etl", "POST queues/etl-a:resume", json!({})).await;

    done(&server, "root", "POST queues/etl-a:pause", json!({})).await;
    done(&server, "etl", "POST queues/etl-a:pause", json!({})).await;
    refused(&server, "POST queues/etl-a:resume", json!({}), "ask them to resume it").await;
}

#[actix_web::test]
async fn a_team_reaches_neither_the_nodes_files_nor_a_shared_secret() {
    let server = two_teams(0);
    done(&server, "root", "PUT secrets/shared", json!({"value": "a password", "queues": ["etl-a", "shop"]})).await;
    assert_eq!(
        done(&server, "etl", "PUT secrets/own", json!({"value": "a password"})).await["queues"],
        json!(["etl-*"])
    );
    let database = |secret| json!({"type": "postgres", "host": "db", "database": "d", "user": "u", "password": {"secret": secret}});
    done(&server, "etl", "PUT connections/erp", database("own")).await;

    let hook = json!({"type": "webhook", "url": "https://example.org/", "secret": {"secret": "shared"}});
    let attempts = [
        ("PUT connections/erp", database("shared")),
        ("PUT channels/hook", hook),
        ("PUT connections/disk", json!({"type": "file", "path": "/var/lib"})),
        ("PUT connections/disk", json!({"type": "sqlite", "path": "/var/lib/a.db"})),
        ("PUT secrets/shared", json!({"value": "another one"})),
        ("PATCH secrets/shared", json!({"queues": ["etl-a"]})),
        ("PATCH secrets/own", json!({"queues": []})),
    ];
    for (request, body) in attempts {
        refused(&server, request, body, "only a cluster admin").await;
    }
}

#[actix_web::test]
async fn a_token_of_a_team_has_no_more_rights_than_its_creator() {
    let server = two_teams(0);
    let made = done(&server, "etl", "POST tokens", json!({"role": "admin", "name": "deploy"})).await;
    assert_eq!([&made["queues"], &made["created_by"]], [&json!(["etl-*"]), &json!("etl")]);

    refused(&server, "POST tokens", json!({"role": "read", "queues": ["e*"]}), "can't grant access").await;
    refused(&server, "POST tokens", json!({"role": "read", "name": "Root"}), "choose another name").await;
    ask(&server, "etl", "POST tokens", json!({"kind": "join"})).await.problem(403);

    let listed = done(&server, "etl", "GET tokens", Value::Null).await;
    assert_eq!(listed["tokens"].as_array().unwrap().len(), 2);
    assert!(done(&server, "etl", "GET audit", Value::Null).await.to_string().contains("makeToken"));
    assert_eq!(done(&server, "shop", "GET audit", Value::Null).await["entries"], json!([]));
}

#[actix_web::test]
async fn apply_needs_rights_only_for_what_changes() {
    let server = two_teams(0);
    add_token(&server, "ci", json!([{"role": "submit", "queues": ["etl-*"]}]));
    let disk = json!({"connection": "disk", "type": "file", "path": "/srv/etl", "queues": ["etl-a"]});
    let project = |concurrency: u32, cron: &str| {
        let schedule = json!({"schedule": "nightly", "cron": cron, "job": job_of("noop", "etl-a")});
        json!({"project": "etl", "documents": [disk, {"queue": "etl-a", "concurrency": concurrency}, schedule]})
    };
    done(&server, "root", "POST apply", project(4, "@daily")).await;

    done(&server, "ci", "POST apply", project(4, "@hourly")).await;
    let response = ask(&server, "ci", "POST apply", project(2, "@hourly")).await;
    assert!(response.status >= 400 && response.text.contains("change the queue `etl-a`"), "{}", response.text);
    done(&server, "etl", "POST apply", project(2, "@hourly")).await;
}

#[actix_web::test]
async fn a_project_has_the_name_of_no_other_teams_project() {
    let server = two_teams(0);
    add_token(&server, "both", json!([{"role": "admin", "queues": ["etl-*", "shop"]}]));
    let project = |queue: &str| {
        let schedule = json!({"schedule": queue, "cron": "@daily", "job": job_of("noop", queue)});
        json!({"project": "main", "prune": true, "documents": [schedule]})
    };
    done(&server, "shop", "POST apply", project("shop")).await;

    refused(&server, "POST apply", project("etl-a"), "choose another name").await;
    assert!(ask(&server, "both", "POST apply", project("etl-a")).await.text.contains("replace the entire project"));
    done(&server, "shop", "GET schedules/shop", Value::Null).await;
}

#[actix_web::test]
async fn a_strict_first_apply_has_a_connection_with_its_sql_and_leaves_out_the_ceiling() {
    let server = two_teams(1);
    done(&server, "root", "PUT queues/etl-a", json!({"concurrency": 4})).await;
    let erp = json!({"connection": "erp", "type": "postgres", "host": "db", "database": "d", "user": "u"});
    let steps = json!({"load": {"sql": {"connection": "erp", "query": "select 1"}}});
    let documents =
        json!([erp, {"queue": "etl-a"}, {"workflow": "load", "defaults": {"queue": "etl-a"}, "steps": steps}]);

    let applied =
        done(&server, "etl", "POST apply", json!({"project": "etl", "strict": true, "documents": documents})).await;
    assert!(applied["warnings"].to_string().contains("set by a cluster admin still applies: 4"), "{applied}");
}
