//! The provider's last answer about a person, in the forms that providers give it.

use super::*;

#[actix_web::test]
async fn the_last_answer_of_the_provider_counts_for_all_logins_of_a_person() {
    let world = World::start().await;
    let earlier = world.login().await;

    token_of(&world.sign_in(json!({"groups": ["staff"]})).await);
    assert_eq!(world.get(&earlier, "/v1/me").await.json()["grants"], json!([{"role": "read"}]));

    assert_refused(&world.sign_in(json!({"groups": []})).await, 401, "no rule");
    assert_eq!(world.get(&earlier, "/v1/me").await.status, 401);
}

#[actix_web::test]
async fn claims_that_are_not_used_may_have_any_form() {
    let world = World::start().await;
    let odd = json!({"updated_at": "2026-01-01T00:00:00Z", "address": "here", "locale": 7, "email_verified": "true"});
    token_of(&world.sign_in(odd).await);
}

#[actix_web::test]
async fn an_unverified_address_needs_the_setting_that_its_error_names() {
    let world = World::start().await;
    let unverified = json!({"email_verified": null});
    assert!(world.sign_in(unverified.clone()).await.text.contains("trust_unverified_email"));

    world.change(json!({"trust_unverified_email": true})).await;
    token_of(&world.sign_in(unverified).await);
}
