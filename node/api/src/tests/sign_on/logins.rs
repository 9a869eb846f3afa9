//! What a login may do, and how it ends.

use super::provider::signed;
use super::{World, assert_refused, token_of, with};
use crate::backend::Backend;
use crate::tests::auth;
use relais_protocol::access::token::SIGN_ON;
use relais_protocol::record::Record;
use serde_json::{Value, json};

fn job_in(queue: &str) -> Value {
    json!({"kind": "noop", "payload": {}, "queue": queue})
}

#[actix_web::test]
async fn a_person_acts_by_name_with_the_grants_of_all_their_groups() {
    let world = World::start().await;
    let token = world.login().await;

    let me = world.get(&token, "/v1/me").await.json();
    assert_eq!(me["grants"], json!([{"role": "submit", "queues": ["etl"]}, {"role": "read"}]));
    assert_eq!(world.send(&token, "POST", "/v1/jobs", job_in("etl")).await.json()["submitted_by"], "ada@example.com");
    world.send(&token, "POST", "/v1/jobs", job_in("mail")).await.problem(403);

    let trail = world.get(&world.admin, "/v1/audit").await.json();
    let entries = trail["entries"].as_array().unwrap();
    for (action, name) in [("setSignOn", "root"), ("logIn", "ada@example.com")] {
        assert!(entries.iter().any(|entry| entry["action"] == action && entry["token"] == name), "{trail}");
    }
}

#[actix_web::test]
async fn a_login_commits_nothing_by_rules_that_were_replaced() {
    let world = World::start().await;
    let token = world.login().await;
    world.server.node.before_commit.lock().push(Record::put_state(SIGN_ON, String::new()));
    world.send(&token, "POST", "/v1/jobs", job_in("etl")).await.problem(409);
    assert_eq!(world.server.node.jobs(), 0);
}

#[actix_web::test]
async fn new_rules_hold_for_open_logins_even_while_the_provider_is_down() {
    let world = World::start().await;
    let token = world.login().await;
    let stream = world.server.request("GET", "/v1/events").bearer_auth(&token).send().await.unwrap();
    let flow = world.begin().await;
    world.provider.state.lock().answers.clear();
    assert_refused(&world.finish(&flow.body).await, 503, "use an API token");

    world.change(json!({"rules": [{"group": "staff", "grants": [{"role": "read"}]}]})).await;
    assert!(stream.bytes().await.is_err());
    world.send(&token, "POST", "/v1/jobs", job_in("etl")).await.problem(403);
    assert_eq!(world.get(&token, "/v1/jobs").await.status, 200);

    world.change(json!({"rules": []})).await;
    world.get(&token, "/v1/jobs").await.problem(401);
}

#[actix_web::test]
async fn logins_expire_and_are_removed() {
    let world = World::start().await;
    let token = world.login().await;
    assert!(!world.get(&world.admin, "/v1/tokens").await.text.contains("ada@"));
    assert!(world.get(&world.admin, "/v1/logins").await.text.contains("ada@"));

    world.server.node.pass(8 * 3_600_000);
    assert_refused(&world.get(&token, "/v1/jobs").await, 401, "sign in again");
    assert_eq!(world.get(&world.admin, "/v1/logins").await.json(), json!({"logins": []}));

    world.login().await;
    assert_eq!(world.server.node.ledger().tokens().count(), 2, "the admin token and the new login");
}

#[actix_web::test]
async fn a_name_revokes_all_logins_of_that_person() {
    let world = World::start().await;
    let first = world.login().await;
    let renamed = token_of(&world.sign_in(json!({"email": "lovelace@example.com"})).await);
    let other = token_of(&world.sign_in(json!({"sub": "2", "email": "bo@example.com"})).await);

    assert_eq!(world.delete(&world.admin, "/v1/logins/Ada@example.com").await, 204);
    for (token, status) in [(first, 401), (renamed, 401), (other, 200)] {
        assert_eq!(world.get(&token, "/v1/me").await.status, status);
    }
    assert_eq!(world.delete(&world.admin, "/v1/logins/root").await, 404);
    assert_eq!(world.delete(&world.admin, "/v1/login").await, 409);
}

#[actix_web::test]
async fn the_cluster_stays_closed_without_sign_on_and_without_tokens() {
    let world = World::start().await;
    world.login().await;
    let listed = world.get(&world.admin, "/v1/tokens").await.json();
    let path = format!("/v1/tokens/{}", listed["tokens"][0]["id"].as_str().unwrap());

    assert_eq!(world.delete(&world.admin, "/v1/sign-on").await, 204);
    assert_eq!(world.delete(&world.admin, &path).await, 204);
    assert_eq!(world.server.node.ledger().tokens().count(), 0);
    world.server.get("/v1/jobs").await.problem(401);
    world.get("rlt_unknown", "/v1/jobs").await.problem(401);

    let of_owner = auth::token(&world.server, r#"{"role":"admin"}"#).await;
    assert_eq!(world.get(&of_owner, "/v1/jobs").await.status, 200);
}

#[actix_web::test]
async fn names_and_groups_come_from_the_claims_that_the_settings_name() {
    let world = World::start().await;
    let earlier = world.login().await;
    let by_person = json!({"rules": [{"person": "ADA@example.com", "grants": [{"role": "read"}]}]});

    for (settings, claims, name) in [
        (json!({"groups_claim": "hd"}), json!({"hd": "staff"}), "ada@example.com"),
        (
            json!({"groups_claim": "realm_access.roles"}),
            json!({"realm_access": {"roles": ["staff"]}}),
            "ada@example.com",
        ),
        (by_person, json!({"groups": null}), "ada@example.com"),
        (json!({"name_claim": "nickname"}), json!({"nickname": "root", "groups": ["staff"]}), "root@sign-on"),
    ] {
        world.change(settings).await;
        let login = world.sign_in(claims).await.json();
        assert_eq!(login["name"], name, "{login}");
        assert_eq!(login["grants"], json!([{"role": "read"}]));
    }
    world.get(&earlier, "/v1/me").await.problem(401);
}

#[actix_web::test]
async fn a_device_waits_for_the_person_and_gets_one_login() {
    let world = World::start().await;
    world.change(json!({"device_client": {"client_id": "terminal"}})).await;
    let code =
        json!({"device_code": "d", "user_code": "U", "verification_url": "https://id.example", "expires_in": 60});
    world.provider.answer("/device", code);
    assert_eq!(world.server.post("/v1/login/device:start", "").await.json()["url"], "https://id.example");

    let poll = || world.server.post("/v1/login/device", r#"{"device_code":"d"}"#);
    for (error, status) in [("authorization_pending", 202), ("slow_down", 202), ("access_denied", 401)] {
        world.provider.answer("/token", json!({"error": error}));
        assert_eq!(poll().await.status, status, "{error}");
    }

    let claims = world.begin().await.claims;
    world.provider.issue(&signed(&claims, 1));
    assert_refused(&poll().await, 401, "audience");
    world.provider.issue(&signed(&with(&claims, &json!({"aud": "terminal", "nonce": null})), 1));
    token_of(&poll().await);
    assert_refused(&poll().await, 401, "already used");
}
