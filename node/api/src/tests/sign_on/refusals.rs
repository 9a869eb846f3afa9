//! What must not end in a login.

use super::provider::{DISCOVERY, MockProvider, jwt, signed};
use super::{CLIENT_SECRET, World, assert_refused, token_of, with};
use crate::backend::Backend;
use aws_lc_rs::hmac;
use serde_json::json;

#[actix_web::test]
async fn wrong_claims_are_refused_and_nothing_is_written() {
    let world = World::start().await;
    let applied = world.server.node.ledger().applied();

    for (changes, words) in [
        (json!({"iss": "https://other.example"}), "Invalid issuer"),
        (json!({"aud": "other"}), "audience"),
        (json!({"aud": ["relais", "other"]}), "audience"),
        (json!({"azp": "other"}), "audience"),
        (json!({"nonce": "other"}), "nonce"),
        (json!({"nonce": null}), "nonce"),
        (json!({"exp": world.now_s() - 1}), "expired"),
        (json!({"nbf": world.now_s() + 3_600}), "is not valid yet"),
        (json!({"email_verified": false}), "didn't send a verified email"),
        (json!({"email_verified": null}), "didn't send a verified email"),
        (json!({"email": "schedule/nightly"}), "can't be used as a name"),
        (json!({"email": "group:staff"}), "can't be used as a name"),
        (json!({"email": "@me"}), "can't be used as a name"),
        (json!({"groups": ["guests"]}), "guests"),
        (json!({"groups": null}), "sent no groups"),
        (json!({"groups": null, "_claim_names": {"groups": "src1"}}), "too many groups"),
        (json!({"groups": null, "sub": "2"}), "a different subject"),
    ] {
        assert_refused(&world.sign_in(changes).await, 401, words);
    }

    assert_eq!(world.server.node.ledger().applied(), applied);
    world.login().await;
}

#[actix_web::test]
async fn only_the_present_keys_of_the_provider_can_sign() {
    let world = World::start().await;
    world.login().await;

    let flow = world.begin().await;
    let shared = hmac::Key::new(hmac::HMAC_SHA256, CLIENT_SECRET.as_bytes());
    for (id_token, words) in [
        (signed(&flow.claims, 2), "signature"),
        (jwt("none", &flow.claims, |_| Vec::new()), "signed with the unsupported algorithm"),
        (
            jwt("HS256", &flow.claims, |text| hmac::sign(&shared, text).as_ref().to_vec()),
            "signed with the unsupported algorithm",
        ),
    ] {
        world.provider.issue(&id_token);
        assert_refused(&world.finish(&flow.body).await, 401, words);
    }

    world.provider.publish_key(2);
    assert_refused(&world.sign_in(json!({})).await, 401, "signature");
    world.provider.issue(&signed(&flow.claims, 2));
    token_of(&world.finish(&flow.body).await);
}

#[actix_web::test]
async fn a_code_works_once_and_only_in_its_browser() {
    let world = World::start().await;
    let flow = world.begin().await;
    let other = world.begin().await;
    world.provider.issue(&signed(&flow.claims, 1));

    for (changes, words) in [
        (json!({"state": other.body["state"]}), "state"),
        (json!({"verifier": other.body["verifier"]}), "state"),
        (json!({"verifier": ""}), "state"),
        (json!({"iss": "https://other.example"}), "issuer"),
        (other.body.clone(), "nonce"),
    ] {
        assert_refused(&world.finish(&with(&flow.body, &changes)).await, 401, words);
    }

    let token = token_of(&world.finish(&flow.body).await);
    assert_refused(&world.finish(&flow.body).await, 401, "already used");
    assert_eq!(world.delete(&token, "/v1/login").await, 204);
    assert_refused(&world.finish(&flow.body).await, 401, "already used");
}

#[actix_web::test]
async fn no_login_leads_to_another_site() {
    let world = World::start().await;
    let flow = world.begin().await;

    for uri in ["https://other.example/", "https://relais.example.other.example/", "https://relais.example//other", "/"]
    {
        let changes = json!({"redirect_uri": uri});
        assert_refused(&world.server.send_json("POST", "/v1/login:start", &changes).await, 400, "/redirect_uri");
        assert_refused(&world.finish(&with(&flow.body, &changes)).await, 400, "/redirect_uri");
    }
}

#[actix_web::test]
async fn nobody_takes_the_name_of_a_token_or_of_another_person() {
    let world = World::with_admin("ops@example.com").await;
    assert_refused(&world.sign_in(json!({"email": "ops@example.com"})).await, 401, "is using the name");

    world.login().await;
    assert_refused(&world.sign_in(json!({"sub": "2"})).await, 401, "is using the name");

    let wanted = json!({"role": "read", "queues": ["*"], "name": "bo@example.com"});
    assert_refused(&world.send(&world.admin, "POST", "/v1/tokens", wanted).await, 400, "/name");
}

#[actix_web::test]
async fn strangers_cause_few_requests_to_the_provider() {
    let world = World::start().await;
    world.provider.answer("/token", json!({"error": "invalid_grant"}));
    let flow = world.begin().await;

    for _ in 0..80 {
        world.finish(&flow.body).await;
    }
    world.finish(&flow.body).await.problem(429);
    assert!(world.provider.state.lock().requests < 60);

    world.server.node.pass(10_000);
    world.login().await;
}

#[actix_web::test]
async fn invalid_settings_change_nothing() {
    let world = World::start().await;
    let odd = MockProvider::start();
    odd.answer(DISCOVERY, with(&odd.metadata(), &json!({"authorization_endpoint": "javascript:void(0)"})));

    for (changes, pointer) in [
        (json!({"issuer": "id"}), "/issuer"),
        (json!({"issuer": format!("{}/", world.provider.issuer)}), "/issuer"),
        (json!({"issuer": odd.issuer}), "/issuer"),
        (json!({"redirect_uris": ["http://relais.example/"]}), "/redirect_uris/0"),
        (json!({"client_secret": "plain"}), "/client_secret"),
        (json!({"client_secret": {"secret": "none"}}), "/client_secret"),
        (json!({"ca": "company.pem"}), "/ca"),
        (json!({"ttl": "30d"}), "/ttl"),
        (json!({"rules": [{"grants": [{"role": "admin"}]}]}), "/rules/0"),
        (json!({"rules": [{"person": "*@example.com", "grants": [{"role": "read"}]}]}), "/rules/0/person"),
        (json!({"rules": [{"group": "a", "grants": [{"role": "root"}]}]}), "/rules/0/grants/0/role"),
    ] {
        assert_eq!(world.try_change(changes).await.problem(400)["errors"][0]["pointer"], pointer);
    }
    world.login().await;
}
