//! In a cluster with teams, nothing is open to every queue unless somebody said so.

use super::queue_admins::{done, two_teams};
use super::*;

fn database(secret: &str) -> Value {
    json!({"type": "postgres", "host": "db", "database": "d", "user": "u", "password": {"secret": secret}})
}

fn job_with_secret(queue: &str, secret: &str) -> Value {
    json!({"kind": "exec", "queue": queue, "payload": {"command": ["true"], "env": {"KEY": {"secret": secret}}}})
}

fn export(queue: &str, connection: &str) -> Value {
    let payload = json!({"from": {"connection": connection, "table": "t"}, "to": {"path": "/tmp/t.csv"}});
    json!({"kind": "copy", "queue": queue, "payload": payload})
}

#[actix_web::test]
async fn the_first_team_limits_older_definitions_to_the_queues_that_use_them() {
    let server = TestServer::current(0);
    add_token(&server, "root", json!([{"role": "admin"}]));
    for name in ["password", "deployed", "submitted", "unused"] {
        done(&server, "root", &format!("PUT secrets/{name}"), json!({"value": "a password"})).await;
    }
    done(&server, "root", "PUT secrets/shared", json!({"value": "a password", "queues": ["*"]})).await;
    done(&server, "root", "PUT connections/erp", database("password")).await;
    done(&server, "root", "PUT schedules/export", json!({"cron": "@daily", "job": export("etl", "erp")})).await;
    done(&server, "root", "PUT schedules/bill", json!({"cron": "@daily", "job": job_with_secret("pay", "deployed")}))
        .await;
    done(&server, "root", "POST jobs", job_with_secret("web", "submitted")).await;

    // A worker's token is no team.
    done(&server, "root", "POST tokens", json!({"role": "work", "queues": ["shop"]})).await;
    assert_eq!(done(&server, "root", "GET connections/erp", Value::Null).await["queues"], json!([]));

    let token = done(&server, "root", "POST tokens", json!({"role": "submit", "queues": ["shop"]})).await;
    assert!(token["warning"].to_string().contains("limited to the queues that use it"), "{token}");
    let secrets = done(&server, "root", "GET secrets", Value::Null).await;
    let scope =
        |secret: &Value| format!("{}={}", secret["name"].as_str().unwrap(), secret["queues"][0].as_str().unwrap());
    let scopes = Vec::from_iter(secrets["secrets"].as_array().unwrap().iter().map(scope)).join(" ");
    assert_eq!(scopes, "deployed=pay password=relais.unused shared=* submitted=web unused=relais.unused");

    for job in [export("etl", "erp"), job_with_secret("pay", "deployed"), job_with_secret("web", "submitted")] {
        done(&server, "root", "POST jobs", job).await;
    }
    assert_eq!(done(&server, "root", "GET schedules/export", Value::Null).await["status"], "new");
    for job in [export("shop", "erp"), job_with_secret("shop", "deployed"), job_with_secret("etl", "password")] {
        assert_eq!(ask(&server, "root", "POST jobs", job).await.status, 403);
    }
}

#[actix_web::test]
async fn a_connection_without_a_scope_does_not_open_its_restricted_secret() {
    let server = TestServer::current(0);
    add_token(&server, "root", json!([{"role": "admin"}]));
    done(&server, "root", "PUT secrets/password", json!({"value": "a password"})).await;
    done(&server, "root", "PUT connections/erp", database("password")).await;
    done(&server, "root", "POST jobs", export("shop", "erp")).await;
    done(&server, "root", "POST jobs", export("etl", "erp")).await;
    done(&server, "root", "PATCH secrets/password", json!({"queues": ["etl"]})).await;
    assert_eq!(ask(&server, "root", "POST jobs", export("shop", "erp")).await.status, 403);

    done(&server, "root", "POST tokens", json!({"role": "submit", "queues": ["shop"]})).await;
    assert_eq!(done(&server, "root", "GET connections/erp", Value::Null).await["queues"], json!(["etl"]));
}

#[actix_web::test]
async fn a_token_for_the_whole_cluster_must_be_asked_for() {
    let server = two_teams(0);
    let rejected = ask(&server, "root", "POST tokens", json!({"role": "admin"})).await;
    assert!(rejected.status == 400 && rejected.text.contains("--queue '*'"), "{}", rejected.text);

    let token = done(&server, "root", "POST tokens", json!({"role": "admin", "queues": ["*"]})).await;
    done(&server, token["token"].as_str().unwrap(), "POST tokens", json!({"kind": "join"})).await;
    assert_eq!(done(&server, "shop", "POST tokens", json!({"role": "read"})).await["queues"], json!(["shop"]));
    assert_eq!(ask(&server, "shop", "POST tokens", json!({"role": "read", "queues": ["*"]})).await.status, 403);
}

#[actix_web::test]
async fn the_clusters_artifact_store_cannot_be_opened_to_a_team() {
    let server = two_teams(0);
    let store = |queue: &str| json!({"type": "file", "path": "/srv/lake", "queues": [queue]});
    done(&server, "root", "PUT connections/lake", store("ops")).await;
    done(&server, "root", "PATCH cluster/settings", json!({"keep_in": "lake:scratch"})).await;

    for queue in ["shop", "*"] {
        assert_eq!(ask(&server, "root", "PUT connections/lake", store(queue)).await.status, 400);
    }
    done(&server, "root", "PUT connections/lake", store("admin")).await;
}
