//! A token that is limited to the queue `shop` gains nothing through links to the workflow `wages` in the queue `payroll`.

use super::*;
use crate::tests::audit::with;
use crate::tests::auth::token;
use crate::tests::harness::TestResponse;

struct Teams {
    server: TestServer,
    admin: String,
    limited: String,
}

impl Teams {
    async fn new() -> Self {
        let server = TestServer::current(4);
        let admin = token(&server, r#"{"role": "admin", "name": "root"}"#).await;
        let limited = token(&server, r#"{"role": "submit", "name": "shop", "queues": ["shop"]}"#).await;
        Self { server, admin, limited }
    }

    async fn as_admin(&self, method: &str, path: &str, body: &Value) -> Value {
        let response = with(&self.server, &self.admin, method, &format!("/v1/{path}"), &body.to_string()).await;
        assert!(response.status < 300, "{path}: {}", response.text);
        response.json()
    }

    async fn as_limited(&self, method: &str, path: &str, body: &Value) -> TestResponse {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        with(&self.server, &self.limited, method, &format!("/v1/{path}"), &body).await
    }

    async fn put_wages(&self, queue: &str) {
        self.as_admin("PUT", "workflows/wages", &json!({"defaults": {"queue": queue}, "steps": one_step()})).await;
    }
}

/// A call, a wait and a follower.
fn linking() -> [Value; 3] {
    let defaults = json!({"queue": "shop"});
    [
        json!({"defaults": defaults, "steps": {"a": {"workflow": "wages"}}}),
        json!({"defaults": defaults, "steps": {"a": {"wait": {"workflow": "wages"}}}}),
        json!({"defaults": defaults, "on": {"after": ["wages"]}, "steps": one_step()}),
    ]
}

#[actix_web::test]
async fn it_cannot_write_a_link() {
    let teams = Teams::new().await;
    teams.put_wages("payroll").await;
    for mut definition in linking() {
        definition["workflow"] = json!("own");
        teams.as_limited("PUT", "workflows/own", &definition).await.problem(403);
        teams.as_limited("POST", "apply", &json!({"documents": [definition]})).await.problem(403);
        teams.as_limited("POST", "runs", &json!({"definition": definition})).await.problem(403);
    }

    let disguised = json!({"workflow": "wages", "defaults": {"queue": "shop"}, "steps": {"a": {"wait": {"workflow": "wages", "shift": "0d"}}}});
    teams.as_admin("POST", "workflows/wages:run", &json!({})).await;
    let tried = teams.as_limited("POST", "runs", &json!({"definition": disguised})).await.json();
    work(&teams.server, None);
    let path = format!("runs/{}", tried["id"].as_str().unwrap());
    assert_eq!(teams.as_limited("GET", &path, &Value::Null).await.json()["state"], "failed");
}

#[actix_web::test]
async fn its_links_end_when_the_other_workflow_leaves_its_queues() {
    let teams = Teams::new().await;
    teams.put_wages("shop").await;
    for (name, definition) in ["calls", "waits", "follows"].into_iter().zip(linking()) {
        assert_eq!(teams.as_limited("PUT", &format!("workflows/{name}"), &definition).await.status, 201);
    }

    teams.put_wages("payroll").await;
    for name in ["wages", "calls", "waits"] {
        teams.as_admin("POST", &format!("workflows/{name}:run"), &json!({})).await;
    }
    assert_eq!(work(&teams.server, None), ["wages.work"]);

    let failed = teams.as_limited("GET", "runs?state=failed", &Value::Null).await.json();
    assert_eq!(failed["runs"].as_array().unwrap().len(), 2);
    assert_eq!(teams.as_limited("GET", "workflows/follows", &Value::Null).await.json()["status"], "incomplete");
}

#[actix_web::test]
async fn it_neither_starts_nor_reads_nor_stops_the_runs_of_a_call_that_an_admin_has_written() {
    let teams = Teams::new().await;
    teams.put_wages("payroll").await;
    teams.as_admin("PUT", "workflows/shared", &linking()[0]).await;
    teams.as_limited("POST", "workflows/shared:run", &json!({})).await.problem(403);
    let days = json!({"from": "2021-03-01", "to": "2021-03-01"});
    teams.as_limited("POST", "workflows/shared:backfill", &days).await.problem(403);

    let run = teams.as_admin("POST", "workflows/shared:run", &json!({})).await;
    decide_all(&teams.server);
    let id = run["id"].as_str().unwrap();
    teams.as_limited("GET", &format!("runs/{id}"), &Value::Null).await.problem(403);

    let wait = teams.server.node.ledger().open_waits_of(id.parse().unwrap(), None).next().unwrap();
    teams.as_limited("GET", &format!("jobs/{wait}"), &Value::Null).await.problem(403);
    teams.as_limited("POST", &format!("jobs/{wait}:cancel"), &json!({})).await.problem(403);
}

#[actix_web::test]
async fn it_owns_the_runs_of_a_wait_that_an_admin_has_written_but_not_those_that_it_waits_for() {
    let teams = Teams::new().await;
    teams.put_wages("payroll").await;
    teams.as_admin("PUT", "workflows/shared", &linking()[1]).await;
    let own = teams.as_limited("POST", "workflows/shared:run", &json!({})).await.json();
    let other = teams.as_admin("POST", "workflows/wages:run", &json!({})).await;
    assert_eq!(work(&teams.server, None), ["wages.work"]);

    let [own, other] = [own, other].map(|run| format!("runs/{}", run["id"].as_str().unwrap()));
    assert_eq!(teams.as_limited("GET", &own, &Value::Null).await.json()["state"], "succeeded");
    teams.as_limited("GET", &other, &Value::Null).await.problem(403);
}

#[actix_web::test]
async fn it_cannot_take_a_name_that_another_team_follows() {
    let teams = Teams::new().await;
    let follower = json!({"defaults": {"queue": "payroll"}, "on": {"after": ["hours"]}, "steps": one_step()});
    teams.as_admin("PUT", "workflows/wages", &follower).await;

    let own = json!({"defaults": {"queue": "shop"}, "steps": one_step()});
    teams.as_limited("PUT", "workflows/hours", &own).await.problem(403);
}

#[actix_web::test]
async fn its_trial_cannot_read_the_run_of_another_team() {
    let teams = Teams::new().await;
    teams.put_wages("payroll").await;
    let real = teams.as_admin("POST", "workflows/wages:run", &json!({})).await;
    work(&teams.server, None);

    let steps = json!({"work": {"run": ":"}, "look": {"needs": ["work"], "run": ":"}});
    let definition = json!({"workflow": "wages", "defaults": {"queue": "shop"}, "steps": steps});
    let body = json!({"definition": definition, "continues": real["id"]});
    teams.as_limited("POST", "runs", &body).await.problem(403);
    teams.as_limited("POST", "runs:preview", &body).await.problem(403);

    let of_admin = teams.as_admin("POST", "runs", &body).await;
    teams.as_limited("GET", &format!("runs/{}", of_admin["id"].as_str().unwrap()), &Value::Null).await.problem(403);
}
